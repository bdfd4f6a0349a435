package incidents

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	produceInterval = 2 * time.Second
	maxLateness     = 5 * time.Minute
)

// traffic is how a partition gets its records.
type traffic struct {
	name    string
	initial int
	isBusy  bool // it gets a record in each interval
	burst   int  // records that it gets at once, after a minute
}

var (
	busy     = traffic{name: "busy", initial: 20, isBusy: true}
	traffics = []traffic{
		busy, {name: "busy", initial: 300, isBusy: true},
		{name: "empty"}, {name: "quiet", initial: 40}, {name: "quiet", initial: 300},
		{name: "quiet", initial: 900}, {name: "far behind", initial: 900, isBusy: true},
		{name: "bursting", initial: 20, isBusy: true, burst: 2200},
	}
)

// topic is a topic and its producers.
type topic struct {
	name       string
	id         [16]byte
	partitions int32
	traffic    []traffic
	interval   time.Duration
	lateness   time.Duration // of the timestamps of one producer in four
	retained   int64         // records in each partition, or 0 for all

	w    *world
	stop func()

	mu         sync.Mutex
	starts     []int64
	timestamps [][]time.Time // by partition and offset
}

func (w *world) startTopic(t *topic, expectedRecords int) *topic {
	t.w = w
	t.partitions = int32(len(t.traffic))
	smallSegments := map[string]string{"segment.bytes": "16384"} // the broker frees only whole segments
	if err := w.Kafka.CreateTopic(t.name, t.partitions, smallSegments); err != nil {
		w.t.Fatal(err)
	}
	t.id = w.Kafka.TopicInfo(t.name).TopicID
	t.starts = make([]int64, t.partitions)

	var names []string
	for p, traffic := range t.traffic {
		names = append(names, fmt.Sprintf("%s with %d records", traffic.name, traffic.initial))
		t.timestamps = append(t.timestamps, make([]time.Time, 0, expectedRecords))
		t.produce(int32(p), traffic.initial, time.Now().Add(-time.Hour))
	}
	w.tell("topic %s: %q; timestamps up to %v late", t.name, names, t.lateness)

	random := w.fork()
	t.stop = goUntilStopped(func(ctx context.Context) {
		for round := 1; pause(ctx, t.interval); round++ {
			t.produceOnce(random, round == int(time.Minute/t.interval))
		}
	})
	w.t.Cleanup(t.stop)
	return t
}

func (t *topic) produceOnce(random *rand.Rand, isBurst bool) {
	for p, traffic := range t.traffic {
		if !traffic.isBusy {
			continue
		}
		if isBurst {
			t.produce(int32(p), traffic.burst, time.Now())
		}
		timestamp := time.Now()
		if t.lateness > 0 && random.IntN(4) == 0 {
			timestamp = timestamp.Add(-upTo(random, t.lateness))
		}
		t.produce(int32(p), 1, timestamp)
		if t.retained > 0 {
			t.expire(int32(p), t.end(int32(p))-t.retained)
		}
	}
}

func (t *topic) produce(p int32, count int, timestamp time.Time) {
	timestamp = timestamp.Truncate(time.Millisecond)
	var records []*kgo.Record
	for range count {
		records = append(records, &kgo.Record{Topic: t.name, Partition: p, Timestamp: timestamp, Value: []byte("order")})
	}
	const batchSize = 20
	for batch := range slices.Chunk(records, batchSize) {
		if err := t.w.producer.ProduceSync(context.Background(), batch...).FirstErr(); err != nil {
			t.w.t.Errorf("producing: %v", err)
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.timestamps[p] = append(t.timestamps[p], slices.Repeat([]time.Time{timestamp}, count)...)
}

// expire deletes the records before an offset.
func (t *topic) expire(p int32, offset int64) {
	if offset <= t.start(p) {
		return
	}
	t.mu.Lock()
	t.starts[p] = offset
	t.mu.Unlock()
	if err := t.w.Kafka.DeleteRecords(t.name, p, offset); err != nil {
		t.w.t.Errorf("deleting old records: %v", err)
	}
}

func (t *topic) start(p int32) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.starts[p]
}

func (t *topic) end(p int32) int64 { return int64(len(t.timestampsOf(p))) }

func (t *topic) timestampsOf(p int32) []time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.timestamps[p]
}

func (t *topic) all() (partitions []int32) {
	for p := range t.partitions {
		partitions = append(partitions, p)
	}
	return partitions
}

// writeKafkaHistory appends a group's commits at the broker to __consumer_offsets, which the fake broker does not do.
// The broker's clock is ahead by skew. Compaction has removed all but one in keepsOneIn of them.
func (w *world) writeKafkaHistory(app *application, skew time.Duration, keepsOneIn int) {
	w.tell("the broker's clock is ahead by %v, and its compaction keeps 1 in %d commits", skew, keepsOneIn)
	committed := make(chan struct{}, 1)
	w.Kafka.ControlKey(int16(kmsg.OffsetCommit), func(kmsg.Request) (kmsg.Response, error, bool) {
		signal(committed)
		return nil, nil, false
	})

	random := w.fork()
	written := map[int32]time.Time{}
	w.t.Cleanup(goUntilStopped(func(ctx context.Context) {
		for pause(ctx, time.Millisecond) {
			if info := w.Kafka.GroupInfo(app.group); info != nil {
				for p, commit := range info.Commits[app.topic.name] {
					if !commit.At.Equal(written[p]) && random.IntN(keepsOneIn) == 0 {
						w.writeKafkaCommit(app, p, commit.Offset, commit.At.Add(skew))
					}
					written[p] = commit.At
				}
			}
			select {
			case <-committed:
			case <-ctx.Done():
			}
		}
	}))
}

func (w *world) writeKafkaCommit(app *application, p int32, offset int64, at time.Time) {
	key := kmsg.OffsetCommitKey{Version: 1, Group: app.group, Topic: app.topic.name, Partition: p}
	value := kmsg.OffsetCommitValue{Version: 3, Offset: offset, LeaderEpoch: -1, CommitTimestamp: at.UnixMilli()}
	r := &kgo.Record{Topic: group.OffsetsTopic, Key: key.AppendTo(nil), Value: value.AppendTo(nil), Timestamp: at}
	if err := w.producer.ProduceSync(context.Background(), r).FirstErr(); err != nil {
		w.t.Errorf("producing: %v", err)
	}
}

package main

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The application of TestClusterAges.
const (
	agingGroup      = "shop"
	agingTopic      = "orders"
	agingPartitions = 6
	produceInterval = 5 * time.Second // for one record in each partition
	maxRewind       = 100             // records

	// seekGuardTime is how long after a live seek the sidecars may acknowledge a commit without storing it.
	seekGuardTime = time.Minute
)

// application is a producer, and a consumer in each pod. It checks each record and each starting offset that its
// consumers get.
type application struct {
	t         *testing.T
	consumers map[*sidecartest.Pod]func() // the functions that stop them

	stopProducer func()

	mu         sync.Mutex
	partitions [agingPartitions]partitionLog
}

// partitionLog is what has happened to a partition. Its offsets are those of the next record.
type partitionLog struct {
	produced     int64
	processed    int64 // every earlier record has been, since the last rewind
	acknowledged int64 // the highest of commits since the last rewind

	isPaused  bool
	rewindTo  *int64 // set until a consumer has started there
	rewoundAt time.Time

	commits []commitLog    // those that have succeeded, and so must have been stored
	known   map[int64]bool // every offset that was sent in a commit or a seek
}

type commitLog struct {
	sent, acknowledged time.Time
	offset             int64
}

// startApplication starts an application that runs for about lifetime. It shares the heap that the test measures, so
// it must not grow: it allocates its logs at once, and deletes the broker's old records.
func startApplication(t *testing.T, cluster *sidecartest.Cluster, lifetime time.Duration) *application {
	smallSegments := map[string]string{"segment.bytes": "16384"} // the broker frees only whole segments
	if err := cluster.Kafka.CreateTopic(agingTopic, agingPartitions, smallSegments); err != nil {
		t.Fatal(err)
	}

	a := &application{t: t, consumers: map[*sidecartest.Pod]func(){}}
	maxCommits := 2 * int(lifetime/produceInterval)
	for i := range a.partitions {
		a.partitions[i].commits = make([]commitLog, 0, maxCommits)
		a.partitions[i].known = make(map[int64]bool, maxCommits)
	}

	producer := cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	a.stopProducer = goUntilStopped(func(ctx context.Context) { a.produce(ctx, cluster, producer) })
	for _, pod := range cluster.Pods {
		a.startConsumer(pod)
	}
	t.Cleanup(func() {
		a.stopProducer()
		for pod := range a.consumers {
			a.stopConsumer(pod)
		}
	})
	return a
}

// goUntilStopped calls run in a goroutine. stop cancels its context and waits for it.
func goUntilStopped(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

func (a *application) update(partition int, change func(*partitionLog)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change(&a.partitions[partition])
}

func (a *application) errorf(partition int, format string, args ...any) {
	a.t.Errorf("at %s, partition %d %s", time.Now().Format(time.DateTime), partition, fmt.Sprintf(format, args...))
}

func (a *application) produce(ctx context.Context, cluster *sidecartest.Cluster, producer *kgo.Client) {
	for ctx.Err() == nil {
		var records []*kgo.Record
		for partition := range int32(agingPartitions) {
			records = append(records, &kgo.Record{Topic: agingTopic, Partition: partition})
		}
		if err := producer.ProduceSync(context.Background(), records...).FirstErr(); err != nil {
			a.t.Errorf("producing: %v", err)
			return
		}

		for _, r := range records {
			a.update(int(r.Partition), func(p *partitionLog) { p.produced = r.Offset + 1 })
			if expired := r.Offset - 5*maxRewind; expired > 0 {
				if err := cluster.Kafka.DeleteRecords(agingTopic, r.Partition, expired); err != nil {
					a.t.Errorf("deleting old records: %v", err)
				}
			}
		}
		time.Sleep(produceInterval)
	}
}

func (a *application) startConsumer(pod *sidecartest.Pod) {
	// franz-go makes a commit wait for a join with a mutex, which would stop the fake clock. With eager rebalances that
	// wait for the poll loop, the two never overlap.
	client := pod.Client(kgo.ConsumerGroup(agingGroup), kgo.ConsumeTopics(agingTopic), kgo.ClientID(pod.Name),
		kgo.Balancers(kgo.RangeBalancer()), kgo.BlockRebalanceOnPoll(), kgo.DisableAutoCommit(),
		kgo.AdjustFetchOffsetsFn(a.checkStart))

	a.consumers[pod] = goUntilStopped(func(ctx context.Context) {
		defer client.CloseAllowingRebalance()
		for ctx.Err() == nil {
			a.process(ctx, client, client.PollFetches(ctx).Records())
			client.AllowRebalance()
		}
	})
}

func (a *application) stopConsumer(pod *sidecartest.Pod) {
	a.consumers[pod]()
	delete(a.consumers, pod)
}

type startOffsets = map[string]map[int32]kgo.Offset

// checkStart checks the committed offsets that a consumer has fetched after a rebalance.
func (a *application) checkStart(_ context.Context, offsets startOffsets) (startOffsets, error) {
	for partition, offset := range offsets[agingTopic] {
		start := max(offset.EpochOffset().Offset, 0) // negative if there is no commit
		a.update(int(partition), func(p *partitionLog) {
			if p.rewindTo != nil && *p.rewindTo == start {
				p.rewindTo = nil
				p.rewoundAt = time.Now()
				p.processed = start
				p.acknowledged = start
			}
			if start < p.acknowledged || start > p.processed {
				a.errorf(int(partition), "starts at %d, want at least the acknowledged %d and at most the processed %d",
					start, p.acknowledged, p.processed)
			}
		})
	}
	return offsets, nil
}

// process checks records and commits them.
func (a *application) process(ctx context.Context, client *kgo.Client, records []*kgo.Record) {
	ends := map[int]int64{}
	for _, r := range records {
		partition := int(r.Partition)
		ends[partition] = r.Offset + 1
		a.update(partition, func(p *partitionLog) {
			if p.isPaused {
				a.errorf(partition, "is paused, but record %d was delivered", r.Offset)
			}
			if r.Offset > p.processed {
				a.errorf(partition, "skips from record %d to %d", p.processed, r.Offset)
			}
			p.processed = max(p.processed, r.Offset+1)
		})
	}
	for partition, end := range ends {
		a.update(partition, func(p *partitionLog) { p.known[end] = true })
	}

	// A commit may fail during a fault. The partition's next consumer then repeats the records.
	sent := time.Now()
	if len(records) == 0 || client.CommitRecords(ctx, records...) != nil {
		return
	}
	for partition, end := range ends {
		a.update(partition, func(p *partitionLog) {
			if sent.Sub(p.rewoundAt) <= seekGuardTime {
				return
			}
			p.acknowledged = max(p.acknowledged, end)
			p.commits = append(p.commits, commitLog{sent, time.Now(), end})
		})
	}
}

// awaitProgress waits until each partition has a commit for a record that is produced from now on.
func (a *application) awaitProgress() {
	a.t.Helper()
	a.awaitCommits(1)
}

// awaitCommits waits until each partition's commits are this many records past its current end.
func (a *application) awaitCommits(pastEnd int64) {
	a.t.Helper()
	before := a.ends()
	wait.NoError(a.t, func() (err error) {
		for partition, end := range before {
			a.update(partition, func(p *partitionLog) {
				if p.acknowledged < end+pastEnd {
					err = fmt.Errorf("partition %d is committed at %d, want %d", partition, p.acknowledged, end+pastEnd)
				}
			})
		}
		return err
	})
}

// ends returns the end offset of each partition.
func (a *application) ends() (ends [agingPartitions]int64) {
	for partition := range ends {
		a.update(partition, func(p *partitionLog) { ends[partition] = p.produced })
	}
	return ends
}

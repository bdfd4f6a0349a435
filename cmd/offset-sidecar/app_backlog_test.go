package main

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/twmb/franz-go/pkg/kgo"
)

// backlogReader is a group that reads as fast as it can. It fails the test if a record is skipped.
type backlogReader struct {
	quietGroup
	stops map[*sidecartest.Pod]func()

	mu       sync.Mutex
	arrivals []time.Time // of each record
	next     groupOffsets
}

// newBacklogReader returns a group with the offset 0, and no members or records yet.
func newBacklogReader(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) *backlogReader {
	r := &backlogReader{
		consumerGroup: newConsumerGroup(t, cluster, protocol),
		producer:      cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner())),
		stops:         map[*sidecartest.Pod]func(){},
	}
	if err := r.commitWithoutJoining(r.kafka, allAt(0)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for pod := range r.stops {
			r.stop(pod)
		}
	})
	return r
}

// startLimitedReader returns a group with a member in each pod, a limit, and a backlog.
func startLimitedReader(
	t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol, rate string, backlog groupOffsets,
) *backlogReader {
	r := newBacklogReader(t, cluster, protocol)
	r.start(cluster.Pods...)
	r.awaitBalance()
	r.throttle("--rate", rate)
	r.produce(backlog)
	return r
}

func (r *backlogReader) throttle(flags ...string) string {
	r.t.Helper()
	return r.cluster.Running()[0].Output(append([]string{"groups", "throttle", r.name, "--execute"}, flags...)...)
}

func (r *backlogReader) start(pods ...*sidecartest.Pod) {
	for _, pod := range pods {
		client := r.join(pod, kgo.BlockRebalanceOnPoll())
		r.stops[pod] = goUntilStopped(func(ctx context.Context) {
			for ctx.Err() == nil {
				records := client.PollFetches(ctx).Records()
				r.process(records)
				_ = client.CommitRecords(ctx, records...) // a failure only repeats records
				client.AllowRebalance()
			}
		})
	}
}

func (r *backlogReader) stop(pod *sidecartest.Pod) {
	r.stops[pod]()
	delete(r.stops, pod)
	r.leave(pod)
}

func (r *backlogReader) process(records []*kgo.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, record := range records {
		if next := r.next[record.Partition]; record.Offset > next {
			r.errorf(int(record.Partition), "has skipped from %d to %d", next, record.Offset)
		}
		r.next[record.Partition] = max(r.next[record.Partition], record.Offset+1)
		r.arrivals = append(r.arrivals, time.Now())
	}
}

func (r *backlogReader) positions() groupOffsets {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next
}

// arrivalsDuring returns when each record arrived while run ran.
func (r *backlogReader) arrivalsDuring(run func()) []time.Time {
	r.mu.Lock()
	before := len(r.arrivals)
	r.mu.Unlock()
	run()

	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.arrivals[before:])
}

// expectAtMost checks that no second has more than 1.5 times the rate while run runs, and no ten more than 1.05 times. It
// returns the number of records.
func (r *backlogReader) expectAtMost(rate int, run func()) int {
	r.t.Helper()
	arrivals := r.arrivalsDuring(run)
	for period, most := range map[time.Duration]int{time.Second: rate * 3 / 2, 10 * time.Second: rate * 21 / 2} {
		for i := most; i < len(arrivals); i++ {
			if took := arrivals[i].Sub(arrivals[i-most]); took < period {
				r.t.Fatalf("at a limit of %d, more than %d records arrived in the %v up to %v", rate, most, took, arrivals[i])
			}
		}
	}
	return len(arrivals)
}

// expectRate is expectAtMost for the next 20 s, in which the mean must also reach 0.9 times the rate.
func (r *backlogReader) expectRate(rate int) {
	r.t.Helper()
	if got := r.expectAtMost(rate, func() { time.Sleep(20 * time.Second) }); got < 18*rate {
		r.t.Fatalf("at a limit of %d, only %d records arrived in 20 s", rate, got)
	}
}

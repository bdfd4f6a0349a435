//go:build kubernetes

package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	partitions     = 8
	keys           = 4 * partitions
	recordInterval = 20 * time.Millisecond
)

// ledger produces numbered records, and tracks the pods' reports of processing them. Record n is in partition
// n % partitions, and has the key n % keys.
type ledger struct {
	mu      sync.Mutex
	sent    []time.Time        // by record
	counts  []int              // by record: how often it was processed
	reports []report           // in order of arrival
	latest  [partitions]report // by partition
}

type report struct {
	record int
	pod    string
	time   time.Time
	delay  time.Duration // since the record was produced
	repeat bool
}

// produce produces records until ctx is done.
func (l *ledger) produce(ctx context.Context, client *kgo.Client, topic string) {
	for n := 0; ctx.Err() == nil; n++ {
		l.mu.Lock()
		l.sent, l.counts = append(l.sent, time.Now()), append(l.counts, 0)
		l.mu.Unlock()
		// The client retries until ctx is done. Any other failure shows up as a missing record.
		client.Produce(ctx, &kgo.Record{
			Topic: topic, Partition: int32(n % partitions), Key: fmt.Append(nil, n%keys), Value: fmt.Append(nil, n),
		}, nil)
		time.Sleep(recordInterval)
	}
}

// collect reads reports until ctx is done.
func (l *ledger) collect(ctx context.Context, client *kgo.Client) {
	for ctx.Err() == nil {
		for r := range client.PollFetches(ctx).RecordsAll() {
			n, _ := strconv.Atoi(string(r.Key))
			l.mu.Lock()
			l.counts[n]++
			l.latest[n%partitions] = report{n, string(r.Value), r.Timestamp, r.Timestamp.Sub(l.sent[n]), l.counts[n] > 1}
			l.reports = append(l.reports, l.latest[n%partitions])
			l.mu.Unlock()
		}
	}
}

// produced returns the number of the next record.
func (l *ledger) produced() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.counts)
}

// since returns the reports after the first n.
func (l *ledger) since(n int) []report {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.reports[n:])
}

// readers returns the sorted names of the pods that last read each partition. It fails unless every partition has been
// read up to record mark or beyond.
func (l *ledger) readers(mark int) ([]string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	pods := map[string]bool{}
	for partition, r := range l.latest {
		if r.pod == "" || r.record < mark {
			return nil, fmt.Errorf("partition %d is at record %d of %d (pod %q)", partition, r.record, mark, r.pod)
		}
		pods[r.pod] = true
	}
	return slices.Sorted(maps.Keys(pods)), nil
}

// skipped returns the unprocessed records that precede a processed one in their partition.
func (l *ledger) skipped() (records []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for n, count := range l.counts {
		if count == 0 && n < l.latest[n%partitions].record {
			records = append(records, n)
		}
	}
	return records
}

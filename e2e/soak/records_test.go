//go:build e2e && linux

package soak

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	inputTopic = "input"
	partitions = 6
)

// recordLog tracks which records each group has processed. The record at offset N of partition P has the key "P/N".
type recordLog struct {
	produced atomic.Int64 // per partition

	mu        sync.Mutex
	processed map[groupPartition][]bool // by offset
}

// add marks a record as processed, and reports whether it already was.
func (r *recordLog) add(p groupPartition, offset int) (again bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.processed[p]) <= offset {
		r.processed[p] = append(r.processed[p], false)
	}
	again, r.processed[p][offset] = r.processed[p][offset], true
	return again
}

// rewind forgets a partition's last n records, so that they must be processed again, and returns the first offset.
func (r *recordLog) rewind(p groupPartition, n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.processed[p] = r.processed[p][:max(len(r.processed[p])-n, 0)]
	return len(r.processed[p])
}

// checkReached returns an error unless every record below end has been processed.
func (r *recordLog) checkReached(p groupPartition, end int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if offset := slices.Index(r.processed[p], false); offset >= 0 {
		return fmt.Errorf("%s has processed later offsets, but not %d", p, offset)
	}
	if len(r.processed[p]) < end {
		return fmt.Errorf("%s has stopped at offset %d of %d", p, len(r.processed[p]), end)
	}
	return nil
}

// produce writes a record to every partition once a second, directly to the brokers.
func (s *system) produce(ctx context.Context, cl *kgo.Client) {
	for ; ctx.Err() == nil; sleep.For(ctx, time.Second) {
		offset := s.records.produced.Add(1) - 1
		for p := range int32(partitions) {
			record := &kgo.Record{Topic: inputTopic, Partition: p, Key: fmt.Appendf(nil, "%d/%d", p, offset),
				Value: strconv.AppendInt(nil, offset, 10)}
			cl.Produce(ctx, record, func(r *kgo.Record, err error) {
				if ctx.Err() == nil && (err != nil || r.Offset != offset && r.Offset >= 0) {
					s.failf("the test's own record %s was written at offset %d: %v", r.Key, r.Offset, err)
				}
			})
		}
	}
}

// readOutput reads what the transactional groups have committed. Each writes to the topic of its own name.
func (s *system) readOutput(ctx context.Context, cl *kgo.Client) {
	for ctx.Err() == nil {
		var twice []string
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			p, offset := groupPartition{group: r.Topic}, 0
			if _, err := fmt.Sscanf(string(r.Key), "%d/%d", &p.partition, &offset); err != nil {
				s.failf("%s has a record with the key %q", r.Topic, r.Key)
			} else if s.records.add(p, offset) {
				twice = append(twice, fmt.Sprint(p, "/", offset))
			}
		})
		if len(twice) > 0 {
			s.failf("%d records were copied twice, the first at %s", len(twice), twice[0])
		}
	}
}

package lag

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
)

// maxTails is the number of partitions whose records one round reads.
const maxTails = 1000

// Unread returns the lag at a committed offset, in a log that has nothing to read before first.
func Unread(offset, first, end int64) int64 { return diagnosis.Lag(offset, first, end) }

// tail is an unfinished search for the next record in a partition.
type tail struct {
	TopicPartition
	*diagnosis.Search
}

// canAdvance reports whether the log has offsets that a search has not read.
func (s *Scanner) canAdvance(t tail) bool {
	logs := s.logs[t.Topic]
	return int(t.Partition) < len(logs) && max(t.Next, logs[t.Partition].start) < logs[t.Partition].end
}

// pollTails continues the unfinished searches. Until an offset has been read, it counts as lag but not toward a stall.
func (s *Scanner) pollTails(ctx context.Context, now time.Time) {
	if s.config.Tails == nil {
		return
	}

	byTopic := map[string][]tail{}
	capacity := maxTails
	for _, t := range s.tails {
		t.Drained = false
		if capacity > 0 && s.canAdvance(t) {
			t.Next = max(t.Next, s.logs[t.Topic][t.Partition].start)
			byTopic[t.Topic] = append(byTopic[t.Topic], t)
			capacity--
		}
	}

	for topic, tails := range byTopic {
		for len(tails) > 0 && ctx.Err() == nil {
			hasRead := s.readTails(ctx, topic, tails, diagnosis.TimeOf(now))
			if !hasRead {
				break
			}
			tails = slices.DeleteFunc(tails, func(t tail) bool { return t.Found || t.Drained })
		}
	}
}

// readTails reads once from each partition that the searches are in, and reports whether any responded.
func (s *Scanner) readTails(ctx context.Context, topic string, tails []tail, now diagnosis.Time) (hasRead bool) {
	from := map[int32]int64{}
	for _, t := range tails {
		from[t.Partition] = t.Next
	}

	// After an error, the next round tries again.
	_ = s.config.Tails(ctx, topic, from, func(partition int32, records iter.Seq2[int64, time.Time], next int64) {
		for _, t := range tails {
			if t.Partition == partition && t.Next == from[partition] {
				t.advance(records, next, s.logs[topic][partition].end, now)
				hasRead = true
			}
		}
	})
	return hasRead
}

// advance records the result of reading up to next, in a log that ends at end.
func (t tail) advance(records iter.Seq2[int64, time.Time], next, end int64, now diagnosis.Time) {
	for offset, writtenAt := range records {
		if offset >= t.Floor {
			t.Found = true
			t.Next = offset
			t.Since = max(t.Since, min(diagnosis.TimeOf(writtenAt), now))
			return
		}
		t.AtOffset = true
	}

	isBlocked := next == t.Next
	if isBlocked {
		t.Since = now
	}
	t.Drained = isBlocked || next >= end
	t.Next = next
}

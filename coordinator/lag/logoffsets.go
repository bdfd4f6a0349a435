package lag

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	pollTimeout        = 15 * time.Second // for all upstream requests of one poll
	listOffsetsTimeout = 2 * time.Second  // for one request; a hung broker delays the other results this long
)

// backfillAges are the points in the past at which a newly seen log's end offset is looked up, so that records written
// before this activation have an age too.
var backfillAges = []time.Duration{6 * time.Hour, time.Hour, 10 * time.Minute, time.Minute}

// partitionLog is what the scanner knows about one partition's log.
type partitionLog struct {
	start, end int64 // -1 if unknown
	endAt      int64 // when end was fetched, in Unix milliseconds
	ends       endHistory
}

// pollLogOffsets fetches the start and end offsets of the topics that the groups consume, and then the records after
// offsets that have stopped. A partition that fails keeps its previous offsets.
func (s *Scanner) pollLogOffsets(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	s.failures.beganInOutage = s.isUnreachable()

	for name := range s.logs {
		if _, isUsed := s.topics[name]; !isUsed {
			delete(s.logs, name)
		}
	}
	if len(s.topics) == 0 {
		s.polledAt = time.Now()
		return nil
	}

	newTopics, missingErr := s.syncTopics(ctx)
	backfillErr := s.backfill(ctx, newTopics)

	now := time.Now()
	topics := slices.Collect(maps.Keys(s.logs))
	endsErr := s.listOffsets(ctx, topics, listoffsets.Latest, func(log *partitionLog, listed listedOffset) {
		log.end = listed.Offset
		log.endAt = now.UnixMilli()
		log.ends.add(now, listed.Offset)
	})
	startsErr := s.listOffsets(ctx, topics, listoffsets.Earliest, func(log *partitionLog, listed listedOffset) {
		log.start = listed.Offset
		log.ends.trimBefore(listed.Offset)
	})
	err := cmp.Or(backfillErr, endsErr, startsErr)
	if err == nil {
		s.polledAt = now
	}

	ctx, cancel = context.WithTimeout(ctx, listOffsetsTimeout)
	defer cancel()
	s.pollTails(ctx, now)
	return cmp.Or(err, missingErr)
}

// oldestEndOffset returns when the oldest known end offset was fetched. If none is known, it returns the time of the
// last successful poll, which may be zero.
func (s *Scanner) oldestEndOffset() time.Time {
	oldest := int64(math.MaxInt64)
	for _, logs := range s.logs {
		for i := range logs {
			if logs[i].endAt > 0 {
				oldest = min(oldest, logs[i].endAt)
			}
		}
	}
	if oldest == math.MaxInt64 {
		return s.polledAt
	}
	return time.UnixMilli(oldest)
}

// backfill seeds the end offset history of newly seen logs, using ListOffsets by timestamp.
func (s *Scanner) backfill(ctx context.Context, newTopics []string) error {
	firstErr := s.listOffsets(ctx, newTopics, listoffsets.Latest, func(log *partitionLog, listed listedOffset) {
		log.end = listed.Offset
		log.endAt = time.Now().UnixMilli()
	})

	now := time.Now()
	for _, age := range backfillAges {
		since := now.Add(-age)
		err := s.listOffsets(ctx, newTopics, since.UnixMilli(), func(log *partitionLog, listed listedOffset) {
			hasRecordSince := listed.Offset >= 0
			if hasRecordSince {
				log.ends.add(time.UnixMilli(min(listed.Timestamp, now.UnixMilli())), listed.Offset)
			} else if log.end >= 0 {
				log.ends.add(since, log.end)
			}
		})
		firstErr = cmp.Or(firstErr, err)
	}
	return firstErr
}

// syncTopics sizes s.logs to the partition counts of s.topics, and returns the newly seen topics. The error is about
// one that does not exist or is hidden by ACLs.
func (s *Scanner) syncTopics(ctx context.Context) (newTopics []string, missingErr error) {
	counts, err := s.source.Partitions(ctx, slices.Collect(maps.Keys(s.topics)))
	for name := range s.topics {
		count, exists := counts[name]
		if !exists {
			delete(s.logs, name)
			missingErr = cmp.Or(err, errNoTopic)
			s.failures.add(name, missingErr)
			continue
		}

		logs := s.logs[name]
		for len(logs) < int(count) {
			logs = append(logs, partitionLog{start: -1, end: -1})
		}
		s.logs[name] = logs[:count]

		if slices.ContainsFunc(logs, func(log partitionLog) bool { return log.ends == nil }) {
			newTopics = append(newTopics, name)
		}
	}
	return newTopics, missingErr
}

type listedOffset = *kmsg.ListOffsetsResponseTopicPartition

// listOffsets requests the offset at timestamp for every partition of the topics, and calls apply for each result.
func (s *Scanner) listOffsets(ctx context.Context, topics []string, timestamp int64,
	apply func(*partitionLog, listedOffset)) error {
	if len(topics) == 0 {
		return nil
	}

	req := kmsg.NewPtrListOffsetsRequest()
	for _, name := range topics {
		for partition := range s.logs[name] {
			listoffsets.Add(req, name, int32(partition), timestamp)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, listOffsetsTimeout)
	defer cancel()

	// An error may come with a partial response.
	response, err := s.upstream.Request(ctx, req)
	listed, _ := response.(*kmsg.ListOffsetsResponse)
	err = s.failures.checkResponse(req, listed, err)
	if listed == nil {
		return err
	}

	for i := range listed.Topics {
		t := &listed.Topics[i]
		logs := s.logs[t.Topic]
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if p.ErrorCode == 0 && p.Partition >= 0 && int(p.Partition) < len(logs) {
				apply(&logs[p.Partition], p)
			}
		}
	}
	return err
}

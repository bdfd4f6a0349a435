package groups

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/twmb/franz-go/pkg/kadm"
)

// Timestamps come from the producers, and need not ascend. A window therefore ends only before a whole page of later
// records. After maxLatePages, the timestamps are taken to say nothing about its end.
const (
	latePageRecords = 1000
	maxLatePages    = 100
)

// windowLog is a partition's log, and the window's place in it.
type windowLog struct {
	group.Partition
	start, end int64
	// firstInside is the first offset with a timestamp from the window's start on, and firstAfter the first with one
	// after its end. Without such a record, they are the end of the log.
	firstInside, firstAfter int64
}

// listWindowLogs returns a function that finds the windowLog of a partition of the topics.
func (q *rangeQuery) listWindowLogs(
	ctx context.Context, topics []string,
) (func(group.Partition) (*windowLog, error), error) {
	timestamps := []int64{remote.LogStart, remote.LogEnd, max(0, q.from.UnixMilli()), max(0, q.to.UnixMilli()+1)}
	var lookups []remote.OffsetLookup
	for _, timestamp := range timestamps {
		lookup, err := q.kafka.ListOffsets(ctx, timestamp, topics...)
		if err != nil {
			return nil, err
		}
		lookups = append(lookups, lookup)
	}

	return func(p group.Partition) (log *windowLog, err error) {
		log = &windowLog{Partition: p}
		for i, offset := range []*int64{&log.start, &log.end, &log.firstInside, &log.firstAfter} {
			*offset, err = lookups[i](p.Topic, p.Index)
			if err != nil {
				return nil, err
			}
		}
		return log, nil
	}, nil
}

// findWritten implements --written.
func (q *rangeQuery) findWritten(ctx context.Context) (*rangeResult, error) {
	topics, err := q.writtenTopics(ctx)
	if err != nil {
		return nil, err
	}

	result := &rangeResult{}
	return result, q.eachLog(ctx, topics, result, func(log *windowLog) (start, stop int64, err error) {
		at := q.positionOf(log.Partition)
		if log.start > 0 && log.firstInside == log.start {
			result.warnings.addPartition(at, "Kafka has deleted all records before the window, and possibly some in it")
		}

		stop, err = q.kafka.endOfWritten(ctx, log, q.to, log.end)
		if err != nil {
			result.warnings.addPartition(at, "the range extends to the end of the log, because the search for records "+
				"whose timestamps are out of order has failed: %v", err)
			stop = log.end
		}
		return log.firstInside, stop, nil
	})
}

// writtenTopics describes the topics of --topic, or else those in which the group has an offset.
func (q *rangeQuery) writtenTopics(ctx context.Context) (kadm.TopicDetails, error) {
	if len(q.topics) > 0 {
		return q.kafka.describeSelected(ctx, q.topics)
	}
	committed, err := q.kafka.offsetsOfExistingGroup(ctx, q.group)
	if err != nil || len(committed) == 0 {
		return nil, err
	}
	return q.kafka.DescribeTopics(ctx, topicsOf(positionsOf(q.group, committed)))
}

// endOfWritten returns the offset after the last record that was written by a time, but at most limit. The time must
// not be before the window's end. With an error, it returns how far the search has come.
func (k *kafkaClient) endOfWritten(ctx context.Context, log *windowLog, by time.Time, limit int64) (int64, error) {
	end := log.firstAfter
	query := peek.Query{Topic: log.Topic, Partition: log.Index, Offset: end}
	for range maxLatePages {
		if query.Offset >= limit {
			return min(end, limit), nil
		}
		query.Count = int(min(latePageRecords, limit-query.Offset))
		page, err := k.readPage(ctx, query)
		for _, r := range page.Records {
			if !r.Time.After(by) {
				end = r.Offset + 1
			}
		}
		if err != nil || end <= query.Offset {
			return min(end, limit), err
		}
		query.Offset = page.Next
	}
	return limit, nil
}

func (k *kafkaClient) readPage(ctx context.Context, query peek.Query) (*peek.Page, error) {
	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()
	return peek.Read(ctx, k.Raw, query)
}

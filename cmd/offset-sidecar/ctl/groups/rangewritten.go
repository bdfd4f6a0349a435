package groups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// Timestamps come from the producers, and need not ascend. So the brokers' lookups by time only say where to start
// reading. A search continues until a whole page is later than the window.
const (
	latePageRecords = 1000
	maxLatePages    = 100
)

const searchStoppedWarning = "the range extends to the end of the log, because the window's end was not found"

var errSearchTooLong = fmt.Errorf("the timestamps are out of order in more than %s",
	phrase.Quantity(maxLatePages*latePageRecords, "record"))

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
		lookup, err := q.client.Kafka.ListOffsets(ctx, timestamp, topics...)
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
			result.warnings.AddPartition(at, "Kafka has deleted all records before the window, and possibly some in it")
		}

		found, err := searchWindow(ctx, q.client.Kafka, log, q.window, log.end)
		if err != nil {
			result.warnings.AddPartition(at, "%s: %v", searchStoppedWarning, err)
			found.stop = log.end
		}
		if found.start < found.stop {
			q.checkStart(ctx, log, found.start, result)
		}
		return found.start, found.stop, nil
	})
}

// checkStart warns if a range that starts at a timestamp starts among older records.
func (q *rangeQuery) checkStart(ctx context.Context, log *windowLog, start int64, result *rangeResult) {
	query := peek.Query{Topic: log.Topic, Partition: log.Index, Offset: start, Count: latePageRecords}

	// A page that cannot be read shows nothing, and the range is still complete.
	page, _ := readPage(ctx, q.client.Kafka, query)
	if mostlyBefore(page.Records, q.from) {
		result.warnings.AddPartition(q.positionOf(log.Partition), "the range starts too early, at offset %d: "+
			"that record's timestamp is ahead of those that follow it, so most of them are older than the window", start)
	}
}

// writtenTopics describes the topics of --topic, or else those in which the group has an offset.
func (q *rangeQuery) writtenTopics(ctx context.Context) (kadm.TopicDetails, error) {
	if len(q.topics) > 0 {
		return describeSelected(ctx, q.client.Kafka, q.topics)
	}
	committed, err := offsetsOfExistingGroup(ctx, q.client.Kafka, q.group)
	if err != nil || len(committed) == 0 {
		return nil, err
	}
	return q.client.Kafka.DescribeTopics(ctx, offsets.TopicsOf(offsets.PositionsOf(q.group, committed)))
}

// offsetSpan is the offsets from start up to, but not including, stop.
type offsetSpan struct{ start, stop int64 }

// searchWindow returns the offsets from the first record with a timestamp in w to the last, up to limit. w must not end
// before the log's window. With an error, the result is how far the search has come.
func searchWindow(ctx context.Context, k *remote.Kafka, log *windowLog, w window, limit int64) (offsetSpan, error) {
	found := offsetSpan{start: log.firstInside, stop: min(log.firstAfter, limit)}
	next := log.firstAfter
	var isMostlyLater bool
	for range maxLatePages {
		if next >= limit {
			return found, nil
		}
		count := int(min(latePageRecords, limit-next))
		page, err := readPage(ctx, k, peek.Query{Topic: log.Topic, Partition: log.Index, Offset: next, Count: count})

		for _, r := range page.Records {
			if r.Offset < limit && w.includes(r.Time) {
				found.extendTo(r.Offset)
			}
		}

		isNotLater := func(r peek.Record) bool { return !r.Time.After(w.to) }
		if err != nil || !slices.ContainsFunc(page.Records, isNotLater) {
			return found, err
		}
		isMostlyLater = found.stop <= next && !mostlyBefore(page.Records, w.from)
		next = page.Next
	}

	// The last page is past the window. A few old records in it, such as retried ones, do not make the result incomplete.
	if isMostlyLater {
		return found, nil
	}

	// Nothing before this offset belongs to the window.
	if found.start >= found.stop {
		found = offsetSpan{start: next, stop: next}
	}
	return found, errSearchTooLong
}

func (s *offsetSpan) extendTo(offset int64) {
	if isEmpty := s.start >= s.stop; isEmpty {
		s.start = offset
	}
	s.stop = offset + 1
}

func (w window) includes(t time.Time) bool { return !t.Before(w.from) && !t.After(w.to) }

func mostlyBefore(records []peek.Record, t time.Time) bool {
	older := 0
	for _, r := range records {
		if r.Time.Before(t) {
			older++
		}
	}
	return older > len(records)/2
}

func readPage(ctx context.Context, k *remote.Kafka, query peek.Query) (*peek.Page, error) {
	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()
	query.Leaders = &k.Raw.Leaders
	return peek.Read(ctx, k.Raw, query)
}

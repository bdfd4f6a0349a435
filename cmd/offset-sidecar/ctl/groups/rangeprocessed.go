package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// What a group has processed in a window starts at its lowest offset then. It stops at the first commit afterward that
// is above all offsets of the window, but includes no records that were written after the window.

const (
	// autoCommitInterval is the default of most clients.
	autoCommitInterval = 5 * time.Second
	// nextCommitWait is how long after the window's end the command waits for a commit that ends the range.
	nextCommitWait = 2*autoCommitInterval + time.Second
)

const writtenHint = "--written selects records by their timestamps, and needs no history"

// findProcessed implements --processed.
func (q *rangeQuery) findProcessed(ctx context.Context) (*rangeResult, error) {
	if len(q.topics) > 0 {
		if _, err := describeSelected(ctx, q.client.Kafka, q.topics); err != nil {
			return nil, err
		}
	}

	for {
		isRecent := time.Since(q.to) < nextCommitWait
		result, err := q.readProcessed(ctx)
		if err != nil || !result.awaitsCommit || !isRecent {
			return result, err
		}

		fmt.Fprintln(q.invocation.Stderr, "waiting for the group's next commit")
		select {
		case <-ctx.Done():
			return nil, errors.New("interrupted")
		case <-time.After(nextCommitWait / 3):
		}
	}
}

func (q *rangeQuery) readProcessed(ctx context.Context) (*rangeResult, error) {
	h, err := q.readWindowHistory(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, writtenHint)
	}
	partitions := slices.SortedFunc(maps.Keys(h.partitions), group.Partition.Compare)
	hadOffset := func(p group.Partition) bool { return h.of(p).highest >= 0 }
	if len(h.gaps) == 0 && !slices.ContainsFunc(partitions, hadOffset) {
		return nil, fmt.Errorf("%w\n%s", h.start.noOffsetsError(q.invocation, &q.historyQuery, nil), writtenHint)
	}

	var used selection
	for _, p := range partitions {
		used.add(p.Topic, p.Index)
	}
	topics, err := q.client.Kafka.DescribeTopics(ctx, used.topics())
	if err != nil {
		return nil, err
	}

	result := &rangeResult{}
	for _, t := range q.topics.unmatched(partitions) {
		result.warnings.Add("the group has no commits for "+topicText(t), errors.New("is that the right group?"))
	}
	for _, p := range partitions {
		if remote.IsMissingTopic(topics[p.Topic]) && h.of(p).furthest > h.of(p).lowest {
			result.lost.AddPartition(q.positionOf(p), "the topic has been deleted")
		}
	}
	return result, q.eachLog(ctx, topics, result, func(log *windowLog) (start, stop int64, err error) {
		return q.processedIn(ctx, h, log, topics[log.Topic].ID, result)
	})
}

// processedIn returns the range of one partition, and adds any remarks on it to result.
func (q *rangeQuery) processedIn(
	ctx context.Context, h *windowHistory, log *windowLog, topicID kadm.TopicID, result *rangeResult,
) (start, stop int64, err error) {
	seen := h.of(log.Partition)
	at := q.positionOf(log.Partition)
	if remote.IsRecreated(seen.topicID, topicID) || seen.highest > log.end {
		return 0, 0, errors.New("the topic has been recreated or truncated since")
	}

	// If the log has nothing from before the window, its start is as good as a commit.
	hasOlderRecords := log.firstInside > log.start
	isUncovered := h.gaps[log.Partition] || h.start.offsets[log.Partition].state == compacted
	switch {
	case isUncovered && hasOlderRecords:
		return 0, 0, h.uncoveredError(q.source)
	case isUncovered:
		q.checkStart(ctx, log, log.start, result)
		return log.start, q.readableUntil(ctx, log, seen, log.end, result), nil
	case seen.furthest == offsets.None:
		// A consumer that had read older records would have committed by now.
		start = log.firstInside
		q.checkStart(ctx, log, start, result)
	case seen.lackedOffset:
		start = log.start
		if hasOlderRecords {
			result.warnings.AddPartition(at, "the group had no offset during some of the window, "+
				"so the range starts with the oldest record")
		}
	default:
		start = seen.lowest
	}

	stop = q.processedUntil(ctx, h, log, start, result)
	if start < min(stop, log.start) {
		result.lost.AddPartition(at, "Kafka has deleted offsets %d to %d", start, min(stop, log.start)-1)
	}
	q.checkUncommitted(ctx, log, max(start, stop, log.start), result)
	return max(start, log.start), stop, nil
}

// checkUncommitted counts the offsets after a range that had been written by the window's end. Commits cannot show
// whether the group had processed them.
func (q *rangeQuery) checkUncommitted(ctx context.Context, log *windowLog, stop int64, result *rangeResult) {
	// After an error, the part that was found is still a lower bound.
	written, _ := searchWindow(ctx, q.client.Kafka, log, q.window, log.end)
	if written.stop <= stop {
		return
	}

	query := peek.Query{Topic: log.Topic, Partition: log.Index, Offset: stop, Count: 1, SkipAborted: true}
	page, err := readPage(ctx, q.client.Kafka, query)
	hasOnlyMarkers := err == nil && (len(page.Records) == 0 || page.Records[0].Offset >= written.stop)
	if !hasOnlyMarkers {
		beyond := rangefile.Range{Topic: log.Topic, Partition: log.Index, Start: stop, Stop: written.stop}
		result.uncommitted = append(result.uncommitted, beyond)
	}
}

// processedUntil returns the stop of a partition's range.
func (q *rangeQuery) processedUntil(
	ctx context.Context, h *windowHistory, log *windowLog, start int64, result *rangeResult,
) int64 {
	seen := h.of(log.Partition)
	if seen.next > seen.highest {
		return q.readableUntil(ctx, log, seen, min(seen.next, log.end), result)
	}

	stop := q.readableUntil(ctx, log, seen, log.end, result)
	if stop <= max(seen.furthest, start, log.start) {
		return stop
	}
	result.awaitsCommit = true

	// Whatever a stopped consumer has not committed, its successor reads again.
	if !h.hasMembers {
		return seen.furthest
	}
	result.warnings.AddPartition(q.positionOf(log.Partition), "no later commit shows how far the group had read, "+
		"so the range has all that was written by %s", phrase.TimeArg(q.to))
	return stop
}

// readableUntil lowers limit to the end of the records that existed at the window's end, if their timestamps show it.
func (q *rangeQuery) readableUntil(
	ctx context.Context, log *windowLog, seen *consumption, limit int64, result *rangeResult,
) int64 {
	// A group that is behind processes records from before the window too.
	existing, err := searchWindow(ctx, q.client.Kafka, log, window{to: q.to.Add(clockSkew)}, limit)
	if err != nil && limit == log.end {
		result.warnings.AddPartition(q.positionOf(log.Partition), "%s: %v", searchStoppedWarning, err)
	}

	// If the group had committed records that seem to be written later, the producer's clock is ahead.
	if err != nil || existing.stop < seen.highest {
		return limit
	}
	return existing.stop
}

// uncoveredError explains why no history covers the window in a partition.
func (h *windowHistory) uncoveredError(source string) error {
	cause := "Kafka has compacted " + group.OffsetsTopic + ", which removes older commits"
	switch {
	case h.start.kafkaErr != nil:
		cause = h.start.kafkaErr.Error()
	case source == sourceSidecars || h.start.isPrivate:
		cause = "the group may have been rewound directly in Kafka"
	}
	return fmt.Errorf("no history covers the whole window (%s); %s", cause, writtenHint)
}

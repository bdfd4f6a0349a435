package groups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// commitWait is how long the command waits for a running group to commit the records of the window.
const commitWait = 15 * time.Second

const writtenHint = "--written selects records by their timestamps, and needs no history"

// findProcessed implements --processed.
func (q *rangeQuery) findProcessed(ctx context.Context) (*rangeResult, error) {
	if len(q.topics) > 0 {
		if _, err := describeSelected(ctx, q.client.Kafka, q.topics); err != nil {
			return nil, err
		}
	}

	began := time.Now()
	firstEnds := map[group.Partition]int64{}
	for {
		// A consumer that uses assign() is no member.
		isRecent := time.Since(q.To) < timeline.CommitDelay
		mayWait := time.Since(began) < commitWait
		result, err := q.readProcessed(ctx, firstEnds)
		if err != nil || len(result.uncommitted) == 0 {
			return result, err
		}
		if awaitsMembers := result.hasMembers && mayWait; !awaitsMembers && !isRecent {
			return result, nil
		}

		fmt.Fprintln(q.invocation.Stderr, "waiting for the group's next commit")
		select {
		case <-ctx.Done():
			return nil, errors.New("interrupted")
		case <-time.After(commitWait / 5):
		}
	}
}

// readProcessed makes one attempt. firstEnds keeps the first end of each log that was seen after the window.
func (q *rangeQuery) readProcessed(ctx context.Context, firstEnds map[group.Partition]int64) (*rangeResult, error) {
	hasEnded := !time.Now().Before(q.To)
	h, err := q.readWindowHistory(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, writtenHint)
	}
	partitions := h.Partitions()
	if h.IsBlank() {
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

	result := &rangeResult{hasMembers: h.hasMembers}
	for _, t := range q.topics.unmatched(partitions) {
		result.warnings.Add("the group has no commits for "+topicText(t), errors.New("is that the right group?"))
	}
	for _, p := range partitions {
		if remote.IsMissingTopic(topics[p.Topic]) && h.HasAdvanced(p) {
			result.lost.AddPartition(q.positionOf(p), "the topic has been deleted")
		}
	}
	spans := map[group.Partition]timeline.Span{}
	err = q.eachLog(ctx, topics, result, func(log *timeline.Log) (timeline.Range, error) {
		end, isKnown := firstEnds[log.Partition]
		if !isKnown {
			end = log.End
		}
		if hasEnded {
			firstEnds[log.Partition] = end
		}

		r, err := h.Processed(log, end)
		if errors.Is(err, timeline.ErrUncovered) {
			err = h.uncoveredError(q.source)
		}
		spans[log.Partition] = r.Span
		return r, err
	})
	result.skips = h.start.SkipsIn(spans)
	return result, err
}

// uncoveredError explains why no history covers the window in a partition.
func (h *windowHistory) uncoveredError(source string) error {
	cause := "Kafka has compacted " + group.OffsetsTopic + ", which removes older commits"
	switch {
	case h.start.kafkaErr != nil:
		cause = h.start.kafkaErr.Error()
	case source == sourceSidecars || h.start.IsPrivate:
		cause = "the group may have been rewound directly in Kafka"
	}
	return fmt.Errorf("%w (%s); %s", timeline.ErrUncovered, cause, writtenHint)
}

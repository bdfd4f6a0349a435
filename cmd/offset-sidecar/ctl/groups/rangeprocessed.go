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

const writtenHint = "--written selects records by their timestamps, and needs no history"

// findProcessed implements --processed.
func (q *rangeQuery) findProcessed(ctx context.Context) (*rangeResult, error) {
	if len(q.topics) > 0 {
		if _, err := describeSelected(ctx, q.client.Kafka, q.topics); err != nil {
			return nil, err
		}
	}

	for {
		isRecent := time.Since(q.To) < timeline.CommitDelay
		result, err := q.readProcessed(ctx)
		if err != nil || len(result.uncommitted) == 0 || !isRecent {
			return result, err
		}

		fmt.Fprintln(q.invocation.Stderr, "waiting for the group's next commit")
		select {
		case <-ctx.Done():
			return nil, errors.New("interrupted")
		case <-time.After(timeline.CommitDelay / 3):
		}
	}
}

func (q *rangeQuery) readProcessed(ctx context.Context) (*rangeResult, error) {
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
		r, err := h.Processed(log)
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

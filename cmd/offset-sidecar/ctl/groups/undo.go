package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
)

// groupsUndo implements 'groups undo'.
func groupsUndo(c *subcommand.Invocation, result *resetResult) error {
	if c.IsSet("release") {
		return undoRelease(c, result)
	}
	if len(c.Args) != 1 || c.String("to") == "" {
		return c.UsageError("expected one GROUP argument and --to TIME, or --release NAME")
	}
	if err := checkClockTimes(c, "to"); err != nil {
		return err
	}
	then, err := phrase.ParseTime(c.String("to"), time.Now())
	if err != nil {
		if _, seekErr := parseTarget(c.String("to"), time.Now()); seekErr == nil {
			err = fmt.Errorf("%w; for an offset or an end of the log, use 'offset-sidecar groups seek'", err)
		}
		return exit.UsageError(fmt.Errorf("--to: %w", err))
	}
	result.Time = then
	q, err := parseHistoryQuery(c)
	if err != nil {
		return err
	}
	options, err := parseResetOptions(c, offsets.FromHistory)
	if err != nil {
		return err
	}

	positions := func(ctx context.Context, client *sidecars.Client, skips *offsets.Skipped) ([]offsets.Position, error) {
		return undoPositions(ctx, c, client, &q, result, skips)
	}
	return resetGroup(c, q.group, options, result, positions)
}

// undoPositions returns a group's positions as of the result's time, and prints where they come from. It fails if there are none.
func undoPositions(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, q *historyQuery,
	result *resetResult, skips *offsets.Skipped,
) ([]offsets.Position, error) {
	then := result.Time
	plan, err := planUndo(ctx, c, client, q, then)
	if err != nil {
		return nil, err
	}

	// With --topic, an empty plan may only mean that the group has not used that topic.
	isUnknownGroup := plan.Sidecars == nil && len(plan.Offsets) == 0 && len(q.topics) == 0
	if isUnknownGroup {
		return nil, noKafkaHistoryError(ctx, client.Kafka, q.group)
	}
	if plan.Sidecars != nil {
		warnIfTruncated(c, plan.Sidecars)
	}

	// By naming this source, the user accepts the risk of its gaps.
	if q.source == sourceSidecars {
		plan.Plan = timeline.PlanUndo(plan.Histories, timeline.UndoOptions{Time: then, IgnoreGaps: true})
	}
	if plan.Sidecars != nil && len(q.topics) == 0 {
		dropRetiredTopics(ctx, client.Kafka, plan)
	}

	if gaps := plan.Partitions(timeline.BeforeGap); len(gaps) > 0 {
		c.Warnf("the sidecars' history does not cover that time in %s. "+
			"If the group had been rewound in Kafka, this plan can skip records.\n\n", listPartitions(gaps))
	}
	hasGaps := len(plan.Partitions(timeline.InGap)) > 0
	if hasGaps {
		plan.explainGaps(c)
	}

	wanted, unknown := plan.positions(q, skips)
	plan.reportUnrestored(c, q.group, skips)
	if len(wanted) == 0 && len(plan.Partitions(timeline.InGap, timeline.InDeletedTopic)) > 0 {
		return nil, skips.TotalFailure()
	}
	if len(wanted) == 0 {
		return nil, plan.noOffsetsError(c, q, unknown)
	}

	plan.print(c, q.group, unknown)
	result.RecordedSkips = plan.Skips()
	warnOfSkips(c, q.group, result.RecordedSkips)
	return wanted, nil
}

// dropRetiredTopics removes from a plan the topics that ACLs hide, and that have had no commit since its time.
func dropRetiredTopics(ctx context.Context, k *remote.Kafka, plan *undoPlan) {
	isUnchanged := map[string]bool{}
	for _, c := range plan.Sidecars.Commits {
		isUnchanged[c.Topic] = true
	}
	for _, c := range plan.Sidecars.Commits {
		if c.At.After(plan.Time) && c.Offset >= 0 {
			delete(isUnchanged, c.Topic)
		}
	}

	// After an error, the command reports those topics like any that it cannot restore.
	topics, _ := k.DescribeTopics(ctx, slices.Collect(maps.Keys(isUnchanged)))
	maps.DeleteFunc(plan.Offsets, func(p group.Partition, _ timeline.PastOffset) bool {
		return errors.Is(topics[p.Topic].Err, kerr.TopicAuthorizationFailed)
	})
}

// positions returns the offsets to restore, and the names of the partitions without one. It adds to skips each
// --topic that matches nothing.
func (p *undoPlan) positions(q *historyQuery, skips *offsets.Skipped) (wanted []offsets.Position, unknown []string) {
	partitions := slices.SortedFunc(maps.Keys(p.Offsets), group.Partition.Compare)
	for _, at := range partitions {
		past := p.Offsets[at]
		target := offsets.Position{
			Group: q.group, Topic: at.Topic, Partition: at.Index,
			Offset: past.Offset, Metadata: past.Metadata, TopicID: past.TopicID,
		}
		switch {
		case past.IsRestorable():
			wanted = append(wanted, target)
		case past.IsKnown() || past.IsMissing():
			unknown = append(unknown, phrase.Partition(at.Topic, at.Index))
		}
	}

	for _, t := range q.topics.unmatched(partitions) {
		skips.Add(topicText(t), errors.New("the group's history has no commits there"))
	}
	return wanted, unknown
}

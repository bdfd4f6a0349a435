package groups

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kadm"
)

// refineTimeout limits the search in Kafka's history, if the sidecars' covers the time.
const refineTimeout = 5 * time.Second

// undoPlan is a group's offsets at some time, and how its histories were read.
type undoPlan struct {
	*timeline.Plan

	// hasOffsets is set if the group has an offset now, also outside the selected partitions.
	hasOffsets bool
	// server is what the command is connected to.
	server *sidecars.Server
	// offsetsPartition is the partition of Kafka's offsets topic from which its history was read.
	offsetsPartition int32
	// kafkaErr is why Kafka's history could not be read. It is set only if the plan can do with the sidecars' instead.
	kafkaErr error
}

// planUndo reads the sidecars' history, and Kafka's if that can add anything.
func planUndo(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, q *historyQuery, then time.Time,
) (*undoPlan, error) {
	// The current offsets are read first, so that a running consumer's latest commit is also in the history.
	current, currentErr := client.Kafka.CommittedOffsets(ctx, q.group)
	server, err := client.Identify(ctx, q.group)
	if err != nil {
		return nil, err
	}
	local, localErr := sidecarHistory(ctx, client, q)
	if localErr != nil && !q.fallsBackToKafka(localErr) {
		return nil, localErr
	}
	if currentErr != nil {
		return nil, errors.Join(localErr, currentErr)
	}

	h := timeline.Histories{Current: map[group.Partition]int64{}, Sidecars: local}
	isSelected := q.topics.matcher()
	current.Each(func(o kadm.OffsetResponse) {
		if partition := (group.Partition{Topic: o.Topic, Index: o.Partition}); isSelected(partition) {
			h.Current[partition] = o.At
		}
	})
	if local != nil {
		local.Filter(time.Time{}, q.topics...)
		h.IsPrivate = hasPrivateOffsets(server.Mode, local)
		h.NeverImports = server.Mode == ownership.Off.String()
		unresolveStarts(ctx, client.Kafka, &h)
	}

	p := &undoPlan{hasOffsets: len(current) > 0, server: server}
	p.Plan = timeline.PlanUndo(h, timeline.UndoOptions{Time: then})
	if local == nil {
		err := addKafkaHistory(ctx, c, client, q, p)

		// That the sidecars do not know the group is an error only if Kafka has nothing either.
		if err != nil || len(p.Offsets) == 0 {
			err = errors.Join(localErr, err)
		}
		return p, err
	}
	if q.source == sourceSidecars {
		return p, nil
	}

	// Kafka can only add a rewind that has left no other trace, which is too rare to be worth a long wait.
	if p.IsComplete() {
		_, oldest := p.Ages()
		isExact := oldest <= lag.ClockSkew

		// Only a sidecar's view says whether the group of that name in Kafka is the same one.
		if isExact || p.server.Kind != sidecars.Sidecar {
			return p, nil
		}

		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, refineTimeout)
		defer cancel()
	}
	p.kafkaErr = addKafkaHistory(ctx, c, client, q, p)
	return p, nil
}

// unresolveStarts sets the current offsets that stand for the start of the log to 0, as the sidecars' history has them.
// They would otherwise seem to have been moved in Kafka.
func unresolveStarts(ctx context.Context, k *remote.Kafka, h *timeline.Histories) {
	var starts []group.Offset
	for _, c := range h.Sidecars.AsOf(h.Sidecars.Now) {
		if c.StartOfLog {
			starts = append(starts, group.Offset{Partition: c.TopicPartition(), Offset: group.StartOfLog})
		}
	}

	// After an error, those partitions have a gap.
	_ = k.ResolveStarts(ctx, starts)
	for _, start := range starts {
		if h.CurrentOffset(start.Partition) == start.Offset {
			h.Current[start.Partition] = 0
		}
	}
}

// addKafkaHistory reads Kafka's history and merges it into the plan.
func addKafkaHistory(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, q *historyQuery, p *undoPlan,
) error {
	isSelected := q.topics.matcher()
	isWanted := func(partition group.Partition) bool {
		// Through a sidecar, that name means the sidecars' own log, whose offsets are never mirrored.
		isSidecarsLog := partition.Topic == group.OffsetsTopic && p.server.Kind != sidecars.Broker
		return isSelected(partition) && !isSidecarsLog
	}

	h := p.Histories
	err := readKafkaHistory(ctx, c, client, q, h.Sidecars, func(log *offsetslog.Log) (err error) {
		read := func(then time.Time, visit func(group.Commit)) (*timeline.Snapshot, error) {
			return log.AsOf(ctx, then, slices.Collect(maps.Keys(h.Current)), isWanted, visit)
		}
		p.offsetsPartition = log.Partition
		h.Kafka, err = timeline.ReadKafka(read, h.Sidecars, p.Time)
		return err
	})

	h.KafkaFailed = h.Sidecars != nil && err != nil && !errors.Is(err, errNotMirrored)
	p.Plan = timeline.PlanUndo(h, timeline.UndoOptions{Time: p.Time})
	return err
}

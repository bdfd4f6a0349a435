package groups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// maxPeekPartitions is how many partitions are shown without --topic.
const maxPeekPartitions = 10

// selectPartitions returns the partitions that 'groups peek' reads, without their records.
func selectPartitions(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, id string, targets selection,
) (*peekResult, error) {
	committed, err := client.Kafka.CommittedOffsets(ctx, id)
	if err != nil {
		return nil, err
	}

	// The group may not exist. With --topic, there are records to show all the same.
	if len(committed.Sorted()) == 0 {
		if _, err := findGroup(ctx, client.Kafka, id); err != nil {
			if len(targets) == 0 {
				return nil, err
			}
			phrase.Fprintf(c.Stderr, "warning: %v\n", err)
		}
	}

	r := client.OptionalReport(ctx, id)
	names := topicsToPeek(targets, committed, r)
	if len(names) == 0 {
		return nil, fmt.Errorf("group %s has no committed offsets; name its topic with --topic", phrase.Group(id))
	}
	topics, err := client.Kafka.DescribeTopics(ctx, names)
	if err != nil {
		return nil, err
	}
	if err := checkExist(ctx, client.Kafka, targets, topics); err != nil {
		return nil, err
	}

	result := &peekResult{Group: id, Partitions: []*peekedPartition{}}
	for _, name := range names {
		if err := topics[name].Err; err != nil {
			phrase.Fprintf(c.Stderr, "warning: topic %s: %v\n", name, err)
		}
		for index := range int32(len(topics[name].Partitions)) {
			if !targets.covers(name, index) {
				continue
			}
			p := &peekedPartition{
				Page:      peek.Page{Topic: name, Partition: index},
				Committed: offsets.In(committed, name, index),
			}
			p.assess(r)
			result.Partitions = append(result.Partitions, p)
		}
	}

	if len(targets) == 0 && !c.Bool("all-topics") {
		err = keepSuspects(ctx, client.Kafka, result)
	}
	return result, err
}

// topicsToPeek returns the topics of the targets, or else those of the group.
func topicsToPeek(targets selection, committed kadm.OffsetResponses, r *report.Report) []string {
	if len(targets) > 0 {
		return targets.topics()
	}

	names := slices.Collect(maps.Keys(committed))
	for _, m := range r.Members {
		names = append(names, m.Topics...)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// assess copies from the sidecars' report whether the partition is paused or not advancing, and for how long. What the
// report says about one offset is ignored if the group has moved on from it.
func (p *peekedPartition) assess(r *report.Report) {
	// After a rewind, the consumer is at its deferred commit.
	for _, o := range r.Offsets {
		if o.Topic == p.Topic && o.Partition == p.Partition && o.Stored != nil {
			p.Committed = o.Offset
		}
	}

	// The partition may only be waiting for the next automatic commit, so a more definite status replaces this one.
	if i := slices.IndexFunc(r.Stuck, p.isStuckAt); i >= 0 {
		p.Status = "waiting"
		p.stuckFor = r.Now.Sub(r.Stuck[i].Since)
	}

	for _, o := range r.Offsets {
		if o.Topic != p.Topic || o.Partition != p.Partition {
			continue
		}
		if o.Offset == p.Committed && o.Offset >= 0 {
			p.nothingUntil = o.NothingUntil
		}
		if o.Status == "stalled" || o.Status == "uncommitted" {
			p.Status = o.Status
		}
	}

	if r.Control != nil && r.Control.Pauses.Has(group.Partition{Topic: p.Topic, Index: p.Partition}) {
		p.Status = "paused"
	}
}

// isStuckAt reports whether an entry of a report shows the partition to be stuck at its committed offset.
func (p *peekedPartition) isStuckAt(stuck lag.Stuck) bool {
	isSameOffset := stuck.Topic == p.Topic && stuck.Partition == p.Partition && stuck.Offset == p.Committed

	// Some consumers commit the last record that they have processed. It is suspect only if members were lost on it.
	mayBeCaughtUp := stuck.Cause == lag.LastRecord && stuck.LostOwners == 0
	return isSameOffset && !mayBeCaughtUp
}

// keepSuspects keeps the lagging partitions that have a Status, or else all that lag. Those stuck longest come first.
func keepSuspects(ctx context.Context, k *remote.Kafka, result *peekResult) error {
	if len(result.Partitions) == 0 {
		return fmt.Errorf("none of the topics of group %s can be read", phrase.Group(result.Group))
	}
	slices.SortStableFunc(result.Partitions, func(a, b *peekedPartition) int {
		return cmp.Compare(b.stuckFor, a.stuckFor)
	})
	lagging, caughtUp, err := splitByLag(ctx, k, result.Partitions)
	if err != nil {
		return err
	}

	kept := []*peekedPartition{}
	noneHasStatus := !slices.ContainsFunc(lagging, func(p *peekedPartition) bool { return p.Status != "" })
	for _, p := range lagging {
		isSuspect := p.Status != "" || noneHasStatus
		if isSuspect && len(kept) < maxPeekPartitions {
			kept = append(kept, p)
		} else {
			result.Omitted = append(result.Omitted, p.topicFlag())
		}
	}

	// A paused partition is shown even if it has no lag, but never instead of one that does.
	for _, p := range caughtUp {
		if p.Status == "paused" && len(kept) < maxPeekPartitions {
			kept = append(kept, p)
		}
	}
	result.Partitions = kept
	return nil
}

// splitByLag separates the partitions that may have records to read from the others, and keeps their order.
func splitByLag(
	ctx context.Context, k *remote.Kafka, all []*peekedPartition,
) (lagging, caughtUp []*peekedPartition, err error) {
	var partitions selection
	for _, p := range all {
		partitions.add(p.Topic, p.Partition)
	}
	startOf, err := k.ListOffsets(ctx, remote.LogStart, partitions.topics()...)
	if err != nil {
		return nil, nil, err
	}
	endOf, err := k.ListOffsets(ctx, remote.LogEnd, partitions.topics()...)
	if err != nil {
		return nil, nil, err
	}

	for _, p := range all {
		end, err := endOf(p.Topic, p.Partition)
		start, _ := startOf(p.Topic, p.Partition)

		// Such a partition counts as lagging, so that reading it reports the error.
		isInvalid := err != nil || p.Committed > end
		if isInvalid || lag.Unread(p.Committed, max(start, p.nothingUntil), end) > 0 {
			lagging = append(lagging, p)
		} else {
			caughtUp = append(caughtUp, p)
		}
	}
	return lagging, caughtUp, nil
}

package groups

import (
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// An undo writes no offset that could skip records, and fails in each partition that it leaves unchanged.

// reportUnrestored adds the partitions that the plan cannot restore to skips, each with a command that moves it anyway.
func (p *undoPlan) reportUnrestored(c *subcommand.Invocation, id string, skips *offsets.Skipped) {
	var inDeleted []offsets.Change
	var withoutOffset selection
	for _, at := range slices.SortedFunc(maps.Keys(p.Offsets), group.Partition.Compare) {
		past := p.Offsets[at]
		target := offsets.Position{Group: id, Topic: at.Topic, Partition: at.Index}

		switch {
		case past.IsRestorable():
		case past.Reason == timeline.InGap:
			skips.AddPartition(target, "no history covers that time")
		case past.Reason == timeline.InDeletedTopic:
			inDeleted = append(inDeleted, offsets.Change{Position: target, OldOffset: past.Offset})
		case past.IsKnown() && p.CurrentOffset(at) == offsets.None:
			// It had no offset then, and has none now.
		default:
			withoutOffset.add(at.Topic, at.Index)
		}
	}

	if len(inDeleted) > 0 {
		skips.AddGroup(id, fmt.Errorf("%s may have been recreated: the group's offsets there were deleted "+
			"after that time, and its commits have no topic id. If only the offsets were deleted, run:\n%s",
			phrase.ShortList(offsets.TopicsOf(offsets.NewPositions(inDeleted)), " and "), restoreCommand(c, inDeleted)))
	}
	if len(withoutOffset) > 0 {
		skips.AddGroup(id, p.noOffsetError(c, id, withoutOffset))
	}
}

// noOffsetError explains the partitions in which no history has an offset as of the plan's time.
func (p *undoPlan) noOffsetError(c *subcommand.Invocation, id string, targets selection) error {
	var partitions []group.Partition
	for _, t := range targets {
		partitions = append(partitions, partitionOf(t))
	}

	reason := "no offset is recorded for that time in " + listPartitions(partitions)
	if len(p.Partitions(timeline.Compacted)) > 0 {
		reason += "; compaction has removed the commit, if there was one"
	}
	return fmt.Errorf("%s. To read the whole log there, run:\n%s",
		reason, c.AddNext("read_whole_log", seekCommand(c, id, targets, "earliest")))
}

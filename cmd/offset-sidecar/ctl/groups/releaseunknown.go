package groups

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// If a release has read a partition without an offset, and the sidecars have not seen where it began, it may have
// processed the whole log up to its first commit, or none of that. A range and an undo leave that part out, and say so.

// unknownPart is such a part of one partition.
type unknownPart struct {
	group.Partition
	records int64
	left    time.Time // when the release was last seen
}

// unknownParts may have a partition once for each release.
type unknownParts []unknownPart

func (all *unknownParts) add(p group.Partition, offsets timeline.Span, left time.Time) {
	if !offsets.IsEmpty() {
		*all = append(*all, unknownPart{p, offsets.Stop - offsets.Start, left})
	}
}

// longest returns the number of records in each partition. All parts begin at the start of their log.
func (all unknownParts) longest() map[group.Partition]int64 {
	records := map[group.Partition]int64{}
	for _, part := range all {
		records[part.Partition] = max(records[part.Partition], part.records)
	}
	return records
}

func (all unknownParts) partitions() []group.Partition {
	return slices.SortedFunc(maps.Keys(all.longest()), group.Partition.Compare)
}

func (all unknownParts) topicArgs() []string {
	var targets []group.Target
	for _, p := range all.partitions() {
		targets = append(targets, group.Target{Topic: p.Topic, Partition: p.Index})
	}
	return topicArgs(targets...)
}

// explain returns why the parts are left out, with the command that includes them.
func (all unknownParts) explain(command string) error {
	var total int64
	for _, records := range all.longest() {
		total += records
	}
	return fmt.Errorf("the group had no offset, and the sidecars have not seen where the release began. This leaves out %s "+
		"from the start of the log, which a consumer with auto.offset.reset=earliest has processed. To include them, run:\n%s",
		phrase.Quantity(int(total), "record"), command)
}

// reportUnknownInRange makes a range with unknown parts incomplete.
func (q *rangeQuery) reportUnknownInRange(result *rangeResult) {
	parts := result.unknownParts
	if len(parts) == 0 {
		return
	}

	last := slices.MaxFunc(parts, func(a, b unknownPart) int { return a.left.Compare(b.left) })
	flags := append(parts.topicArgs(), "--written", "--from", "1970-01-01T00:00:00Z", "--to", phrase.TimeArg(last.left.Local()))
	command := readingCommand(q.invocation, "range", q.group, flags...)
	result.lost.Add(listPartitions(parts.partitions()), parts.explain(command.String()))
}

// reportUnknownInUndo makes an undo with unknown parts incomplete.
func (q *rangeQuery) reportUnknownInUndo(parts unknownParts, history *lag.CommitHistory, result *resetResult) {
	if len(parts) > 0 {
		seek := q.previewCommand(history, "seek", append(parts.topicArgs(), "--to", "earliest")...)
		result.Skipped.Add(listPartitions(parts.partitions()), parts.explain(q.invocation.AddNext("read_whole_log", seek)))
	}
}

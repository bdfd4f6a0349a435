package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// A committed offset may be outside the log: already deleted, or past the end. Consumers then start at the position set
// by auto.offset.reset.

// addLogStarts adds each partition's log start offset.
func (r *Report) addLogStarts(groupMetrics *tracing.Groups) {
	if groupMetrics == nil {
		return
	}
	for i := range r.Offsets {
		o := &r.Offsets[i]
		at, found := slices.BinarySearchFunc(groupMetrics.Logs, o.Topic, func(t tracing.TopicLog, name string) int { return strings.Compare(t.Name, name) })
		if found && int(o.Partition) < len(groupMetrics.Logs[at].Partitions) && groupMetrics.Logs[at].Partitions[o.Partition].Start >= 0 {
			start := groupMetrics.Logs[at].Partitions[o.Partition].Start
			o.Start = &start
		}
	}
}

func isBeforeLogStart(o *group.OffsetDescription) bool {
	return o.Start != nil && o.Offset >= 0 && o.Offset < *o.Start
}
func isPastLogEnd(o *group.OffsetDescription) bool { return o.End != nil && o.Offset > *o.End }

// outOfRangeSummary describes the first offset that is before its log's start and the first that is past its log's end.
func (r *Report) outOfRangeSummary() (text string) {
	if i := slices.IndexFunc(r.Offsets, func(o group.OffsetDescription) bool { return isBeforeLogStart(&o) }); i >= 0 {
		o := &r.Offsets[i]
		text = fmt.Sprintf(" Records of %s from offset %s on were deleted before the group had read them: the log begins at %s now.", partitionName(o), formatThousands(o.Offset), formatThousands(*o.Start))
	}
	if i := slices.IndexFunc(r.Offsets, func(o group.OffsetDescription) bool { return isPastLogEnd(&o) }); i >= 0 {
		o := &r.Offsets[i]
		text += fmt.Sprintf(" Its offset in %s is %s, but the log ends at %s.", partitionName(o), formatThousands(o.Offset), formatThousands(*o.End))
	}
	return text
}

func (r *Report) adviseOnOutOfRange(add func(string, ...any)) {
	if slices.ContainsFunc(r.Offsets, func(o group.OffsetDescription) bool { return isBeforeLogStart(&o) }) {
		add("keep records for longer than the group may be behind (retention.ms, retention.bytes): deleted ones are lost to it")
	}
	if i := slices.IndexFunc(r.Offsets, func(o group.OffsetDescription) bool { return isPastLogEnd(&o) }); i >= 0 {
		add("put the group to an offset that there is, or its consumers begin where their auto.offset.reset says: 'offset-sidecar groups seek %s --topic %s:%d --to latest --execute', or earliest",
			phrase.ShellQuote(r.Group), r.Offsets[i].Topic, r.Offsets[i].Partition)
	}
}

// notStartedSummary describes a partition that has no status because nothing was committed in it and no record has
// arrived since it was assigned.
func (r *Report) notStartedSummary() string {
	for i := range r.Offsets {
		o := &r.Offsets[i]
		if owner := r.ownerOf(o); o.Offset < 0 && o.Status == "" && owner != nil && o.End != nil && *o.End > 0 && *o.End <= o.NothingUntil && r.Now.Sub(r.Since) > lag.MinStallWindow && !r.refusesCommitsIn(o) {
			return fmt.Sprintf(" Nothing was committed in %s yet: if %s began at its end (auto.offset.reset=latest), it waits for the next record.", partitionName(o), owner)
		}
	}
	return ""
}

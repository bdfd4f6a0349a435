package report

import (
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A committed offset may be outside the log: already deleted, or past the end. Consumers then start at the position set
// by auto.offset.reset.

func isBeforeLogStart(o *group.OffsetDescription) bool {
	return o.Start != nil && o.Offset >= 0 && o.Offset < *o.Start
}
func isPastLogEnd(o *group.OffsetDescription) bool { return o.End != nil && o.Offset > *o.End }

// checkOutOfRange reports the first offset that is before its log's start and the first that is past its log's end.
func (r *Report) checkOutOfRange(p *problems) {
	if i := slices.IndexFunc(r.Offsets, func(o group.OffsetDescription) bool { return isBeforeLogStart(&o) }); i >= 0 {
		o := &r.Offsets[i]
		add := p.add(fmt.Sprintf("Records in %s were deleted before the group consumed them: its committed offset is "+
			"%s, but the log now starts at %s.", partitionName(o), formatThousands(o.Offset), formatThousands(*o.Start)))
		add("raise the topic's retention.ms or retention.bytes to cover the group's worst lag: " +
			"the deleted records cannot be recovered")
	}
	if i := slices.IndexFunc(r.Offsets, func(o group.OffsetDescription) bool { return isPastLogEnd(&o) }); i >= 0 {
		o := &r.Offsets[i]
		add := p.add(fmt.Sprintf("The committed offset for %s is out of range: it is %s, but the log ends at %s.",
			partitionName(o), formatThousands(o.Offset), formatThousands(*o.End)))
		live := ""
		if len(r.Members) > 0 && r.followsLiveSeeks() {
			live = " --live"
		}
		add("reset the group to a valid offset, or its consumers will fall back to auto.offset.reset: "+
			"'offset-sidecar groups seek %s --topic %s:%d --to latest%s' (or --to earliest)",
			phrase.ShellQuote(r.Group), o.Topic, o.Partition, live)
	}
}

// notStartedSummary describes a partition that has no status because nothing was committed in it and no record has
// arrived since it was assigned.
func (r *Report) notStartedSummary() string {
	for i := range r.Offsets {
		o := &r.Offsets[i]
		owner := r.ownerOf(o)
		if o.Offset < 0 && o.Status == "" && owner != nil && o.End != nil && *o.End > 0 && *o.End <= o.NothingUntil &&
			r.Now.Sub(r.Since) > lag.MinStallWindow && !r.hasRejectedCommit(o) {
			return fmt.Sprintf("No offset has been committed for %s yet: if %s started at the end of the log "+
				"(auto.offset.reset=latest), it is waiting for the next record. Otherwise check its log, "+
				"for example for a missing Read ACL on the topic.", partitionName(o), owner)
		}
	}
	return ""
}

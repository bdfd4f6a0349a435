package report

import (
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A committed offset may be outside the log: already deleted, or past the end. Consumers then start at the position set
// by auto.offset.reset.

func isBeforeLogStart(o *group.OffsetDescription) bool {
	return o.Start != nil && o.Offset >= 0 && o.Offset < *o.Start
}
func isPastLogEnd(o *group.OffsetDescription) bool { return o.End != nil && o.Offset > *o.End }

// checkOutOfRange reports offsets that are before their log's start or past its end.
func (r *Report) checkOutOfRange(p *problems) {
	r.checkDeletedRecords(p)

	i := slices.IndexFunc(r.Offsets, func(o group.OffsetDescription) bool { return isPastLogEnd(&o) })
	if i < 0 {
		return
	}

	o := &r.Offsets[i]
	add := p.add(fmt.Sprintf("The committed offset for %s is out of range: it is %s, but the log ends at %s.",
		partitionName(o), phrase.Thousands(o.Offset), phrase.Thousands(*o.End)))
	add("reset the group to a valid offset, latest or earliest, or its consumers will fall back to auto.offset.reset").
		with(r.seekTo("latest", o).ForGroups(r.Group))
}

// checkDeletedRecords reports offsets that are before their log's start.
func (r *Report) checkDeletedRecords(p *problems) {
	var expired []*group.OffsetDescription
	for i := range r.Offsets {
		if isBeforeLogStart(&r.Offsets[i]) {
			expired = append(expired, &r.Offsets[i])
		}
	}
	if len(expired) == 0 {
		return
	}

	o := expired[0]
	add := p.add(fmt.Sprintf("Records in %s were deleted before the group consumed them: its committed offset is "+
		"%s, but the log now starts at %s.", partitionName(o), phrase.Thousands(o.Offset), phrase.Thousands(*o.Start)))

	atRisk := slices.DeleteFunc(expired, func(o *group.OffsetDescription) bool { return !r.maySubscribeTo(o.Topic) })
	failing, _ := r.failingPartitions()
	isTroubled := func(o *group.OffsetDescription) bool {
		return health.StatusOf(o.Status) > health.StatusMoving || slices.Contains(failing, o)
	}
	if slices.ContainsFunc(atRisk, isTroubled) {
		// The advice for that trouble may be to start a consumer, so this step goes before all others.
		worst := (*p)[0]
		later := worst.steps
		worst.steps = nil
		r.adviseSeekToStart(atRisk, worst.advise)
		worst.steps = append(worst.steps, later...)
	} else if len(atRisk) > 0 {
		r.adviseSeekToStart(atRisk, add)
	}

	add("raise the topic's retention.ms or retention.bytes to cover the group's worst lag: " +
		"the deleted records cannot be recovered")
}

// adviseSeekToStart adds the step that saves the remaining records of partitions whose offsets have expired.
func (r *Report) adviseSeekToStart(expired []*group.OffsetDescription, add adviceFunc) {
	stop := ""
	if len(r.Members) > 0 && !r.followsLiveSeeks() {
		stop = "stop the consumers and "
	}
	add("the offset of %s is before the start of its log, so a consumer with auto.offset.reset=latest "+
		"will skip the remaining records too; to prevent that, first %srun", partitionName(expired[0]), stop).
		with(r.seekTo("earliest", expired...).With("--execute").ForGroups(r.Group))
}

// seekTo returns the start of a seek of some partitions.
func (r *Report) seekTo(position string, all ...*group.OffsetDescription) phrase.Command {
	return r.Address.Groups("seek").With(topicFlags(all)...).With("--to", position).With(r.liveFlag()...)
}

// notStartedSummary describes a partition that has no status because nothing was committed in it and no record has
// arrived since it was assigned.
func (r *Report) notStartedSummary() []string {
	for i := range r.Offsets {
		o := &r.Offsets[i]
		owner := r.ownerOf(o)
		isUnstarted := o.Offset < 0 && o.Status == "" && owner != nil
		hasOnlyOldRecords := o.End != nil && *o.End > 0 && *o.End <= o.NothingUntil
		hasSettled := r.Now.Sub(r.Since) > lag.MinStallWindow
		if isUnstarted && hasOnlyOldRecords && hasSettled && !r.hasRejectedCommit(o) {
			return []string{fmt.Sprintf("No offset has been committed for %s yet: if %s started at the end of the log "+
				"(auto.offset.reset=latest), it is waiting for the next record.", partitionName(o), owner),
				"Otherwise check its log, for example for a missing Read ACL on the topic."}
		}
	}
	return nil
}

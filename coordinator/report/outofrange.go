package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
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
	add("reset the group to a valid offset, or its consumers will fall back to auto.offset.reset: "+
		"'%s %s --topic %s:%d --to latest%s' (or --to earliest)",
		r.groupsCommand("seek"), phrase.ShellQuote(r.Group), o.Topic, o.Partition, r.liveFlag())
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
	isTroubled := func(o *group.OffsetDescription) bool { return diagnosis.StatusOf(o.Status) > diagnosis.StatusMoving }
	if slices.ContainsFunc(atRisk, isTroubled) {
		// The advice for that trouble may be to start a consumer, so this step goes before all others.
		worst := &(*p)[0]
		worst.advice = slices.Insert(worst.advice, 0, r.seekToStartAdvice(atRisk))
	} else if len(atRisk) > 0 {
		add("%s", r.seekToStartAdvice(atRisk))
	}

	add("raise the topic's retention.ms or retention.bytes to cover the group's worst lag: " +
		"the deleted records cannot be recovered")
}

// seekToStartAdvice returns the step that saves the remaining records of partitions whose offsets have expired.
func (r *Report) seekToStartAdvice(expired []*group.OffsetDescription) string {
	stop := ""
	if len(r.Members) > 0 && !r.followsLiveSeeks() {
		stop = "stop the consumers and "
	}
	return fmt.Sprintf("the offset of %s is before the start of its log, so a consumer with auto.offset.reset=latest "+
		"will skip the remaining records too; to prevent that, first %srun "+
		"'%s%s --to earliest%s --execute %s'",
		partitionName(expired[0]), stop,
		r.groupsCommand("seek"), topicFlags(expired), r.liveFlag(), phrase.GroupArgs(r.Group))
}

// liveFlag returns the flag with which a seek moves the group's running consumers, after a space, or "".
func (r *Report) liveFlag() string {
	if len(r.Members) > 0 && r.followsLiveSeeks() {
		return " --live"
	}
	return ""
}

// topicFlags returns the flags that select the partitions, each after a space.
func topicFlags(all []*group.OffsetDescription) string {
	var flags strings.Builder
	for i, o := range all {
		if i > 0 && all[i-1].Topic == o.Topic {
			fmt.Fprintf(&flags, ",%d", o.Partition)
		} else {
			fmt.Fprintf(&flags, " --topic %s:%d", o.Topic, o.Partition)
		}
	}
	return flags.String()
}

// notStartedSummary describes a partition that has no status because nothing was committed in it and no record has
// arrived since it was assigned.
func (r *Report) notStartedSummary() string {
	for i := range r.Offsets {
		o := &r.Offsets[i]
		owner := r.ownerOf(o)
		isUnstarted := o.Offset < 0 && o.Status == "" && owner != nil
		hasOnlyOldRecords := o.End != nil && *o.End > 0 && *o.End <= o.NothingUntil
		hasSettled := r.Now.Sub(r.Since) > lag.MinStallWindow
		if isUnstarted && hasOnlyOldRecords && hasSettled && !r.hasRejectedCommit(o) {
			return fmt.Sprintf("No offset has been committed for %s yet: if %s started at the end of the log "+
				"(auto.offset.reset=latest), it is waiting for the next record. Otherwise check its log, "+
				"for example for a missing Read ACL on the topic.", partitionName(o), owner)
		}
	}
	return ""
}

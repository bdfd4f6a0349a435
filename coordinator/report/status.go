package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// computeProgress has each partition's status revised for what has changed since the last scan, then sets the group's.
func (r *Report) computeProgress() {
	status := r.revisePartitions()
	r.Progress = status.String()
	r.StatusSince = time.Time{}
	r.StatusWhy = ""
	if status == health.StatusUnknown {
		return
	}

	all := r.partitionsWithStatus(status)
	if len(all) == 0 {
		r.StatusSince = r.Control.Pauses.Since()
		r.StatusWhy = "the group has no offsets in what is paused"
		return
	}

	for _, o := range all {
		isEarlier := r.StatusSince.IsZero() || o.StatusSince.Before(r.StatusSince)
		if isEarlier && !o.StatusSince.IsZero() {
			r.StatusSince = o.StatusSince
		}
	}
	r.StatusWhy = r.statusReason(status, all)
}

// revisePartitions updates the status of each partition, and returns the group's.
func (r *Report) revisePartitions() health.Status {
	seeking := lag.Seeking(r.control().Seeks)
	lastRecords := r.stuckWith(lag.LastRecord)
	members := diagnosis.MembersOf(r.State, r.ProtocolType, r.Activity.IsCrashing())
	hasNoOffsets := r.committedCount() == 0

	var worst diagnosis.Worst
	for i := range r.Offsets {
		o := &r.Offsets[i]
		pause := r.pauseOf(o)
		status := diagnosis.Revise(health.StatusOf(o.Status), diagnosis.News{
			Paused:    pause != nil,
			Seeking:   seeking[lag.TopicPartition{Topic: o.Topic, Partition: o.Partition}],
			Remaining: leftToRead(o, slices.Contains(lastRecords, o)),
			Members:   members,
		})

		o.Status = status.String()
		if pause != nil {
			o.StatusSince = pause.Since
		} else if status <= health.StatusMoving {
			o.StatusSince = time.Time{}
		}
		worst.Add(status, totalLag(o) > 0 || hasNoOffsets)
	}

	if r.isPaused() {
		worst.Add(health.StatusPaused, false)
	}
	return worst.Status()
}

// leftToRead describes a partition's current lag.
func leftToRead(o *group.OffsetDescription, isAtLastRecord bool) diagnosis.Remaining {
	isEmptyLog := o.Offset < 0 && o.End != nil && *o.End == 0
	hasGrown := o.End != nil && *o.End > o.NothingUntil

	switch {
	case isEmptyLog:
		return diagnosis.NoLag
	case o.Lag == nil && o.Offset < 0 && !hasGrown:
		return diagnosis.NothingArrived
	case o.Lag == nil:
		return diagnosis.UnknownLag
	case *o.Lag == 0:
		return diagnosis.NoLag
	case o.NothingUntil != 0, isAtLastRecord:
		return diagnosis.NothingReadable
	}
	return diagnosis.RecordsRemain
}

// partitionsWithStatus returns the partitions that have a status, highest lag first.
func (r *Report) partitionsWithStatus(status health.Status) (all []*group.OffsetDescription) {
	for i := range r.Offsets {
		if r.Offsets[i].Status == status.String() {
			all = append(all, &r.Offsets[i])
		}
	}
	slices.SortStableFunc(all, func(a, b *group.OffsetDescription) int { return cmp.Compare(totalLag(b), totalLag(a)) })
	return all
}

func totalLag(all ...*group.OffsetDescription) (sum int64) {
	for _, o := range all {
		if o.Lag != nil {
			sum += *o.Lag
		}
	}
	return sum
}

// statusReason explains a status in one sentence, using the first of the partitions as the example.
func (r *Report) statusReason(status health.Status, all []*group.OffsetDescription) string {
	first := all[0]
	name := partitionName(first)
	owner := r.ownerOf(first)
	others := ""
	if n := len(all) - 1; n > 0 {
		others = "; the same applies to " + phrase.Quantity(n, "other partition")
	}
	stuck := fmt.Sprintf("%s has been stuck at offset %s for %s with %s",
		name, phrase.Thousands(first.Offset), r.formatStopped(first, first.StatusSince), unreadRecords(first))
	neverCommitted := name + " has records but no consumer, and its previous consumers never committed an offset"
	switch status {
	case health.StatusStalled:
		if owner == nil {
			return stuck + others
		}
		return stuck + "; it is assigned to " + owner.String() + others
	case health.StatusUnread:
		switch {
		case len(r.Members) > 0 && (owner != nil || r.State != "Stable") && first.Offset >= 0:
			return stuck + others // a member may be about to read it
		case len(r.Members) > 0:
			return name + " has unread records, but is not assigned to any member and receives no commits" + others
		case first.Offset < 0:
			return neverCommitted + others
		}
		return fmt.Sprintf("the group has %s in %s, but it has no members and has not committed for %s",
			unreadRecords(all...), phrase.Quantity(len(all), "partition"), r.formatSince(lastCommit(all)))
	case health.StatusUncommitted:
		if len(r.Members) == 0 && first.Offset < 0 {
			return neverCommitted + others
		}
		who := "a member"
		if owner != nil {
			who = owner.String()
		}
		if first.Offset >= 0 {
			return fmt.Sprintf("%s has had %s for %s without committing progress: it may keep its position elsewhere, "+
				"be filling its first batch, or be stuck at or after %s",
				who, name, r.formatSince(first.StatusSince), offsetNames(all))
		}
		return fmt.Sprintf("%s has records and has been assigned to %s for %s, but no offset was ever committed%s",
			name, who, r.formatSince(first.StatusSince), others)
	case health.StatusBehind:
		text := "records arrive in " + name + " faster than the group consumes them: it has " + unreadRecords(first)
		if first.Behind != nil {
			text += ", the oldest written " + formatSeconds(*first.Behind) + " ago"
		}
		return text + others
	case health.StatusPaused:
		text := fmt.Sprintf("the pause covers %d of %s", len(all), phrase.Quantity(len(r.Offsets), "partition"))
		if totalLag(all...) > 0 {
			text += ", with " + unreadRecords(all...)
		}
		return text
	case health.StatusMoving:
		if totalLag(all...) == 0 {
			return "the group reads records as they arrive"
		}
		return "the group has " + unreadRecords(all...)
	}
	return "there is nothing left to read"
}

// lastCommit returns the time of the newest commit. Where that is unknown, it uses the time of the last status change.
func lastCommit(all []*group.OffsetDescription) (last time.Time) {
	for _, o := range all {
		if at := o.Committed; at.After(last) {
			last = at
		} else if o.StatusSince.After(last) && at.IsZero() {
			last = o.StatusSince
		}
	}
	return last
}

// checkStatus reports the worst status of the partitions, if it is a problem other than a stall.
func (r *Report) checkStatus(p *problems) {
	status, evidence := health.StatusOf(r.Progress), "At present, "+r.StatusWhy+"."
	all, verdict := r.partitionsWithStatus(status), ""
	switch {
	case status == health.StatusUnread:
		verdict = "The group is unhealthy: it is not consuming %d of %s."
	case status == health.StatusUncommitted && all[0].Offset < 0:
		verdict = "The group is unhealthy: it has never committed an offset for %d of %s."
	case status == health.StatusUncommitted && r.Direct:
		r.reportNoAdvance(all, p)
		return
	case status == health.StatusUncommitted:
		verdict = "The group's progress in %d of %s is not known yet, because its members have committed none."
	case status == health.StatusBehind && len(all) > len(r.stuckWith(lag.OpenTransaction)) && !r.IsLimited():
		if hot := r.hotPartitions(); len(hot) > 0 {
			r.reportHotPartitions(hot, p)
			return
		}
		if slow := r.findSlowMembers(); slow != nil {
			r.reportSlowMembers(slow, p)
			return
		}
		verdict, evidence = "The group is too slow: it is falling behind on %d of %s.", ""
	default:
		return
	}
	var details []string
	if status == health.StatusBehind {
		if idle := r.idleMembersBeside(all[0]); idle > 0 {
			details = append(details, "It has "+phrase.Quantity(idle, "member")+" without partitions, while another has several.")
		}
		details = append(details, r.paceSummary(all[0]))
	}
	r.adviseOnStatus(p.add(fmt.Sprintf(verdict, len(all), phrase.Quantity(len(r.Offsets), "partition")), details...))
	(*p)[len(*p)-1].evidence = evidence
}

// adviseOnStatus adds advice for partitions that are unread, uncommitted or falling behind.
func (r *Report) adviseOnStatus(add adviceFunc) {
	failing, _ := r.failingPartitions() // checkFailures has advice for them
	unread := r.partitionsWithStatus(health.StatusUnread)
	if len(unread) > 0 && (!slices.Contains(failing, unread[0]) || r.emptiedByPollTimeout()) {
		r.adviseOnUnread(unread[0], add)
	}
	uncommitted := r.partitionsWithStatus(health.StatusUncommitted)
	if len(uncommitted) > 0 && !r.hadPollTimeout() && !r.hasRejectedCommit(uncommitted[0]) {
		who := "the member"
		if owner := r.ownerOf(uncommitted[0]); owner != nil {
			who = owner.String()
		}
		add("check whether %s fails on one of its first records", who).with(r.peekCommand(uncommitted))
		if uncommitted[0].Offset < 0 {
			add("if not, make %s commit its offsets, with enable.auto.commit or in its code: "+
				"otherwise every restart falls back to auto.offset.reset", who)
		} else {
			add("if not, it may keep its position elsewhere or be filling a batch, and needs none of the next steps")
		}
		r.adviseOnGettingPast("if it does fail on a record, ", uncommitted, add)
	}
	behind := r.partitionsWithStatus(health.StatusBehind)
	if len(behind) > 0 && len(r.Members) > 0 && !r.hadPollTimeout() && !r.IsLimited() {
		r.adviseOnCapacity(behind[0], add)
	}

	isLongUnread := slices.ContainsFunc(unread, func(o *group.OffsetDescription) bool {
		return o.Behind != nil && *o.Behind >= time.Hour.Seconds()
	})
	if len(behind) > 0 || isLongUnread {
		r.adviseBackfill(add)
	}
}

// adviseOnCapacity adds advice for a partition whose member has more to read than it can.
func (r *Report) adviseOnCapacity(o *group.OffsetDescription, add adviceFunc) {
	switch idle := r.idleMembersBeside(o); {
	case idle > 0:
		add("give partitions to the %s without any: %s", phrase.Quantity(idle, "member"), r.spreadingAdvice())
	case r.sharesItsMember(o):
		add("add consumers (the group has %d for %s), or process each record faster",
			len(r.Members), phrase.Quantity(len(r.Offsets), "partition"))
	default:
		add("process each record faster, or add partitions to %s and then more consumers: "+
			"%s already has a consumer to itself", o.Topic, partitionName(o))
	}
}

// spreadingAdvice says why an assignor may leave members idle while another has several partitions.
func (r *Report) spreadingAdvice() string {
	if r.Protocol != "range" {
		return "check that all members subscribe to the same topics, and that the assignor spreads them"
	}

	spreading := "roundrobin or cooperative-sticky (partition.assignment.strategy)"
	if r.Type == group.ConsumerType {
		spreading = "uniform (group.remote.assignor)"
	}
	return "the range assignor divides each topic separately, so the first members get all small topics; " +
		"unless the application joins those topics, use " + spreading
}

func (r *Report) adviseOnUnread(o *group.OffsetDescription, add adviceFunc) {
	switch {
	case r.Direct && len(r.Members) == 0:
		r.adviseOnAbsentConsumers(o, add)
	case r.emptiedByPollTimeout():
		add("the consumers rejoin the group on their next poll: if they do not, check their logs to find where " +
			"they hang, and restart them")
	case len(r.Members) == 0:
		if r.committedCount() == 0 {
			add("make the consumers commit their offsets, with enable.auto.commit or in their code: " +
				"otherwise every restart falls back to auto.offset.reset")
		}
		r.adviseOnMissingConsumers(o, add)
	case r.State != "Stable" || r.ownerOf(o) != nil: // a member is about to read it
	case o.Offset < 0:
		add("%s is probably a new partition: consumers discover it within metadata.max.age.ms "+
			"(librdkafka: topic.metadata.refresh.interval.ms), or when they restart", partitionName(o))
	default:
		add("the members do not subscribe to %s, or have not discovered its new partitions yet "+
			"(metadata.max.age.ms): if the group no longer needs the topic, delete its offsets with "+
			"kafka-consumer-groups.sh --delete-offsets", o.Topic)
	}
}

// adviseOnMissingConsumers adds advice for a group without members. A consumer that hangs drops out of its group, so it
// does not suggest deleting a group whose consumers may still be running.
func (r *Report) adviseOnMissingConsumers(o *group.OffsetDescription, add adviceFunc) {
	const start = "start the group's consumers"
	expired := r.expiredMember()
	hadMembers := r.ProtocolType != ""
	stoppedUnseen := cmp.Or(o.Committed, o.StatusSince).Before(r.ActiveSince)

	switch {
	case expired != "":
		add("check whether %s is still running, and restart it if it hangs", expired)
		add("if it has exited, " + start)
	case hadMembers && stoppedUnseen:
		add("check whether the consumers are still running, and restart any that hangs: they stopped before this " +
			"sidecar became active, so it does not know why")
		add("if they have exited, " + start)
	default:
		add(start + ", or delete the group if it is no longer needed").with(r.Address.Groups("delete").ForGroups(r.Group))
	}
}

// ownerOf returns the member that a partition is assigned to, or nil.
func (r *Report) ownerOf(o *group.OffsetDescription) *group.MemberDescription {
	for i := range r.Members {
		for _, t := range r.Members[i].Partitions {
			if t.Topic == o.Topic && slices.Contains(t.Partitions, o.Partition) {
				return &r.Members[i]
			}
		}
	}
	return nil
}

// unreadRecords formats the total lag of the partitions. A lag of 0 means unknown, as when the upstream is unreachable.
func unreadRecords(all ...*group.OffsetDescription) string {
	switch n := totalLag(all...); n {
	case 0:
		return "unread records"
	case 1:
		return "1 unread record"
	default:
		return phrase.Thousands(n) + " unread records"
	}
}

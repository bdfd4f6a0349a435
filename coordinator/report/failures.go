package report

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A record that makes its consumer crash or hang shows as an offset that does not advance while members come and go.
// The sidecars cannot see which record it is, or which of a member's partitions has it.

const minCrashes = 2 // members that disappear without leaving

// checkFailures reports offsets at which consumers keep failing. It does not wait until they count as stalled.
func (r *Report) checkFailures(p *problems) {
	failing, worst := r.failingPartitions()
	if len(failing) == 0 {
		return
	}
	how := "crashed or left " + formatTimes(worst.total)
	if worst.timeouts > 0 {
		how = "exceeded max.poll.interval.ms"
	}
	if r.Direct {
		how = "been replaced at least " + formatTimes(worst.total) + ", as in a crash loop,"
	}
	verdict := "Consumers have " + how + " without making progress."

	// A consumer can fail at an expired offset without any bad record. checkDeletedRecords has the advice for those.
	var details []string
	if i := slices.IndexFunc(failing, isBeforeLogStart); i >= 0 {
		details = append(details, "Kafka has deleted "+offsetNames(failing[i:i+1])+", and a consumer with "+
			"auto.offset.reset=none fails at such an offset.")
	}

	suspects := slices.DeleteFunc(failing, isBeforeLogStart)
	if len(suspects) == 0 {
		p.add(verdict, details...)
		return
	}
	r.adviseOnBadRecord(suspects, p.add(verdict, append(details, "The failure is at or after "+offsetNames(suspects)+".")...))
}

// checkFailedStarts reports members that come and go before the group's first commit, when no offset can be stuck.
func (r *Report) checkFailedStarts(p *problems) {
	since := r.Now.Add(-diagnosis.MaxRestartDelay)
	hasNeverCommitted := r.CanHaveStatus() && r.committedCount() == 0 && r.UpstreamError == ""
	if !hasNeverCommitted || r.lackedACLSince(since) || r.isPaused() {
		return
	}

	// A consumer that closes as it fails may never be seen by a scan, but it causes a rebalance. So does a rollout, which
	// is the likelier cause if there is no record to fail on.
	lost := r.FailedStarts
	if !r.hasOnlyEmptyLogs() {
		rebalanced := r.failuresSince(since)
		lost = max(lost, rebalanced.total-rebalanced.crashes)
	}
	if r.Observation != nil {
		lost = max(lost, r.Observation.RecentDepartures)
	}
	if lost < lag.MinFailedStarts {
		return
	}
	add := p.add(fmt.Sprintf("The group has recently lost %d members, and has never committed an offset.", lost))
	add("check the consumers' logs: they may crash at startup or on one of their first records, " +
		"or exceed max.poll.interval.ms with their first batch")
}

// hasOnlyEmptyLogs reports whether all of the group's partitions are known to have no records.
func (r *Report) hasOnlyEmptyLogs() bool {
	mayHaveRecords := func(o group.OffsetDescription) bool {
		return o.End == nil || (*o.End > 0 && (o.Start == nil || *o.Start < *o.End))
	}
	return len(r.Offsets) > 0 && !slices.ContainsFunc(r.Offsets, mayHaveRecords)
}

// checkStall reports assigned partitions whose offsets are overdue. It does not wait until they count as stalled.
func (r *Report) checkStall(p *problems) {
	stalled, since := r.partitionsWithStatus(health.StatusStalled), r.StatusSince
	verdict := "The group is stalled on %d of %s."
	if len(stalled) == 0 {
		verdict, since = "The group has stopped advancing in %d of %s.", r.Now
		for o, s := range r.stuckOffsets() {
			if s.Cause == lag.Overdue && r.ago(r.Since) >= lag.MinStallWindow && r.ownerOf(o) != nil {
				stalled, since = append(stalled, o), s.Since
			}
		}
	}
	if failing, _ := r.failingPartitions(); len(stalled) == 0 || slices.Contains(failing, stalled[0]) {
		return
	}

	details := []string{fmt.Sprintf("Records have been waiting for %s, so a consumer is slow or stuck at or after %s "+
		"(with automatic commits, perhaps just before).", r.formatStopped(stalled[0], since), offsetNames(stalled))}
	owner := r.ownerOf(stalled[0])
	if owner != nil {
		details = append(details, fmt.Sprintf("%s is assigned to %s.", partitionName(stalled[0]), owner))
	}
	if age := stalled[0].Behind; age != nil && r.isUndated(stalled[0]) {
		details = append(details, "Its oldest unread record was written "+formatSeconds(*age)+" ago.")
	}

	add := p.add(fmt.Sprintf(verdict, len(stalled), phrase.Quantity(len(r.Offsets), "partition")), details...)
	if r.memberLackedACL(stalled[0]) {
		add("%s was recently rejected for a missing ACL: grant the ACL if you have not, "+
			"and restart the consumer if it does not resume", owner)
	} else if !r.hasRejectedCommit(stalled[0]) && r.PendingOffsets == nil { // a member may wait for a transaction
		r.adviseOnBadRecord(stalled, add)
	}
}

// checkOpenTransactions reports partitions in which a producer keeps the group from reading.
func (r *Report) checkOpenTransactions(p *problems) {
	if all := r.stuckWith(lag.OpenTransaction); len(all) > 0 {
		add := p.add("The group is waiting for a producer's open transaction, at or after " + offsetNames(all) + ".")
		add("if it does not end, find it with").with(transactionsTool.With("find-hanging", "--topic", all[0].Topic))
	}
}

// stuckWith returns the stuck offsets that have a cause.
func (r *Report) stuckWith(cause lag.Cause) (all []*group.OffsetDescription) {
	for o, s := range r.stuckOffsets() {
		if s.Cause == cause {
			all = append(all, o)
		}
	}
	return all
}

func offsetNames(all []*group.OffsetDescription) string {
	var names []string
	for _, o := range all {
		names = append(names, fmt.Sprintf("%d of %s", o.Offset, partitionName(o)))
	}
	return "offset " + strings.ReplaceAll(phrase.ShortList(names, ", "), ", ", " or ")
}

// stuckOffsets iterates over the unmoved offsets that are known to have lag now.
func (r *Report) stuckOffsets() iter.Seq2[*group.OffsetDescription, lag.Stuck] {
	return func(yield func(*group.OffsetDescription, lag.Stuck) bool) {
		for o, s := range r.unmovedOffsets() {
			if totalLag(o) > 0 && !yield(o, s) {
				return
			}
		}
	}
}

// unmovedOffsets iterates over the offsets that were stuck at the last scan and have not moved, for no known reason.
func (r *Report) unmovedOffsets() iter.Seq2[*group.OffsetDescription, lag.Stuck] {
	seeking, stuck := lag.Seeking(r.control().Seeks), map[lag.TopicPartition]lag.Stuck{}
	for _, s := range r.Stuck {
		stuck[lag.TopicPartition{Topic: s.Topic, Partition: s.Partition}] = s
	}
	return func(yield func(*group.OffsetDescription, lag.Stuck) bool) {
		for i := range r.Offsets {
			o := &r.Offsets[i]
			at := lag.TopicPartition{Topic: o.Topic, Partition: o.Partition}
			s, known := stuck[at]
			explained := seeking[at] || r.pauseOf(o) != nil || !r.maySubscribeTo(o.Topic) || r.lackedACLSince(s.Since)
			if known && s.Offset == o.Offset && !explained && !yield(o, s) {
				return
			}
		}
	}
}

// failures counts the members that were lost while an offset did not advance.
type failures struct{ total, crashes, timeouts int }

// areRepeated reports whether the failures are more than ordinary restarts.
func (f failures) areRepeated() bool {
	return f.total >= repeatThreshold || f.crashes >= minCrashes || f.timeouts > 0
}

// failingPartitions returns the partitions in which consumers keep failing, and the most failures in any of them.
func (r *Report) failingPartitions() (failing []*group.OffsetDescription, worst failures) {
	// Consumers that have stayed away for longer than any restart takes are stopped.
	if r.Direct && len(r.Members) == 0 && !r.Activity.IsCrashing() {
		return nil, worst
	}

	for o, s := range r.stuckOffsets() {
		f := r.failuresAt(o, s)
		if !f.areRepeated() {
			continue
		}
		failing = append(failing, o)
		if f.total > worst.total {
			worst = f
		}
	}
	return failing, worst
}

// failuresAt counts the members that the group has lost since an offset got stuck.
func (r *Report) failuresAt(o *group.OffsetDescription, s lag.Stuck) failures {
	lost := r.lostOwners(o, s)
	f := r.failuresSince(s.Since)
	f.total = max(f.total, lost)
	f.crashes = max(f.crashes, lost)
	return f
}

// lostOwners returns s.LostOwners, including a member that was replaced after the last scan.
func (r *Report) lostOwners(o *group.OffsetDescription, s lag.Stuck) int {
	isLastOwner := func(m group.MemberDescription) bool { return m.ID == s.Owner }
	if s.Owner != "" && !slices.ContainsFunc(r.Members, isLastOwner) && r.ownerOf(o) != nil {
		return s.LostOwners + 1
	}
	return s.LostOwners
}

// lackedACLSince reports whether a missing ACL may explain why consumers have failed after then.
func (r *Report) lackedACLSince(then time.Time) bool {
	return slices.ContainsFunc(r.Refusals, func(f Refusal) bool { return f.At.After(then) && f.isDenial() })
}

// maySubscribeTo reports false if the group has members and none of them subscribes to the topic.
func (r *Report) maySubscribeTo(topic string) bool {
	// A report from a broker has no subscriptions, but a stable group assigns every topic that it subscribes to.
	if r.Direct && r.State == "Stable" {
		return slices.ContainsFunc(r.Members, func(m group.MemberDescription) bool {
			return slices.ContainsFunc(m.Partitions, func(t group.TopicPartitions) bool { return t.Topic == topic })
		})
	}
	return len(r.Members) == 0 || slices.ContainsFunc(r.Members, func(m group.MemberDescription) bool {
		return len(m.Topics) == 0 || m.Pattern != "" || slices.Contains(m.Topics, topic)
	})
}

// recentCauses returns the causes of recent rebalances since the last seek, oldest first, except operators' commands.
func (r *Report) recentCauses() (causes []group.Cause) {
	for i := range r.Rebalances {
		isRecent := r.Now.Sub(r.Rebalances[i].Ended) <= recentWindow
		stillApplies := i == len(r.Rebalances)-1 && r.emptiedByPollTimeout()
		if isRecent || stillApplies {
			causes = append(causes, r.Rebalances[i].Causes...)
		}
	}
	return slices.DeleteFunc(append(causes, r.Causes...), func(c group.Cause) bool {
		fixes := func(e group.Event) bool { return e.Action == group.SeekAction && e.At.After(c.At) }
		byOperator := len(c.Members) > 0 && r.removedByOperator(&c, &c.Members[0])
		return byOperator || slices.ContainsFunc(r.Events, fixes)
	})
}

// failuresSince counts the members that were lost after then. Those lost without a join in between count as one, so
// that scaling down is not a crash loop.
func (r *Report) failuresSince(then time.Time) (f failures) {
	joined := true
	for _, c := range r.recentCauses() {
		if !c.At.After(then) {
			continue
		}
		restarted := c.Why == group.MemberRestarted || c.Why == group.StaticReplaced
		crashed := restarted || c.Why == group.SessionExpired
		timedOut := isPollTimeout(c)
		if timedOut {
			f.timeouts++
		}

		wasRemoved := c.Why == group.NotRejoined || c.Why == group.NotRevoked
		isLost := crashed || timedOut || wasRemoved || c.Why == group.Left
		if isLost && joined {
			joined = false
			f.total++
			if c.Why != group.Left {
				f.crashes++
			}
		}
		joined = joined || restarted || c.Why == group.Joined
	}
	return f
}

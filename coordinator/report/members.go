package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// slowPollThreshold is the time within which a healthy member normally rejoins: one poll and one heartbeat.
const slowPollThreshold = 10 * time.Second

// delaysRebalance reports whether a member is alive but has been holding up a rebalance for too long.
func (r *Report) delaysRebalance(m *group.MemberDescription) bool {
	isAliveButLate := m.LastSeen.After(m.Since) && r.ago(m.Since) >= slowPollThreshold
	switch m.Activity {
	case group.Awaited:
		return isAliveButLate
	case group.Revoking:
		return isAliveButLate && !r.missedHeartbeat(m)
	}
	return false
}

// retriesCommit reports whether a member keeps committing to a missing partition. Java consumers do that instead of
// rejoining.
func (r *Report) retriesCommit(m *group.MemberDescription) bool {
	return slices.ContainsFunc(r.Refusals, func(f Refusal) bool {
		return f.Reason == group.RejectPartition && f.isCommitOf(m, r.Now.Add(-slowPollThreshold))
	})
}

// checkRebalance reports a rebalance in progress, and the members that delay it.
func (r *Report) checkRebalance(p *problems) {
	summary := r.progressSummary()
	if summary == nil {
		return
	}
	add := p.add(summary[0], summary[1:]...)
	for i := range r.Members {
		if m := &r.Members[i]; r.delaysRebalance(m) && !r.retriesCommit(m) {
			add("%s polls too rarely and is delaying the rebalance: restart it if it hangs, or lower its "+
				"max.poll.records or max.poll.interval.ms (now %v)", m, millis(m.RebalanceTimeout))
		}
	}
}

// checkMembers reports the members of a stable group that are not consuming their partitions. A group is stable as soon
// as its assignment is decided, even if a member never fetches it.
func (r *Report) checkMembers(p *problems) {
	if r.State != "Stable" {
		return
	}
	var silent, away *group.MemberDescription // the first of each
	var waiting []string
	for i := range r.Members {
		switch m := &r.Members[i]; {
		case m.Activity == group.Away:
			away = cmp.Or(away, m)
		case r.missedHeartbeat(m):
			silent = cmp.Or(silent, m)
		case m.Activity != group.Consuming:
			waiting = append(waiting, m.String())
		}
	}
	if silent != nil {
		p.add(fmt.Sprintf("Member %s has sent no heartbeat for %s and will be removed in %s unless it sends one.",
			silent, r.formatSince(silent.LastSeen), r.formatSessionLeft(silent)))
	}
	if away != nil {
		p.add(fmt.Sprintf("Member %s has left, and its partitions are not consumed until it rejoins or its session "+
			"expires in %s.", away, r.formatSessionLeft(away)))
	}
	if len(waiting) > 0 {
		p.add("The group's assignment has not reached " + phrase.ShortList(waiting, ", ") + " yet.")
	}
}

// unassignedMembers counts the members of a stable group that have no partitions, for no known reason.
func (r *Report) unassignedMembers() (count int) {
	if r.State != "Stable" || r.ProtocolType != "consumer" || len(r.MissingTopics) > 0 || r.withholdsPartitions() {
		return 0
	}
	for i := range r.Members {
		if len(r.Members[i].Partitions) == 0 {
			count++
		}
	}
	return count
}

// checkUnassignedMembers reports the unassignedMembers, unless they already explain why the group is behind. The counts
// do not determine the cause, which also depends on the assignor and on each member's subscription.
func (r *Report) checkUnassignedMembers(p *problems) {
	behind := r.partitionsWithStatus(health.StatusBehind)
	isReported := r.Progress == health.StatusBehind.String() && len(behind) > 0 && r.idleMembersBeside(behind[0]) > 0
	unassigned := r.unassignedMembers()
	if unassigned == 0 || isReported {
		return
	}

	partitions := 0
	for i := range r.Members {
		for _, t := range r.Members[i].Partitions {
			partitions += len(t.Partitions)
		}
	}
	add := p.add("The group has " + phrase.Quantity(unassigned, "member") + " without partitions.")
	add("the group has %s without partitions (in total %s and %s): to keep every member busy, "+
		"check that the subscribed topics have enough partitions and that the assignor spreads them over all members",
		phrase.Quantity(unassigned, "member"), phrase.Quantity(len(r.Members), "member"),
		phrase.Quantity(partitions, "assigned partition"))
}

// checkPastRebalances reports members that have recently crashed, timed out or changed their subscription, until the
// group has committed and been stable for a minute. Consumers may share a client id, so it counts for the whole group.
func (r *Report) checkPastRebalances(p *problems) {
	if r.State == "Stable" && r.ago(r.Since) >= time.Minute && (len(r.topicsCommittedSince(r.Since)) > 0 || r.Progress == "idle") {
		return
	}
	resubscribed, slow := 0, (*group.MemberName)(nil)
	for _, c := range r.recentCauses() {
		if c.Why == group.Resubscribed {
			resubscribed++
		}
		for _, m := range c.Members {
			if c.Why == group.NotRejoined || c.Why == group.NotRevoked || m.PollInterval > 0 {
				slow = &m
			}
		}
	}
	if slow != nil {
		adviseOnPollTimeout(slow.String(), slow.PollInterval, p.add("A member exceeded max.poll.interval.ms."))
	}
	if failing, _ := r.failingPartitions(); len(failing) == 0 && r.failuresSince(time.Time{}).crashes >= repeatThreshold {
		p.add("Members have recently disappeared several times without leaving the group.")(
			"check whether they crash, are OOM-killed or pause for longer than their session.timeout.ms")
	}
	if resubscribed >= repeatThreshold {
		p.add("Members have recently changed their subscription " + formatTimes(resubscribed) + ".")(
			"check whether consumers with this group.id subscribe to different topics")
	}
}

package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// slowPollThreshold is the time within which a healthy member normally rejoins: one poll and one heartbeat.
const slowPollThreshold = 10 * time.Second

// delaysRebalance reports whether a member is alive but has been holding up a rebalance for too long.
func (r *Report) delaysRebalance(m *group.MemberDescription) bool {
	return (m.Activity == group.Awaited || m.Activity == group.Revoking) && m.LastSeen.After(m.Since) &&
		r.ago(m.Since) >= slowPollThreshold && (m.Activity == group.Awaited || !r.missedHeartbeat(m))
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
	if summary == "" {
		return
	}
	add := p.add(summary)
	for i := range r.Members {
		if m := &r.Members[i]; r.delaysRebalance(m) && !r.retriesCommit(m) {
			add("%s polls too rarely and is delaying the rebalance: lower its max.poll.records so that it polls "+
				"sooner, or its max.poll.interval.ms (now %v) to limit the delay", m, millis(m.RebalanceTimeout))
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

// checkUnassignedMembers reports the members of a stable group that have no partitions. The counts do not determine the
// cause, which also depends on the assignor and on each member's subscription.
func (r *Report) checkUnassignedMembers(p *problems) {
	if r.State != "Stable" || r.ProtocolType != "consumer" || len(r.MissingTopics) > 0 || r.withholdsPartitions() {
		return
	}
	unassigned, partitions := 0, 0
	for i := range r.Members {
		m := &r.Members[i]
		if len(m.Partitions) == 0 {
			unassigned++
		}
		for _, t := range m.Partitions {
			partitions += len(t.Partitions)
		}
	}
	if unassigned == 0 {
		return
	}
	add := p.add("The group has " + phrase.Quantity(unassigned, "member") + " without partitions.")
	add("the group has %s without partitions (in total %s and %s): to keep every member busy, "+
		"check that the subscribed topics have enough partitions and that the assignor spreads them over all members",
		phrase.Quantity(unassigned, "member"), phrase.Quantity(len(r.Members), "member"),
		phrase.Quantity(partitions, "assigned partition"))
}

// checkPastRebalances reports clients that recently timed out or repeatedly caused rebalances.
func (r *Report) checkPastRebalances(p *problems) {
	type memberCauses struct {
		who   string
		times int
		why   map[group.RebalanceReason]int
		since time.Time
		slow  bool  // it exceeded max.poll.interval.ms or the rebalance timeout
		limit int32 // its max.poll.interval.ms, if known
	}
	var all []*memberCauses
	for i, rebalance := range r.Rebalances {
		if r.Now.Sub(rebalance.Ended) > recentWindow && !(i == len(r.Rebalances)-1 && r.emptiedByPollTimeout()) {
			continue
		}
		for _, c := range rebalance.Causes {
			for _, m := range c.Members {
				if r.removedByOperator(&c, &m) {
					continue
				}
				i := slices.IndexFunc(all, func(t *memberCauses) bool { return t.who == m.String() })
				if i < 0 {
					i = len(all)
					all = append(all, &memberCauses{who: m.String(), why: map[group.RebalanceReason]int{},
						since: rebalance.Ended})
				}
				all[i].times++
				all[i].why[c.Why]++
				timedOut := c.Why == group.NotRejoined || c.Why == group.NotRevoked || m.PollInterval > 0
				all[i].slow = all[i].slow || timedOut
				all[i].limit = max(all[i].limit, m.PollInterval)
			}
		}
	}
	add := func(format string, args ...any) { p.add("A member repeatedly causes rebalances.")(format, args...) }
	for _, t := range all {
		switch {
		case t.slow:
			adviseOnPollTimeout(t.who, t.limit, p.add("A member exceeded max.poll.interval.ms."))
		case t.why[group.SessionExpired]+t.why[group.MemberRestarted] >= 2:
			add("%s repeatedly disappears without leaving the group: check whether it crashes, is OOM-killed or "+
				"pauses for longer than its session.timeout.ms%s", t.who, r.stuckOffsetsHint(t.since))
		case t.why[group.Joined] >= repeatThreshold && t.why[group.Left] >= repeatThreshold-1:
			add("%s repeatedly leaves and rejoins the group: check its log for restarts or for exceeding "+
				"max.poll.interval.ms%s", t.who, r.stuckOffsetsHint(t.since))
		case t.times >= repeatThreshold && t.why[group.Resubscribed] >= repeatThreshold:
			add("%s repeatedly changes its subscription: check whether consumers with this group.id subscribe to "+
				"different topics", t.who)
		}
	}
}

// stuckOffsetsHint names the offsets that have not advanced since then. One of those records may be crashing the
// consumer.
func (r *Report) stuckOffsetsHint(then time.Time) string {
	if r.describesUpstream() { // Kafka does not report when an offset was committed
		return ""
	}
	var at []string
	for i := range r.Offsets {
		if o := &r.Offsets[i]; o.Offset >= 0 && totalLag(o) > 0 && !o.Committed.After(then) && r.pauseOf(o) == nil {
			at = append(at, fmt.Sprintf("%d of %s", o.Offset, partitionName(o)))
		}
	}
	if len(at) == 0 {
		return ""
	}
	return ". Meanwhile the group has been stuck at offset " + phrase.ShortList(at, ", ") +
		", so that record may be causing the failures"
}

package report

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// slowPollThreshold is the time within which a healthy member normally rejoins: one poll and one heartbeat.
const slowPollThreshold = 10 * time.Second

// delaysRebalance reports whether a member is alive but has been holding up a rebalance for too long.
func (r *Report) delaysRebalance(m *group.MemberDescription) bool {
	return (m.Activity == group.Awaited || m.Activity == group.Revoking) && m.LastSeen.After(m.Since) &&
		r.ago(m.Since) >= slowPollThreshold && (m.Activity == group.Awaited || !r.missedHeartbeat(m))
}

// advise adds a suggested fix for each problem it finds.
func (r *Report) advise() {
	add := func(format string, args ...any) { r.Advice = append(r.Advice, fmt.Sprintf(format, args...)) }
	if r.Occupied && !r.Held {
		add("stop the consumers that connect to the upstream cluster directly, or migrate them one at a time: "+
			"start with 'offset-sidecar adopt --check %s'", phrase.ShellQuote(r.Group))
	}
	if r.Trouble != "" {
		add("%s", r.Trouble)
	}
	r.explainTransactions(add)
	r.adviseOnMissing(add)
	r.adviseOnOutOfRange(add)
	r.adviseOnFrequentRebalances(add)
	r.adviseOnStatus(add)
	if r.NoLogin {
		add("the upstream cluster requires a login and the sidecar has none, so " +
			"the group ignores its existing offsets and its commits are not mirrored: " +
			"set --upstream-config to a client properties file with a login")
	} else if r.Denied {
		add("the sidecar lacks the Read ACL on this group in the upstream cluster, so the group's offsets are stored " +
			"only in the sidecars: grant the ACL to have them mirrored")
	}
	for i := range r.Members {
		if m := &r.Members[i]; r.delaysRebalance(m) {
			add("%s polls too rarely and is delaying the rebalance: lower its max.poll.records so that it polls "+
				"sooner, or its max.poll.interval.ms (now %v) to limit the delay", m, millis(m.RebalanceTimeout))
		}
	}
	r.adviseOnUnassignedMembers(add)
}

// adviseOnUnassignedMembers adds advice about the members of a stable group that have no partitions. The counts do not
// determine the cause, which also depends on the assignor and on each member's subscription.
func (r *Report) adviseOnUnassignedMembers(add func(string, ...any)) {
	if r.State != "Stable" || r.ProtocolType != "consumer" || len(r.MissingTopics) > 0 {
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
	add("the group has %s without partitions (in total %s and %s): to keep every member busy, "+
		"check that the subscribed topics have enough partitions and that the assignor spreads them over all members",
		phrase.Quantity(unassigned, "member"), phrase.Quantity(len(r.Members), "member"),
		phrase.Quantity(partitions, "assigned partition"))
}

// adviseOnFrequentRebalances adds advice about clients that repeatedly cause rebalances.
func (r *Report) adviseOnFrequentRebalances(add func(string, ...any)) {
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
	for _, t := range all {
		switch {
		case t.slow:
			adviseOnPollTimeout(t.who, t.limit, add)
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
	var at []string
	for i := range r.Offsets {
		if o := &r.Offsets[i]; o.Offset >= 0 && totalLag(o) > 0 && !o.Committed.After(then) {
			at = append(at, fmt.Sprintf("%d of %s", o.Offset, partitionName(o)))
		}
	}
	if len(at) == 0 {
		return ""
	}
	return ". Meanwhile the group has been stuck at offset " + phrase.ShortList(at, ", ") +
		", so that record may be causing the failures"
}

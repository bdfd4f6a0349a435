package ownership

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A KIP-848 member that hangs must not stop the others, which it would not do on Kafka. So an automatic handover that
// waits too long is postponed: the others get their partitions back, and only the late members are still asked for
// theirs. The handover is retried once each of those has revoked, left, or exceeded its rebalance timeout.
//
// The asking only rewrites responses, so the group stays Stable, and the liveness probe can judge the late members.
// A classic group is never postponed, because any rebalance would wait for the same member.
const (
	// firstHandoverWait doubles with each attempt. Otherwise two slow members could take turns being late, forever.
	firstHandoverWait = 15 * time.Second

	// noticeDelay is how long it may take until a member's next heartbeat asks it to revoke its partitions.
	noticeDelay = 5 * time.Second
)

// postponement is the state of an automatic handover that members hold up.
type postponement struct {
	attempts int    // that were postponed since direct consumers began to wait
	asking   period // the members that it waits for are being asked to revoke their partitions

	// late has the names of the late members by id, and is empty unless the group is Local. It outlasts the direct
	// consumers, so that one which keeps restarting does not stop the group each time.
	late map[string]string
}

func (p *postponement) hasLateMembers() bool { return len(p.late) > 0 }

func (p *postponement) lateNames() string {
	return phrase.ShortList(slices.Sorted(maps.Values(p.late)), ", ")
}

func (p *postponement) startAsking(now time.Time) { p.asking.begin(now) }

func (p *postponement) stopAsking() { p.asking.end() }

// postponeIfLate postpones the automatic handover of a KIP-848 group once its time is up.
func (m *Machine) postponeIfLate(e *entry) {
	postponed := &e.migration.postponed

	// KIP-848 members are asked only after the classic ones have left.
	if !m.state.Info(e.id).MixedProtocols {
		postponed.startAsking(m.now)
	}

	wait := firstHandoverWait << min(postponed.attempts, maxWaitDoublings)
	if !m.dueOrRevisit(e, e.migration.since.Add(wait)) {
		return
	}
	if !m.keepLocal(e) {
		return
	}

	postponed.attempts++
	postponed.late = map[string]string{}
	for _, member := range m.state.HandoverWaitsFor(e.id) {
		postponed.late[member.ID] = member.String()
	}
	m.log(slog.LevelWarn, "members have not given up their partitions, handover postponed", e.id,
		"members", postponed.lateNames(), "waited", wait,
		"hint", "restart any that hang; until then, or until their max.poll.interval.ms has passed, "+
			"direct consumers get no partitions")
}

// reviewLateMembers forgets the late members that have left, and retries the handover if none remain. The others are
// asked for their partitions only while they alone prevent it.
func (m *Machine) reviewLateMembers(e *entry) {
	postponed := &e.migration.postponed
	maps.DeleteFunc(postponed.late, func(member, _ string) bool {
		_, isMember := m.state.RebalanceTimeoutOf(e.id, member)
		return !isMember
	})

	switch {
	case !m.wantsHandover(e) || m.isUpstreamHung(e):
		postponed.stopAsking()
	case postponed.hasLateMembers():
		postponed.startAsking(m.now)
	default:
		m.startHandover(e)
	}
}

// noteLateMember is called before a request is routed. If it shows that the last late member has revoked its
// partitions, the handover is retried at once, or that member would get them back and be late again.
func (m *Machine) noteLateMember(e *entry, req kmsg.Request) {
	if e == nil || !e.migration.postponed.hasLateMembers() {
		return
	}

	if hasComplied(req) {
		delete(e.migration.postponed.late, api.MemberOf(req))
	}
	m.reviewLateMembers(e)
}

// hasComplied reports whether a request shows that its sender has done what a handover asks: a classic member has
// rejoined, or a KIP-848 member that stays in the group has no partitions.
func hasComplied(req kmsg.Request) bool {
	switch req := req.(type) {
	case *kmsg.JoinGroupRequest:
		return true
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return req.MemberEpoch >= 0 && req.Topics != nil && !ReportsPartitions(req)
	}
	return false
}

// ReportsPartitions reports whether a heartbeat lists any partition as owned.
func ReportsPartitions(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	return slices.ContainsFunc(req.Topics, func(topic kmsg.ConsumerGroupHeartbeatRequestTopic) bool {
		return len(topic.Partitions) > 0
	})
}

// isAskingSender reports whether a postponed handover asks the sender of a request for its partitions. The entry may
// be nil.
func (e *entry) isAskingSender(req kmsg.Request) bool {
	if e == nil || !e.migration.postponed.asking.holds {
		return false
	}
	_, isLate := e.migration.postponed.late[api.MemberOf(req)]
	return isLate
}

// fenceLateMembers removes the late members once all have exceeded their rebalance timeout, as Kafka would. It retries
// the handover in the same step, before any of them can rejoin and get partitions.
func (m *Machine) fenceLateMembers(e *entry) {
	postponed := &e.migration.postponed

	// While a Read is due, the direct consumers may have left.
	if !postponed.asking.holds || e.sync.phase != known {
		return
	}

	var longest time.Duration
	for member := range postponed.late {
		timeout, _ := m.state.RebalanceTimeoutOf(e.id, member)
		longest = max(longest, timeout)
	}
	if !m.dueOrRevisit(e, postponed.asking.since.Add(noticeDelay+longest)) {
		return
	}

	members := slices.Collect(maps.Keys(postponed.late))
	if !m.editOrRetry(e, func(ed group.Editor) { ed.FenceUnrevoked(e.id, members) }) {
		return
	}
	m.log(slog.LevelWarn, "members have not given up their partitions within their rebalance timeout, removing them",
		e.id, "members", postponed.lateNames(), "timeout", longest, "hint", "restart any that hang")
	m.startHandover(e)
}

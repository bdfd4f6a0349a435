package ownership

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka accepts a commit from an assign() consumer only while the group is empty, so a placeholder would lock out those
// that connect directly. A mirrored group that has never had a member is therefore not claimed. It is compared with
// upstream before each offset fetch instead, and before its first join.

// membersExpectedFor is how long a group without members keeps its claim after a member's request or an adoption.
const membersExpectedFor = 15 * time.Second

// isMemberless reports whether a mirrored group has never had a member, and the sidecars store its offsets.
func (m *Machine) isMemberless(id string) bool {
	info, owner := m.state.Info(id), m.Owner(id)
	return info.Exists && !info.HadMembers && !owner.Phase.IsUpstream() && !owner.Transactional() && m.isMirrored(id)
}

// needsNoClaim reports whether a group is memberless, and has no other reason to be claimed.
func (m *Machine) needsNoClaim(id string) bool {
	return m.isMemberless(id) && m.Owner(id).Phase == Local && !m.state.Info(id).Controlled && !m.cfg.RejectDirect
}

// goesUnclaimed reports whether the placeholder should stay out of a memberless group for now.
func (m *Machine) goesUnclaimed(e *entry) bool {
	c := &e.claim
	return m.needsNoClaim(e.id) && !c.renews && len(c.waiting) == 0 && m.isDue(e, c.wantedUntil)
}

// needsComparison reports whether a request must wait for a Read because others may have committed upstream.
func (m *Machine) needsComparison(e *entry, id string, req kmsg.Request) bool {
	if wanted := intentOf(req); wanted != toFetch && !wanted.joins() { // franz-go's consumers fetch without naming topics
		return false
	}
	keptOut := e != nil && e.claim.isHeld() && !e.claim.hadGap
	return !keptOut && m.isMemberless(id) && m.mayImport(id) && !m.isDenied(e) &&
		!m.state.UsesOnlyLocalTopic(req, m.cfg.Topics)
}

// wasReadFor reports whether a Read has begun and ended since the request arrived. An earlier one does not count,
// because a partition can move from a direct consumer at any moment. The entry may be nil.
func (e *entry) wasReadFor(r *Request) bool {
	return e != nil && r.Wait.Ticket != 0 && e.demand.readStart > r.Wait.Ticket
}

// renewOffsets is called at each import of a memberless group, which is at least once a day. If the group has ever had
// a member upstream, Kafka expires its offsets a week after the last one left, however recent they are. So the
// placeholder joins for a moment, unless it has done so recently. In other
// groups, it is enough to write the offsets again.
func (m *Machine) renewOffsets(e *entry, g *UpstreamGroup) {
	e.claim.renews = g.HadMembers && g.Holder == "" && m.now.Sub(m.scan.renewedAt[e.id]) >= RefreshEvery/2
	if e.use.phase == refreshing && !g.HadMembers {
		e.sync.phase = rewrite
	}
}

// reimportDaily marks a memberless group stale a day after its import. The record has that time, so a failover does not
// postpone it.
func (m *Machine) reimportDaily(e *entry) {
	if r := m.importOf(e.id); r.isImported() && m.now.Sub(time.UnixMilli(r.at)) >= RefreshEvery && m.needsNoClaim(e.id) {
		m.markStale(e, r)
		e.sync.phase = rewrite
	}
}

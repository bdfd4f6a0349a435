package ownership

import "time"

// Kafka accepts a commit from an assign() consumer only while the group is empty, so a placeholder would lock out those
// that connect directly. A mirrored group that has never had a member is therefore not claimed. It is compared with
// upstream before each offset fetch instead, and before its first join (comparison.go).

// membersExpectedFor is how long a group without members keeps its claim after a member's request or an adoption.
const membersExpectedFor = 15 * time.Second

// isMemberless reports whether a mirrored group has never had a member, and the sidecars store its offsets.
func (m *Machine) isMemberless(id string) bool {
	return !m.state.Info(id).HadMembers && m.mirrorsOwnOffsets(id)
}

// mirrorsOwnOffsets reports whether the sidecars store a group's offsets, and copy them upstream.
func (m *Machine) mirrorsOwnOffsets(id string) bool {
	owner := m.Owner(id)
	return m.state.Info(id).Exists && !owner.Phase.IsUpstream() && !owner.Transactional() && m.isMirrored(id)
}

// needsNoClaim reports whether a group is memberless, and has no other reason to be claimed.
func (m *Machine) needsNoClaim(id string) bool {
	return m.isMemberless(id) && m.Owner(id).Phase == Local && !m.state.Info(id).Controlled && !m.cfg.RejectDirect
}

// goesUnclaimed reports whether the placeholder should stay out of a memberless group for now. While members are
// expected it does not, and the entry is revisited afterwards.
func (m *Machine) goesUnclaimed(e *entry) bool {
	if !m.needsNoClaim(e.id) || e.claim.renews || e.claim.hasWaitingConsumers() {
		return false
	}
	return m.dueOrRevisit(e, e.claim.wantedUntil)
}

// renewOffsets is called at each import of a memberless group, which is at least once a day. If the group has ever had
// a member upstream, Kafka expires its offsets a week after the last one left, however recent they are. So the
// placeholder joins for a moment, unless it has done so recently. In other groups, it is enough to write the offsets
// again.
func (m *Machine) renewOffsets(e *entry, g *UpstreamGroup) {
	e.claim.planRenewal(g, m.now.Sub(m.scan.renewedAt[e.id]))
	if e.usage.phase == refreshing && !g.HadMembers {
		e.sync.phase = rewrite
	}
}

// reimportDaily marks a memberless group stale a day after its import. The record has that time, so a failover does not
// postpone it.
func (m *Machine) reimportDaily(e *entry) {
	record := m.importOf(e.id)
	isDue := record.isImported() && m.now.Sub(time.UnixMilli(record.at)) >= RefreshEvery
	if isDue && m.needsNoClaim(e.id) {
		m.markStale(e, record)
		e.sync.phase = rewrite
	}
}

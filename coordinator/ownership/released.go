package ownership

import "time"

// Nothing tells the sidecars when consumers start in a released group without them. So Kafka is asked before such a
// group is described or changed. If it has members there, it is Kafka's, as if they had joined while it was claimed.
// Once they have gone, it is a released group again. The same question is asked about a stale group without members,
// but that stays local, because it may have commits that Kafka lacks.

// MayRunUpstream reports whether Kafka must be asked about a group first. The response goes to NoteUpstreamGroup.
func (m *Machine) MayRunUpstream(id string) bool {
	switch record := m.importOf(id); {
	case !record.isReleased() && record.state != stale, m.Mode(id) < MirrorOffsets, m.lifecycle == releasing:
		return false
	case record.state == stale:
		// An outage makes groups stale, and must not keep an operator from pausing them.
		return m.Owner(id).Phase == Local && m.state.Info(id).Members == 0 && !m.failing[m.entries[id]]
	}

	owner := m.Owner(id)
	return owner.Phase == Local || owner == Owner{Upstream, DirectMembers}
}

// NoteUpstreamGroup handles the description of a group for which MayRunUpstream was true. It reports whether that has
// changed what is known of the group.
func (m *Machine) NoteUpstreamGroup(now time.Time, id string, g *UpstreamGroup) (hasChanged bool) {
	m.now = now
	if !m.MayRunUpstream(id) {
		return false
	}

	isLocal := m.Owner(id).Phase == Local
	e := m.entries[id]
	switch {
	case len(g.Members) > 0 && isLocal:
		m.leaveToMembers(m.entryOf(id), g)
		return true
	case len(g.Members) > 0:
		return false
	case !isLocal:
		// A member that has just come through a sidecar may be about to join.
		isQuiet := e == nil || now.Sub(e.migration.watch.relayedAt) >= AdoptAfter
		return isQuiet && m.setOwner(m.entryOf(id), Owner{Phase: Local})
	case g.HasOwnPlaceholder():
		// It may be that of a namesake that has fenced ours, which only a Read can tell.
		return false
	case e != nil && e.obstacle.hasReaders():
		m.clearObstacle(e)
		return true
	}
	return false
}

// leaveToMembers makes the upstream cluster the owner of a released group that has members there. If the group is stale or
// paused, or they are not consumers that others could join, it is blocked instead.
func (m *Machine) leaveToMembers(e *entry, g *UpstreamGroup) {
	reason, canJoinOthers := relayReason(toJoinClassic, &Result{Group: *g})
	if !canJoinOthers || !m.mayRelay(e.id) || !m.IsReleased(e.id) {
		e.obstacle.becomeBlocked(obstacleOf(g), g, m.now)
		if e.obstacle.kind == otherSidecars {
			m.reportOthers(e)
		}

		// The entry must last until the request that has asked is served.
		e.demand.extend(m.now.Add(m.cfg.RequestTimeout))
		m.advanceSoon(e)
		return
	}

	// They keep the offsets from expiring, so the daily refresh can end.
	if record := m.importOf(e.id); record.state == idle {
		m.release(e, record, released)
	}
	m.relayFromNowOn(e, reason, g)
}

// OtherReaders names those who read a local group's partitions without these sidecars, as far as they are known.
func (m *Machine) OtherReaders(id string) []string {
	e := m.entries[id]
	if e == nil || !e.obstacle.hasReaders() {
		return nil
	}
	return e.obstacle.group.Members
}

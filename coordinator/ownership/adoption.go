package ownership

import (
	"log/slog"
	"maps"
	"slices"
	"time"
)

// A group with the reason DirectMembers is adopted without an operator once all its members use the sidecars.
const (
	// AdoptAfter is how long all members of a group must have come through the sidecars before it is adopted. It spans
	// the gaps in a rolling update, and the restart of a direct consumer.
	AdoptAfter = 15 * time.Second
	// DirectMemberGrace is how long it may take until a member's next heartbeat shows that it uses a sidecar.
	DirectMemberGrace = 5 * time.Second

	watchInterval     = 3 * time.Second // while a relayed group waits to be adopted
	maxRelayedMembers = 1 << 14
)

// noteRelayedMember records that a member of a group with the reason DirectMembers uses a sidecar.
func (m *Machine) noteRelayedMember(id, member string) {
	e := m.entryOf(id)
	if e.move.relayed == nil {
		e.move.relayed = map[string]time.Time{}
	}
	e.move.relayedAt = m.now
	if len(e.move.relayed) < maxRelayedMembers && len(member) <= maxImportedID {
		e.move.relayed[member] = m.now
	}
	m.advanceAt(e, later(e.move.polledAt.Add(watchInterval), m.now))
}

// RelayedMembers returns the ids of the members that have come through a sidecar since the activation began. It only
// knows those of a group with the reason DirectMembers.
func (m *Machine) RelayedMembers(id string) []string {
	if e := m.entries[id]; e != nil {
		return slices.Collect(maps.Keys(e.move.relayed))
	}
	return nil
}

// awaitsAdoption reports whether the upstream group is polled for an adoption that is under way or may start by itself.
func (o Owner) awaitsAdoption() bool {
	return o.Phase == Adopting || o == Owner{Upstream, DirectMembers}
}

// postponeAdoption is called when the sidecars are denied access to a group that they would adopt automatically.
func (m *Machine) postponeAdoption(e *entry, err error) {
	if !e.move.logged {
		m.log(slog.LevelWarn, "upstream denies access to the group, adoption postponed", e.id,
			"err", err, "hint", HintFor(err))
	}
	e.move.allRelayed, e.move.logged = period{}, true
}

// mayAdopt reports whether a group with the reason DirectMembers is a candidate for automatic adoption.
func (m *Machine) mayAdopt(e *entry) bool {
	if m.lifecycle != running || m.Mode(e.id) != MirrorOffsets || m.now.Sub(e.move.relayedAt) >= ClaimSession {
		return false
	}
	return e.move.failure == nil || m.isDue(e, e.move.failedAt.Add(DeniedFor))
}

// watchMembers starts an automatic adoption once all members have come through the sidecars for AdoptAfter.
func (m *Machine) watchMembers(e *entry, g *UpstreamGroup) {
	e.move.logged = false
	switch {
	case !m.allMembersRelayed(e, g) || !g.Stable || g.Holder != "":
		e.move.allRelayed.end()
	case !e.move.allRelayed.holds:
		e.move.allRelayed.begin(m.now)
	case e.move.allRelayed.length(m.now) >= AdoptAfter && !e.move.hasSilentMember():
		if m.setOwner(e, Owner{Adopting, DirectMembers}) {
			m.log(slog.LevelInfo, "all members connect through sidecars, adopting the group", e.id)
		}
	}
}

// hasSilentMember reports whether some member has sent nothing since DirectMemberGrace before the adoption became due.
// That member may be dead, and adopting would leave all partitions unread until its session expires. A member that dies
// after that point is not detected.
func (mv *migration) hasSilentMember() bool {
	since := mv.allRelayed.since.Add(AdoptAfter - DirectMemberGrace)
	for _, heardAt := range mv.relayed {
		if heardAt.Before(since) {
			return true
		}
	}
	return false
}

// allMembersRelayed reports whether every member of a group is known to use a sidecar.
func (m *Machine) allMembersRelayed(e *entry, g *UpstreamGroup) bool {
	mv, current := &e.move, map[string]bool{}
	for _, id := range g.MemberIDs {
		current[id] = true
	}
	maps.DeleteFunc(mv.relayed, func(id string, _ time.Time) bool { return !current[id] })
	all := len(mv.relayed) == len(g.Members)
	if all {
		mv.someDirect.end()
	} else {
		mv.someDirect.begin(m.now)
	}
	return all
}

// hasDirectMember reports whether some member has had time to come through a sidecar, and has not.
func (m *Machine) hasDirectMember(e *entry, g *UpstreamGroup) bool {
	return !m.allMembersRelayed(e, g) && e.move.someDirect.length(m.now) >= DirectMemberGrace
}

package ownership

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A group with the reason DirectMembers is adopted without an operator once all its members use the sidecars, or when
// a consumer joins it and it is empty. An adoption stops all members until the last has revoked its partitions, so it
// waits while one is known to be stalled, unless a join needs it.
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
func (m *Machine) noteRelayedMember(r *Request, owner Owner) {
	member := api.MemberOf(r.Body)
	if owner.Reason != DirectMembers || !owner.Phase.IsUpstream() || member == "" {
		return
	}
	e := m.entryOf(r.Group)
	if e.migration.relayed == nil {
		e.migration.relayed = map[string]time.Time{}
	}
	e.migration.relayedAt = m.now
	if len(e.migration.relayed) < maxRelayedMembers && len(member) <= maxImportedID {
		e.migration.relayed[member] = m.now
	}
	if !r.Wait.Waited { // advancing wakes the request, which would come here again at once
		m.advanceAt(e, later(e.migration.polledAt.Add(watchInterval), m.now))
	}
}

// RelayedMembers returns the ids of the members that have come through a sidecar since the activation began. It only
// knows those of a group with the reason DirectMembers. isInherited means that an earlier activation may have relayed
// others.
func (m *Machine) RelayedMembers(id string) (members []string, isInherited bool) {
	e := m.entries[id]
	if e == nil {
		return nil, true
	}
	return slices.Collect(maps.Keys(e.migration.relayed)), e.migration.upstreamAt.IsZero()
}

// awaitsAdoption reports whether the upstream group is polled for an adoption that is under way or may start by itself.
func (o Owner) awaitsAdoption() bool {
	return o.Phase == Adopting || o == Owner{Upstream, DirectMembers}
}

// postponeAdoption is called when the sidecars are denied access to a group that they would adopt automatically.
func (m *Machine) postponeAdoption(e *entry, err error) {
	if !e.migration.logged {
		m.log(slog.LevelWarn, "upstream denies access to the group, adoption postponed", e.id,
			"err", err, "hint", HintFor(err))
	}
	e.migration.allRelayed, e.migration.logged = period{}, true
}

// mayAdopt reports whether a group with the reason DirectMembers is a candidate for automatic adoption.
func (m *Machine) mayAdopt(e *entry) bool {
	if m.lifecycle != running || m.Mode(e.id) != MirrorOffsets {
		return false
	}
	return e.migration.failure == nil || m.dueOrRevisit(e, e.migration.failedAt.Add(DeniedFor))
}

// mayAdoptEmpty reports whether a join may adopt the group if it is empty. Waiting AdoptAfter keeps a crashing direct
// consumer from moving the group back and forth.
func (m *Machine) mayAdoptEmpty(e *entry, owner Owner) bool {
	quietSince := later(later(e.migration.relayedAt, e.migration.upstreamAt), m.startedAt)
	return owner.Reason == DirectMembers && m.now.Sub(quietSince) >= AdoptAfter && m.mayAdopt(e)
}

// routeRelayedJoin has the group described before a join is relayed, if that could adopt it.
func (m *Machine) routeRelayedJoin(r *Request, owner Owner) Decision {
	if e := m.entryOf(r.Group); m.mayAdoptEmpty(e, owner) && e.demand.readEnd < m.ticket(r) {
		r.Wait.Begin(m.now)
		if until := r.Wait.Since.Add(silentAfter); m.now.Before(until) {
			e.demand.intent = intentOf(r.Body)
			return m.await(e, r, until)
		}
	}
	return Decision{Verdict: Relay}
}

// adoptIfEmpty handles that description. The adoption replaces the local offsets, which predate the handover.
func (m *Machine) adoptIfEmpty(e *entry, g *UpstreamGroup) {
	e.demand.intent, e.demand.readEnd = noIntent, m.nextSequence()
	if len(g.Members) == 0 && g.Holder == "" && !g.ExcludesClassic() && m.setOwner(e, Owner{Claiming, DirectMembers}) {
		m.log(slog.LevelInfo, "group has no members upstream, adopting it", e.id)
	}
}

// rejectUntilAdopted returns a retriable error for a KIP-848 join that only the sidecars could serve.
func (m *Machine) rejectUntilAdopted(id string, owner Owner) Decision {
	if owner == (Owner{Upstream, ConsumerProtocol}) { // the Read did not show that, and its members are classic ones
		owner.Reason = DirectMembers
		m.setOwner(m.entryOf(id), owner)
	}
	p := group.Problem{
		Cause: "the upstream cluster owns the group, and does not support group.protocol=consumer",
		Hint:  "run 'offset-sidecar adopt --execute " + phrase.ShellQuote(id) + "', or set group.protocol=classic",
	}
	if owner.Reason == DirectMembers {
		p.Hint = "stop the consumers that connect directly; the sidecars then adopt the group"
		m.entryOf(id).migration.neededAt = m.now
	}
	return Decision{Verdict: Reject, Code: kerr.CoordinatorNotAvailable.Code, Reason: group.RejectOther, Problem: p}
}

// watchMembers starts an automatic adoption once all members have come through the sidecars for AdoptAfter.
func (m *Machine) watchMembers(e *entry, g *UpstreamGroup) {
	e.migration.logged = false
	if !m.allMembersRelayed(e, g) || !g.Stable || g.Holder != "" {
		e.migration.allRelayed.end()
		e.migration.stalled = ""
		return
	}

	e.migration.allRelayed.begin(m.now)
	m.noteStalledMembers(e, g)
	if e.migration.allRelayed.length(m.now) < AdoptAfter || e.migration.hasSilentMember() || e.migration.stalled != "" {
		return
	}

	if m.setOwner(e, Owner{Adopting, DirectMembers}) {
		m.log(slog.LevelInfo, "all members connect through sidecars, adopting the group", e.id)
	}
}

// noteStalledMembers records the stalled members that an automatic adoption waits for.
func (m *Machine) noteStalledMembers(e *entry, g *UpstreamGroup) {
	joinNeedsAdoption := m.now.Sub(e.migration.neededAt) < AdoptAfter
	if joinNeedsAdoption || m.cfg.StalledMembers == nil {
		e.migration.stalled = ""
		return
	}

	var names []string
	stalled := m.cfg.StalledMembers(e.id)
	for i, member := range g.MemberIDs {
		if slices.Contains(stalled, member) {
			names = append(names, g.Members[i])
		}
	}

	wasWaiting := e.migration.stalled != ""
	e.migration.stalled = phrase.ShortList(names, ", ")
	if len(names) > 0 && !wasWaiting {
		m.log(slog.LevelWarn, "members are stalled, adoption postponed", e.id, "members", e.migration.stalled,
			"hint", "run 'offset-sidecar groups explain GROUP'")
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
	mv, current := &e.migration, map[string]bool{}
	for _, id := range g.MemberIDs {
		if _, isRelayed := mv.relayed[id]; isRelayed {
			current[id] = true
		}
	}

	// The description may be older than a member's join, after which it sends nothing for a while.
	maps.DeleteFunc(mv.relayed, func(id string, heardAt time.Time) bool {
		return !current[id] && m.now.Sub(heardAt) >= DirectMemberGrace
	})

	all := len(current) == len(g.Members)
	if all {
		mv.someDirect.end()
	} else {
		mv.someDirect.begin(m.now)
	}
	return all
}

// hasDirectMember reports whether some member has had time to come through a sidecar, and has not.
func (m *Machine) hasDirectMember(e *entry, g *UpstreamGroup) bool {
	return !m.allMembersRelayed(e, g) && e.migration.someDirect.length(m.now) >= DirectMemberGrace
}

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
// waits while one is known to be stalled, or could skip records (starts.go), unless a join needs it.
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
	e.migration.watch.noteRelayed(member, m.now)

	// Advancing the entry wakes a waiting request, which would come here again at once.
	if !r.Wait.Waited {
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
	return slices.Collect(maps.Keys(e.migration.watch.relayed)), e.migration.watch.upstreamAt.IsZero()
}

// awaitsAdoption reports whether the upstream group is polled for an adoption that is under way or may start by itself.
func (o Owner) awaitsAdoption() bool {
	return o.Phase == Adopting || o == Owner{Upstream, DirectMembers}
}

// postponeAdoption is called when the sidecars are denied access to a group that they would adopt automatically.
func (m *Machine) postponeAdoption(e *entry, err error) {
	e.migration.watch.stopCountdown()

	if !e.migration.warned {
		e.migration.warned = true
		m.log(slog.LevelWarn, "upstream denies access to the group, adoption postponed", e.id,
			"err", err, "hint", HintFor(err))
	}
}

// mayAdopt reports whether a group with the reason DirectMembers is a candidate for automatic adoption. Each attempt
// stops its members, so after a failed one the entry is revisited only DeniedFor later.
func (m *Machine) mayAdopt(e *entry) bool {
	if m.lifecycle != running || m.Mode(e.id) != MirrorOffsets {
		return false
	}
	return e.migration.failure == nil || m.dueOrRevisit(e, e.migration.failedAt.Add(DeniedFor))
}

// mayAdoptEmpty reports whether a join may adopt the group if it is empty. Waiting AdoptAfter keeps a crashing direct
// consumer from moving the group back and forth.
func (m *Machine) mayAdoptEmpty(e *entry, owner Owner) bool {
	quietSince := later(later(e.migration.watch.relayedAt, e.migration.watch.upstreamAt), m.startedAt)
	return owner.Reason == DirectMembers && m.now.Sub(quietSince) >= AdoptAfter && m.mayAdopt(e)
}

// routeRelayedJoin has the group described before a join is relayed, if that could adopt it.
func (m *Machine) routeRelayedJoin(r *Request, owner Owner) Decision {
	e := m.entryOf(r.Group)
	if !m.mayAdoptEmpty(e, owner) || m.state.ExcessOf(group.NeedsOf(r.Body)) != nil {
		return Decision{Verdict: Relay}
	}

	// The group was described while the join waited, and was not adopted.
	ticket := m.takeTicket(r)
	if e.demand.readEnd >= ticket {
		return Decision{Verdict: Relay}
	}

	// Relaying is always safe, so the join does not wait long.
	r.Wait.Begin(m.now)
	until := r.Wait.Since.Add(silentAfter)
	if !m.now.Before(until) {
		return Decision{Verdict: Relay}
	}

	e.demand.intent = intentOf(r.Body)
	return m.await(e, r, until)
}

// adoptIfEmpty handles the description that routeRelayedJoin has asked for. The adoption replaces the local offsets,
// which predate the handover.
func (m *Machine) adoptIfEmpty(e *entry, g *UpstreamGroup) {
	e.demand.satisfyByDescribe(m.nextSequence())
	if len(g.Members) > 0 || g.HasOwnPlaceholder() || g.ExcludesClassic() {
		return
	}

	if !m.setOwner(e, Owner{Claiming, DirectMembers}) {
		return
	}
	m.log(slog.LevelInfo, "group has no members upstream, adopting it", e.id)
}

// rejectUntilAdopted returns a retriable error for a KIP-848 join that only the sidecars could serve.
func (m *Machine) rejectUntilAdopted(id string, owner Owner) Decision {
	// The Read did not show that the upstream cluster lacks KIP-848. The group's members must be classic ones.
	if owner == (Owner{Upstream, ConsumerProtocol}) {
		owner.Reason = DirectMembers
		m.setOwner(m.entryOf(id), owner)
	}

	p := group.Problem{
		Cause: "the upstream cluster owns the group, and does not support group.protocol=consumer",
		Hint:  "run " + phrase.NewCommand("adopt", "--execute").ForGroups(id).Inline() + ", or set group.protocol=classic",
	}
	if owner.Reason == DirectMembers {
		p.Hint = "stop the consumers that connect directly; the sidecars then adopt the group"
		m.entryOf(id).migration.watch.neededAt = m.now
	}
	return Decision{Verdict: Reject, Code: kerr.CoordinatorNotAvailable.Code, Reason: group.RejectOther, Problem: p}
}

// watchMembers starts an automatic adoption once all members have come through the sidecars for AdoptAfter.
func (m *Machine) watchMembers(e *entry, a *Action, r *Result) {
	g := &r.Group

	// The sidecars have access, so the next denial is worth a warning again.
	e.migration.warned = false

	watch := &e.migration.watch
	watch.noteMembers(g, m.now)
	if watch.someDirect.holds || !g.Stable || g.HasOwnPlaceholder() {
		watch.restart()
		return
	}

	watch.startCountdown(m.now)
	m.noteStalledMembers(e, g)
	if !a.WithStarts || watch.allRelayed.length(m.now) < AdoptAfter {
		return
	}

	m.noteUnstartedPartitions(e, r.Unstarted)
	m.noteExcess(e, m.excessOf(e, r))
	if watch.hasSilentMember() || watch.stalled != "" || watch.unstarted != "" || watch.excess != nil {
		return
	}

	if !m.setOwner(e, Owner{Adopting, DirectMembers}) {
		return
	}
	m.log(slog.LevelInfo, "all members connect through sidecars, adopting the group", e.id)
	m.recordStarts(e, r)
}

// joinNeedsAdoption reports whether a consumer cannot join a group until it is adopted.
func (m *Machine) joinNeedsAdoption(e *entry) bool {
	return m.now.Sub(e.migration.watch.neededAt) < AdoptAfter
}

// noteUnstartedPartitions records the partitions in which an automatic adoption waits for an offset.
func (m *Machine) noteUnstartedPartitions(e *entry, partitions []group.Partition) {
	watch := &e.migration.watch
	wasWaiting := watch.unstarted != ""

	watch.unstarted = ""
	if !m.joinNeedsAdoption(e) {
		watch.unstarted = listPartitions(partitions)
	}
	if watch.unstarted != "" && !wasWaiting {
		m.log(slog.LevelInfo, "partitions with records have no offset, adoption postponed", e.id,
			"partitions", watch.unstarted, "hint", "run 'offset-sidecar groups explain GROUP'")
	}
}

// noteStalledMembers records the stalled members that an automatic adoption waits for.
func (m *Machine) noteStalledMembers(e *entry, g *UpstreamGroup) {
	watch := &e.migration.watch

	var names []string
	if !m.joinNeedsAdoption(e) && m.cfg.StalledMembers != nil {
		stalled := m.cfg.StalledMembers(e.id)
		for i, member := range g.MemberIDs {
			if slices.Contains(stalled, member) {
				names = append(names, g.Members[i])
			}
		}
	}

	wasWaiting := watch.stalled != ""
	watch.noteStalled(names)
	if len(names) > 0 && !wasWaiting {
		m.log(slog.LevelWarn, "members are stalled, adoption postponed", e.id, "members", watch.stalled,
			"hint", "run 'offset-sidecar groups explain GROUP'")
	}
}

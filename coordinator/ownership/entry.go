package ownership

import (
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// entry is the state of a group that the Machine is working on. Most groups have none.
type entry struct {
	id     string
	action *Action // in flight; nil if there is none

	lastKind ActionKind // of the last action that has ended

	claim      claim      // the placeholder member
	sync       syncState  // the offsets to mirror
	obstacle   obstacle   // what keeps the sidecars from using the group upstream
	retry      retry      // the backoff after failed actions
	demand     demand     // the requests that wait
	pending    pending    // the offsets in other clients' transactions
	migration  migration  // the handover or adoption
	usage      usage      // when to release the group
	pauses     pauseCopy  // the upstream copy of its pauses
	protection protection // whether it is reported as unprotected

	unrecorded []group.Offset // confirmed writes that a full disk has kept out of the bases, oldest first

	dueAt    time.Time // when to advance it again; zero if only an event can
	dueOrder uint64    // orders the entries that have the same dueAt
	slot     slot
}

// isBlocked reports whether others have the group upstream. The entry may be nil.
func (e *entry) isBlocked() bool { return e != nil && e.obstacle.blocks() }

// isRunning reports whether the entry has an action of this kind in flight.
func (e *entry) isRunning(kind ActionKind) bool { return e.action != nil && e.action.Kind == kind }

// willAdvance reports whether an action or a timer will advance the entry.
func (e *entry) willAdvance() bool { return e.action != nil || !e.dueAt.IsZero() }

// entryOf returns a group's entry, creating it if needed.
func (m *Machine) entryOf(id string) *entry {
	if e := m.entries[id]; e != nil {
		return e
	}

	e := &entry{
		id:        id,
		claim:     claim{confirmedAt: m.startedAt},
		usage:     usage{at: m.now},
		migration: migration{since: m.now},
	}
	if m.state.Lookup(group.GapRecord, id) != nil {
		e.claim.hadGap = true
	}

	// This lets checkLapse notice if the previous placeholder expires before the first Read.
	if m.hasInheritedClaim(id) {
		e.claim.inherit(m.startedAt)
	}

	m.entries[id] = e
	m.scan.noteTracked(id)
	m.advanceSoon(e)
	return e
}

// track is like entryOf for a local group that has been imported, and advances it soon. For others it returns nil.
func (m *Machine) track(id string) *entry {
	if m.state.Lookup(group.ImportRecord, id) == nil || m.modeOf(id) == Off || m.Owner(id).Phase.IsUpstream() {
		return nil
	}
	e := m.entryOf(id)
	m.advanceSoon(e)
	return e
}

// forgetOrRevisit drops an entry without work, unless it has state that is still needed.
func (m *Machine) forgetOrRevisit(e *entry) {
	// The group is reported as unprotected until its members leave.
	if m.lacksClaim(e) {
		m.revisitAt(e, m.now.Add(unprotectedAfter/3))
		return
	}

	// The claim budget, or a check in flight, still refers to the entry.
	if e.claim.phase != unclaimed || e.pending.action != nil {
		return
	}

	if m.dueOrRevisit(e, m.keepUntil(e)) {
		m.forget(e)
	}
}

// keepUntil returns until when an entry without work must be remembered.
func (m *Machine) keepUntil(e *entry) time.Time {
	if m.lifecycle == releasing {
		return e.demand.until
	}

	until := later(e.demand.until, e.demand.imported.since.Add(ImportValidFor))
	until = later(until, e.pending.keepUntil())
	until = later(until, e.migration.keepUntil())
	return later(until, e.obstacle.keepUntil())
}

// forget drops an entry. If the group may have unwritten commits, it warns of them or leaves them to ReleaseAll.
func (m *Machine) forget(e *entry) {
	if m.hasGivenUp(e) && m.isMirrored(e.id) && m.hasUnwrittenOffsets(e) {
		m.log(slog.LevelWarn, "could not mirror the final offsets", e.id,
			"hint", "keep the data directory: it has the only copy of these offsets")
	}
	if e.isBlocked() && m.isMirrored(e.id) && m.importOf(e.id).state == stale {
		m.scan.noteUntracked(e.id)
	}

	m.skipChanges(e)
	delete(m.failing, e)
	delete(m.entries, e.id)
	m.lastObserved = nil
}

package ownership

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A mirrored group's pauses are copied to its upstream group, and come back with its first import. So they survive the
// loss of every disk. A recovery keeps the pauses of both sides. Otherwise the local pauses always win.

// pauseRewriteEvery is how often the copy is written again, so that it does not expire and a rejection is retried.
const pauseRewriteEvery = time.Minute

// pauseCopy is the state of that copy. Its values come from [group.State.ExportPauses].
type pauseCopy struct {
	stored   string // what the upstream cluster has
	occupied bool   // the upstream group has a real offset in the copy's place

	// The last write that got a response.
	sent       string
	sentAt     time.Time
	rejected   error
	offsetKept bool // it has emptied the copy, but could not delete its offset
}

func (c *pauseCopy) noteRead(r *Result) {
	c.stored = r.Pauses
	c.occupied = r.PauseOffsetInUse
}

// noteWrite records the response to a write. ErrPauseOffsetKept counts as a success.
func (c *pauseCopy) noteWrite(pauses string, err error, now time.Time) {
	c.sent = pauses
	c.sentAt = now
	c.offsetKept = errors.Is(err, ErrPauseOffsetKept)

	if err != nil && !c.offsetKept {
		c.rejected = err
		return
	}
	c.rejected = nil
	c.stored = pauses
}

var (
	// ErrPausesPending means that a group's pauses are still being copied upstream.
	ErrPausesPending = errors.New("the upstream cluster has not confirmed it yet")

	// ErrPauseOffsetKept means that the copy is empty, but the upstream cluster has refused to delete its offset.
	ErrPauseOffsetKept = errors.New("the sidecars lack the Delete ACL on the group")

	errPausesNotMirrored = errors.New("the group's offsets are not mirrored (--upstream-offsets)")
	errCopyDenied        = errors.New("the sidecars lack a login, or the Read ACL on the group")
	errPausesOccupied    = errors.New("the group consumes " + group.OffsetsTopic + " upstream")
)

// CopyPauses has a group's pauses copied without delay. It returns nil if the upstream cluster already has the same,
// or needs no copy.
func (m *Machine) CopyPauses(now time.Time, id string) error {
	m.now = now
	e := m.track(id)
	local := m.state.ExportPauses(id)

	// A group without pauses needs no copy, unless there may be one to empty.
	if local == "" && !m.mayHavePauseCopy(e) {
		return nil
	}

	switch {
	case m.cfg.EmbeddedBroker:
		return nil
	case !m.isMirrored(id):
		return errPausesNotMirrored
	case e == nil || e.isDenied():
		return errCopyDenied
	case local == e.pauses.stored && e.sync.phase != unknown && !e.isRunning(WritePauses):
		return nil
	case m.usesPauseOffset(e):
		return errPausesOccupied
	case local == e.pauses.sent && e.pauses.rejected != nil:
		return e.pauses.rejected
	}
	return ErrPausesPending
}

// mayHavePauseCopy reports whether the upstream cluster may have pauses of a group. The entry may be nil.
func (m *Machine) mayHavePauseCopy(e *entry) bool {
	if e == nil || !m.isMirrored(e.id) {
		return false
	}
	return !e.isDenied() || e.pauses.stored != ""
}

// HasLeftoverPauseOffset reports whether a resumed group still has the offset of its copy upstream.
func (m *Machine) HasLeftoverPauseOffset(id string) bool {
	e := m.entries[id]
	return e != nil && e.pauses.offsetKept
}

// usesPauseOffset reports whether the copy, which is stored as an offset in __consumer_offsets, could overwrite a real
// offset of the group.
func (m *Machine) usesPauseOffset(e *entry) bool {
	return e.pauses.occupied || slices.Contains(m.subscription(e), group.OffsetsTopic)
}

// pausesAreDue reports whether a mirrored group's pauses must be written now. If they must be later, the entry is
// revisited.
func (m *Machine) pausesAreDue(e *entry) bool {
	copied := &e.pauses
	local := m.state.ExportPauses(e.id)
	if local == "" && copied.stored == "" {
		return false
	}

	// Kafka would reject the write while a leftover placeholder is in the group.
	if e.claim.leftover || m.usesPauseOffset(e) {
		return false
	}

	isSettled := local == copied.sent && (local == copied.stored || copied.rejected != nil)
	if !isSettled {
		return true
	}
	return m.lifecycle == running && m.dueOrRevisit(e, copied.sentAt.Add(pauseRewriteEvery))
}

// finishWritePauses records the response to a WritePauses, and logs the first of a series of rejections.
func (m *Machine) finishWritePauses(e *entry, a *Action, err error) {
	wasRejected := e.pauses.rejected != nil
	e.pauses.noteWrite(a.Pauses, err, m.now)

	if e.pauses.rejected != nil && !wasRejected {
		m.log(slog.LevelWarn, "cannot copy the group's pauses upstream", e.id, "err", err)
	}
}

// importPauses restores the pauses of a group that this sidecar cluster has not read before, or not since a recovery.
// record predates the import.
func (m *Machine) importPauses(ed group.Editor, id string, record importRecord, pauses string) {
	if !m.isMirrored(id) || !m.Owner(id).isPlainLocal() {
		return
	}

	// Once the sidecars know the group, the copy may be older than a resume.
	wasNeverCreated := record.state != deleting && !m.state.Info(id).Exists
	hasLocalControl := m.state.Lookup(group.ControlRecord, id) != nil
	isNew := (record.state == notImported || wasNeverCreated) && !hasLocalControl
	if !isNew && !record.isUnreadSince(m.lastRecovery().at) {
		return
	}

	restored := ed.ImportPauses(id, pauses)
	if restored {
		m.log(slog.LevelInfo, "group is still paused, according to the upstream cluster", id)
	}
}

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
	sent     string // the last value that got a response
	sentAt   time.Time
	rejected error // that response
	leftover bool  // that write has emptied the copy, but could not delete its offset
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

// CopyPauses has a group's pauses copied without delay. It returns nil if the upstream cluster already has the same.
func (m *Machine) CopyPauses(now time.Time, id string) error {
	m.now = now
	e, local := m.track(id), m.state.ExportPauses(id)
	switch {
	case local == "" && (e == nil || !m.isMirrored(id) || m.isDenied(e) && e.pauses.stored == ""):
		return nil
	case !m.isMirrored(id):
		return errPausesNotMirrored
	case e == nil || m.isDenied(e):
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

// HasLeftoverPauseOffset reports whether a resumed group still has the offset of its copy upstream.
func (m *Machine) HasLeftoverPauseOffset(id string) bool {
	e := m.entries[id]
	return e != nil && e.pauses.leftover
}

func (m *Machine) usesPauseOffset(e *entry) bool {
	return e.pauses.occupied || slices.Contains(m.subscription(e), group.OffsetsTopic)
}

// pausesAreDue reports whether a mirrored group's pauses must be written now.
func (m *Machine) pausesAreDue(e *entry) bool {
	c, local := &e.pauses, m.state.ExportPauses(e.id)
	if local == "" && c.stored == "" || e.claim.leftover || m.usesPauseOffset(e) {
		return false
	}
	answered := local == c.sent && (local == c.stored || c.rejected != nil)
	return !answered || m.lifecycle == running && m.dueOrRevisit(e, c.sentAt.Add(pauseRewriteEvery))
}

func (m *Machine) finishWritePauses(e *entry, a *Action, rejected error) {
	c := &e.pauses
	c.leftover = errors.Is(rejected, ErrPauseOffsetKept)
	if c.leftover {
		rejected = nil
	}

	if rejected == nil {
		c.stored = a.Pauses
	} else if c.rejected == nil {
		m.log(slog.LevelWarn, "cannot copy the group's pauses upstream", e.id, "err", rejected)
	}
	c.sent, c.sentAt, c.rejected = a.Pauses, m.now, rejected
}

// importPauses restores the pauses of a group that this sidecar cluster has not read before. record predates the import.
func (m *Machine) importPauses(ed group.Editor, id string, record importRecord, pauses string) {
	isNew := record.state == notImported || record.state != deleting && !m.state.Info(id).Exists
	isNew = isNew && m.state.Lookup(group.ControlRecord, id) == nil
	if (isNew || record.isUnreadSince(m.lastRecovery().at)) && m.isMirrored(id) && m.Owner(id) == (Owner{}) && ed.ImportPauses(id, pauses) {
		m.log(slog.LevelInfo, "group is still paused, according to the upstream cluster", id)
	}
}

package ownership

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
)

// A mirrored group's pauses are copied to the upstream cluster, and come back with its first import. So they survive
// the loss of every disk. A recovery keeps the pauses that it may have missed. Otherwise the local pauses always win.

const (
	// pauseRewriteEvery is how often the copy is written again, so that it does not expire and a rejection is retried.
	pauseRewriteEvery = time.Minute
	// maxPauseTopics is how many of the application's topics are tried for the copy.
	maxPauseTopics = 3
)

// pauseCopy is the state of that copy. Its values come from [group.State.ExportControl].
type pauseCopy struct {
	wasRead  bool   // a Read has asked for it
	isUnsure bool   // the last attempt to read or write it got no response, so stored may be wrong
	stored   string // what the upstream cluster has

	row        *string // see Result.PauseRow; nil unless it is to be removed
	rowRemoved bool    // as far as the ACLs allow, so that another attempt is pointless

	// The last write.
	sent   string
	sentAt time.Time
	err    error
}

func (c *pauseCopy) noteRead(a *Action, r *Result, now time.Time) {
	if !c.rowRemoved {
		c.row = r.PauseRow
	}
	if a.WithPauses {
		c.wasRead = true
		c.isUnsure = r.ConfigErr != nil
		c.stored = r.Pauses
	}

	// The next attempt, which is part of a write, would most likely fail too.
	if a.WithPauses && c.isUnsure {
		c.err = r.ConfigErr
		c.sentAt = now
	}

	// Pauses from the row have yet to be stored.
	if c.row != nil && *c.row == c.stored {
		c.stored = ""
	}
}

// noteWrite records the outcome of a write.
func (c *pauseCopy) noteWrite(a *Action, err error, now time.Time) {
	// Sidecars that cannot save a pause have none to empty.
	if a.Pauses == "" && c.stored == "" && lookup.IsPausesGroupRefused(err) {
		err = nil
	}

	c.sent = a.Pauses
	c.sentAt = now
	c.err = err
	if err != nil {
		c.isUnsure = c.isUnsure || !api.IsRejection(err)
		return
	}

	c.isUnsure = false
	c.stored = a.Pauses
	if a.PauseRow != nil {
		c.row = nil
		c.rowRemoved = true
	}
}

// equals reports whether the upstream cluster is known to have these pauses, and no others.
func (c *pauseCopy) equals(pauses string) bool {
	return pauses == c.stored && !c.isUnsure && c.row == nil
}

// PauseRejection is the upstream cluster's refusal to store a copy, in words for an operator.
type PauseRejection struct {
	Why string
	Err error
}

func (r PauseRejection) Error() string { return r.Why }

func (r PauseRejection) Unwrap() error { return r.Err }

var (
	// ErrPausesPending means that a group's pauses are still being copied upstream.
	ErrPausesPending = errors.New("the upstream cluster has not confirmed it yet")

	errPausesNotMirrored = errors.New("the group's offsets are not mirrored (--upstream-offsets)")
	errCopyDenied        = errors.New("the sidecars lack a login, or the Read ACL on the group")
)

// CopyPauses has a group's pauses copied without delay. It returns nil if the upstream cluster already has the same,
// or needs no copy.
func (m *Machine) CopyPauses(now time.Time, id string) error {
	m.now = now
	e := m.track(id)
	local := m.state.ExportControl(id)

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
	case e.pauses.equals(local) && e.sync.phase != unknown && !e.isRunning(WritePauses):
		return nil
	case local == e.pauses.sent && api.IsRejection(e.pauses.err):
		return e.pauses.err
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

// pausesAreDue reports whether a mirrored group's pauses must be written now. If they must be later, the entry is
// revisited.
func (m *Machine) pausesAreDue(e *entry) bool {
	copied := &e.pauses
	local := m.state.ExportControl(e.id)
	if m.cfg.EmbeddedBroker || (local == "" && copied.equals("")) {
		return false
	}

	// The copy may be all that is left of a later version's pauses, even if this one finds none in it.
	if local == "" && m.state.HasUnreadableControl(e.id) {
		return false
	}

	isUntried := local != copied.sent || (copied.err == nil && !copied.equals(local))
	if isUntried {
		return true
	}

	// A commit that waits goes before a repetition, which may hang again.
	if e.sync.awaited {
		return false
	}

	wait := pauseRewriteEvery
	isKnownToDiffer := local != copied.stored || copied.row != nil
	if isKnownToDiffer && !api.IsRejection(copied.err) {
		wait = MaxRetryInUse
	}
	return m.lifecycle == running && m.dueOrRevisit(e, copied.sentAt.Add(wait))
}

// writePausesAction returns the action for pausesAreDue.
func (m *Machine) writePausesAction(e *entry) *Action {
	// Kafka accepts a change of the row only from a member, or while the group is empty.
	if e.pauses.row != nil && e.claim.leftover {
		return &Action{Kind: Leave}
	}

	topics := m.subscription(e)
	if other := m.AnyTopic(""); len(topics) == 0 && other != "" {
		topics = []string{other}
	}
	topics = slices.DeleteFunc(topics, m.isLocalTopic)

	return &Action{
		Kind:     WritePauses,
		Claim:    e.claim.member,
		Topics:   topics[:min(len(topics), maxPauseTopics)],
		Pauses:   m.state.ExportControl(e.id),
		PauseRow: e.pauses.row,
	}
}

// finishWritePauses records the outcome of a WritePauses, and logs the first of a series of rejections.
func (m *Machine) finishWritePauses(e *entry, a *Action, err error) {
	wasRejected := api.IsRejection(e.pauses.err)
	e.pauses.noteWrite(a, err, m.now)

	if api.IsRejection(e.pauses.err) && !wasRejected {
		m.log(slog.LevelWarn, "cannot copy the group's pauses upstream", e.id, "err", err)
	}
}

// readsPauses reports whether a Read of a local group must get the copy of its pauses.
func (m *Machine) readsPauses(e *entry, record importRecord) bool {
	hasCopy := m.isMirrored(e.id) && !m.cfg.EmbeddedBroker
	return hasCopy && (!e.pauses.wasRead || m.mayLackPauses(e.id, record))
}

// mayLackPauses reports whether this sidecar cluster has not read a group before, or not since a recovery. Once it has,
// the copy may be older than a resume, unless the local pauses are unreadable. record predates the import.
func (m *Machine) mayLackPauses(id string, record importRecord) bool {
	if !m.isMirrored(id) || !m.Owner(id).isPlainLocal() {
		return false
	}

	wasNeverCreated := record.state != deleting && !m.state.Info(id).Exists
	hasLocalControl := m.state.Lookup(group.ControlRecord, id) != nil
	isNew := (record.state == notImported || wasNeverCreated) && !hasLocalControl
	return isNew || record.isUnreadSince(m.lastRecovery().at) || m.state.HasUnreadableControl(id)
}

// awaitsPauseCopy reports whether only the upstream copy can tell if a group is paused, and has yet to be read. The entry
// may be nil.
func (m *Machine) awaitsPauseCopy(e *entry, id string) bool {
	wasRead := e != nil && e.pauses.wasRead
	return !wasRead && m.state.HasUnreadableControl(id) && m.isMirrored(id) && !m.cfg.EmbeddedBroker
}

// importControl restores the pauses and the limit that a group may lack, unless they have been ended since.
func (m *Machine) importControl(ed group.Editor, id string, record importRecord, pauses string) {
	if pauses == "" || !m.mayLackPauses(id, record) {
		return
	}

	if !m.state.WasResumedAfter(id, group.LastPausedAt(pauses)) && ed.ImportPauses(id, pauses) {
		m.log(slog.LevelInfo, "group is still paused, according to the upstream cluster", id)
	}
	if ed.ImportLimit(id, pauses) {
		m.log(slog.LevelInfo, "group still has a rate limit, according to the upstream cluster", id)
	}
}

// hasStateToSave reports whether a group is not released even if it is unused, so that the copy of its pauses and its
// limit stays current.
func hasStateToSave(info group.Info) bool { return info.Controlled || info.Limited }

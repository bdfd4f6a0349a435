package ownership

import (
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// beforeDelete is the State's delete hook. The import record outlives the group until the upstream cluster knows of
// the deletion, so that the offsets are not imported again.
func (m *Machine) beforeDelete(now time.Time, ed group.Editor, d group.Deletion) {
	m.now = now
	id := d.Group
	record, info, mirrored := m.importOf(id), m.state.Info(id), m.isMirrored(id)
	// Without a claim, others may be using the upstream offsets. If they are not, Kafka expires them by itself.
	unclaimedExpiry := d.Expired && info.Exists && !info.InUse && mirrored && !m.hasFreshClaim(id)
	// When a whole group expires, it has no offsets left. An unmirrored group has only those that it has imported.
	importedNone := !mirrored && record.isImported() && record.found == 0 && len(m.state.Bases(id)) == 0
	nothingToDelete := info.Exists && (importedNone || d.Expired && d.Whole && record.isImported())
	switch {
	case unclaimedExpiry && record.state == deleting: // the earlier deletion is still due
		return
	case unclaimedExpiry, nothingToDelete, record.isReleased(), record.state == notImported:
		if d.Whole {
			m.forgetImport(ed, id)
		}
		return
	case d.Whole && !info.Exists: // a sweep of leftover records
		return
	case record.state != deleting:
		m.putImport(ed, id, record.with(deleting, now.UnixMilli()))
	}
	if m.lifecycle != inactive && mirrored && !m.Owner(id).Phase.IsUpstream() {
		e := m.entryOf(id)
		m.invalidate(e)
		m.markBehind(e)
		m.advanceSoon(e)
	}
}

// nextDeletion returns the action that deletes upstream what was deleted locally. Those offsets are already -1 there.
func (m *Machine) nextDeletion(e *entry) *Action {
	s, exists := &e.sync, m.state.Info(e.id).Exists
	s.toDelete = slices.DeleteFunc(s.toDelete, func(p group.Partition) bool {
		_, committedAgain := m.state.Offset(e.id, p, m.cfg.Topics)
		return committedAgain
	})
	switch {
	case exists && len(s.toDelete) == 0:
		m.finishDeletion(e)
		m.advanceAt(e, m.now)
		return nil
	case e.claim.leftover, e.claim.isHeld() && (!exists || m.lifecycle == releasing):
		return leaveAction(e)
	case !exists:
		return &Action{Kind: DeleteGroup}
	case e.claim.isHeld() && !slices.Equal(e.claim.offer.Topics, m.subscription(e)):
		return m.joinAction(e) // Kafka does not delete offsets in subscribed topics
	}
	return &Action{Kind: DeleteOffsets, Partitions: s.toDelete}
}

// finishDelete handles the result of DeleteOffsets or DeleteGroup. It can do without the DELETE ACL if all offsets are
// -1, because they then expire by themselves.
func (m *Machine) finishDelete(e *entry, a *Action, r *Result) {
	if r.NotDeleted && a.Kind == DeleteGroup && e.sync.rejected != nil {
		m.retryRejected(e)
		return
	}
	if r.NotDeleted {
		m.log(slog.LevelInfo, "deleted offsets remain upstream as -1", e.id,
			"hint", "to delete them upstream too, grant the sidecars DELETE on the group")
	}
	m.finishDeletion(e)
}

// finishDeletion records that the upstream cluster knows of the deletions that the last comparison covered.
func (m *Machine) finishDeletion(e *entry) {
	record := m.importOf(e.id)
	e.sync.toDelete = nil
	if record.state != deleting || e.sync.phase != known { // more may have been deleted meanwhile
		return
	}
	if m.endDeletion(e) && e.sync.rejected == nil {
		m.mirrorSucceeded(e)
	}
}

// endDeletion ends the state deleting. It reports false if the disk is full.
func (m *Machine) endDeletion(e *entry) bool {
	e.demand.expireImport()
	e.pending.action = nil // it may return the deleted offsets
	m.wake(e.id)
	return m.editOrRetry(e, func(ed group.Editor) {
		if record := m.importOf(e.id); m.state.Info(e.id).Exists {
			m.putImport(ed, e.id, record.with(imported, m.now.UnixMilli()))
		} else {
			m.forgetImport(ed, e.id)
			m.skipChanges(e)
			m.mirrorSucceeded(e)
		}
	})
}

// abandonDeletion is endDeletion for a deleted group that other consumers have used upstream since.
func (m *Machine) abandonDeletion(e *entry) bool {
	ended := m.endDeletion(e)
	if ended {
		m.log(slog.LevelWarn, "group was not deleted upstream because other consumers have used it", e.id,
			"hint", "to delete it anyway, stop them and run kafka-consumer-groups.sh --delete against the upstream cluster")
	}
	return ended
}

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
	record := m.importOf(id)

	if m.deletesOnlyLocally(d, record) {
		// In the state deleting, an earlier deletion has yet to reach the upstream cluster.
		if d.Whole && record.state != deleting {
			m.forgetImport(ed, id)
		}
		return
	}

	// The State also calls the hook when it sweeps the remaining records of a group that no longer exists.
	if d.Whole && !m.state.Info(id).Exists {
		return
	}

	if record.state != deleting {
		m.putImport(ed, id, record.with(deleting, now.UnixMilli()))
	}
	if m.lifecycle != inactive && m.isMirrored(id) && !m.Owner(id).Phase.IsUpstream() {
		e := m.entryOf(id)
		m.invalidate(e)
		m.markBehind(e)
		m.advanceSoon(e)
	}
}

// deletesOnlyLocally reports whether a deletion need not be remembered, because it does not concern upstream offsets.
func (m *Machine) deletesOnlyLocally(d group.Deletion, record importRecord) bool {
	if record.state == notImported || record.isReleased() {
		return true
	}

	info := m.state.Info(d.Group)
	switch {
	case !info.Exists:
		return false
	case d.Expired && d.Whole && record.isImported():
		// When a whole group expires, it has no offsets left.
		return true
	case m.isMirrored(d.Group):
		// Without a claim, others may be using the upstream offsets. If they are not, Kafka expires them by itself.
		return d.Expired && !info.InUse && !m.hasFreshClaim(d.Group)
	}

	// If an unmirrored group has imported no offsets, there are none that another import could bring back.
	return record.isImported() && record.found == 0 && len(m.state.Bases(d.Group)) == 0
}

// nextDeletion returns the action that deletes upstream what was deleted locally. Those offsets are already -1 there.
// It returns nil if the entry must wait for a slot, or if nothing is left to delete.
func (m *Machine) nextDeletion(e *entry) *Action {
	if !m.acquireSlot(e) {
		return nil
	}

	e.sync.cancelDeletions(func(p group.Partition) bool {
		_, committedAgain := m.state.Offset(e.id, p, m.cfg.Topics)
		return committedAgain
	})

	if !m.state.Info(e.id).Exists {
		// Kafka deletes only an empty group.
		if e.claim.mayBeInGroup() {
			return leaveAction(e)
		}
		return &Action{Kind: DeleteGroup}
	}

	if len(e.sync.toDelete) == 0 {
		m.finishDeletion(e)
		m.advanceAt(e, m.now)
		return nil
	}

	// Kafka does not delete offsets in subscribed topics, so the placeholder leaves, or rejoins without those topics.
	switch {
	case e.claim.leftover, e.claim.isHeld() && m.lifecycle == releasing:
		return leaveAction(e)
	case e.claim.isHeld() && !slices.Equal(e.claim.offer.Topics, m.subscription(e)):
		return m.joinAction(e)
	}
	return &Action{Kind: DeleteOffsets, Partitions: e.sync.toDelete}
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
	e.sync.toDelete = nil

	// Unless the phase is still known, more may have been deleted since that comparison.
	if m.importOf(e.id).state != deleting || e.sync.phase != known {
		return
	}

	ended := m.endDeletion(e)
	if ended && e.sync.rejected == nil {
		m.mirrorSucceeded(e)
	}
}

// endDeletion ends the state deleting. It reports false if the disk is full.
func (m *Machine) endDeletion(e *entry) bool {
	// An earlier import, or a check in flight, may have seen the deleted offsets.
	e.demand.expireImport()
	e.pending.action = nil
	m.wake(e.id)

	return m.editOrRetry(e, func(ed group.Editor) {
		if m.state.Info(e.id).Exists {
			m.putImport(ed, e.id, m.importOf(e.id).with(imported, m.now.UnixMilli()))
			return
		}

		m.forgetImport(ed, e.id)
		m.skipChanges(e)
		m.mirrorSucceeded(e)
	})
}

// abandonDeletion is endDeletion for a deleted group that other consumers have used upstream since.
func (m *Machine) abandonDeletion(e *entry) bool {
	ended := m.endDeletion(e)
	if ended {
		m.log(slog.LevelWarn, "group was not deleted upstream because other consumers have used it", e.id,
			"hint", "to delete it anyway, stop them and run kafka-consumer-groups.sh --delete "+
				"against the upstream cluster")
	}
	return ended
}

// forgetGroup deletes what is left of a group that was deleted upstream. It reports false if the disk is full.
func (m *Machine) forgetGroup(id string) bool {
	if e := m.entries[id]; e != nil {
		// A Read in flight may still return the group's offsets.
		e.claim.readsAfter = m.nextSequence()
		e.migration.failure = nil
	}

	return m.edit(func(ed group.Editor) {
		ed.DeleteGroup(id)
		m.forgetImport(ed, id)
		putOwner(ed, id, Owner{Phase: Local})
	})
}

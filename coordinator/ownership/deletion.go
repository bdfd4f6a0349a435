package ownership

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

const (
	promptDeletion  = 5 * time.Second  // a pending deletion that is older counts as late
	completeHistory = 10 * time.Minute // compaction normally keeps every commit this long (store.historyAge)

	// The import record has no flag for a late deletion: its time is all that isLateDeletion can go by. So a deletion
	// that is late from the start is recorded as lateDeletionAge old. That is far more than promptDeletion, because each
	// further deleted offset advances the time by 1 ms.
	lateDeletionAge = 10 * time.Minute
)

// beforeDelete is the State's delete hook. The import record outlives the group until the upstream cluster knows of
// the deletion, so that the offsets are not imported again.
func (m *Machine) beforeDelete(now time.Time, ed group.Editor, d group.Deletion) {
	m.now = now
	id, at := d.Group, now.UnixMilli()
	record, info, mirrored := m.importOf(id), m.state.Info(id), m.isMirrored(id)
	// Without a claim, others may be using the upstream offsets. If they are not, Kafka expires them by itself.
	unclaimedExpiry := d.Expired && info.Exists && !info.InUse && mirrored && !m.hasFreshClaim(id)
	// When a whole group expires, it has no offsets left. An unmirrored group has upstream offsets only if an import
	// found some.
	nothingToDelete := d.Expired && info.Exists && record.isImported() && (d.Whole || !mirrored && record.found == 0)
	// A released group's offsets expire upstream by themselves. A requested deletion normally imports the group first.
	// If access is denied it cannot, so the deletion must be recorded.
	leftToUpstream := record.isReleased() && (d.Expired || !m.isDenied(m.entries[id]))
	overdue := record.state == deleting && record.at < at-promptDeletion.Milliseconds()
	switch {
	case unclaimedExpiry && record.state == deleting: // the earlier deletion keeps its time
		return
	case unclaimedExpiry, nothingToDelete, leftToUpstream, record.state == notImported:
		if d.Whole {
			m.forgetImport(ed, id)
		}
		return
	case d.Whole && !info.Exists: // a sweep of leftover records
		return
	case overdue && !d.Whole && !m.isDenied(m.entries[id]): // a denial makes every deletion late anyway
		// Keep the old time, so that the earlier deletion stays late. Adding 1 ms forces a new comparison.
		m.putImport(ed, id, record.with(deleting, record.at+1))
	case record.state == stale: // others may have committed since the lapse, so it counts as late
		m.putImport(ed, id, record.with(deleting, at-lateDeletionAge.Milliseconds()))
	case record.state != deleting || record.at < at:
		m.putImport(ed, id, record.with(deleting, max(at, record.at+1)))
	}
	if m.lifecycle != inactive && mirrored && !m.Owner(id).Phase.IsUpstream() {
		e := m.entryOf(id)
		m.invalidate(e)
		m.markBehind(e)
		m.advanceSoon(e)
	}
}

// isLateDeletion reports whether the group has a pending deletion that was held up: by an outage, a restart, a missing
// ACL, or a mode that delays it until a handover. Unlike a prompt one, it must spare what others have committed.
func (m *Machine) isLateDeletion(e *entry, record importRecord) bool {
	old := record.at < later(m.startedAt, m.now.Add(-promptDeletion)).UnixMilli()
	return record.state == deleting && (old || e.obstacle.kind == denied || m.Mode(e.id) < MirrorOffsets)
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
	case e.claim.isHeld() && !slices.Equal(e.claim.topics, m.subscription(e)):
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
	if record.state != deleting || record.at != e.sync.deletedAt {
		return
	}
	if m.endDeletion(e) && e.sync.rejected == nil {
		m.mirrorSucceeded(e)
	}
}

// endDeletion ends the state deleting. It reports false if the disk is full.
func (m *Machine) endDeletion(e *entry) bool {
	e.sync.deletedAt, e.demand.importedAt = 0, time.Time{}
	e.pending.action = nil // it may return the deleted offsets
	m.wake(e.id)
	return m.editOrRetry(e, func(ed group.Editor) {
		if record := m.importOf(e.id); m.state.Info(e.id).Exists {
			// Backdating it keeps an older release from taking a deleted offset for the outcome of a transaction.
			m.putImport(ed, e.id, record.with(imported, record.at-PendingWindow.Milliseconds()))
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

// Kafka deletes a topic's offsets together with the topic. Where there are no topic ids, an offset that disappears
// upstream is therefore the only sure sign that its topic was deleted.

// shortestRetention is the minimum of offsets.retention.minutes.
const shortestRetention = time.Minute

// witness is an offset that the placeholder has written in a topic without an id.
type witness struct {
	partition int32
	memberID  string    // while the placeholder is unchanged, the upstream cluster has not lost the group
	wroteAt   time.Time // when the request was sent
	seenAt    time.Time // when the upstream cluster last had it
	confirmed bool      // an offset in this topic was read back; some clusters accept commits without keeping them
}

func (s *syncState) hasUnconfirmedWitness() bool {
	for _, w := range s.witnesses {
		if !w.confirmed {
			return true
		}
	}
	return false
}

func (m *Machine) noteWitness(e *entry, o group.Offset, sentAt time.Time) {
	s := &e.sync
	if w, ok := s.witnesses[o.Topic]; ok && o.Offset < 0 && w.partition == o.Index {
		delete(s.witnesses, o.Topic)
	}
	if id, _, exists := m.cfg.Topics.Topic(o.Topic); !exists || id != [16]byte{} || o.Offset < 0 || !e.claim.isHeld() {
		return
	}
	if s.witnesses == nil {
		s.witnesses = map[string]witness{}
	}
	s.witnesses[o.Topic] = witness{o.Index, e.claim.MemberID, sentAt, sentAt, s.witnesses[o.Topic].confirmed}
}

// checkAction returns a Check that refreshes the topics and reads back the witnesses. A missing witness means nothing
// unless the claim is still held, so they need a heartbeat.
func (m *Machine) checkAction(e *entry, topics []string, heartbeat bool) *Action {
	a := &Action{Kind: Check, Topics: topics}
	maps.DeleteFunc(e.sync.witnesses, func(_ string, w witness) bool { return w.memberID != e.claim.MemberID })
	for topic, w := range e.sync.witnesses {
		a.Partitions = append(a.Partitions, group.Partition{Topic: topic, Index: w.partition})
	}
	if heartbeat || len(a.Partitions) > 0 {
		a.Claim = e.claim.Claim
	}
	return a
}

func (m *Machine) finishCheck(e *entry, a *Action, r *Result) {
	if a.Claim == (Claim{}) || a.Claim != e.claim.Claim {
		return
	}
	m.confirmClaim(e, a)
	if m.failing[e] {
		m.succeed(e)
	}
	for _, o := range r.Offsets {
		if w, ok := e.sync.witnesses[o.Topic]; ok {
			w.seenAt, w.confirmed = a.startedAt, true
			e.sync.witnesses[o.Topic] = w
		}
	}
	for p := range r.Absent {
		w := e.sync.witnesses[p.Topic]
		if !w.confirmed {
			continue
		}
		delete(e.sync.witnesses, p.Topic)
		if m.isUnknownTopic(p.Topic) {
			m.deleteOffsetsBefore(e, p.Topic, a.startedAt)
		} else if m.now.Sub(w.wroteAt) < shortestRetention { // otherwise it may have expired
			m.deleteOffsetsBefore(e, p.Topic, w.seenAt)
		}
	}
}

// deleteOffsetsBefore deletes a group's offsets in a topic that were committed no later than the given time.
func (m *Machine) deleteOffsetsBefore(e *entry, topic string, until time.Time) {
	old := slices.DeleteFunc(slices.Collect(m.state.Offsets(e.id, m.cfg.Topics)), func(o group.Offset) bool {
		return o.Topic != topic || o.CommittedAt > until.UnixMilli()
	})
	deleteOld := func(ed group.Editor) {
		m.beforeDelete(m.now, ed, group.Deletion{Group: e.id})
		for _, o := range old {
			ed.DeleteOffset(e.id, o.Partition)
		}
	}
	if len(old) > 0 && m.edit(deleteOld) {
		m.log(slog.LevelInfo, "deleted offsets that the upstream cluster has deleted", e.id,
			"topic", topic, "partitions", len(old))
	}
}

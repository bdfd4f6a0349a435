package ownership

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

const (
	// FlushTimeout limits how long a Flush lasts.
	FlushTimeout = time.Second

	// maxChangedOffsets is how many changes are remembered for all groups together. Beyond that, groups are compared.
	maxChangedOffsets = 1 << 17
)

// invalidate makes the next action a comparison.
func (m *Machine) invalidate(e *entry) { e.sync.invalidate(m.nextSequence()) }

// noteCommit remembers a committed offset. It is on the path of every commit.
func (m *Machine) noteCommit(e *entry, c group.Change) {
	m.load.addCommit(&e.sync)

	// The key is built in place, so that a repeated commit does not allocate the topic's name.
	if _, seen := e.sync.changes[group.Partition{Topic: string(c.Topic), Index: c.Partition}]; seen {
		return
	}

	if len(e.sync.changes) == 0 {
		if !m.isMirrored(e.id) {
			m.advanceSoon(e)
			return
		}
		m.scheduleWrite(e)
	}

	if m.changedOffsets >= maxChangedOffsets {
		e.sync.overflow()
		return
	}
	p := group.Partition{Topic: string(c.Topic), Index: c.Partition}
	m.addChange(e, p, change{sequence: m.nextSequence(), committed: true})
}

// scheduleWrite sets the entry's timer at the first commit since the last batch began.
func (m *Machine) scheduleWrite(e *entry) {
	m.markBehind(e)

	if e.sync.overdue {
		m.advanceSoon(e)
	}

	dueAt := e.sync.wroteAt.Add(m.writeInterval())
	m.advanceAt(e, later(dueAt, m.now.Add(changeDelay)))
}

// addChange has a partition written with the next batch, and counts it toward maxChangedOffsets.
func (m *Machine) addChange(e *entry, p group.Partition, c change) {
	isNew := e.sync.addChange(p, c)
	if isNew {
		m.changedOffsets++
	}
}

// dropChanges frees a group's changes. The group still counts as behind.
func (m *Machine) dropChanges(e *entry) {
	m.changedOffsets -= len(e.sync.changes)
	e.sync.dropChanges()
}

// skipChanges is dropChanges for changes that will not be written, so that the group no longer counts as behind.
func (m *Machine) skipChanges(e *entry) {
	m.dropChanges(e)
	e.sync.clearBehind()
}

func (m *Machine) markBehind(e *entry) {
	m.status.ChangedAt = m.now
	e.sync.markBehind(m.now)
}

// Flush writes all changes without delay, for at most FlushTimeout.
func (m *Machine) Flush(now time.Time) {
	m.now = now
	m.flushedAt = now

	for _, e := range m.entries {
		if e.sync.isBehind() {
			m.advanceAt(e, now)
		}
	}
	m.pacing.dueAt = now
}

// Flushed reports whether every group has been written since the last Flush, or cannot be for now.
func (m *Machine) Flushed() bool {
	for _, e := range m.entries {
		hasFailedSince := !e.retry.last.Before(m.flushedAt)

		// A Join can take longer than the whole flush.
		if m.isFlushing(e) && !hasFailedSince && !e.isRunning(Join) {
			return false
		}
	}
	return true
}

// isFlushing reports whether a Flush is under way, and the group has unwritten changes from before it.
func (m *Machine) isFlushing(e *entry) bool {
	return e.sync.isBehind() && !e.sync.behind.since.After(m.flushedAt) && m.now.Sub(m.flushedAt) < FlushTimeout
}

// nextSync returns the action that brings the upstream offsets up to date: first a comparison, then the pauses, the
// commits and the deletions. busy is true if there is such work, even if it must wait, so that nothing else starts.
func (m *Machine) nextSync(e *entry, owner Owner, record importRecord) (a *Action, busy bool) {
	if !m.isMirrored(e.id) {
		m.skipChanges(e)

		// Such a group is read only to check that it is vacant before the placeholder joins.
		if e.sync.phase == known || e.claim.phase != granted {
			return nil, false
		}
	}
	if e.sync.phase == overflowed && !m.dueOrRevisit(e, m.nextWriteAt(e, owner)) {
		return nil, false
	}

	switch {
	case e.sync.phase != known, m.copyIsDue(e, owner), m.rewindCheckIsDue(e):
		return m.nextRead(e, record), true

	case e.joinsBeforeWriting(owner):
		return nil, false

	case m.mustKeepLeftover(e):
		m.revisitAt(e, m.now.Add(FirstRetry))
		return nil, true

	case m.pausesAreDue(e):
		return m.writePausesAction(e), true

	case e.sync.hasBatch(), len(e.sync.changes) > 0 && m.dueOrRevisit(e, m.nextWriteAt(e, owner)):
		return m.nextWrite(e, owner), true

	// A deletion waits for the changes that preceded it. Later commits must not hold it up.
	case record.state == deleting && !e.sync.hasChangesBefore(e.sync.invalidatedAt+1):
		return m.nextDeletion(e), true
	}
	return nil, false
}

// copyIsDue reports whether a group must be read for the outcome of its transactions. If it is too early for that, the
// entry is revisited.
func (m *Machine) copyIsDue(e *entry, owner Owner) bool {
	if !owner.Transactional() || !e.sync.transactions.uncopied || e.sync.hasBatch() {
		return false
	}
	return m.dueOrRevisit(e, e.sync.transactions.copyAt)
}

// joinsBeforeWriting reports whether a granted claim is made before anything more is written.
func (e *entry) joinsBeforeWriting(owner Owner) bool {
	if e.claim.phase != granted {
		return false
	}

	// The Join fences late writes, which could undo a transaction, a handover or the next Write.
	if !owner.isPlainLocal() || e.claim.leftover {
		return true
	}

	// A Join takes seconds, so one batch may go first. No more do, because a busy group always has changes.
	hasWrittenSinceGrant := !e.sync.wroteAt.Before(e.claim.since)
	return hasWrittenSinceGrant && !e.sync.hasBatch()
}

// mustKeepLeftover reports whether writes wait until a Join replaces a leftover placeholder. To write without a claim,
// the placeholder would have to be removed, which lets others in.
func (m *Machine) mustKeepLeftover(e *entry) bool {
	getsClaimSoon := e.claim.phase == queued && !m.atClaimLimit(e.claim.priority)
	return e.claim.leftover && (getsClaimSoon || e.claim.hasWaitingConsumers())
}

// nextWriteAt returns until when a group's changes are collected. That is the current time if something waits for them.
func (m *Machine) nextWriteAt(e *entry, owner Owner) time.Time {
	// Only a transactional group's requests wait for writes. Any other group counts as awaited for seconds after a
	// request has waited for a Read, and would have each of its commits copied in that time.
	holdsUpRequest := owner.Transactional() && m.isAwaited(e)
	if e.sync.overdue || holdsUpRequest || m.holdsUpMigrationOrStop(e) {
		return m.now
	}
	return e.sync.wroteAt.Add(m.writeInterval())
}

// findChanges follows a merge. It finds the offsets that the upstream cluster lacks.
func (m *Machine) findChanges(e *entry, a *Action, r *Result) {
	if m.isMirrored(e.id) {
		m.addDifferences(e, r)
	}
	e.sync.noteCompared(a.startedAt, m.now)
	m.noteCopiedTransactions(e, a, r)

	// A Read that was in flight when the group was invalidated may be outdated, so another must follow.
	if a.sequence < e.sync.invalidatedAt {
		return
	}

	isDeleting := m.importOf(e.id).state == deleting
	if len(e.sync.changes) > 0 {
		m.markBehind(e)

		// Without a claim, others can commit at any time, so the comparison is soon outdated.
		comparedWithoutClaim := e.sync.phase != known && !e.claim.isHeld()
		if comparedWithoutClaim || isDeleting {
			e.sync.overdue = true
		}
	} else if !e.sync.hasBatch() {
		e.sync.noteNoDifference()

		// While a Join or a deletion is still due, it may be what keeps failing, so the backoff continues.
		needsJoin := !e.claim.isHeld() && !m.needsNoClaim(e.id)
		if !needsJoin && !isDeleting {
			m.mirrorSucceeded(e)
		}
	}
	e.sync.phase = known
}

// noteCopiedTransactions schedules another Read if this one may have missed the outcome of a transaction.
func (m *Machine) noteCopiedTransactions(e *entry, a *Action, r *Result) {
	transactions := &e.sync.transactions
	next := m.now.Add(m.cfg.MirrorEvery)
	transactions.noteCopied(next)

	committedDuringRead := m.lifecycle != releasing && !transactions.lastCommitAt.Before(a.startedAt)
	if m.Owner(e.id).Transactional() && (len(r.Pending) > 0 || committedDuringRead) {
		transactions.scheduleCopy(next)
	}
}

// addDifferences plans the writes and deletions that make the upstream offsets equal to the merged local ones.
func (m *Machine) addDifferences(e *entry, r *Result) {
	onlyUpstream := make(map[group.Partition]group.Offset, len(r.Offsets))
	for _, o := range r.Offsets {
		onlyUpstream[o.Partition] = o
	}

	var bases map[group.Partition]group.Base
	if len(r.Hidden) > 0 {
		bases = m.state.Bases(e.id)
	}

	owner := m.Owner(e.id)
	for local := range m.state.Offsets(e.id, m.cfg.Topics) {
		m.watchTopic(local.Topic)

		upstream, found := onlyUpstream[local.Partition]
		if !found {
			upstream = noOffset(local.Partition)
		}
		delete(onlyUpstream, local.Partition)

		// An ACL hides the offset, which Kafka is known to have. In a transactional group, only a Write makes it a copy.
		isHidden := !found && slices.Contains(r.Hidden, local.Topic)
		if isHidden && isConfirmed(local, bases) && !owner.Transactional() {
			continue
		}

		if e.needsWrite(owner, local, upstream, r.Pending) {
			m.addChange(e, local.Partition, change{force: true})
		}
	}

	if m.importOf(e.id).state != deleting {
		e.sync.toDelete = nil
		return
	}

	// Deleted offsets are first overwritten with -1, which needs no DELETE ACL.
	e.sync.toDelete = slices.SortedFunc(maps.Keys(onlyUpstream), group.Partition.Compare)
	for _, p := range e.sync.toDelete {
		if onlyUpstream[p].Offset != none {
			m.addChange(e, p, change{force: true})
		}
	}
}

// isConfirmed reports whether an offset is the last one that was read from the upstream cluster, or accepted by it.
func isConfirmed(o group.Offset, bases map[group.Partition]group.Base) bool {
	base, isRecorded := bases[o.Partition]
	return o.Imported || (isRecorded && base == group.BaseAt(o.Offset))
}

// needsWrite reports whether a partition must be written after a merge. pending lists those in open transactions.
func (e *entry) needsWrite(owner Owner, local, upstream group.Offset, pending []group.Partition) bool {
	existsUpstream := upstream.Offset != none
	switch {
	case local.Replaced:
		// The upstream offset is ours too, and was written just after the topic was recreated. It is reset to -1.
		return existsUpstream
	case owner.Transactional():
		// Its commits become copies once they are written. In the phase known, the changes already list the others.
		return !local.Imported && e.sync.phase != known
	case local.Imported && (existsUpstream || slices.Contains(pending, local.Partition)):
		// Writing a copy back could undo a transaction.
		return false
	case e.sync.phase == rewrite:
		return true
	case !existsUpstream:
		return local.Offset != none
	case upstream.Offset != local.Offset:
		return true
	}

	// A batch may just have had to leave the metadata out, and would have to again.
	wasOmitted := upstream.Metadata == "" && e.sync.phase == known
	return upstream.Metadata != local.Metadata && !wasOmitted
}

// watchTopic remembers a topic's id, so that checkRecreatedTopics notices a change.
func (m *Machine) watchTopic(name string) {
	if _, watched := m.topicIDs[name]; !watched {
		if id, _, exists := m.cfg.Topics.Topic(name); exists && id != [16]byte{} {
			m.topicIDs[name] = id
		}
	}
}

// checkRecreatedTopics compares the groups with offsets in a topic that was recreated. A commit from just before may
// have been written just after, and would be taken for a position in the new topic.
func (m *Machine) checkRecreatedTopics() {
	var recreated []string
	for name, id := range m.topicIDs {
		if newID, _, exists := m.cfg.Topics.Topic(name); exists && newID != id {
			m.topicIDs[name] = newID
			recreated = append(recreated, name)
		}
	}
	if len(recreated) == 0 {
		return
	}

	isRecreated := func(topic string) bool { return slices.Contains(recreated, topic) }
	for _, e := range m.entries {
		committed, _ := m.state.GroupTopics(e.id)
		if slices.ContainsFunc(committed, isRecreated) {
			m.invalidate(e)
			m.advanceSoon(e)
		}
	}
}

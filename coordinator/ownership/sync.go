package ownership

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Kafka stores the offsets of one request in one batch, which max.message.bytes limits to 1 MB by default.
const (
	maxWriteOffsets = 2000
	maxWriteBytes   = 256 << 10
	offsetOverhead  = 100 // bytes per offset, besides names and metadata

	maxChangedOffsets = 1 << 17                // remembered for all groups together; beyond that, groups are compared
	TopicsFreshFor    = 250 * time.Millisecond // how old topic metadata may be when offsets are written
	FlushTimeout      = time.Second
)

// deniedTopics is the error for offsets that were rejected for lack of an ACL. It lists their topics, sorted.
type deniedTopics []string

func (topics deniedTopics) Error() string {
	return "the upstream cluster rejects some of the group's offsets: the sidecars lack the topic READ ACL on " +
		phrase.ShortList(topics, ", ")
}

func isTopicDenied(err error) bool { return errors.As(err, new(deniedTopics)) }

// syncPhase is what is known about a group's upstream offsets.
type syncPhase uint8

const (
	unknown    syncPhase = iota // they must be compared at once
	overflowed                  // they must be compared when the next write is due
	rewrite                     // they must all be written again, so that they do not expire
	known                       // they differ from the local ones only in changes and batch
)

// A copy is a local offset that was imported, rather than committed through the sidecars (group.Offset.Imported).

// change is a partition whose offset must be written. The offset itself is read from the State at that time.
type change struct {
	sequence   uint64 // of its oldest unwritten commit
	committed  bool   // a client has committed it since it was last written
	force      bool   // write it even if it is a copy, or write -1 if there is none
	noMetadata bool   // the upstream cluster rejects its metadata
}

// syncState is the state of mirroring one group.
type syncState struct {
	phase         syncPhase
	invalidatedAt uint64 // the sequence number at which phase last stopped being known
	changes       map[group.Partition]change
	batch         map[group.Partition]change // the changes that are being written
	overdue       bool                       // the changes are written without waiting for writeInterval
	batchSequence uint64                     // when the batch began
	batchChecked  bool                       // their topics have been refreshed
	writeBytes    int                        // replaces maxWriteBytes unless it is 0
	rejected      error                      // why the last batch skipped some offsets

	loadRound        uint64 // the last in which it has committed
	noTransactionYet bool   // the group has just become transactional, and the upstream cluster has accepted no commit

	readAt, wroteAt time.Time
	vacantAt        time.Time // when the last Read that found no other members was sent
	transacting     bool      // the outcome of transactions has yet to be copied
	copyAt          time.Time // when to do that
	transactedAt    time.Time // of the last transactional commit
	behind          period    // changes have yet to be written

	toDelete []group.Partition // upstream offsets that the last comparison found to be deleted
}

// isBehind reports whether commits have yet to be written.
func (s *syncState) isBehind() bool { return s.behind.holds }

// isUpToDate reports whether the group needs neither a comparison nor a write of its commits.
func (s *syncState) isUpToDate() bool { return s.phase == known && !s.isBehind() }

// invalidate makes the next action a comparison.
func (m *Machine) invalidate(e *entry) {
	e.sync.invalidatedAt = m.nextSequence()
	if e.sync.phase != rewrite {
		e.sync.phase = unknown
	}
}

// noteCommit remembers a committed offset. It is on the path of every commit.
func (m *Machine) noteCommit(e *entry, c group.Change) {
	s := &e.sync
	m.load.addCommit(s)
	if _, seen := s.changes[group.Partition{Topic: string(c.Topic), Index: c.Partition}]; seen {
		return
	}
	if len(s.changes) == 0 {
		if !m.isMirrored(e.id) {
			m.advanceSoon(e)
			return
		}
		m.markBehind(e)
		// An older version that became active would hand a transactional group upstream without its changes.
		if s.overdue = s.overdue || m.Owner(e.id).Transactional(); s.overdue {
			m.advanceSoon(e)
		}
		m.advanceAt(e, later(s.wroteAt.Add(m.writeInterval()), m.now.Add(changeDelay)))
	}
	switch {
	case m.changedOffsets < maxChangedOffsets:
		p := group.Partition{Topic: string(c.Topic), Index: c.Partition}
		m.addChange(e, p, change{sequence: m.nextSequence(), committed: true})
	case s.phase == known:
		s.phase = overflowed
	}
}

func (m *Machine) addChange(e *entry, p group.Partition, c change) {
	if e.sync.changes == nil {
		e.sync.changes = map[group.Partition]change{}
	}
	if old, seen := e.sync.changes[p]; seen {
		c.sequence, c.committed = min(c.sequence, old.sequence), old.committed
	} else {
		m.changedOffsets++
	}
	e.sync.changes[p] = c
}

func (m *Machine) dropChanges(e *entry) {
	m.changedOffsets -= len(e.sync.changes)
	e.sync.changes, e.sync.batch, e.sync.toDelete = nil, nil, nil
}

// skipChanges is dropChanges for changes that will not be written, so that the group no longer counts as behind.
func (m *Machine) skipChanges(e *entry) {
	m.dropChanges(e)
	e.sync.behind.end()
}

func (m *Machine) markBehind(e *entry) {
	m.status.ChangedAt = m.now
	e.sync.behind.begin(m.now)
}

// Flush writes all changes without delay, for at most FlushTimeout.
func (m *Machine) Flush(now time.Time) {
	m.now, m.flushedAt = now, now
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
		if m.isFlushing(e) && e.retry.last.Before(m.flushedAt) && !e.isRunning(Join) {
			return false
		}
	}
	return true
}

func (m *Machine) isFlushing(e *entry) bool {
	return e.sync.isBehind() && !e.sync.behind.since.After(m.flushedAt) && m.now.Sub(m.flushedAt) < FlushTimeout
}

// nextSync returns the action that brings the upstream offsets up to date. busy is true if there is one, or if it only
// waits for a slot.
func (m *Machine) nextSync(e *entry, owner Owner, record importRecord) (a *Action, busy bool) {
	s, mirrored := &e.sync, m.isMirrored(e.id)
	if !mirrored {
		m.skipChanges(e)
	}
	copyDue := func() bool { return s.batch == nil && s.transacting && m.dueOrRevisit(e, s.copyAt) }
	switch {
	case !mirrored && (s.phase == known || e.claim.phase != granted):
		return nil, false
	case s.phase == overflowed && !m.writeIsDue(e, owner):
		return nil, false
	case s.phase != known, owner.Transactional() && copyDue(), m.rewindCheckIsDue(e):
		if m.acquireSlot(e) {
			a = m.readAction(e, record)
		}
	case e.claim.phase == granted &&
		(owner != Owner{} || e.claim.leftover || s.batch == nil && !s.wroteAt.Before(e.claim.since)):
		return nil, false // the claim comes first: to fence late writes, or because a busy group always has changes
	case e.claim.leftover && e.claim.phase == queued && !m.atClaimLimit(e.claim.priority),
		e.claim.leftover && len(e.claim.waiting) > 0:
		m.revisitAt(e, m.now.Add(FirstRetry)) // a write would remove the placeholder, and let others in
	case m.pausesAreDue(e):
		a = &Action{Kind: WritePauses, Claim: e.claim.member, Pauses: m.state.ExportPauses(e.id)}
	case s.batch != nil, len(s.changes) > 0 && m.writeIsDue(e, owner):
		if m.acquireSlot(e) {
			if a = m.nextWrite(e, owner); a == nil {
				m.finishBatch(e)
				m.advanceAt(e, m.now)
			}
		}
	case record.state == deleting && !e.hasChangesBefore(s.invalidatedAt+1):
		if m.acquireSlot(e) {
			a = m.nextDeletion(e)
		}
	default:
		return nil, false
	}
	return a, true
}

// writeIsDue reports whether a group's changes are written now, rather than collected until writeInterval has passed.
func (m *Machine) writeIsDue(e *entry, owner Owner) bool {
	// Only a transactional group's requests wait for writes. Any other group counts as awaited for seconds after a
	// request has waited for a Read, and would have each of its commits copied in that time.
	holdsUpRequest := owner.Transactional() && m.isAwaited(e)
	if e.sync.overdue || holdsUpRequest || m.holdsUpMigrationOrStop(e) {
		return true
	}
	return m.dueOrRevisit(e, e.sync.wroteAt.Add(m.writeInterval()))
}

// hasChangesBefore reports whether a commit from before the given sequence number has yet to be written.
func (e *entry) hasChangesBefore(sequence uint64) bool {
	for _, changes := range [...]map[group.Partition]change{e.sync.batch, e.sync.changes} {
		for _, c := range changes {
			if c.sequence < sequence {
				return true
			}
		}
	}
	return false
}

// findChanges follows a merge. It finds the offsets that the upstream cluster lacks.
func (m *Machine) findChanges(e *entry, a *Action, r *Result) {
	s, transactional := &e.sync, m.Owner(e.id).Transactional()
	if m.isMirrored(e.id) {
		m.addDifferences(e, r, transactional)
	}
	s.readAt, s.vacantAt, s.copyAt = m.now, a.startedAt, m.now.Add(m.cfg.MirrorEvery)
	transactedMeanwhile := m.lifecycle != releasing && !s.transactedAt.Before(a.startedAt)
	s.transacting = transactional && (len(r.Pending) > 0 || transactedMeanwhile)
	if a.sequence < s.invalidatedAt {
		return
	}
	if len(s.changes) > 0 {
		m.markBehind(e)
		s.overdue = s.overdue || s.phase != known && !e.claim.isHeld() || m.importOf(e.id).state == deleting
	} else if s.batch == nil {
		s.behind.end()
		s.rejected = nil
		if (e.claim.isHeld() || m.needsNoClaim(e.id)) && m.importOf(e.id).state != deleting {
			m.mirrorSucceeded(e)
		}
	}
	s.phase = known
}

func (m *Machine) addDifferences(e *entry, r *Result, transactional bool) {
	upstream := make(map[group.Partition]group.Offset, len(r.Offsets))
	for _, o := range r.Offsets {
		upstream[o.Partition] = o
	}
	write := func(p group.Partition) { m.addChange(e, p, change{force: true}) }
	for local := range m.state.Offsets(e.id, m.cfg.Topics) {
		m.watchTopic(local.Topic)
		o, found := upstream[local.Partition]
		found = found && o.Offset >= 0
		delete(upstream, local.Partition)
		switch {
		case local.Replaced: // the upstream offset is ours too, and was written just after the topic was recreated
			if found {
				write(local.Partition)
			}
		case local.Imported && found: // writing it back would undo a transaction
		case transactional:
			if !local.Imported && e.sync.phase != known {
				write(local.Partition)
			}
		case local.Imported && slices.Contains(r.Pending, local.Partition):
		case e.sync.phase == rewrite, !found && local.Offset >= 0,
			found && (o.Offset != local.Offset || o.Metadata != local.Metadata && !e.sync.omitsMetadata(o)):
			write(local.Partition)
		}
	}
	e.sync.toDelete = nil
	if m.importOf(e.id).state == deleting {
		e.sync.toDelete = slices.SortedFunc(maps.Keys(upstream), group.Partition.Compare)
	}
	for _, p := range e.sync.toDelete {
		if upstream[p].Offset >= 0 {
			write(p) // as -1, which needs no DELETE ACL
		}
	}
}

// omitsMetadata reports whether an upstream offset has no metadata because a batch just had to leave it out.
func (s *syncState) omitsMetadata(o group.Offset) bool { return o.Metadata == "" && s.phase == known }

// nextWrite returns the next action of the current batch, starting one if needed. It returns nil when it is written.
func (m *Machine) nextWrite(e *entry, owner Owner) *Action {
	s := &e.sync
	if e.claim.leftover {
		return &Action{Kind: Leave}
	}
	if s.batch == nil {
		m.changedOffsets -= len(s.changes)
		s.batch, s.changes, s.batchChecked, s.rejected = s.changes, nil, false, nil
		s.batchSequence, s.overdue = m.nextSequence(), false
	}
	if !s.batchChecked { // an offset must not be written to a new topic with the name of its own
		s.batchChecked = true
		topics := map[string]bool{}
		for p := range s.batch {
			topics[p.Topic] = true
		}
		old := m.state.StaleTopics(slices.Collect(maps.Keys(topics)), m.now.Add(-TopicsFreshFor))
		if len(old) > 0 {
			return &Action{Kind: Check, Topics: old}
		}
	}
	a, size := &Action{Kind: Write, Claim: e.claim.member}, 0
	for p, c := range s.batch {
		o, exists := m.state.Offset(e.id, p, m.cfg.Topics)
		switch usable := exists && !o.Replaced; {
		case !c.force && !usable, usable && o.Imported && (!c.force || owner.Transactional()):
			delete(s.batch, p)
			continue
		case !usable:
			o = group.Offset{Partition: p, Offset: -1, LeaderEpoch: -1}
		case c.noMetadata:
			o.Metadata = ""
		}
		size += writeSize(e.id, o)
		if len(a.Offsets) == maxWriteOffsets || len(a.Offsets) > 0 && size > cmp.Or(s.writeBytes, maxWriteBytes) {
			break
		}
		m.watchTopic(p.Topic)
		a.Offsets = append(a.Offsets, o)
	}
	if len(a.Offsets) == 0 {
		return nil
	}
	// On a full disk it is written without the record, because that disk may be about to be lost.
	m.edit(func(ed group.Editor) { ed.RecordSent(e.id, a.Offsets) })
	return a
}

func writeSize(id string, o group.Offset) int {
	return offsetOverhead + len(id) + len(o.Topic) + len(o.Metadata)
}

// confirmWrite records the offsets that the upstream cluster has accepted, even if the claim has lapsed since.
func (m *Machine) confirmWrite(e *entry, a *Action, r *Result) {
	stored := slices.DeleteFunc(slices.Clone(a.Offsets), func(o group.Offset) bool { return r.Codes[o.Partition] != 0 })
	m.edit(func(ed group.Editor) { ed.RecordStored(e.id, stored) })
}

// finishWrite handles the error codes of single partitions.
func (m *Machine) finishWrite(e *entry, a *Action, r *Result) {
	s := &e.sync
	if s.batch == nil { // the claim has lapsed meanwhile
		return
	}
	var written []group.Offset
	size := 0
	for _, o := range a.Offsets {
		size += writeSize(e.id, o)
	}
	for _, o := range a.Offsets {
		code := r.Codes[o.Partition]
		tooLarge := code == kerr.OffsetMetadataTooLarge.Code || code == kerr.InvalidCommitOffsetSize.Code
		switch {
		case code == 0:
			written = append(written, o)
		case code == kerr.TopicAuthorizationFailed.Code:
			topics, _ := errors.AsType[deniedTopics](s.rejected)
			if i, found := slices.BinarySearch(topics, o.Topic); !found {
				s.rejected = slices.Insert(slices.Clone(topics), i, o.Topic)
			}
		case code == kerr.UnknownTopicOrPartition.Code:
			_, partitions, exists := m.cfg.Topics.Topic(o.Topic)
			if exists && o.Index < partitions && s.rejected == nil {
				s.rejected = kerr.UnknownTopicOrPartition
			}
		case code == kerr.InvalidCommitOffsetSize.Code && len(a.Offsets) > 1:
			s.writeBytes = size / 2
			continue
		case tooLarge && o.Metadata != "":
			c := s.batch[o.Partition]
			c.noMetadata = true
			s.batch[o.Partition] = c
			continue
		default:
			m.actionFailed(e, a, &Result{Err: kerr.ErrorForCode(code)})
			return
		}
		delete(s.batch, o.Partition)
	}
	m.status.MirroredOffsets += int64(len(written))
	m.accessRestored(e)
	if m.Owner(e.id).Transactional() && !m.markWritten(e, written) {
		m.invalidate(e)
	}
	if len(s.batch) == 0 {
		m.finishBatch(e)
	}
}

// markWritten turns the commits of a transactional group into copies, so that they are never written over the outcome
// of a later transaction.
func (m *Machine) markWritten(e *entry, written []group.Offset) bool {
	return m.editOrRetry(e, func(ed group.Editor) {
		for _, o := range written {
			_, changed := e.sync.changes[o.Partition]
			if local, _ := m.state.Offset(e.id, o.Partition, m.cfg.Topics); !changed && local.Offset == o.Offset {
				ed.MarkImported(e.id, o.Partition)
			}
		}
	})
}

func (m *Machine) finishBatch(e *entry) {
	s := &e.sync
	s.batch, s.wroteAt = nil, m.now
	e.sync.behind.end()
	if len(s.changes) > 0 || s.phase != known {
		m.markBehind(e)
	}
	if s.rejected == nil {
		m.mirrorSucceeded(e)
		return
	}
	m.offsetsRejected(e)
}

// mirrorSucceeded ends the backoff and any trouble of a group whose offsets have reached the upstream cluster.
func (m *Machine) mirrorSucceeded(e *entry) {
	m.succeed(e)
	if e.claim.rejection == nil {
		m.setTrouble(e, "")
	}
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
			m.topicIDs[name], recreated = newID, append(recreated, name)
		}
	}
	if len(recreated) == 0 {
		return
	}
	for _, e := range m.entries {
		committed, _ := m.state.GroupTopics(e.id)
		if slices.ContainsFunc(committed, func(topic string) bool { return slices.Contains(recreated, topic) }) {
			m.invalidate(e)
			m.advanceSoon(e)
		}
	}
}

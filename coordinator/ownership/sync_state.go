package ownership

import (
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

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
//
// A commit adds its partition to changes. When a write is due, all changes become the batch, and later commits collect
// in changes again. A partition leaves the batch once it is written or skipped. Both sets may be dropped whenever the
// phase is not known, because the next comparison finds the differences again.
type syncState struct {
	phase          syncPhase
	invalidatedAt  uint64            // the sequence number of the last call of invalidate
	readAt         time.Time         // when the last comparison ended
	vacantAt       time.Time         // when the last Read that found no other members was sent
	toDelete       []group.Partition // upstream offsets that the last comparison found to be deleted locally
	needsLogStarts bool              // the last comparison could not be completed without Result.LogStarts
	awaitsMembers  bool              // nor without knowing whether the group's members are alive

	changes   map[group.Partition]change
	behind    period // changes have yet to be written
	overdue   bool   // they are written without waiting for writeInterval
	awaited   bool   // a response waits for them; implies overdue
	checked   bool   // their topics have just been refreshed; implies overdue
	loadRound uint64 // the last round of the load measurement in which the group has committed

	batch         map[group.Partition]change // nil between batches
	batchSequence uint64                     // when the last batch began
	rejected      error                      // why it has skipped some offsets
	denied        deniedTopics               // those that the last complete batch has skipped
	wroteAt       time.Time                  // when it ended
	writeBytes    int                        // replaces maxWriteBytes unless it is 0

	transactions transactionState
}

// isBehind reports whether commits have yet to be written.
func (s *syncState) isBehind() bool { return s.behind.holds }

// isUpToDate reports whether the group needs neither a comparison nor a write of its commits.
func (s *syncState) isUpToDate() bool { return s.phase == known && !s.isBehind() }

func (s *syncState) hasBatch() bool { return s.batch != nil }

// hasSkipped reports whether a partition's offset was not written because the partition no longer exists. It applies
// only to an offset that the upstream cluster lacks.
func (s *syncState) hasSkipped(p group.Partition) bool {
	_, isChanged := s.changes[p]
	_, isInBatch := s.batch[p]
	return s.phase == known && s.rejected == nil && !isChanged && !isInBatch
}

// hasChangesBefore reports whether a commit from before the given sequence number has yet to be written.
func (s *syncState) hasChangesBefore(sequence uint64) bool {
	for _, changes := range [...]map[group.Partition]change{s.batch, s.changes} {
		for _, c := range changes {
			if c.sequence < sequence {
				return true
			}
		}
	}
	return false
}

// invalidate calls for a comparison that begins after the given sequence number. A rewrite starts with one anyway.
func (s *syncState) invalidate(sequence uint64) {
	s.invalidatedAt = sequence
	if s.phase != rewrite {
		s.phase = unknown
	}
}

// overflow records that a commit is missing from the changes. The other phases already lead to a comparison.
func (s *syncState) overflow() {
	if s.phase == known {
		s.phase = overflowed
	}
}

// noteCompared records the times of a Read that has found no other members.
func (s *syncState) noteCompared(sentAt, now time.Time) {
	s.vacantAt = sentAt
	s.readAt = now
}

// noteAdopted records that all local offsets have just been replaced by the upstream ones.
func (s *syncState) noteAdopted(now time.Time) {
	s.phase = known
	s.readAt = now
}

// noteNoDifference records that a comparison has left nothing to write, not even an offset that was rejected before.
func (s *syncState) noteNoDifference() {
	s.clearBehind()
	s.rejected = nil
	s.denied = nil
}

func (s *syncState) markBehind(now time.Time) { s.behind.begin(now) }

func (s *syncState) clearBehind() { s.behind.end() }

// addChange adds a partition to the changes, and reports whether it is new there. One that is not keeps its earliest
// sequence number, so that requests still wait for the commits that preceded them.
func (s *syncState) addChange(p group.Partition, c change) (isNew bool) {
	if s.changes == nil {
		s.changes = map[group.Partition]change{}
	}

	old, exists := s.changes[p]
	if exists {
		c.sequence = min(c.sequence, old.sequence)
		c.committed = old.committed
	}
	s.changes[p] = c
	return !exists
}

// dropChanges forgets all that was to be written or deleted.
func (s *syncState) dropChanges() {
	s.changes = nil
	s.awaited = false
	s.checked = false
	s.batch = nil
	s.toDelete = nil
}

func (s *syncState) cancelDeletions(isCancelled func(group.Partition) bool) {
	s.toDelete = slices.DeleteFunc(s.toDelete, isCancelled)
}

// startBatch turns the changes into the batch.
func (s *syncState) startBatch(sequence uint64) {
	s.batch = s.changes
	s.batchSequence = sequence
	s.rejected = nil

	s.changes = nil
	s.overdue = false
	s.awaited = false
	s.checked = false
}

// hurry has the changes written next, if there are any, because a response waits for them.
func (s *syncState) hurry() {
	if len(s.changes) > 0 || s.phase == overflowed {
		s.overdue = true
		s.awaited = true
	}
}

// noteCheck records that the topics of the changes are being refreshed, after which they are written.
func (s *syncState) noteCheck() {
	s.overdue = true
	s.checked = true
}

func (s *syncState) removeFromBatch(p group.Partition) { delete(s.batch, p) }

// omitMetadata has a partition of the batch written again, without its metadata.
func (s *syncState) omitMetadata(p group.Partition) {
	c := s.batch[p]
	c.noMetadata = true
	s.batch[p] = c
}

// noteDeniedTopic records that the batch skips a topic for lack of an ACL. That replaces any other reason.
func (s *syncState) noteDeniedTopic(topic string) {
	topics, _ := errors.AsType[deniedTopics](s.rejected)
	if i, found := slices.BinarySearch(topics, topic); !found {
		s.rejected = slices.Insert(slices.Clone(topics), i, topic)
	}
}

// noteRejection records why the batch skips an offset, unless it has a reason already.
func (s *syncState) noteRejection(err error) {
	if s.rejected == nil {
		s.rejected = err
	}
}

func (s *syncState) endBatch(now time.Time) {
	s.batch = nil
	s.denied, _ = errors.AsType[deniedTopics](s.rejected)
	s.wroteAt = now
	s.clearBehind()
}

// transactionState tracks whether the local copies of a transactional group's offsets are up to date.
type transactionState struct {
	noneAccepted bool      // the group has just become transactional, and Kafka has certainly accepted no commit
	uncopied     bool      // the outcome of some transactions has yet to be copied
	copyAt       time.Time // when to read the group for that
	lastCommitAt time.Time
}

// scheduleCopy calls for a Read, no earlier than the given time.
func (t *transactionState) scheduleCopy(earliest time.Time) {
	t.uncopied = true
	t.copyAt = later(t.copyAt, earliest)
}

// noteCopied records a Read, and the earliest time for the next one.
func (t *transactionState) noteCopied(next time.Time) {
	t.uncopied = false
	t.copyAt = next
}

package group

import (
	"slices"
	"time"
)

// Where no gate has told a stale commit from a true one, the commit is acknowledged and deferred: storing it could skip
// records, and forgetting it repeats some. That happens if both gates have opened without a commit, or if the reader's
// sidecar has not enforced them. An application that hung meanwhile and one that commits rarely then send the same bytes.
//
// Only the last deferred commit is kept. It is stored once the reader's old work must be over, and forgotten when the
// partition gets another reader.

const (
	// maxDeferral is how long an application may need for its old work, once it has begun to commit that. It is Kafka's
	// default max.poll.interval.ms.
	maxDeferral = 5 * time.Minute
	// maxOldRecords is how many records that work may have, if it takes longer than GateWait. It is twice Kafka's default
	// max.poll.records.
	maxOldRecords = 1000
)

// deferral is an unbroken series of deferred commits.
type deferral struct {
	first    int64 // its first offset
	since    time.Time
	lastAt   time.Time
	metadata string // of the last commit
}

// deferCommit keeps a commit that may be stale.
func (seek *Seek) deferCommit(offset int64, metadata string, now time.Time) {
	if !seek.hasDeferred() || seek.Deferred == seek.Dropped && offset != seek.Dropped {
		seek.deferral = deferral{first: offset, since: now}
	}
	seek.Deferred = offset
	seek.deferral.lastAt = now
	seek.deferral.metadata = metadata
	seek.HighestDoubted = max(seek.HighestDoubted, offset)
}

func (seek *Seek) dropDeferred() { seek.Deferred = 0 }

func (seek *Seek) hasDeferred() bool { return seek.Deferred != 0 }

// isDeferralOver reports whether the deferred commit can no longer be taken for old work.
func (seek *Seek) isDeferralOver(now time.Time) bool {
	if seek.Deferred == seek.Dropped {
		// Some applications repeat their highest offset throughout a replay, however long that takes.
		return seek.isObsolete(now)
	}

	age := now.Sub(seek.deferral.since)
	isUnlikeOldWork := seek.hasNewReader() || seek.Deferred < seek.From || seek.Deferred >= seek.deferral.first+maxOldRecords
	return age >= maxDeferral || age >= GateWait && isUnlikeOldWork || seek.isObsolete(now)
}

// resume continues a seek from its record, after a failover. stored is the group's offset in its partition.
func (seek *Seek) resume(stored int64, now time.Time) {
	seek.deferral = deferral{first: seek.Deferred, since: now}
	seek.HighestDoubted = max(seek.HighestDoubted, seek.Deferred)

	// A large record is written later than the commit that has opened the gate.
	if seek.isInForce() && seek.Gate != 0 && stored >= seek.Gate && !seek.IsInDoubt() {
		seek.confirmReplay()
	}

	// The records of 0.10.0 have no Replay. No gate has tested their deferred commit, so it keeps the whole wait.
	if seek.Replay == "" && seek.guardsRewind() {
		seek.Replay = Unconfirmed
		seek.Dropped = seek.Deferred
	}
}

// checkDeferredCommits forgets the deferred commits whose replay may have been cut short, by a pause or because their
// member has left. It stores those whose deferral is over, because most clients never repeat a commit.
func (c *control) checkDeferredCommits(s *State) {
	if !slices.ContainsFunc(c.Seeks, func(seek Seek) bool { return seek.hasDeferred() }) {
		return
	}

	isMember := map[uint32]bool{}
	for m := range c.group.machine().eachMember() {
		isMember[readerID(m.id)] = true
	}

	for i := range c.Seeks {
		switch seek := &c.Seeks[i]; {
		case !seek.hasDeferred():
		case !isMember[seek.Reader] || c.Pauses.Has(seek.partition()):
			seek.dropDeferred()
			c.markChanged(s)
		case seek.isTrue(seek.Deferred) || seek.isDeferralOver(s.now):
			c.storeDeferred(s, seek)
		}
	}
}

func (c *control) storeDeferred(s *State, seek *Seek) {
	c.raiseStoredOffset(s, seek, seek.Deferred, seek.deferral.metadata)
	seek.noteTrueCommit(seek.Deferred)
	seek.dropDeferred()
	c.markChanged(s)
}

// raiseStoredOffset stores an offset, unless the stored one has since been deleted, imported, or advanced as far.
func (c *control) raiseStoredOffset(s *State, seek *Seek, offset int64, metadata string) {
	if stored, exists := c.storedOffset(s, seek); exists && !stored.imported && stored.offset < offset {
		// The open span is the reader's, because a deferred commit is dropped when the reader changes.
		s.storeOffset(c.group.id, seek.partition(), seek.incarnation(s), offset, metadata)
	}
}

// deferredCommits returns the seeks that have one, by partition.
func deferredCommits(seeks []Seek) (all map[Partition]*Seek) {
	for i := range seeks {
		if seek := &seeks[i]; seek.hasDeferred() {
			if all == nil {
				all = map[Partition]*Seek{}
			}
			all[seek.partition()] = seek
		}
	}
	return all
}

// asCommit returns what would replace the stored offset if the deferred commit were stored.
func (seek *Seek) asCommit(stored committedOffset) committedOffset {
	stored.offset = seek.Deferred
	stored.metadata = []byte(seek.deferral.metadata)
	stored.committedAt = max(stored.committedAt, seek.deferral.lastAt.UnixMilli())
	return stored
}

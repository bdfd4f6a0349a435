package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// An application may finish old work after its client has rejoined, and commit it with the new generation: once after a
// long batch, again and again, or as a rising series from a queue. Such a stale commit would undo a seek. So a guard
// acknowledges commits below the target, and those of members that do not have the partition, without storing them.
//
// After a rewind, a stale commit can look exactly like a true one, and no Fetch request shows what the application has
// finished. So the guard defers the commits of the partition's reader, until one of these shows that they are true:
//
//   - The reader is a process that has started after the seek (seek_newcomers.go).
//   - It has committed past the point where the log ended when it got the partition.
//   - It has committed below the old offset, and then higher. See Control.ReplayCountsAt for an exception.
//
// Only the last deferred commit is kept. It is dropped when the partition gets another reader.

const (
	// recentSeek is how long after a seek a commit from outside the group may still be a removed member's.
	recentSeek = time.Minute
	// queueDrainTime is how long an application may need for the records that it had queued at a rebalance. It is
	// Kafka's default max.poll.interval.ms.
	queueDrainTime = 5 * time.Minute
)

// noteFetch advances the guarded seeks in the partitions whose owner has sent the current OffsetFetch. Other clients,
// such as lag monitors, change nothing. c may be nil.
func (c *control) noteFetch(s *State, req *kmsg.OffsetFetchRequestGroup, topic string, partitions []int32) {
	if c == nil {
		return
	}

	var senders []string
	for _, index := range partitions {
		p := Partition{topic, index}
		seek := c.seekOf[p]
		if seek == nil || !seek.isGuarded() {
			continue
		}

		// Finding the senders visits every member, so it is done at most once.
		if senders == nil {
			senders = c.possibleSenders(s, stringOrEmpty(req.MemberID))
		}
		ownerIndex := slices.IndexFunc(senders, func(id string) bool { return c.owns(id, p) })
		if ownerIndex < 0 {
			continue
		}

		owner := senders[ownerIndex]
		c.setReader(s, seek, owner)
		if seek.fetchedBy != readerID(owner) {
			seek.fetchedBy = readerID(owner)
			s.controlChanges++
		}
	}
}

// setReader records that a member consumes the partition of a seek. A member that already does keeps its deferred
// commit.
func (c *control) setReader(s *State, seek *Seek, member string) {
	if !seek.isReader(member) {
		seek.changeReader(member, s.now)
		c.markProgress(s)
	}
}

// admitCommit advances the seek in the partition of a valid commit, and reports whether to store the commit. The client
// gets a success either way.
func (c *control) admitCommit(s *State, member, topic string, commit *kmsg.OffsetCommitRequestTopicPartition) bool {
	seek := c.seekOf[Partition{topic, commit.Partition}]
	switch {
	case seek == nil || seek.Phase == Replaced:
		return true
	case seek.Phase == Withheld:
		// The replay that this seek interrupts may not be finished, and From must show that.
		return !seek.Interrupts
	}

	before := seek.progress()
	isAdmitted := c.guardCommit(s, seek, member, commit)
	if isAdmitted {
		// A deferred commit is older than this one, and must not overwrite it later.
		seek.dropDeferred()
	}
	if seek.progress() != before {
		c.markProgress(s)
	}
	return isAdmitted
}

// guardCommit implements admitCommit for a seek that is in force.
func (c *control) guardCommit(s *State, seek *Seek, member string, commit *kmsg.OffsetCommitRequestTopicPartition) bool {
	switch {
	case c.isFromOutside(s, seek):
		seek.becomeReplaced()
		return true
	case seek.Settled:
		return true
	case commit.Offset < seek.Offset:
		// Storing it could only repeat records.
		return seek.Phase == Ignored
	case !seek.isReader(member) && !c.owns(member, seek.partition()):
		// kafka-go and Pekko commit for partitions that they no longer have.
		return false
	case commit.Offset == seek.Offset:
		// This proves nothing: aiokafka commits it in the background, even while the application hangs.
		return true
	}

	// A member can get a partition without fetching its offset, as when it has kept its position.
	c.setReader(s, seek, member)
	seek.noteCommit(commit.Offset)
	if !c.isTrue(s, seek, member, commit.Offset) {
		seek.deferCommit(commit.Offset, stringOrEmpty(commit.Metadata), s.now)
		return false
	}
	seek.noteStored(commit.Offset)
	return true
}

// isFromOutside reports whether the current commit is that of a tool or an assign() consumer, or of a member in a
// partition that no member is going to read.
func (c *control) isFromOutside(s *State, seek *Seek) bool {
	isRecent := seek.age(s.now) < recentSeek
	if c.group.machine().info().empty {
		// A removed aiokafka consumer commits without a generation, which an empty group accepts.
		return !isRecent || !c.wasRemoved(s.in.Client.ID)
	}
	return seek.Phase == Written && !isRecent && c.staysUnassigned(seek.partition())
}

// staysUnassigned reports whether a partition has no owner and is not going to get one, as when no member subscribes to
// its topic. It may still get one if it is paused, or if the group is rebalancing.
func (c *control) staysUnassigned(p Partition) bool {
	if c.Pauses.Has(p) || c.hasOwner(p) {
		return false
	}
	return c.group.machine().info().state == stable.String()
}

// isTrue reports whether the reader's commit past the target is known not to skip a part of the replay.
func (c *control) isTrue(s *State, seek *Seek, reader string, offset int64) bool {
	return !seek.isRewind() || c.newcomers[reader] || seek.isNewRecord(offset) || c.isReplaying(s, seek)
}

func (c *control) isReplaying(s *State, seek *Seek) bool {
	return seek.reader.hasReplayed && !s.now.Before(c.ReplayCountsAt)
}

// checkDeferredCommits drops the deferred commits whose replay may have been cut short, by a pause or because their
// member has left. It stores those that have become true, because most clients never repeat a commit.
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
		case c.isReplaying(s, seek) || seek.isObsolete(s.now):
			c.storeDeferred(s, seek)
		}
	}
}

func (c *control) storeDeferred(s *State, seek *Seek) {
	c.raiseStoredOffset(s, seek, seek.Deferred, seek.reader.deferredMetadata)
	seek.noteStored(seek.Deferred)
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

// replayCountsAt returns Control.ReplayCountsAt for a seek that begins now.
func (c *control) replayCountsAt(s *State) time.Time {
	switch b := c.group.runtime; {
	case b == nil:
		return time.Time{}
	case b.rebalance != nil:
		return s.now.Add(queueDrainTime)
	case s.now.Sub(b.reassignedAt) < queueDrainTime:
		return b.reassignedAt.Add(queueDrainTime)
	}
	return time.Time{}
}

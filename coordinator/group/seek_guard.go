package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// An application may finish its batch while its client rejoins, and then commit its old position with the new
// generation. Such a stale commit would undo a seek, so the seek's guard acknowledges these without storing them:
//
//   - any commit from a member that has not fetched the offset;
//   - after that, a commit below the new offset;
//   - after a rewind, a commit at or past the old offset. That may also come from a consumer that has caught up, and
//     most never repeat a commit. So it is deferred, and stored only once the consumer has asked for the records up to
//     it, and has then committed nothing lower for settleAfter (seek_reads.go).
//
// A commit past the point where the log ended when the seek was written cannot be stale. It ends the guard, as does a
// deferred commit that is stored.

const (
	settleAfter = time.Minute
	// recentSeek is how long after a seek a commit from outside the group may still be a removed member's.
	recentSeek = time.Minute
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
		if ownerIndex >= 0 {
			c.setReader(s, seek, senders[ownerIndex])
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

// commitKind is what a commit means for the seek in its partition.
type commitKind uint8

const (
	neutralCommit  commitKind = iota // is stored, and says nothing about the seek
	staleCommit                      // is dropped
	outsideCommit                    // is stored, and replaces the seek
	ignoringCommit                   // is stored; its sender works on, and has never fetched the offset
	doubtfulCommit                   // is deferred
	replayCommit                     // is stored; it lies between the offsets of a rewind
	finalCommit                      // is stored, and ends the guard
)

// admitCommit advances the seek in the partition of a valid commit, and reports whether to store the commit. The client
// gets a success either way.
func (c *control) admitCommit(s *State, member, topic string, commit *kmsg.OffsetCommitRequestTopicPartition) bool {
	seek := c.seekOf[Partition{topic, commit.Partition}]
	if seek == nil {
		return true
	}
	before := seek.progress()

	// A member can get a partition without fetching its offset again, as when it has kept its position.
	isNewOwner := seek.isGuarded() && seek.Phase != Written && !seek.isReader(member) && c.owns(member, seek.partition())
	if isNewOwner {
		seek.changeReader(member, s.now)
	}

	if seek.Phase == Written && c.owns(member, seek.partition()) {
		seek.noteEarlyCommit(s.now)
	}
	if c.isBacklogProgress(s, seek, commit.Offset) {
		c.backlogAdvancedAt[readerID(member)] = s.now
	}

	kind := c.classifyCommit(s, seek, member, commit.Offset)
	switch kind {
	case outsideCommit:
		seek.becomeReplaced()
	case ignoringCommit:
		seek.becomeIgnored(s.now)
	case doubtfulCommit:
		seek.deferCommit(commit.Offset, stringOrEmpty(commit.Metadata))
	case replayCommit:
		seek.becomeReplayed()
	case finalCommit:
		seek.settle()
	}

	// A deferred commit is older than one that is stored, and must not overwrite it later.
	isAdmitted := kind != staleCommit && kind != doubtfulCommit
	if isAdmitted {
		seek.dropDeferred()
	}
	if seek.progress() != before {
		c.markProgress(s)
	}
	return isAdmitted
}

// classifyCommit returns what the current request's commit of an offset means for a seek. It changes nothing.
func (c *control) classifyCommit(s *State, seek *Seek, member string, offset int64) commitKind {
	// There is nothing to protect before the offset is written, or after the seek has failed.
	if !seek.isInForce() {
		return neutralCommit
	}

	isRecent := seek.age(s.now) < recentSeek
	if c.group.machine().info().empty {
		// A removed aiokafka consumer commits without a generation, which an empty group accepts.
		if isRecent && c.wasRemoved(s.in.Client.ID) {
			return staleCommit
		}
		return outsideCommit
	}

	switch {
	case seek.Settled:
		return neutralCommit
	case seek.Phase == Written && seek.hasKeptPosition(offset, s.now) && c.owns(member, seek.partition()):
		return ignoringCommit
	case seek.Phase == Written && !isRecent && c.staysUnassigned(seek.partition()):
		// No owner will ever fetch the offset, so the guard would drop these commits forever.
		return outsideCommit
	case !seek.isReader(member):
		// kafka-go even commits for partitions that it no longer has.
		return staleCommit
	}
	return seek.classifyReadersCommit(offset)
}

// classifyReadersCommit is classifyCommit for the member that has fetched the offset of a guarded seek.
func (seek *Seek) classifyReadersCommit(offset int64) commitKind {
	switch {
	case offset < seek.Offset:
		return staleCommit
	case offset == seek.Offset:
		// This proves nothing: aiokafka commits it in the background, even while the application hangs.
		return neutralCommit
	case !seek.isRewind() || seek.isNewRecord(offset):
		return finalCommit
	case offset < seek.From:
		return replayCommit
	}
	return doubtfulCommit
}

// isBacklogProgress reports whether a commit shows work on records that the log had when the seek was written.
func (c *control) isBacklogProgress(s *State, seek *Seek, offset int64) bool {
	isInBacklog := seek.Offset < offset && (offset < seek.From || offset <= seek.logEnd)
	if !isInBacklog {
		return false
	}

	// Many clients repeat their last commit.
	stored, _ := c.storedOffset(s, seek)
	return offset != stored.offset && offset != seek.Deferred
}

// staysUnassigned reports whether a partition has no owner and is not going to get one, as when no member subscribes to
// its topic. It may still get one if it is paused, or if the group is rebalancing.
func (c *control) staysUnassigned(p Partition) bool {
	if c.Pauses.Has(p) || c.hasOwner(p) {
		return false
	}
	return c.group.machine().info().state == stable.String()
}

// noteReached records that the reader has asked for the records up to its deferred commit, and stores that commit once
// this has been true for settleAfter.
func (c *control) noteReached(s *State, seek *Seek) {
	seek.reader.reach(seek.Deferred, s.now)

	// A consumer may fetch several partitions, and then work through them one at a time. If it has not begun this one,
	// the time counts from its last progress in another.
	quietSince := seek.reader.reachedAt
	hasBegun := seek.reader.hasReplayed || seek.Deferred > seek.reader.reachedOffset
	if advancedAt := c.backlogAdvancedAt[seek.Reader]; !hasBegun && advancedAt.After(quietSince) {
		quietSince = advancedAt
	}
	if s.now.Sub(quietSince) < settleAfter {
		return
	}

	// The commit is out of date if the offset has since been deleted, imported, or advanced at least as far.
	stored, exists := c.storedOffset(s, seek)
	if exists && !stored.imported && stored.offset < seek.Deferred {
		s.storeOffset(c.group.id, seek.partition(), seek.incarnation(s), seek.Deferred, seek.reader.deferredMetadata)
	}
	seek.settle()
	c.markProgress(s)
}

// checkDeferredCommits drops the deferred commits of members that have left, whose replay may have been cut short. It
// also handles the readers whose Fetch requests no sidecar reports: only a commit in the replay vouches for those.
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
		case !isMember[seek.Reader]:
			seek.dropDeferred()
			c.markChanged(s)
		case !seek.reader.isReported && seek.reader.hasReplayed:
			c.noteReached(s, seek)
		}
	}
}

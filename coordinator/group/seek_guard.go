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
//   - after a backward seek, a commit at or above the old offset. That may also come from a consumer that has caught
//     up, and most never repeat a commit. So it is deferred until the guard ends, and dropped if a lower one follows.
//
// The guard ends guardFor after the fetch. It trusts the partition's owner sooner if that sends a commit that cannot be
// stale, or commits more than maxStaleCommits different offsets, which one leftover batch would not.
const (
	guardFor        = time.Minute
	maxStaleCommits = 2
)

// readerTrust is the evidence that a seek's reader commits its real position, and not that of a leftover batch. Once
// earned, trust lasts until the seek has another reader.
type readerTrust struct {
	isEarned        bool
	doubtfulCommits int32 // not counting repeats
	lastOffset      int64 // of the last doubtful commit
}

// noteFreshCommit records a commit that cannot be stale.
func (t *readerTrust) noteFreshCommit() { t.isEarned = true }

// noteDoubtfulCommit records a commit that may be stale. A repeat of the last one shows no progress, and does not
// count.
func (t *readerTrust) noteDoubtfulCommit(offset int64) {
	isRepeat := t.doubtfulCommits > 0 && offset == t.lastOffset
	if isRepeat {
		return
	}

	t.doubtfulCommits++
	t.lastOffset = offset
	if t.doubtfulCommits > maxStaleCommits {
		t.isEarned = true
	}
}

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
		if seek == nil || !seek.isGuarded(s.now) {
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

		// A reader that fetches again keeps its trust and its deferred commit.
		if owner := senders[ownerIndex]; !seek.isReader(owner) {
			seek.setReader(owner, s.now)
			c.markProgress(s)
		}
	}
}

// commitKind is what a commit means for the seek in its partition.
type commitKind uint8

const (
	neutralCommit     commitKind = iota // is stored, and says nothing about the seek
	staleCommit                         // is dropped
	outsideCommit                       // is stored, and replaces the seek
	commitBeforeFetch                   // see Seek.admitBeforeFetch
	commitAfterFetch                    // see Seek.admitAfterFetch
)

// admitCommit advances the seek in the partition of a valid commit, and reports whether to store the commit. The client
// gets a success either way.
func (c *control) admitCommit(s *State, member, topic string, commit *kmsg.OffsetCommitRequestTopicPartition) bool {
	seek := c.seekOf[Partition{topic, commit.Partition}]
	if seek == nil {
		return true
	}

	phaseBefore := seek.Phase
	deferredBefore := seek.Deferred

	var isAdmitted bool
	switch c.classifyCommit(s, seek, member, commit.Offset) {
	case neutralCommit:
		isAdmitted = true
	case staleCommit:
		isAdmitted = false
	case outsideCommit:
		seek.becomeReplaced()
		isAdmitted = true
	case commitBeforeFetch:
		isAdmitted = seek.admitBeforeFetch(s.now, c.seekDeadline())
	case commitAfterFetch:
		isAdmitted = seek.admitAfterFetch(s.now, commit.Offset, stringOrEmpty(commit.Metadata))
	}

	// A deferred commit is older than this one, and must not overwrite it later.
	if isAdmitted {
		seek.dropDeferred()
	}
	if seek.Phase != phaseBefore || seek.Deferred != deferredBefore {
		c.markProgress(s)
	}
	return isAdmitted
}

// classifyCommit returns what the current request's commit of an offset means for a seek. It changes nothing.
func (c *control) classifyCommit(s *State, seek *Seek, member string, offset int64) commitKind {
	// There is nothing to protect before the offset is written, or after the seek has failed.
	if seek.Phase == Withheld || seek.Phase == Ignored || seek.Phase == Replaced {
		return neutralCommit
	}

	isRecent := seek.age(s.now) < guardFor
	if c.group.machine().info().empty {
		// A removed aiokafka consumer commits without a generation, which an empty group accepts.
		if isRecent && c.wasRemoved(s.in.Client.ID) {
			return staleCommit
		}
		return outsideCommit
	}

	switch {
	case seek.Phase == Written && c.owns(member, seek.partition()):
		return commitBeforeFetch
	case seek.Phase == Written && !isRecent && c.staysUnassigned(seek.partition()):
		// No owner will ever fetch the offset, so the guard would drop these commits forever.
		return outsideCommit
	case seek.isGuarded(s.now) && !seek.isReader(member):
		// kafka-go even commits for partitions that it no longer has.
		return staleCommit
	case offset == seek.Offset:
		// This proves nothing: aiokafka commits it in the background, even while the application hangs.
		return neutralCommit
	default:
		return commitAfterFetch
	}
}

// staysUnassigned reports whether a partition has no owner and is not going to get one, as when no member subscribes to
// its topic. It may still get one if it is paused, or if the group is rebalancing.
func (c *control) staysUnassigned(p Partition) bool {
	if c.Pauses.Has(p) || c.hasOwner(p) {
		return false
	}
	return c.group.machine().info().state == stable.String()
}

// storeDeferredCommits stores the deferred commits whose guard has ended.
func (c *control) storeDeferredCommits(s *State) {
	for i := range c.Seeks {
		seek := &c.Seeks[i]

		// A Withheld seek has inherited its deferred commit from the previous one, and is about to replace it.
		if !seek.hasDeferred() || seek.Phase == Withheld || seek.isGuarded(s.now) {
			continue
		}

		// The commit is out of date if the offset has since been deleted, imported, or advanced at least as far.
		stored, exists := c.storedOffset(s, seek)
		if exists && !stored.imported && stored.offset < seek.Deferred {
			s.storeOffset(c.group.id, seek.partition(), seek.incarnation(s), seek.Deferred, seek.deferredMetadata)
		}
		seek.dropDeferred()
		c.markChanged(s)
	}
}

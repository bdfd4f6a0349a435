package group

import (
	"maps"
	"slices"
	"time"
)

const (
	// abandonSeekAfter is when a seek that is still Withheld is given up. One can be that old after a rollback to a
	// version without seeks and another upgrade.
	abandonSeekAfter = time.Hour
	// reportSeekFor is how long a finished seek stays visible.
	reportSeekFor = 10 * time.Minute
)

// SeekPhase is how far a seek has come in one partition. The values are stable.
type SeekPhase string

// The phases of a seek. It passes through the first four in order.
const (
	Withheld  SeekPhase = "releasing" // the partition is withheld until no member has it
	Written   SeekPhase = "written"   // the offset is stored
	Fetched   SeekPhase = "fetched"   // the partition's owner has fetched it
	Committed SeekPhase = "committed" // and has then committed a higher one

	Ignored  SeekPhase = "ignored"  // the owner has continued from its old position, and its commits count again
	Replaced SeekPhase = "replaced" // a client outside the group has committed another offset
)

// Seek is the progress of a seek in one partition. Only the functions in this file change it.
type Seek struct {
	Target
	TopicID []byte    `json:"topic_id,omitempty"`
	Command string    `json:"command"` // its Command.ID
	Phase   SeekPhase `json:"phase"`
	From    int64     `json:"from"`     // the offset that it replaces; -1 if there is none
	Since   int64     `json:"since_ms"` // Unix milliseconds when it was last requested, written or fetched
	// Deferred is a commit that was acknowledged but is not stored yet, because it may be stale; or 0.
	Deferred int64 `json:"deferred,omitempty"`
	// Reader is a checksum of the id of the member that has last fetched the offset, while the guard lasts.
	Reader uint32 `json:"reader,omitempty"`

	// The remaining fields are not replicated. Losing them in a failover only makes the guard and the report
	// more cautious.
	droppingSince    time.Time // when the owner first committed without having fetched the offset
	trust            readerTrust
	deferredMetadata string
	isReplayed       bool // a reader has committed an offset between those of a rewind
}

// newSeeks returns a Withheld seek for each target of a command.
func (s *State) newSeeks(g *group, cmd *Command, topics Topics) (seeks []Seek) {
	for _, target := range cmd.Targets {
		seek := Seek{Target: target, Command: cmd.ID, Phase: Withheld, From: -1, Since: s.now.UnixMilli()}
		if current, ok := s.Offset(g.id, target.partition(), topics); ok && !current.Replaced {
			seek.From = current.Offset
		}
		if id, _, _ := topics.Topic(target.Topic); id != [16]byte{} {
			seek.TopicID = id[:]
		}
		seeks = append(seeks, seek)
	}
	return seeks
}

// mergeSeeks returns one seek per partition, sorted. In each, the last of the newer seeks replaces the others.
func mergeSeeks(older, newer []Seek) []Seek {
	byPartition := map[Partition]Seek{}
	for _, seek := range older {
		byPartition[seek.partition()] = seek
	}

	for _, seek := range newer {
		// The consumer may have read as far as a deferred commit, so that is the position which the new seek replaces.
		if previous := byPartition[seek.partition()]; previous.hasDeferred() {
			seek.From = previous.Deferred
			seek.Deferred = previous.Deferred
		}
		byPartition[seek.partition()] = seek
	}

	return slices.SortedFunc(maps.Values(byPartition), func(a, b Seek) int {
		return a.partition().Compare(b.partition())
	})
}

// updateFrom records the offset that is stored just before the seek writes its own. The consumers have kept committing
// since the seek was requested.
func (seek *Seek) updateFrom(stored int64) {
	// A failover may have kept the seek's offset and lost only the control record.
	isOwnWrite := stored == seek.Offset

	// With a deferred commit, From already has a later position than the stored one. See mergeSeeks.
	if !isOwnWrite && !seek.hasDeferred() {
		seek.From = stored
	}
}

// becomeWritten records that the seek's offset is stored.
func (seek *Seek) becomeWritten(now time.Time) {
	seek.Phase = Written
	seek.Since = now.UnixMilli()
	seek.dropDeferred()
}

// setReader records that an owner of the partition has fetched the offset. Only the first such fetch starts the
// guard's time, so that a change of owner does not prolong it.
func (seek *Seek) setReader(member string, now time.Time) {
	if seek.Phase == Written {
		seek.Phase = Fetched
		seek.Since = now.UnixMilli()
	}
	seek.Reader = crc([]byte(member))
	seek.trust = readerTrust{}

	// This reader starts from the stored offset. Storing its predecessor's commit later could skip records.
	seek.dropDeferred()
}

// becomeReplaced records that a client which does not consume the partition as a member has committed in it.
func (seek *Seek) becomeReplaced() { seek.Phase = Replaced }

// admitBeforeFetch handles a commit from an owner that has not fetched the offset, and reports whether to store it.
// Such commits are dropped. If they continue for the whole deadline, the owner has kept its position and will never
// fetch, so the seek ends as Ignored.
func (seek *Seek) admitBeforeFetch(now time.Time, deadline time.Duration) bool {
	if seek.droppingSince.IsZero() {
		seek.droppingSince = now
	}
	if now.Sub(seek.droppingSince) < deadline {
		return false
	}

	seek.Phase = Ignored
	seek.Since = now.UnixMilli()
	return true
}

// admitAfterFetch handles a commit of any offset but the seek's own in the phase Fetched or Committed, and reports
// whether to store it now. seek_guard.go has the rules.
func (seek *Seek) admitAfterFetch(now time.Time, offset int64, metadata string) bool {
	isBelowTarget := offset < seek.Offset
	if !isBelowTarget {
		seek.Phase = Committed
	}

	isBackward := seek.Offset < seek.From
	reachesOldPosition := isBackward && offset >= seek.From
	if isBelowTarget || reachesOldPosition {
		seek.trust.noteDoubtfulCommit(offset)
	} else {
		seek.trust.noteFreshCommit()
		seek.isReplayed = isBackward
	}

	if seek.isGuarded(now) && !seek.trust.isEarned {
		// The reader may really have caught up, and may never repeat this commit.
		if reachesOldPosition {
			seek.Deferred = offset
			seek.deferredMetadata = metadata
		}
		return false
	}

	// A reader that has only ever committed below the target has kept its old position.
	if seek.Phase == Fetched {
		seek.Phase = Ignored
	}
	return true
}

func (seek *Seek) dropDeferred() { seek.Deferred = 0 }

func (seek *Seek) hasDeferred() bool { return seek.Deferred != 0 }

// hasOffsetToStore reports whether the seek's own offset or a deferred commit is still to be stored.
func (seek *Seek) hasOffsetToStore() bool { return seek.Phase == Withheld || seek.hasDeferred() }

// age returns how long ago the seek was last requested, written or fetched.
func (seek *Seek) age(now time.Time) time.Duration { return now.Sub(time.UnixMilli(seek.Since)) }

// isGuarded reports whether the offset is protected from stale commits: from its write until guardFor after its fetch.
func (seek *Seek) isGuarded(now time.Time) bool {
	switch seek.Phase {
	case Written:
		return true
	case Fetched, Committed:
		return seek.age(now) < guardFor
	default:
		return false
	}
}

// isReader reports whether a member is the last one that has fetched the offset. While the seek is Written, none is.
func (seek *Seek) isReader(member string) bool {
	return seek.Phase != Written && seek.Reader == crc([]byte(member))
}

// isAbandoned reports whether the seek was requested too long ago to be carried out now.
func (seek *Seek) isAbandoned(now time.Time) bool {
	return seek.Phase == Withheld && seek.age(now) >= abandonSeekAfter
}

// isObsolete reports whether the seek can be forgotten. A Written one waits for a consumer indefinitely.
func (seek *Seek) isObsolete(now time.Time) bool {
	switch seek.Phase {
	case Withheld:
		return seek.isAbandoned(now)
	case Written:
		return false
	default:
		return !seek.hasDeferred() && seek.age(now) >= reportSeekFor
	}
}

// incarnation identifies the topic as it was when the seek was requested, so that the offset does not apply to a
// recreated topic.
func (seek *Seek) incarnation(s *State) incarnation {
	var id [16]byte
	copy(id[:], seek.TopicID)
	return s.incarnation(seek.Topic, id)
}

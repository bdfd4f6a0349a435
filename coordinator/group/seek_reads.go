package group

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"time"
)

// Commits cannot show where a consumer reads, but its Fetch requests can, and they pass through its sidecar. So the
// coordinator gives all sidecars a Watch for each seek that it has written, and they report Reads.

// strayLimit is how long the owner's client may read elsewhere before the seek counts as ignored. The first such request
// is no proof, because another consumer in the same process may have the same client id.
const strayLimit = 15 * time.Second

// Watch asks the sidecars to report the Fetch requests for the partition of a seek.
type Watch struct {
	ID        uint64   `json:"id"`
	Topic     string   `json:"topic"`
	TopicID   [16]byte `json:"topic_id,omitzero"`
	Partition int32    `json:"partition"`
	Offset    int64    `json:"offset"`           // the seek's
	Reader    uint32   `json:"reader,omitempty"` // changes when another member takes over the partition
}

// Read is what one client of a sidecar has fetched since the sidecar got a Watch.
type Read struct {
	Watch  uint64 `json:"watch"`
	Client string `json:"client"` // as in [Client]
	Host   string `json:"host"`
	Start  Start  `json:"start,omitempty"`
	// Position is the lowest of the offsets that the client's connections have last asked for, or -1. Offsets below
	// the seek's do not count.
	Position int64 `json:"position"`
}

// Start is where a consumer began to read after a seek. The values are stable.
type Start string

// The kinds of start.
const (
	UnseenStart Start = ""          // it has not begun, or no sidecar was watching when it did
	AtTarget    Start = "target"    // it has asked for the records at the new offset
	Elsewhere   Start = "elsewhere" // so far, it has only asked for others
)

// readerEvidence is what the guard knows about the reader of a seek. It is not replicated: losing it in a failover only
// makes the guard more cautious.
type readerEvidence struct {
	isReported  bool // its sidecar has reported a Read
	hasReplayed bool // it has committed an offset between those of a rewind

	// reachedAt is since when its Fetch requests have been at or past reachedOffset, a commit that was deferred. It is
	// zero if they are not.
	reachedAt        time.Time
	reachedOffset    int64
	deferredMetadata string
}

// reach records that the reader has asked for the records up to a deferred commit. Later ones do not restart the time,
// or a consumer that keeps working would never have one stored.
func (r *readerEvidence) reach(deferred int64, now time.Time) {
	if !r.hasReached() {
		r.reachedAt = now
		r.reachedOffset = deferred
	}
}

func (r *readerEvidence) hasReached() bool { return !r.reachedAt.IsZero() }

func (r *readerEvidence) forgetReached() { r.reachedAt = time.Time{} }

// watchID identifies the seek among those of all groups, on every sidecar.
func (c *control) watchID(seek *Seek) uint64 {
	if seek.watchID == 0 {
		h := fnv.New64a()
		fmt.Fprintf(h, "%q %q %d %q", c.group.id, seek.Topic, seek.Partition, seek.Command)
		seek.watchID = h.Sum64()
	}
	return seek.watchID
}

// eachWatched calls visit for every seek whose Fetch requests are of interest, in a stable order.
func (s *State) eachWatched(visit func(Watch, *Seek)) {
	for _, id := range slices.Sorted(maps.Keys(s.controls)) {
		c := s.controls[id]
		for i := range c.Seeks {
			if seek := &c.Seeks[i]; seek.isWatched() {
				visit(Watch{c.watchID(seek), seek.Topic, seek.topicID(), seek.Partition, seek.Offset, seek.Reader}, seek)
			}
		}
	}
}

// Watches returns what the sidecars must watch. They must have it before any response of the same Effects is sent.
func (s *State) Watches() (watches []Watch) {
	s.eachWatched(func(w Watch, _ *Seek) { watches = append(watches, w) })
	return watches
}

// ControlChanges counts the changes to pauses and seeks. Watches need not be called again while it stays the same.
func (s *State) ControlChanges() uint64 { return s.controlChanges }

// WatchesWithoutLogEnd returns the watches for which SetLogEnds has yet to be called.
func (s *State) WatchesWithoutLogEnd() (watches []Watch) {
	s.eachWatched(func(w Watch, seek *Seek) {
		isUpstream := !s.cfg.LocalOffsetsTopic || w.Topic != OffsetsTopic
		if isUpstream && !seek.hasLogEnd && !seek.Settled {
			watches = append(watches, w)
		}
	})
	return watches
}

// SetLogEnds stores high watermarks, by the id of their Watch. They must have been requested after WatchesWithoutLogEnd
// returned it, in the same activation.
func (s *State) SetLogEnds(ends map[uint64]int64) {
	s.eachWatched(func(w Watch, seek *Seek) {
		if end, found := ends[w.ID]; found {
			seek.setLogEnd(end)
		}
	})
}

// readKey identifies a Read among those of one sidecar.
type readKey struct {
	watch        uint64
	client, host string
}

// NoteReads advances the seeks from a sidecar's report. via names that sidecar as in [Client].
func (s *State) NoteReads(now time.Time, via string, reads []Read) Effects {
	s.begin(now)
	byKey := make(map[readKey]Read, len(reads))
	for _, read := range reads {
		byKey[readKey{read.Watch, read.Client, read.Host}] = read
	}

	for _, id := range slices.Sorted(maps.Keys(s.controls)) {
		s.controls[id].noteReads(s, via, byKey)
	}
	return s.finish()
}

// noteReads handles the reads of the members behind one sidecar, in the partitions that they own.
func (c *control) noteReads(s *State, via string, reads map[readKey]Read) {
	for member, from := range c.lastSenders() {
		if from.via != via {
			continue
		}

		for _, p := range c.ownedBy(member) {
			seek := c.seekOf[p]
			if seek == nil || !seek.isWatched() {
				continue
			}
			if read, found := reads[readKey{c.watchID(seek), from.clientID, from.host}]; found {
				c.noteRead(s, seek, member, read)
			}
		}
	}
}

// noteRead advances a seek from what the owner of its partition has fetched.
func (c *control) noteRead(s *State, seek *Seek, owner string, read Read) {
	before := seek.progress()
	c.noteStart(s, seek, owner, read.Start)
	if seek.progress() != before {
		c.markProgress(s)
	}
	if !seek.isReader(owner) {
		return
	}

	seek.reader.isReported = true
	if read.Position < seek.reader.reachedOffset {
		seek.reader.forgetReached()
	}

	isReached := read.Position >= seek.Deferred || seek.reader.hasReached()
	if seek.hasDeferred() && isReached {
		c.noteReached(s, seek)
	}
}

// noteStart records where the owner of a seek's partition began to read, until one has followed the seek.
func (c *control) noteStart(s *State, seek *Seek, owner string, start Start) {
	switch {
	case seek.Start == AtTarget || start == UnseenStart:
	case start == AtTarget:
		seek.becomeFollowed()

		// An application may look up its offsets with another client, so that no OffsetFetch was taken for its own.
		if seek.Phase == Written {
			seek.changeReader(owner, s.now)
		}
	case seek.Start == Elsewhere:
		seek.stray(s.now)
	default:
		// Once the group has advanced, a new owner is right to begin at another offset.
		if stored, _ := c.storedOffset(s, seek); stored.offset == seek.Offset {
			seek.stray(s.now)
		}
	}
}

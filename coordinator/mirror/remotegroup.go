package mirror

import (
	"maps"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// activation is one activation, as its workers see it. They share nothing else.
type activation struct {
	*Mirror
	term  uint64
	over  <-chan struct{} // closed at its end
	began time.Time
	met   time.Time // when the upstream first named the marker's holder
	ended bool      // all groups have been given back
}

// remoteGroup is a group at the upstream, with what has yet to be done there. While a worker has it, nobody else touches it.
type remoteGroup struct {
	group     string
	mode      Mode
	pending   map[topicPartition]group.ImportedOffset // what the upstream does not have yet
	compare   bool                                    // its offsets there are not known: an earlier activation wrote them
	room      int                                     // for offsets in one request, if the upstream has refused the usual number
	refresh   bool                                    // write all offsets anew
	failures  int                                     // in a row
	wrote     time.Time
	trouble   string              // the last one logged
	deleted   int64               // when something of the group was deleted here, which the upstream may not know yet; 0: never
	gone      bool                // the group no longer exists
	topics    map[string][16]byte // topics of its offsets, with their ids
	witnesses map[string]witness  // by topic
	unguarded bool                // others may have continued it: take over their offsets before claiming it
	untaken   error               // why the upstream has not accepted the offsets of some topics
	marker    bool                // the sidecars' own group, which has to be read first
	ours      bool                // it was read: no later cluster has replaced this one
	idle      bool                // the upstream has no groups yet
	markedIn  string              // the topic of its offset, if that is not Kafka's own
	unmarked  int                 // how often the upstream did not know that topic
	lapsed    bool                // perhaps nobody has held it since its last use
	rests     int64               // the start of its rest (Unix ms): there is nothing left to do for it
	wasWoken  bool                // it was woken when its worker began
	moves     bool                // it is moving to another home
	retry     time.Time           // when to retry after a failure; until then it only keeps its claim
	waits     bool                // only its claim is kept for now (pace.go)
	claim
}

func newRemoteGroup(id string, mode Mode, session time.Duration) remoteGroup {
	return remoteGroup{group: id, mode: mode, claim: claim{session: session}}
}

// topicPartition is the partition of an offset in its group.
type topicPartition struct {
	topic     string
	partition int32
}

// put adds an offset to write to the upstream.
func (g *remoteGroup) put(o group.ImportedOffset) {
	if g.pending == nil {
		g.pending = map[topicPartition]group.ImportedOffset{}
	}
	g.pending[topicPartition{o.Topic, o.Partition}] = o
}

// drop forgets the offsets to write; an emptied map would keep its largest size.
func (g *remoteGroup) drop() { g.pending = nil }

// written notes that the upstream has an offset.
func (g *remoteGroup) written(at topicPartition) {
	if delete(g.pending, at); len(g.pending) == 0 {
		g.drop()
	}
}

// forgetCommits keeps only deletions: a comparison finds the rest again.
func (g *remoteGroup) forgetCommits() {
	maps.DeleteFunc(g.pending, func(_ topicPartition, o group.ImportedOffset) bool { return o.Offset >= 0 })
	if g.pending = maps.Clone(g.pending); len(g.pending) == 0 {
		g.drop()
	}
}

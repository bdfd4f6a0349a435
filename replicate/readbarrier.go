package replicate

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// barrierCheckInterval is how often pending barriers are checked when no responses arrive.
const barrierCheckInterval = 100 * time.Millisecond

// readBarriers confirms leadership for linearizable reads, like ReadIndex in etcd's raft. A barrier completes when a
// majority of the voters in the latest configuration have acknowledged, in our term, requests sent after the barrier
// started.
//
// raft.VerifyLeader is not enough, because it counts responses to older requests and responses from non-voters. Neither
// is the leader timeout: see raftConfig.
//
// A logical clock orders barriers and requests. Each barrier increments it, and each request is stamped with its value
// just before being sent.
type readBarriers struct {
	id             raft.ServerID
	leadership     func() (term uint64, leading bool)
	configuration  func() raft.Configuration // latest, committed or not
	writeHung      func() bool               // reports whether the local log write is hung
	sendHeartbeats func(term uint64)         // sends heartbeats immediately

	lastStamp    atomic.Uint64 // stamp of the newest barrier
	waitingCount atomic.Int64  // len(waiting); incremented before lastStamp

	mu             sync.Mutex
	endedTerm      uint64 // latest term known to have ended
	term           uint64 // term that ackedStamp refers to
	ackedStamp     map[raft.ServerID]uint64
	waiting        []readBarrier // ordered by stamp
	checkScheduled bool          // a call to checkStalled is scheduled
}

type readBarrier struct {
	term, stamp uint64
	done        func(error)
}

// start begins a read barrier and calls done exactly once. The error is nil if this node was leader in term at some
// point after the call. Otherwise it is ErrNotLeader, delivered no later than when leadership is lost. With a single
// voter, done is called before start returns. Barriers never wait for the in-sync set.
func (b *readBarriers) start(term uint64, done func(error)) {
	if current, leading := b.leadership(); !leading || current != term {
		done(ErrNotLeader)
		return
	}
	if b.soleVoter() {
		b.finish([]readBarrier{{term: term, done: done}}) // no other node can have been elected
		return
	}
	if !b.enqueue(term, done) {
		done(ErrNotLeader)
		return
	}
	b.sendHeartbeats(term)
}

// soleVoter reports whether this node is the only voter.
func (b *readBarriers) soleVoter() bool {
	voters, isVoter := countVoters(b.configuration(), b.id)
	return isVoter && voters == 1
}

// countVoters returns the number of voters in c and whether id is one of them.
func countVoters(c raft.Configuration, id raft.ServerID) (n int, member bool) {
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			n++
			member = member || s.ID == id
		}
	}
	return n, member
}

// enqueue adds a pending barrier. It returns false if term is known to have ended.
func (b *readBarriers) enqueue(term uint64, done func(error)) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if term <= b.endedTerm {
		return false
	}
	b.waitingCount.Add(1)
	b.waiting = append(b.waiting, readBarrier{term: term, stamp: b.lastStamp.Add(1), done: done})
	if !b.checkScheduled {
		b.checkScheduled = true
		time.AfterFunc(barrierCheckInterval, b.checkStalled)
	}
	return true
}

// needsRequestAfter reports whether a pending barrier needs a request newer than stamp.
func (b *readBarriers) needsRequestAfter(stamp uint64) bool {
	return b.waitingCount.Load() > 0 && b.lastStamp.Load() > stamp
}

// acked records that a replica accepted a request of term that was sent at stamp.
func (b *readBarriers) acked(id raft.ServerID, term, stamp uint64) {
	// waitingCount is incremented before lastStamp, so if the request is newer than a pending barrier, waitingCount is
	// nonzero here.
	if b.waitingCount.Load() == 0 {
		return
	}
	b.mu.Lock()
	complete := b.recordAck(id, term, stamp)
	b.mu.Unlock()
	b.finish(complete)
}

// recordAck records an acknowledgement and returns the barriers that it completes.
func (b *readBarriers) recordAck(id raft.ServerID, term, stamp uint64) []readBarrier {
	if term < b.term {
		return nil
	}
	if term > b.term || b.ackedStamp == nil {
		b.term, b.ackedStamp = term, map[raft.ServerID]uint64{}
	}
	if stamp <= b.ackedStamp[id] {
		return nil
	}
	b.ackedStamp[id] = stamp
	return b.takeComplete()
}

// takeComplete removes and returns the barriers acknowledged by a majority of the latest configuration.
func (b *readBarriers) takeComplete() []readBarrier {
	c := b.configuration()
	n, _ := countVoters(c, "")
	return b.take(func(w *readBarrier) bool { return b.countAcks(c, w) > n/2 })
}

// countAcks returns the number of voters that acknowledged a request sent after w started. This node counts if it is a
// voter: finish checks the term again, and terms never decrease.
func (b *readBarriers) countAcks(c raft.Configuration, w *readBarrier) (n int) {
	for _, s := range c.Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		if s.ID == b.id || b.hasAcked(s.ID, w) {
			n++
		}
	}
	return n
}

// hasAcked reports whether another node has acknowledged a request of w's term that was sent after w started.
func (b *readBarriers) hasAcked(id raft.ServerID, w *readBarrier) bool {
	return b.term == w.term && b.ackedStamp[id] >= w.stamp
}

// take removes and returns the pending barriers for which the predicate is true.
func (b *readBarriers) take(matches func(*readBarrier) bool) (taken []readBarrier) {
	kept := b.waiting[:0]
	for i := range b.waiting {
		if matches(&b.waiting[i]) {
			taken = append(taken, b.waiting[i])
		} else {
			kept = append(kept, b.waiting[i])
		}
	}
	clear(b.waiting[len(kept):])
	b.waiting = kept
	b.waitingCount.Add(-int64(len(taken)))
	return taken
}

// finish runs the callbacks of barriers that reached a quorum. The caller must not hold mu.
func (b *readBarriers) finish(complete []readBarrier) {
	if len(complete) == 0 {
		return
	}
	term, leading := b.leadership()
	for _, w := range complete {
		if leading && term == w.term {
			w.done(nil)
		} else {
			w.done(ErrNotLeader)
		}
	}
}

// endTerm fails all pending and future barriers of term and earlier terms.
func (b *readBarriers) endTerm(term uint64) {
	b.mu.Lock()
	b.endedTerm = max(b.endedTerm, term)
	failed := b.take(func(w *readBarrier) bool { return w.term <= term })
	b.mu.Unlock()
	for _, w := range failed {
		w.done(ErrNotLeader)
	}
}

// checkStalled resolves barriers that no response will resolve. It fails them if the leader has resigned for lack of a
// quorum, or if the local log write is hung, in which case another leader is being elected. It completes them if
// removing an unresponsive voter has left a quorum among the rest.
func (b *readBarriers) checkStalled() {
	term, leading := b.leadership()
	hung := b.writeHung()

	b.mu.Lock()
	failed := b.take(func(w *readBarrier) bool { return hung || !leading || w.term != term })
	complete := b.takeComplete()
	b.checkScheduled = len(b.waiting) > 0
	if b.checkScheduled {
		time.AfterFunc(barrierCheckInterval, b.checkStalled)
	}
	b.mu.Unlock()

	for _, w := range failed {
		w.done(ErrNotLeader)
	}
	b.finish(complete)
}

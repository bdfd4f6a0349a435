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
// is the leader lease: see raftConfig.
//
// A logical clock orders barriers and requests. Each barrier increments it, and each request is stamped with its value
// just before being sent.
type readBarriers struct {
	id             raft.ServerID
	leadership     func() (term uint64, leading bool)
	configuration  func() raft.Configuration // latest, committed or not
	hung           func() bool               // reports whether the local log write is stuck
	sendHeartbeats func(term uint64)         // sends heartbeats immediately

	clock atomic.Uint64 // stamp of the newest barrier
	count atomic.Int64  // len(waiting); incremented before clock

	mu         sync.Mutex
	endedTerm  uint64 // latest term known to have ended
	term       uint64 // term that ackedStamp refers to
	ackedStamp map[raft.ServerID]uint64
	waiting    []readBarrier // ordered by stamp
	armed      bool          // a call to check is scheduled
}

type readBarrier struct {
	term, stamp uint64
	done        func(error)
}

// start begins a read barrier and calls done exactly once. The error is nil if this node was leader in term at some
// point after the call. Otherwise it is ErrNotLeader, delivered no later than when leadership is lost. With a single
// voter, done is called before start returns. Barriers never wait for the in-sync set.
func (f *readBarriers) start(term uint64, done func(error)) {
	if now, leading := f.leadership(); !leading || now != term {
		done(ErrNotLeader)
		return
	}
	if f.soleVoter() {
		f.finish([]readBarrier{{term: term, done: done}}) // no other node can have been elected
		return
	}
	if !f.enqueue(term, done) {
		done(ErrNotLeader)
		return
	}
	f.sendHeartbeats(term)
}

// soleVoter reports whether this node is the only voter.
func (f *readBarriers) soleVoter() bool {
	voters, own := countVoters(f.configuration(), f.id)
	return own && voters == 1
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
func (f *readBarriers) enqueue(term uint64, done func(error)) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if term <= f.endedTerm {
		return false
	}
	f.count.Add(1)
	f.waiting = append(f.waiting, readBarrier{term: term, stamp: f.clock.Add(1), done: done})
	if !f.armed {
		f.armed = true
		time.AfterFunc(barrierCheckInterval, f.check)
	}
	return true
}

// needsNewer reports whether a pending barrier needs a request newer than stamp.
func (f *readBarriers) needsNewer(stamp uint64) bool {
	return f.count.Load() > 0 && f.clock.Load() > stamp
}

// acked records that a replica accepted a request of term that was sent at stamp.
func (f *readBarriers) acked(id raft.ServerID, term, stamp uint64) {
	// count is incremented before clock, so if the request is newer than a pending barrier, count is nonzero here.
	if f.count.Load() == 0 {
		return
	}
	f.mu.Lock()
	complete := f.recordAck(id, term, stamp)
	f.mu.Unlock()
	f.finish(complete)
}

// recordAck records an acknowledgement and returns the barriers that it completes.
func (f *readBarriers) recordAck(id raft.ServerID, term, stamp uint64) []readBarrier {
	if term < f.term {
		return nil
	}
	if term > f.term || f.ackedStamp == nil {
		f.term, f.ackedStamp = term, map[raft.ServerID]uint64{}
	}
	if stamp <= f.ackedStamp[id] {
		return nil
	}
	f.ackedStamp[id] = stamp
	return f.takeComplete()
}

// takeComplete removes and returns the barriers acknowledged by a majority of the latest configuration.
func (f *readBarriers) takeComplete() []readBarrier {
	c := f.configuration()
	n, _ := countVoters(c, "")
	return f.take(func(w *readBarrier) bool { return f.countAcks(c, w) > n/2 })
}

// countAcks returns the number of voters that acknowledged a request sent after w started. This node counts if it is a
// voter: finish checks the term again, and terms never decrease.
func (f *readBarriers) countAcks(c raft.Configuration, w *readBarrier) (n int) {
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter && (s.ID == f.id || f.term == w.term && f.ackedStamp[s.ID] >= w.stamp) {
			n++
		}
	}
	return n
}

// take removes and returns the pending barriers for which the predicate is true.
func (f *readBarriers) take(which func(*readBarrier) bool) (taken []readBarrier) {
	kept := f.waiting[:0]
	for i := range f.waiting {
		if which(&f.waiting[i]) {
			taken = append(taken, f.waiting[i])
		} else {
			kept = append(kept, f.waiting[i])
		}
	}
	clear(f.waiting[len(kept):])
	f.waiting = kept
	f.count.Add(-int64(len(taken)))
	return taken
}

// finish runs the callbacks of barriers that reached a quorum. The caller must not hold mu.
func (f *readBarriers) finish(complete []readBarrier) {
	if len(complete) == 0 {
		return
	}
	term, leading := f.leadership()
	for _, w := range complete {
		if leading && term == w.term {
			w.done(nil)
		} else {
			w.done(ErrNotLeader)
		}
	}
}

// endTerm fails all pending and future barriers of term and earlier terms.
func (f *readBarriers) endTerm(term uint64) {
	f.mu.Lock()
	f.endedTerm = max(f.endedTerm, term)
	failed := f.take(func(w *readBarrier) bool { return w.term <= term })
	f.mu.Unlock()
	for _, w := range failed {
		w.done(ErrNotLeader)
	}
}

// check resolves barriers that no response will resolve. It fails them if raft stepped down because its lease expired,
// or if the local log write is stuck, in which case another leader is being elected. It completes them if removing an
// unresponsive voter has left a quorum among the rest.
func (f *readBarriers) check() {
	term, leading := f.leadership()
	hung := f.hung()
	f.mu.Lock()
	failed := f.take(func(w *readBarrier) bool { return hung || !leading || w.term != term })
	complete := f.takeComplete()
	if f.armed = len(f.waiting) > 0; f.armed {
		time.AfterFunc(barrierCheckInterval, f.check)
	}
	f.mu.Unlock()
	for _, w := range failed {
		w.done(ErrNotLeader)
	}
	f.finish(complete)
}

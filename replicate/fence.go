package replicate

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// barrierCheckInterval is how often waiting fences are looked at, should no answer come.
const barrierCheckInterval = 100 * time.Millisecond

// readBarriers prove that we led after they were requested: a majority of the voters of the newest configuration has answered, as
// followers of our term, requests sent after the fence began. raft.VerifyLeader is no such proof: it counts answers to older
// requests, and those of non-voters. Nor is its lease: see raftConfig.
//
// "After" is told by a clock that counts fences: a fence moves it, a request notes it when its sending begins.
type readBarriers struct {
	id             raft.ServerID
	leadership     func() (term uint64, leading bool)
	configuration  func() raft.Configuration // the newest, committed or not
	hung           func() bool               // our own log write hangs
	sendHeartbeats func(term uint64)         // has requests sent at once

	clock atomic.Uint64 // the mark of the newest fence
	count atomic.Int64  // of waiting; raised before the clock moves

	mu         sync.Mutex
	endedTerm  uint64 // the newest term that is known to be over
	term       uint64 // of answered
	ackedStamp map[raft.ServerID]uint64
	waiting    []readBarrier // by mark
	armed      bool          // check is scheduled
}

type readBarrier struct {
	term, stamp uint64
	done        func(error)
}

// start calls done once: with nil when it is certain that we led in term after the call, and else, at the latest when we
// lead no more, with ErrNotLeader. With one voter it does so before it returns. It never waits for the in-sync set.
func (f *readBarriers) start(term uint64, done func(error)) {
	if now, leading := f.leadership(); !leading || now != term {
		done(ErrNotLeader)
		return
	}
	if f.soleVoter() {
		f.finish([]readBarrier{{term: term, done: done}}) // no other can have been elected
		return
	}
	if !f.enqueue(term, done) {
		done(ErrNotLeader)
		return
	}
	f.sendHeartbeats(term)
}

// soleVoter says whether we are the only voter.
func (f *readBarriers) soleVoter() bool {
	voters, own := countVoters(f.configuration(), f.id)
	return own && voters == 1
}

// countVoters counts those of a configuration, and says whether id is one.
func countVoters(c raft.Configuration, id raft.ServerID) (n int, member bool) {
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			n++
			member = member || s.ID == id
		}
	}
	return n, member
}

// enqueue makes a fence wait, unless its term is known to be over.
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

// needsNewer says whether a request with this stamp is too old for a waiting fence.
func (f *readBarriers) needsNewer(stamp uint64) bool {
	return f.count.Load() > 0 && f.clock.Load() > stamp
}

// acked: a replica has answered, as our follower in term, a request whose sending began at stamp.
func (f *readBarriers) acked(id raft.ServerID, term, stamp uint64) {
	// A request newer than a fence has seen its clock, so we see its count too: nothing useful is skipped here.
	if f.count.Load() == 0 {
		return
	}
	f.mu.Lock()
	complete := f.recordAck(id, term, stamp)
	f.mu.Unlock()
	f.finish(complete)
}

// recordAck records an answer, and returns the fences that it completes.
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

// takeComplete removes and returns the fences that a majority of the newest configuration has answered.
func (f *readBarriers) takeComplete() []readBarrier {
	c := f.configuration()
	n, _ := countVoters(c, "")
	return f.take(func(w *readBarrier) bool { return f.countAcks(c, w) > n/2 })
}

// countAcks counts the voters that have answered requests sent after the fence began. We count too, if we are one: the term is
// checked at the end, and ours never goes back.
func (f *readBarriers) countAcks(c raft.Configuration, w *readBarrier) (n int) {
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter && (s.ID == f.id || f.term == w.term && f.ackedStamp[s.ID] >= w.stamp) {
			n++
		}
	}
	return n
}

// take removes and returns the waiting fences that match which.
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

// finish reports fences that a majority has answered; called without locks.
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

// endTerm fails all fences of term and before, now and later: we no longer lead in it.
func (f *readBarriers) endTerm(term uint64) {
	f.mu.Lock()
	f.endedTerm = max(f.endedTerm, term)
	failed := f.take(func(w *readBarrier) bool { return w.term <= term })
	f.mu.Unlock()
	for _, w := range failed {
		w.done(ErrNotLeader)
	}
}

// check ends fences that nothing else will. Raft steps down by its lease when no majority answers, and while our log write
// hangs another is being elected. A voter that is removed never answers: the others may be a majority without it.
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

package replicate

import (
	"errors"

	"github.com/hashicorp/raft"
)

// ErrNotLeader is why an entry Failed or a fence is broken: this replica does not lead in that term, or an entry of
// that term has failed before.
var ErrNotLeader = errors.New("not the leader in that term")

// pendingEntry is an entry in flight: raft answers, or err is the answer already.
type pendingEntry struct {
	term, sequence uint64
	future         raft.ApplyFuture
	err            error
}

// appendLoop takes entries as long as fewer than EntriesInFlight are in flight, and gives them to raft. No linger: the
// coordinator gathers what arrives meanwhile into its next entry.
func (r *replica) appendLoop() {
	defer close(r.inFlight)
	var encoder entryEncoder
	for {
		select {
		case r.slots <- struct{}{}:
		case <-r.stop:
			return
		}
		select {
		case e := <-r.entries:
			if !r.lockProposals() {
				return
			}
			r.pendingCount.Add(1)
			r.inFlight <- r.propose(&encoder, &e)
			<-r.proposeLock
		case <-r.stop:
			return
		}
	}
}

// propose gives one entry to raft, unless its term is over or has failed.
func (r *replica) propose(encoder *entryEncoder, e *Entry) pendingEntry {
	p := pendingEntry{term: e.Term, sequence: e.Sequence}
	term, leading := r.leadership()
	switch {
	case !leading || term != e.Term || r.failedTerm.Load() >= e.Term:
		p.err = ErrNotLeader
	default:
		p.err = e.check()
	}
	var b []byte
	if p.err == nil {
		b = encoder.encode(e)
		p.err = r.store.Room(int64(len(b))) // raft, whose log would fail, gives up leading for a whole time-out
	}
	if p.err != nil {
		// From here on, not only once settle has told: the next entry may already wait.
		r.markTermFailed(e.Term)
		return p
	}
	l := raft.Log{Data: b}
	if e.Span.Traced() {
		l.Extensions = e.Span.Parent()
	}
	p.future = r.raft.ApplyLog(l, 0)
	return p
}

// awaitResults waits for raft's answers in the order of the entries. An answer comes after the fsm has handed the entry on,
// so a Failed never overtakes an Applied.
func (r *replica) awaitResults() {
	for p := range r.inFlight {
		err := p.err
		if err == nil {
			err = p.future.Error()
		}
		if err != nil {
			r.markTermFailed(p.term)
			r.send(Event{Kind: Failed, Term: p.term, Sequence: p.sequence, Err: err})
		}
		r.pendingCount.Add(-1)
		<-r.slots
	}
}

// markTermFailed prevents further appends of term.
func (r *replica) markTermFailed(term uint64) {
	for old := r.failedTerm.Load(); old < term && !r.failedTerm.CompareAndSwap(old, term); old = r.failedTerm.Load() {
	}
}

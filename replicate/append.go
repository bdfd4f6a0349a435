package replicate

import (
	"errors"

	"github.com/hashicorp/raft"
)

// ErrNotLeader is the error of a failed entry or read barrier when this replica is not the leader in the given term, or
// an earlier entry of that term has failed.
var ErrNotLeader = errors.New("not the raft leader in that term")

// pendingEntry is an entry in flight. Its result comes from future, unless err is already set.
type pendingEntry struct {
	term, sequence uint64
	future         raft.ApplyFuture
	err            error
}

// appendLoop receives entries and proposes them to raft, keeping at most EntriesInFlight in flight. It does not linger:
// the coordinator batches whatever arrives in the meantime into its next entry.
func (r *replica) appendLoop() {
	defer close(r.inFlight)
	var encoder entryEncoder
	for {
		select {
		case r.inFlightSlots <- struct{}{}:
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

// propose submits one entry to raft, unless its term has ended or an earlier entry of that term has failed.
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
		// Check first: after a failed log write, raft has no leader for a whole election timeout.
		p.err = r.store.CheckFreeSpace(int64(len(b)))
	}
	if p.err != nil {
		// Mark the term now rather than in awaitResults, because the next entry may already be waiting.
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

// awaitResults waits for raft's result for each entry, in order. A result arrives only after the fsm has emitted the
// entry's event, so a Failed never overtakes an Applied.
func (r *replica) awaitResults() {
	for p := range r.inFlight {
		err := p.err
		if err == nil {
			err = p.future.Error()
		}
		if err != nil {
			r.markTermFailed(p.term)
			r.sendEvent(Event{Kind: Failed, Term: p.term, Sequence: p.sequence, Err: err})
		}
		r.pendingCount.Add(-1)
		<-r.inFlightSlots
	}
}

// markTermFailed prevents any further entries of term from being proposed.
func (r *replica) markTermFailed(term uint64) {
	for old := r.failedTerm.Load(); old < term && !r.failedTerm.CompareAndSwap(old, term); old = r.failedTerm.Load() {
	}
}

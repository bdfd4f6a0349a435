package coordinatortest

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// Log is a log that the test controls: the test takes each offered entry and decides its fate. A real log cannot
// produce these schedules on demand.
type Log struct {
	T            *testing.T
	Offered      chan replicate.Entry // receives the entries that the coordinator offers
	Stored       []replicate.Record   // returned by Latest
	HoldBarriers bool                 // read barriers wait for FinishBarrier
	DiskFull     atomic.Bool
	FailAppends  atomic.Bool  // a Sidecar fails every entry
	AppendDelay  atomic.Int64 // how long a Sidecar takes to replicate an entry, as a time.Duration
	ReplicaLags  atomic.Bool  // an in-sync replica does not store a Sidecar's entries
	events       chan replicate.Event

	Mutex    sync.Mutex         // guards the fields below
	History  []replicate.Record // returned by Read
	resigned []uint64
	barriers []func(error) // pending read barriers
}

// NewLog returns an empty log.
func NewLog(t *testing.T) *Log {
	return &Log{T: t, events: make(chan replicate.Event), Offered: make(chan replicate.Entry)}
}

// Events implements coordinator.Log.
func (l *Log) Events() <-chan replicate.Event { return l.events }

// Entries implements coordinator.Log.
func (l *Log) Entries() chan<- replicate.Entry { return l.Offered }

// Full reports DiskFull.
func (l *Log) Full() bool { return l.DiskFull.Load() }

// CheckDir implements coordinator.Leadership.
func (l *Log) CheckDir() error { return nil }

// Resign records the term.
func (l *Log) Resign(term uint64) {
	l.Mutex.Lock()
	defer l.Mutex.Unlock()
	l.resigned = append(l.resigned, term)
}

// Resignations returns the terms resigned from so far.
func (l *Log) Resignations() []uint64 {
	l.Mutex.Lock()
	defer l.Mutex.Unlock()
	return l.resigned
}

// Latest yields Stored.
func (l *Log) Latest(yield func(replicate.Record) error) error {
	for _, r := range l.Stored {
		if err := yield(r); err != nil {
			return err
		}
	}
	return nil
}

// Read yields History.
func (l *Log) Read(_ int32, _ int64, f func(replicate.StoredRecord) bool) error {
	l.Mutex.Lock()
	defer l.Mutex.Unlock()
	for _, r := range l.History {
		f(replicate.StoredRecord{Record: r})
	}
	return nil
}

// addToHistory adds records to those that Read returns.
func (l *Log) addToHistory(records []replicate.Record) {
	l.Mutex.Lock()
	defer l.Mutex.Unlock()
	l.History = append(l.History, records...)
}

// ReadBarrier succeeds immediately, unless HoldBarriers is set.
func (l *Log) ReadBarrier(_ uint64, done func(error)) {
	if !l.HoldBarriers {
		done(nil)
		return
	}
	l.Mutex.Lock()
	defer l.Mutex.Unlock()
	l.barriers = append(l.barriers, done)
}

// Take takes the entry currently offered. ok is false if there is none.
func (l *Log) Take() (e replicate.Entry, ok bool) {
	synctest.Wait()
	select {
	case e = <-l.Offered:
		synctest.Wait()
		return e, true
	default:
		return e, false
	}
}

// MustTake is like Take, but fails the test if no entry is offered.
func (l *Log) MustTake() replicate.Entry {
	l.T.Helper()
	e, ok := l.Take()
	if !ok {
		l.T.Fatal("no entry was offered")
	}
	return e
}

// Deliver delivers e and waits until it has been handled.
func (l *Log) Deliver(e replicate.Event) {
	l.events <- e
	synctest.Wait()
}

// Applied reports an entry as committed and stored.
func (l *Log) Applied(e replicate.Entry) {
	l.Deliver(replicate.Event{
		Kind:     replicate.Applied,
		Term:     e.Term,
		Sequence: e.Sequence,
		Records:  e.Records,
		Stored:   true,
	})
}

// FinishBarrier completes the oldest pending read barrier.
func (l *Log) FinishBarrier(err error) {
	l.T.Helper()
	done := l.PendingBarriers()
	if len(done) == 0 {
		l.T.Fatal("no read barrier is pending")
	}
	l.Mutex.Lock()
	l.barriers = l.barriers[1:]
	l.Mutex.Unlock()
	done[0](err)
	synctest.Wait()
}

// PendingBarriers returns the read barriers that have started but not completed.
func (l *Log) PendingBarriers() []func(error) {
	synctest.Wait()
	l.Mutex.Lock()
	defer l.Mutex.Unlock()
	return l.barriers
}

// ExpectNoBarrier checks that no read barrier is pending.
func (l *Log) ExpectNoBarrier() {
	l.T.Helper()
	if len(l.PendingBarriers()) > 0 {
		l.T.Error("a read barrier is pending")
	}
}

// Replicated reports an entry as committed by raft, but not yet stored by every in-sync replica.
func (l *Log) Replicated(e replicate.Entry, index uint64) {
	l.Deliver(replicate.Event{
		Kind:     replicate.Applied,
		Term:     e.Term,
		Sequence: e.Sequence,
		Index:    index,
		Records:  e.Records,
	})
}

// StoredUpTo reports that every in-sync replica has stored the entries up to index.
func (l *Log) StoredUpTo(term, index uint64) {
	l.Deliver(replicate.Event{Kind: replicate.Stored, Term: term, Index: index})
}

// replicateAll applies every offered entry until ctx is canceled, or fails it while FailAppends is set.
func (l *Log) replicateAll(ctx context.Context) {
	for {
		select {
		case e := <-l.Offered:
			time.Sleep(time.Duration(l.AppendDelay.Load()))
			event := replicate.Event{Term: e.Term, Sequence: e.Sequence}
			if l.FailAppends.Load() {
				event.Kind = replicate.Failed
				event.Err = errors.New("entry was not replicated")
			} else {
				l.addToHistory(e.Records)
				event.Kind = replicate.Applied
				event.Records = e.Records
				event.Index = e.Sequence
				event.Stored = !l.ReplicaLags.Load()
			}
			select {
			case l.events <- event:
			case <-ctx.Done():
			}
		case <-ctx.Done():
			return
		}
	}
}

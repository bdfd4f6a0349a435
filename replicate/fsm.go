package replicate

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// fsm applies raft's committed entries: it decides which count, has the store place their records, and sends them on. All
// its methods run on raft's FSM goroutine.
type fsm struct {
	store *store.Store
	send  func(Event) bool // false: the node is ending
	fatal func(error)
	// isStored says whether every in-sync replica has stored our log up to an index; nil: not needed.
	isStored func(index uint64) bool
	// onConfiguration receives each applied configuration; nil: not needed.
	onConfiguration func(index uint64, c raft.Configuration)

	index      uint64 // of the last entry applied
	term, next uint64 // of the next entry to count
	// stopped: nothing more is applied, though raft keeps delivering entries; the rest will be replayed. Until the node has
	// stopped, the store must not pass for what raft has committed: no snapshot, no activation.
	stopped atomic.Bool
}

var (
	_ raft.BatchingFSM        = (*fsm)(nil)
	_ raft.ConfigurationStore = (*fsm)(nil)
)

// resume starts where the store is.
func (f *fsm) resume() {
	state := f.store.State()
	f.index, f.term, f.next = state.Index, state.EntryTerm, state.NextSequence
}

// notifyConfiguration sends the one that the store has.
func (f *fsm) notifyConfiguration() {
	if state := f.store.State(); f.onConfiguration != nil && state.ConfigurationIndex > 0 {
		f.onConfiguration(state.ConfigurationIndex, raft.DecodeConfiguration(state.Configuration))
	}
}

// ApplyBatch is raft's way in: command entries and configurations.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	for _, l := range logs {
		f.Apply(l)
	}
	return make([]any, len(logs))
}

// Apply applies one entry, once: what the store had at the start is skipped.
func (f *fsm) Apply(l *raft.Log) any {
	if f.stopped.Load() || l.Index <= f.index {
		return nil
	}
	f.index = l.Index
	var err error
	switch l.Type {
	case raft.LogCommand:
		err = f.applyCommand(l)
	case raft.LogConfiguration:
		if err = f.store.Configuration(l.Index, l.Term, l.Data); err == nil && f.onConfiguration != nil {
			f.onConfiguration(l.Index, raft.DecodeConfiguration(l.Data))
		}
	}
	if err != nil {
		f.stop(err)
	}
	return nil
}

// errClosing: the node is being closed.
var errClosing = errors.New("the node is closing")

// stop stops applying: a gap must never follow.
func (f *fsm) stop(err error) {
	f.stopped.Store(true)
	if !errors.Is(err, errClosing) && !errors.Is(err, store.ErrClosing) {
		f.fatal(err)
	}
}

func (f *fsm) applyCommand(l *raft.Log) error {
	e, err := decodeEntry(l.Data)
	if err != nil {
		return fmt.Errorf("applying raft entry %d: %w", l.Index, err)
	}
	event := Event{Kind: Ignored, Term: e.Term, Sequence: e.Sequence, Index: l.Index}
	if f.inSequence(&e, l.Term) {
		f.term, f.next = e.Term, e.Sequence+1
		event.Kind, event.Records = Applied, e.Records
		event.Stored = f.isStored == nil || f.isStored(l.Index)
	}
	if err := f.store.Append(l.Index, l.Term, f.term, f.next, l.AppendedAt, event.Records); err != nil {
		return fmt.Errorf("applying raft entry %d: %w", l.Index, err)
	}
	if !f.send(event) {
		return errClosing
	}
	return nil
}

// inSequence says whether an entry of this term and number belongs here: it was computed in the term of its place in the log,
// based on everything before it.
func (f *fsm) inSequence(e *Entry, logTerm uint64) bool {
	if e.Term != logTerm {
		return false
	}
	if e.Term == f.term {
		return e.Sequence == f.next
	}
	return e.Term > f.term && e.Sequence == 1
}

// StoreConfiguration makes raft deliver its configurations; they come through ApplyBatch.
func (f *fsm) StoreConfiguration(index uint64, c raft.Configuration) {
	f.Apply(&raft.Log{Index: index, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)})
}

// Snapshot only notes how far the tail must be flushed: the flush itself does not hold up Apply.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped.Load() {
		return nil, errClosing // raft's index is past what was applied
	}
	return &fsmSnapshot{store: f.store, index: f.index}, nil
}

type fsmSnapshot struct {
	store *store.Store
	index uint64
}

// Persist flushes the tail: what is flushed is the snapshot.
func (s *fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.store.Flush(s.index); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// Release has nothing to release.
func (s *fsmSnapshot) Release() {}

// Restore replaces everything by another replica's snapshot.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	if err := f.store.Restore(r); err != nil {
		return err
	}
	f.resume()
	f.notifyConfiguration()
	if !f.send(Event{Kind: Reset}) {
		f.stopped.Store(true)
	}
	return nil
}

package replicate

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// fsm applies committed raft entries: it filters out stale ones, appends the records of the rest to the store, and
// emits an event for each. All methods run on raft's FSM goroutine.
type fsm struct {
	store     *store.Store
	sendEvent func(Event) bool // returns false if the node is closing
	fatal     func(error)
	// isStored, if set, reports whether every in-sync replica has stored the log up to index.
	isStored func(appliedIndex uint64) bool
	// onConfiguration, if set, is called for each applied configuration.
	onConfiguration func(appliedIndex uint64, c raft.Configuration)

	appliedIndex            uint64 // index of the last applied entry
	entryTerm, nextSequence uint64 // term and sequence number expected of the next entry
	// stopped is set once entries are no longer applied. Raft may keep delivering them, and they are replayed at the
	// next start. The store is then behind raft, so there must be no snapshot and no activation.
	stopped atomic.Bool
}

var (
	_ raft.BatchingFSM        = (*fsm)(nil)
	_ raft.ConfigurationStore = (*fsm)(nil)
)

// loadPosition loads the apply position from the store.
func (f *fsm) loadPosition() {
	state := f.store.State()
	f.appliedIndex = state.Index
	f.entryTerm = state.EntryTerm
	f.nextSequence = state.NextSequence
}

// notifyConfiguration passes the stored configuration to onConfiguration.
func (f *fsm) notifyConfiguration() {
	if state := f.store.State(); f.onConfiguration != nil && state.ConfigurationIndex > 0 {
		f.onConfiguration(state.ConfigurationIndex, raft.DecodeConfiguration(state.Configuration))
	}
}

// ApplyBatch implements raft.BatchingFSM. The batch contains both commands and configurations.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	for _, l := range logs {
		f.Apply(l)
	}
	return make([]any, len(logs))
}

// Apply implements raft.FSM. It skips entries that the store already has.
func (f *fsm) Apply(l *raft.Log) any {
	if f.stopped.Load() || l.Index <= f.appliedIndex {
		return nil
	}
	f.appliedIndex = l.Index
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

// errClosing is returned by operations interrupted because the node is closing.
var errClosing = errors.New("the node is closing")

// stop stops applying entries, so that none is applied after a gap.
func (f *fsm) stop(err error) {
	f.stopped.Store(true)
	if !errors.Is(err, errClosing) && !errors.Is(err, store.ErrClosing) {
		f.fatal(err)
	}
}

func (f *fsm) applyCommand(l *raft.Log) error {
	e, err := decodeEntry(l.Data)
	if err != nil {
		return fmt.Errorf("apply raft entry %d: %w", l.Index, err)
	}
	event := Event{Kind: Ignored, Term: e.Term, Sequence: e.Sequence, Index: l.Index}
	if f.inSequence(&e, l.Term) {
		f.entryTerm, f.nextSequence = e.Term, e.Sequence+1
		event.Kind, event.Records = Applied, e.Records
		event.Stored = f.isStored == nil || f.isStored(l.Index)
	}
	if err := f.store.Append(l.Index, l.Term, f.entryTerm, f.nextSequence, l.AppendedAt, event.Records); err != nil {
		return fmt.Errorf("apply raft entry %d: %w", l.Index, err)
	}
	if !f.sendEvent(event) {
		return errClosing
	}
	return nil
}

// inSequence reports whether e should be applied: it must have been computed in the term in which it was logged, and
// must directly follow the previous entry of that term.
func (f *fsm) inSequence(e *Entry, logTerm uint64) bool {
	if e.Term != logTerm {
		return false
	}
	if e.Term == f.entryTerm {
		return e.Sequence == f.nextSequence
	}
	return e.Term > f.entryTerm && e.Sequence == 1
}

// StoreConfiguration implements raft.ConfigurationStore, which makes raft deliver configurations. In practice they
// arrive through ApplyBatch.
func (f *fsm) StoreConfiguration(index uint64, c raft.Configuration) {
	f.Apply(&raft.Log{Index: index, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)})
}

// Snapshot implements raft.FSM. It only records the index to flush up to, so that the flush does not block Apply.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped.Load() {
		return nil, errClosing // raft's index is ahead of what was applied
	}
	return &fsmSnapshot{store: f.store, index: f.appliedIndex}, nil
}

type fsmSnapshot struct {
	store *store.Store
	index uint64
}

// Persist flushes the tail of the log. The flushed store is the snapshot.
func (s *fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.store.Flush(s.index); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (s *fsmSnapshot) Release() {}

// Restore replaces the store's contents with a snapshot from another replica.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	if err := f.store.Restore(r); err != nil {
		return err
	}
	f.loadPosition()
	f.notifyConfiguration()
	if !f.sendEvent(Event{Kind: Reset}) {
		f.stopped.Store(true)
	}
	return nil
}

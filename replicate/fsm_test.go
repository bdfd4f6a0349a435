package replicate

import (
	"testing"

	"github.com/hashicorp/raft"
)

// Entries skipped by a stopped fsm are replayed later, so nothing, not even a snapshot, may treat them as applied.
func TestNoSnapshotOfUnappliedEntries(t *testing.T) {
	h := openHarness(t, testConfig(t.TempDir()))
	defer h.close()
	h.active()
	f := &fsm{store: h.n.store, sendEvent: func(Event) bool { return false }, fatal: func(error) {}}
	f.loadPosition()
	if _, err := f.Snapshot(); err != nil {
		t.Fatal(err)
	}
	f.Apply(&raft.Log{Index: f.appliedIndex + 1, Term: 1, Type: raft.LogCommand, Data: []byte{99}})
	if s, err := f.Snapshot(); err == nil {
		t.Errorf("unexpected snapshot at index %d", s.(*fsmSnapshot).index)
	}
}

func TestNoActivationAfterUndecodableEntry(t *testing.T) {
	for range 5 {
		c := testConfig(t.TempDir())
		h := openHarness(t, c)
		h.active()
		h.commit(record(0, "k", "v"))
		_ = h.n.runningReplica.Load().raft.Apply([]byte{99, 1, 2, 3}, 0).Error() // an entry in a future format
		for range h.n.Events() {
		}
		h.n.Close()
		n, err := Open(c)
		if err != nil {
			t.Fatal(err)
		}
		for e := range n.Events() {
			if e.Kind == Active {
				t.Error("activated with a state that lacks an entry")
			}
		}
		if n.Err() == nil {
			t.Error("Err does not report why the node stopped")
		}
		n.Close()
	}
}

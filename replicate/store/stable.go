package store

import (
	"bytes"
	"encoding/binary"
	"fmt"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"
)

// keyCurrentTerm is the key under which raft stores its term (api.go in hashicorp/raft).
var keyCurrentTerm = []byte("CurrentTerm")

// Stable implements raft.StableStore, which holds the term and the vote.
//
// Raft panics if it cannot write its term. So writes block while the disk is full, and after a fatal error, when raft
// is about to stop, writing the term is a no-op. Writing a vote fails instead, so that raft does not grant it: after a
// restart, the node could otherwise vote again in the same term.
type Stable struct{ s *Store }

var _ raft.StableStore = (*Stable)(nil)

// Set stores a value. With Options.Fsync it is on disk when Set returns nil.
func (t *Stable) Set(key, value []byte) error {
	if f := t.s.dir; f != nil && !f.guard.waitForReserve(t.s.stop) {
		// Fail all later writes, so that the log gets no entry from a term that was not persisted.
		err := ErrClosing
		t.s.fatalErr.CompareAndSwap(nil, &err)
	}
	if err := t.s.Err(); err != nil {
		if bytes.Equal(key, keyCurrentTerm) {
			return nil
		}
		return fmt.Errorf("write raft key %s: %w", key, err)
	}
	err := t.s.update(func(txn *badger.Txn) error { return txn.Set(stableKey(key), value) })
	if err != nil {
		return fmt.Errorf("write raft key %s: %w", key, err)
	}
	_ = t.s.raftLog.raiseWatermark() // maintenanceLoop reports failures
	return nil
}

// Get returns the value of key, or an empty slice if it does not exist.
func (t *Stable) Get(key []byte) ([]byte, error) {
	v, err := t.s.get(stableKey(key))
	if v == nil {
		v = []byte{}
	}
	return v, err
}

// SetUint64 is like Set, for an integer.
func (t *Stable) SetUint64(key []byte, value uint64) error {
	return t.Set(key, encodeUint64(value))
}

// GetUint64 returns the integer stored under key, or 0 if it does not exist.
func (t *Stable) GetUint64(key []byte) (uint64, error) {
	v, err := t.Get(key)
	if err != nil || len(v) == 0 {
		return 0, err
	}
	if len(v) != 8 {
		return 0, t.s.damaged(fmt.Sprintf("raft key %s has %d bytes, expected 8", key, len(v)))
	}
	return binary.BigEndian.Uint64(v), nil
}

func encodeUint64(v uint64) []byte {
	return binary.BigEndian.AppendUint64(nil, v)
}

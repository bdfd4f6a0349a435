package store

import (
	"slices"
	"sync"

	badger "github.com/dgraph-io/badger/v4"
)

// Local stores small values that belong to this node. They are neither replicated nor included in snapshots.
type Local struct {
	s *Store

	mu       sync.Mutex
	inMemory map[string][]byte // replaces the database if Options.LocalOnly is set
}

// Get returns the value of name, or nil if it does not exist.
func (l *Local) Get(name string) ([]byte, error) {
	if l.s.opt.LocalOnly {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.inMemory[name], nil
	}
	return l.s.get(localKey(name))
}

// Put stores value under name, or deletes name if value is nil. With Options.Fsync the change is on disk when Put
// returns nil.
func (l *Local) Put(name string, value []byte) error {
	if l.s.opt.LocalOnly {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.inMemory == nil {
			l.inMemory = map[string][]byte{}
		}
		l.inMemory[name] = slices.Clone(value)
		return nil
	}
	if err := l.s.checkSpace(); err != nil {
		return err
	}
	return l.s.update(func(txn *badger.Txn) error { return setOrDelete(txn, localKey(name), value) })
}

func putLocal(txn *badger.Txn, values map[string][]byte) error {
	for name, value := range values {
		if err := setOrDelete(txn, localKey(name), value); err != nil {
			return err
		}
	}
	return nil
}

func setOrDelete(txn *badger.Txn, key, value []byte) error {
	if value == nil {
		return txn.Delete(key)
	}
	return txn.Set(key, value)
}

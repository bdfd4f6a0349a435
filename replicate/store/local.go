package store

import (
	"slices"
	"sync"
	"sync/atomic"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

// Local keeps this node's own small keys: never replicated, never in a snapshot.
type Local struct {
	s *Store

	written atomic.Int64 // bytes

	mu   sync.Mutex
	only map[string][]byte // all data, with Options.LocalOnly
}

// Get gives the value of name, nil if there is none.
func (l *Local) Get(name string) ([]byte, error) {
	if l.s.opt.LocalOnly {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.only[name], nil
	}
	return l.s.get(localKey(name))
}

// Put keeps value under name; nil removes it. It is on disk when Put returns.
func (l *Local) Put(name string, value []byte) error {
	if l.s.opt.LocalOnly {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.only == nil {
			l.only = map[string][]byte{}
		}
		l.only[name] = slices.Clone(value)
		return nil
	}
	if err := l.s.checkSpace(); err != nil {
		return err
	}
	if l.written.Add(int64(len(value))) > badgerdb.MemTableBytes { // many uncompacted tables keep writers waiting forever
		if err := l.s.Wake(); err != nil {
			return err
		}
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

package store

import (
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

// A compaction must block while the disk is full. Otherwise badger would die of SIGBUS or drop the records.
func TestCompactionWaitsForDiskSpace(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		open := func() *Store {
			s, err := Open(Options{Dir: dir})
			if err != nil {
				t.Fatal(err)
			}
			return s
		}
		keys := 0
		for ; keys < badgerdb.LevelZeroTables+1; keys++ { // each Close writes a table
			s := open()
			if err := s.Stable().SetUint64(fmt.Append(nil, keys), 1); err != nil {
				t.Fatal(err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
		s := open()
		check := func(when string) {
			for key := range keys {
				if v, err := s.Stable().GetUint64(fmt.Append(nil, key)); v != 1 || err != nil {
					t.Errorf("%s: key %d is %d, %v", when, key, v, err)
				}
			}
		}
		freed := make(chan struct{})
		err := badgerdb.Preallocate(s.dir.databasePath(), func(allocate func() error) error {
			return s.dir.guard.retryAllocate(func() error {
				select {
				case <-freed:
					return allocate()
				default:
					return syscall.ENOSPC
				}
			})
		})
		if err != nil {
			t.Fatal(err)
		}
		compacted := make(chan error, 1)
		go func() { compacted <- s.db.Flatten(1) }()
		synctest.Wait()
		if len(compacted) > 0 {
			t.Error("the compaction did not wait for space")
		}
		check("while it waits")
		close(freed)
		if err := <-compacted; err != nil {
			t.Error(err)
		}
		check("compacted")
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

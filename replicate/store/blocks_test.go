//go:build linux

package store

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
)

// unsupported skips a test whose prerequisite this machine lacks. In CI it fails the test instead.
func unsupported(t *testing.T, why string) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatal(why)
	}
	t.Skip(why)
}

func TestBadgersFilesHaveBlocksBeforeTheyAreWritten(t *testing.T) {
	dir := t.TempDir()
	probe, err := os.Create(filepath.Join(dir, "probe"))
	if err != nil {
		t.Fatal(err)
	}
	defer probe.Close()
	if err := allocate(probe, 1); err != nil {
		unsupported(t, "the filesystem cannot preallocate blocks: "+err.Error())
	}
	here := filepath.Join(t.TempDir(), "here")
	if err := os.Symlink(dir, here); err != nil {
		t.Fatal(err)
	}
	t.Chdir(here) // a relative directory, and a path that is not the one that the kernel shows
	openTest(t, ".")
	logs, err := filepath.Glob(filepath.Join(dir, databaseName, "*"+walSuffix))
	if err != nil || len(logs) != 1 {
		t.Fatal(logs, err)
	}
	var st syscall.Stat_t
	if err := syscall.Stat(logs[0], &st); err != nil {
		t.Fatal(err)
	}
	if n := st.Blocks * 512; n < logBlocks {
		t.Errorf("a new write-ahead log has %d bytes on disk, want %d: has golang.org/x/sys changed?", n, logBlocks)
	}
}

// A table without space waits. Otherwise badger would die of a SIGBUS, or drop the data it was about to write.
func TestACompactionWithoutSpaceLosesNothing(t *testing.T) {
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
		for ; keys < levelZeroTables+1; keys++ { // each stop makes a table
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
		database, err := filepath.EvalSymlinks(filepath.Join(dir, databaseName))
		if err != nil {
			t.Fatal(err)
		}
		full := fullDisk{s.files.guard, make(chan struct{})}
		guards.Store(database, full)
		compacted := make(chan error, 1)
		go func() { compacted <- s.db.Flatten(1) }()
		synctest.Wait()
		if len(compacted) > 0 {
			t.Error("it has not waited")
		}
		check("while it waits")
		close(full.freed)
		if err := <-compacted; err != nil {
			t.Error(err)
		}
		check("compacted")
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// fullDisk has no blocks until some are freed.
type fullDisk struct {
	*guard
	freed chan struct{}
}

func (d fullDisk) await(give func() error) error {
	return d.guard.await(func() error {
		select {
		case <-d.freed:
			return give()
		default:
			return syscall.ENOSPC
		}
	})
}

package badgerdb

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
)

// This test guards the patch of x/sys, so it never skips. It needs a temporary directory that supports fallocate.
func TestNewFilesArePreallocated(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	t.Chdir(link) // the database's path is relative, and differs from the one that the kernel reports
	var calls atomic.Int64
	err := Preallocate("db", func(allocate func() error) error {
		calls.Add(1)
		return allocate()
	})
	if err != nil {
		t.Fatal(err)
	}
	openTest(t, Config{Dir: "db"})
	if calls.Load() == 0 {
		t.Fatal("the mmap hook did not run: check that mapper still matches golang.org/x/sys/unix")
	}
	logs, err := filepath.Glob(filepath.Join(dir, "db", "*"+WALSuffix))
	if err != nil || len(logs) != 1 {
		t.Fatal(logs, err)
	}
	var st syscall.Stat_t
	if err := syscall.Stat(logs[0], &st); err != nil {
		t.Fatal(err)
	}
	if n := st.Blocks * 512; n < walPreallocBytes {
		t.Errorf("a new write-ahead log has %d bytes on disk, want %d: does TMPDIR support fallocate?", n, walPreallocBytes)
	}
}

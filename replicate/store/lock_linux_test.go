package store

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// dupDescriptors holds a duplicate of each file descriptor under dir until the test ends, as a child process does
// between fork and exec.
func dupDescriptors(t *testing.T, dir string) {
	t.Helper()
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		t.Fatal(err)
	}
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	copies := 0
	for _, e := range open {
		if name, err := os.Readlink("/proc/self/fd/" + e.Name()); err != nil || !strings.HasPrefix(name, dir+"/") {
			continue
		}
		fd, _ := strconv.Atoi(e.Name())
		if second, err := syscall.Dup(fd); err == nil {
			copies++
			t.Cleanup(func() { syscall.Close(second) })
		}
	}
	if copies == 0 {
		t.Fatalf("no file is open in %s", dir)
	}
}

func TestReopenSucceedsDuringFork(t *testing.T) {
	r := openTest(t, t.TempDir())
	id := r.ID()
	dupDescriptors(t, r.opt.Dir)
	r.close()
	if r.open(); r.ID() != id {
		t.Errorf("the id is %s, and was %s", r.ID(), id)
	}
}

func TestAbandonedDatabaseStaysLocked(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	s.abandon(ErrNoSpace)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(Options{Dir: dir}); !errors.As(err, new(*LockedError)) {
		t.Errorf("opening it again: %v", err)
	}
}

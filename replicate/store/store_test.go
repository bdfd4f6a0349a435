package store

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"
	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

// testStore is a Store that a test can close and reopen.
type testStore struct {
	*Store
	t   *testing.T
	opt Options
}

func openTest(t *testing.T, dir string) *testStore {
	t.Helper()
	return openWith(t, Options{Dir: dir, Fsync: true})
}

// openWithoutJournal returns a store that writes raft log entries directly to the database.
func openWithoutJournal(t *testing.T, dir string) *testStore {
	t.Helper()
	return openWith(t, Options{Dir: dir, Fsync: true, journalSize: -1})
}

func openWith(t *testing.T, opt Options) *testStore {
	t.Helper()
	r := &testStore{t: t, opt: opt}
	r.open()
	t.Cleanup(func() {
		if r.Store != nil {
			r.Store.Close()
		}
	})
	return r
}

func (r *testStore) open() {
	r.t.Helper()
	s, err := Open(r.opt)
	if err != nil {
		r.t.Fatal(err)
	}
	r.Store = s
}

func (r *testStore) close() {
	r.t.Helper()
	if err := r.Store.Close(); err != nil {
		r.t.Fatal(err)
	}
	r.Store = nil
}

func (r *testStore) reopen() {
	r.t.Helper()
	r.close()
	r.open()
}

// openFails expects Open to fail and returns its error.
func (r *testStore) openFails() error {
	r.t.Helper()
	s, err := Open(r.opt)
	if err == nil {
		s.Close()
		r.t.Fatal("Open succeeded")
	}
	return err
}

func entries(term uint64, from, to uint64, size int) []*raft.Log {
	var logs []*raft.Log
	for i := from; i <= to; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: term, Data: bytes.Repeat([]byte{byte(i)}, size)})
	}
	return logs
}

func (r *testStore) mustStore(logs []*raft.Log) {
	r.t.Helper()
	if err := r.RaftLog().StoreLogs(logs); err != nil {
		r.t.Fatal(err)
	}
	if err := r.openJournal(); err != nil { // as maintenanceLoop does within a second
		r.t.Fatal(err)
	}
}

func (r *testStore) wantEnds(first, last uint64) {
	r.t.Helper()
	f, _ := r.RaftLog().FirstIndex()
	l, _ := r.RaftLog().LastIndex()
	if f != first || l != last {
		r.t.Fatalf("raft's log goes from %d to %d, want %d to %d", f, l, first, last)
	}
}

// tamper modifies the database of a closed store directly.
func tamper(t *testing.T, dir string, change func(*badger.Txn) error) {
	t.Helper()
	db, err := badger.Open(badger.DefaultOptions(filepath.Join(dir, databaseName)).WithLogger(nil).WithCompression(options.None).
		WithMemTableSize(badgerdb.MemTableBytes).WithValueLogFileSize(1 << 20))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(db.Update(change), db.Close()); err != nil {
		t.Fatal(err)
	}
}

func wantDamaged(t *testing.T, err error, text string) {
	t.Helper()
	var damaged *DamagedError
	if !errors.As(err, &damaged) || !strings.Contains(err.Error(), text) {
		t.Fatalf("%v: not a DamagedError with %q", err, text)
	}
}

func TestOpenRejectsLockedDirectory(t *testing.T) {
	r := openTest(t, t.TempDir())
	err := r.openFails()
	var locked *LockedError
	if !errors.As(err, &locked) || locked.Holder != fmt.Sprint(os.Getpid()) || !strings.Contains(err.Error(), r.opt.Dir) {
		t.Fatal(err)
	}
	r.close()
	r.open() // a leftover lock file is harmless
}

func TestOpenRejectsNewerFormat(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.close()
	name := filepath.Join(r.opt.Dir, FormatName)
	if err := os.WriteFile(name, []byte("offset-sidecar store 3\nmore that we do not know\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	err := r.openFails()
	var newer *NewerFormatError
	if !errors.As(err, &newer) {
		// The number is on the first line; a newer version may add lines below it.
		t.Fatal(err)
	}
	if newer.Version != 3 || !strings.Contains(err.Error(), r.opt.Dir) {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte("something else"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := r.openFails(); !strings.Contains(err.Error(), "cannot be read") {
		t.Fatal(err)
	}
}

func TestOpenErrorNamesUnwritableDirectory(t *testing.T) {
	// Permissions do not stop root, so use a path below a regular file, and /proc.
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r := &testStore{t: t, opt: Options{Dir: filepath.Join(file, "data")}}
	if err := r.openFails(); !strings.Contains(err.Error(), r.opt.Dir) || !strings.Contains(err.Error(), "choose another data directory") {
		t.Fatal(err)
	}
	r.opt.Dir = "/proc/offset-sidecar"
	if err := r.openFails(); !strings.Contains(err.Error(), r.opt.Dir) {
		t.Fatal(err)
	}
	if os.Getuid() != 0 {
		r.opt.Dir = t.TempDir()
		if err := os.Chmod(r.opt.Dir, 0o500); err != nil {
			t.Fatal(err)
		}
		if err := r.openFails(); !strings.Contains(err.Error(), "cannot be written") {
			t.Fatal(err)
		}
	}
}

func TestNodeIDChangesOnlyWithNewDatabase(t *testing.T) {
	r := openTest(t, t.TempDir())
	id := r.ID()
	if len(id) != 36 {
		t.Fatalf("id %q", id)
	}
	r.reopen()
	if r.ID() != id {
		t.Fatal("the id has changed")
	}
	r.close()
	for _, name := range []string{databaseName, watermarkName} {
		if err := os.RemoveAll(filepath.Join(r.opt.Dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	r.open()
	if r.ID() == id {
		t.Fatal("a node without its log kept its id: it could vote twice")
	}
}

func TestLocalKeysSurviveReopen(t *testing.T) {
	r := openTest(t, t.TempDir())
	if v, err := r.Local().Get("ports"); err != nil || v != nil {
		t.Fatal(v, err)
	}
	if err := r.Local().Put("ports", []byte("19093")); err != nil {
		t.Fatal(err)
	}
	r.reopen()
	if v, err := r.Local().Get("ports"); err != nil || string(v) != "19093" {
		t.Fatal(v, err)
	}
	if err := r.Local().Put("ports", nil); err != nil {
		t.Fatal(err)
	}
	if v, err := r.Local().Get("ports"); err != nil || v != nil {
		t.Fatal(v, err)
	}
}

func TestStableStoreSurvivesReopen(t *testing.T) {
	r := openTest(t, t.TempDir())
	st := r.Stable()
	if v, err := st.Get([]byte("x")); err != nil || v == nil || len(v) != 0 {
		t.Fatal(v, err)
	}
	if err := errors.Join(st.SetUint64(keyCurrentTerm, 7), st.Set([]byte("x"), []byte("y"))); err != nil {
		t.Fatal(err)
	}
	r.reopen()
	if v, err := r.Stable().GetUint64(keyCurrentTerm); err != nil || v != 7 {
		t.Fatal(v, err)
	}
	if v, err := r.Stable().Get([]byte("x")); err != nil || string(v) != "y" {
		t.Fatal(v, err)
	}
}

func TestBootstrapSucceedsOnlyOnce(t *testing.T) {
	r := openTest(t, t.TempDir())
	c := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}
	if err := r.Bootstrap(c, 5, nil); err != nil {
		t.Fatal(err)
	}
	if fresh, err := r.Fresh(); err != nil || fresh {
		t.Fatal(fresh, err)
	}
	if err := r.Bootstrap(c, 5, nil); err == nil {
		t.Fatal("bootstrapped twice")
	}
	if term, err := r.Stable().GetUint64(keyCurrentTerm); err != nil || term != 5 {
		t.Fatal(term, err)
	}
	r.wantEnds(1, 1)
}

func TestMissingDatabaseIsDamage(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.mustStore(entries(1, 1, 10, 10))
	r.close()
	if err := os.RemoveAll(filepath.Join(r.opt.Dir, databaseName)); err != nil {
		t.Fatal(err)
	}
	err := r.openFails()
	wantDamaged(t, err, "the database is missing, but 10 entries were acknowledged")
	if !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
}

// A crash after badger creates a log but before it sets the size leaves an empty file.
func TestEmptyLogFilesAreNotDamage(t *testing.T) {
	dir := t.TempDir()
	r := openTest(t, dir)
	r.mustStore(entries(1, 1, 10, 100))
	r.close()
	for _, name := range []string{"00099.mem", "000099.vlog"} {
		if err := os.WriteFile(filepath.Join(dir, databaseName, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r.open()
	r.wantEnds(1, 10)
	r.mustStore(entries(1, 11, 20, 100))
	r.reopen()
	r.wantEnds(1, 20)
}

func TestQuarantineStartsAsNewNode(t *testing.T) {
	r := openTest(t, t.TempDir())
	id := r.ID()
	r.mustStore(entries(1, 1, 10, 10))
	r.close()
	tamper(t, r.opt.Dir, func(txn *badger.Txn) error { return txn.Delete(raftLogKey(10)) })
	wantDamaged(t, r.openFails(), "the raft log ends at 9, but everything up to 10 was acknowledged")
	wantDamaged(t, r.openFails(), "the raft log ends at 9") // the failed Open changed nothing
	r.opt.Quarantine = true
	r.open()
	if r.ID() == id {
		t.Fatal("the id was kept")
	}
	r.wantEnds(0, 0)
	quarantined, _ := filepath.Glob(filepath.Join(r.opt.Dir, "quarantine-*", databaseName))
	if len(quarantined) != 1 {
		t.Fatalf("%v", quarantined)
	}
	r.reopen() // nothing is left to quarantine
	r.wantEnds(0, 0)
}

// A node that is not a replica keeps its local keys in memory.
func TestLocalOnlyKeepsKeysInMemory(t *testing.T) {
	s, err := Open(Options{LocalOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, value := range [][]byte{[]byte("1"), []byte("2"), nil} {
		if err := s.Local().Put("key", value); err != nil {
			t.Fatal(err)
		}
		if got, err := s.Local().Get("key"); err != nil || !bytes.Equal(got, value) || (got == nil) != (value == nil) {
			t.Errorf("%q became %q, %v", value, got, err)
		}
	}
	if fresh, err := s.Fresh(); !fresh || err != nil || s.ID() == "" {
		t.Errorf("fresh %v, %v, id %q", fresh, err, s.ID())
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// After a failure the sidecar keeps running without its store, and still calls it.
func TestCallsAfterCloseReturnErrClosing(t *testing.T) {
	r := openTest(t, t.TempDir())
	s := r.Store
	calls := map[string]func() error{
		"get":    func() error { _, err := s.Local().Get("key"); return err },
		"put":    func() error { return s.Local().Put("key", []byte("value")) },
		"latest": func() error { return s.Latest(func(Record) error { return nil }) },
		"read":   func() error { return s.Read(0, 0, func(Stored) bool { return true }) },
		"size":   func() error { s.Size(); return errors.Join(s.CheckFreeSpace(0), ErrClosing) },
		"full":   func() error { _, _ = s.Full(), s.HasHeadroom(); return ErrClosing },
	}
	var others sync.WaitGroup
	for what, call := range calls { // concurrently with Close
		others.Go(func() {
			err := call()
			for err == nil {
				err = call()
			}
			if !errors.Is(err, ErrClosing) {
				t.Errorf("%s: %v", what, err)
			}
		})
	}
	r.close()
	others.Wait()
	for what, call := range calls {
		if err := call(); !errors.Is(err, ErrClosing) {
			t.Errorf("%s after Close: %v", what, err)
		}
	}
}

// A database that cannot be closed keeps writing, so callers must be told not to move its files.
func TestCloseAbandonsDatabaseOnFullDisk(t *testing.T) {
	for free, abandoned := range map[int64]bool{enoughToOpen: false, openCloseBytes - 1: true} {
		var now atomic.Int64
		now.Store(enoughToOpen)
		s, err := Open(Options{Dir: t.TempDir(), MinFree: 1 << 20, Space: func(string) (int64, int64, error) { return now.Load(), 10 << 30, nil }})
		if err != nil {
			t.Fatal(err)
		}
		now.Store(free)
		if err := s.Close(); err != nil || s.Abandoned() != abandoned {
			t.Errorf("with %d bytes: abandoned %v, %v", free, s.Abandoned(), err)
		}
	}
}

const enoughToOpen = 30 << 20

func TestIdleStoreStopsCompactorsUntilItHasANewTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openTest(t, "")
		r.apply(rec(0, "key", "a light load makes no table"))
		time.Sleep((badgerdb.IdleChecks + 1) * maintenanceInterval)
		if !r.dbCompactors.Stopped() {
			t.Fatal("the compactors of an idle store still run")
		}

		// These writes bypass BeforeWrite, and so only the maintenance loop can notice their table.
		value := make([]byte, 512<<10)
		for n := range 2 * badgerdb.MemTableBytes / len(value) {
			if err := r.db.Update(func(txn *badger.Txn) error { return txn.Set(localKey(fmt.Sprint(n)), value) }); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * maintenanceInterval)
		if r.dbCompactors.Stopped() {
			t.Error("the compactors are still stopped after a new table")
		}
	})
}

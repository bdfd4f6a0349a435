package store

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

// The damage tests apply each kind of corruption to each file, after a clean shutdown and after a crash. Open must
// succeed with exactly the acknowledged data, or report the damage and change nothing. In that case Quarantine must
// produce a new, empty node.

// expectedState is the content of a store after populate.
type expectedState struct {
	id      string
	last    uint64
	latest  map[string]string
	applied uint64
	vote    uint64
}

const entrySize = 1 << 10

// populate creates several tables, a write-ahead log, an unflushed tail, and a raft log whose prefix has been deleted.
func populate(t *testing.T, r *testStore) *expectedState {
	t.Helper()
	r.mustStore([]*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(testConfiguration)}})
	if err := r.Configuration(1, 1, raft.EncodeConfiguration(testConfiguration)); err != nil {
		t.Fatal(err)
	}
	index := uint64(1)
	for round := range 6 {
		for range 8 {
			logs := entries(1, index+1, index+40, entrySize)
			r.mustStore(logs)
			for range 40 {
				index++
				applyEntry(t, r, index)
			}
		}
		if round < 5 {
			r.flushAll()
		}
		if round == 2 {
			if err := r.RaftLog().DeleteRange(1, 200); err != nil {
				t.Fatal(err)
			}
			r.reopen()
		}
	}
	if err := r.Stable().SetUint64([]byte("LastVoteTerm"), 77); err != nil {
		t.Fatal(err)
	}
	// Badger flushes full memtables in the background. A copy taken during a flush is not a valid crash state.
	wait.For(t, "a quiet database", func() bool {
		logs, err := filepath.Glob(filepath.Join(r.opt.Dir, databaseName, "*"+badgerdb.WALSuffix))
		return err == nil && len(logs) == 1
	})
	now, err := badgerdb.ReadManifestMark(r.dir.databasePath())
	if err == nil {
		err = r.raftLog.recordManifest(now) // as maintenanceLoop does after two ticks
	}
	if err != nil {
		t.Fatal(err)
	}
	return &expectedState{id: r.ID(), last: index, latest: r.latest(), applied: r.State().Index, vote: 77}
}

func applyEntry(t *testing.T, r *testStore, index uint64) {
	t.Helper()
	n := fmt.Sprint(index)
	if err := r.Append(
		index,
		1,
		1,
		index+1,
		time.Now(),
		[]Record{rec(int32(index%5), "k"+fmt.Sprint(index%700), n), rec(-1, "s"+fmt.Sprint(index%9), n)},
	); err != nil {
		t.Fatal(err)
	}
}

// check returns an error if the open store lacks any of the expected state.
func (w *expectedState) check(t *testing.T, r *testStore) error {
	t.Helper()
	if r.ID() != w.id {
		return errors.New("node ID changed")
	}
	if _, last := r.RaftLog().bounds(); last != w.last {
		return fmt.Errorf("raft's log ends at %d, want %d", last, w.last)
	}
	if v, err := r.Stable().GetUint64([]byte("LastVoteTerm")); err != nil || v != w.vote {
		return fmt.Errorf("the vote is %d: %v", v, err)
	}
	for index := r.State().Index + 1; index <= w.last; index++ {
		var e raft.Log
		if err := r.RaftLog().GetLog(index, &e); err != nil || !bytes.Equal(e.Data, entries(1, index, index, entrySize)[0].Data) {
			return fmt.Errorf("entry %d: %v", index, err)
		}
		applyEntry(t, r, index)
	}
	if got := r.latest(); !maps.Equal(got, w.latest) {
		return fmt.Errorf("%d keys, want %d", len(got), len(w.latest))
	}
	return nil
}

// copySparse copies a directory, and leaves holes for pages of zeros. An open store creates and removes files in the
// background, so it starts over if the list of files has changed meanwhile.
func copySparse(t *testing.T, from, to string) {
	t.Helper()
	list := func() (paths []string) {
		_ = filepath.WalkDir(from, func(path string, _ fs.DirEntry, err error) error {
			paths = append(paths, path)
			return err
		})
		return paths
	}
	wait.NoError(t, func() error {
		before := list()
		err := tryCopy(from, to)
		if err == nil && slices.Equal(before, list()) {
			return nil
		}
		return errors.Join(errors.New("the copy is incomplete"), err, os.RemoveAll(to))
	})
}

// tryCopy is like copySparse but returns errors, for example when a file is deleted during the copy.
func tryCopy(from, to string) error {
	return filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel(from, path)
		if e.IsDir() {
			return os.MkdirAll(filepath.Join(to, rel), 0o700)
		}
		if e.Name() == ballastName {
			return nil
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		out, err := os.Create(filepath.Join(to, rel))
		if err != nil {
			return err
		}
		err = out.Truncate(int64(len(b)))
		for at := 0; at < len(b) && err == nil; at += 4096 {
			if page := b[at:min(at+4096, len(b))]; bytes.Count(page, []byte{0}) < len(page) {
				_, err = out.WriteAt(page, int64(at))
			}
		}
		return errors.Join(err, out.Close())
	})
}

// readTree returns the contents of every file under dir, except the lock file, which holds a process ID.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == lockName {
			return err
		}
		b, err := os.ReadFile(path)
		all[path] = string(trimZeros(b))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// trimZeros returns b without its trailing zeros, of which a preallocated file has megabytes.
func trimZeros(b []byte) []byte {
	for page := make([]byte, 4096); bytes.HasSuffix(b, page); {
		b = b[:len(b)-len(page)]
	}
	return bytes.TrimRight(b, "\x00")
}

// corruptions are the ways to damage a file. Its first used bytes have content.
var corruptions = map[string]func(b []byte, used int, rnd *rand.Rand) []byte{
	"one bit flipped": func(b []byte, used int, rnd *rand.Rand) []byte {
		b[rnd.IntN(used)] ^= 1 << rnd.IntN(8)
		return b
	},
	"a page of zeroes": func(b []byte, used int, rnd *rand.Rand) []byte {
		at := rnd.IntN(used) &^ 4095
		clear(b[at:min(at+4096, len(b))])
		return b
	},
	"cut short":       func(b []byte, used int, rnd *rand.Rand) []byte { return b[:rnd.IntN(used)] },
	"cut by one byte": func(b []byte, used int, _ *rand.Rand) []byte { return b[:used-1] },
	"cut to nothing":  func([]byte, int, *rand.Rand) []byte { return nil },
	"full of other bytes": func(b []byte, used int, rnd *rand.Rand) []byte {
		for i := range used {
			b[i] = byte(rnd.Uint32())
		}
		return b
	},
}

var manifestPath = filepath.Join(databaseName, badgerdb.ManifestName)

// clearManifestMark removes the MANIFEST's size from the watermark.
func clearManifestMark(t *testing.T, dir string) {
	t.Helper()
	w, err := openWatermark(filepath.Join(dir, watermarkName))
	if err != nil {
		t.Fatal(err)
	}
	m := w.watermarkState
	m.manifest = badgerdb.ManifestMark{}
	if err := errors.Join(w.write(m, false), w.close()); err != nil {
		t.Fatal(err)
	}
}

// recreatedFiles hold no data, so damage to them must not prevent Open.
var recreatedFiles = []string{badger.KeyRegistryFileName, "DISCARD", lockName, watermarkName}

var errRefused = errors.New("refused")

func listFiles(t *testing.T, dir string) (names []string) {
	t.Helper()
	for path := range readTree(t, dir) {
		rel, _ := filepath.Rel(dir, path)
		names = append(names, rel)
	}
	slices.Sort(names)
	return append(names, lockName)
}

// damageOnce corrupts a copy of image and opens it. It returns nil if the data is complete, and an error that wraps
// errRefused if Open correctly reported damage.
func damageOnce(t *testing.T, image string, want *expectedState, name string, corrupt func([]byte, int, *rand.Rand) []byte, rnd *rand.Rand) error {
	t.Helper()
	dir, err := os.MkdirTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	copySparse(t, image, dir)
	if corrupt != nil {
		path := filepath.Join(dir, name)
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		used := max(len(trimZeros(b)), 1)
		if len(b) == 0 {
			b = []byte{0}
		}
		if err := os.WriteFile(path, corrupt(b, used, rnd), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	before := readTree(t, dir)
	r := &testStore{t: t, opt: Options{Dir: dir, Fsync: true}}
	if r.Store, err = Open(r.opt); err == nil {
		return errors.Join(want.check(t, r), r.Store.Close())
	}
	var damaged *DamagedError
	var newer *NewerFormatError
	if errors.As(err, &newer) && name == FormatName {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	if !errors.As(err, &damaged) || !strings.Contains(err.Error(), dir) {
		return fmt.Errorf("want a DamagedError that names the directory: %w", err)
	}
	if strings.Contains(err.Error(), "file "+databaseName) && !maps.Equal(before, readTree(t, dir)) {
		return fmt.Errorf("Open failed but modified files: %w", err)
	}
	r.opt.Quarantine = true
	s, qerr := Open(r.opt)
	if qerr != nil {
		return fmt.Errorf("Open failed with Quarantine too: %w", qerr)
	}
	defer s.Close()
	if _, last := s.RaftLog().bounds(); last != 0 || s.ID() == want.id {
		return errors.New("not a new, empty node")
	}
	return fmt.Errorf("%w: %w", errRefused, err)
}

// With --fsync never, a power loss during a flush can leave the new table without its MANIFEST record or its
// write-ahead log. A node with peers quarantines the directory. Otherwise each error names a file to delete, after
// which the store opens in an older state.
func TestPowerLossWithoutFsyncIsRecoverable(t *testing.T) {
	dir := t.TempDir()
	r := openTest(t, dir)
	want := populate(t, r)
	before, cut := t.TempDir(), t.TempDir()
	copySparse(t, dir, before)
	r.close() // flushes the memtable
	copySparse(t, dir, cut)
	for _, name := range listFiles(t, before) {
		b, err := os.ReadFile(filepath.Join(before, name))
		if err != nil {
			t.Fatal(err)
		}
		switch {
		case filepath.Ext(name) == badgerdb.WALSuffix:
			clear(b)
		case name != manifestPath:
			continue
		}
		if err := os.WriteFile(filepath.Join(cut, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	clearManifestMark(t, cut) // not recorded yet at the time of the power loss
	copied := t.TempDir()
	copySparse(t, cut, copied)
	if s, err := Open(Options{Dir: copied, Quarantine: true}); err != nil {
		t.Errorf("not quarantined: %v", err)
	} else if err := s.Close(); err != nil {
		t.Error(err)
	}
	s, err := Open(Options{Dir: cut})
	said := regexp.MustCompile(`lose the writes after it, delete ([^ ;]+);`)
	for refusals := 0; err != nil; refusals++ {
		name := said.FindStringSubmatch(err.Error())
		if name == nil || refusals == 5 {
			t.Fatalf("the error suggests no fix: %v", err)
		}
		if err := os.Remove(filepath.Join(cut, name[1])); err != nil {
			t.Fatal(err)
		}
		s, err = Open(Options{Dir: cut})
	}
	defer s.Close()
	_, last := s.RaftLog().bounds()
	applied := s.State().Index
	if last > want.last || applied > last || applied == 0 {
		t.Errorf("applied up to %d, raft's log to %d of %d", applied, last, want.last)
	}
	for index := applied + 1; index <= last; index++ {
		var e raft.Log
		if err := s.RaftLog().GetLog(index, &e); err != nil {
			t.Error(err)
		}
	}
}

func countTables(t *testing.T, dir string) int {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, databaseName, "*"+badgerdb.TableSuffix))
	if err != nil {
		t.Fatal(err)
	}
	return len(names)
}

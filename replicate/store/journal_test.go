package store

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// openWithJournal returns a store with one entry and journal files of the given size, or the default size if it is 0.
func openWithJournal(t *testing.T, size int) *testStore {
	t.Helper()
	r := openWith(t, Options{Dir: t.TempDir(), Fsync: true, journalSize: size})
	r.mustStore(entries(1, 1, 1, 10))
	return r
}

// openCrashCopy opens a copy of r's directory, as after a crash. It retries if a badger compaction made the copy
// inconsistent.
func openCrashCopy(t *testing.T, r *testStore) *testStore {
	t.Helper()
	c := &testStore{t: t, opt: r.opt}
	wait.For(t, "a consistent copy", func() bool {
		c.opt.Dir = t.TempDir()
		err := tryCopy(r.opt.Dir, c.opt.Dir)
		if errors.Is(err, fs.ErrNotExist) {
			return false
		}
		if err != nil {
			t.Fatal(err)
		}
		if c.Store, err = Open(c.opt); err != nil && !strings.Contains(err.Error(), "file "+databaseName) {
			t.Fatal(err)
		}
		return err == nil
	})
	t.Cleanup(func() { c.Store.Close() })
	return c
}

func readFormat(t *testing.T, dir string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, FormatName))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestCloseRemovesJournal(t *testing.T) {
	r := openWithJournal(t, 0)
	r.mustStore(entries(1, 2, 50, 10))
	if got := readFormat(t, r.opt.Dir); got != "offset-sidecar store 2\n" {
		t.Errorf("open: %q", got)
	}
	killed := t.TempDir()
	copyDir(t, r.opt.Dir, killed)
	r.close()
	again := openTest(t, killed)
	again.wantEnds(1, 50)
	again.close() // before it creates a new journal
	for _, dir := range []string{r.opt.Dir, killed} {
		if _, err := os.Stat(filepath.Join(dir, journalName)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%v", err)
		}
	}
}

// Applies random raft operations to a log with a small journal and to a model, and occasionally opens a crash copy.
func TestRaftLogWithJournalMatchesModel(t *testing.T) {
	seed := testseed.One(t, testseed.Random())
	rnd := rand.New(rand.NewPCG(seed, 0))
	r := openWithJournal(t, 8<<10)
	terms := []uint64{0, 1} // by index
	first, applied := uint64(1), uint64(0)
	same := func(s *testStore, front uint64) {
		t.Helper()
		last := uint64(len(terms) - 1)
		if from, to := s.RaftLog().bounds(); to != last || from > first || from < front {
			t.Fatalf("entries %d to %d, want %d to %d", from, to, first, last)
		}
		for i := first; i <= last; i++ {
			var got raft.Log
			if err := s.RaftLog().GetLog(i, &got); err != nil || got.Term != terms[i] || got.Index != i {
				t.Fatalf("entry %d: %+v, %v", i, got, err)
			}
		}
	}
	for step := range uint64(160) {
		last := uint64(len(terms) - 1)
		switch op := rnd.IntN(20); {
		case op < 14:
			logs := entries(step+2, last+1, last+1+rnd.Uint64N(12), rnd.IntN(1200)) // some are larger than a file
			r.mustStore(logs)
			for range logs {
				terms = append(terms, step+2)
			}
		case op < 16 && last > applied+1:
			from := applied + 2 + rnd.Uint64N(last-applied-1)
			if err := r.RaftLog().DeleteRange(from, last); err != nil {
				t.Fatal(err)
			}
			terms = terms[:from]
		case op < 18 && last > applied:
			for ; applied < last-1; applied++ {
				if err := r.Append(applied+1, 1, 1, applied+2, time.Now(), []Record{rec(0, "k", fmt.Sprint(applied))}); err != nil {
					t.Fatal(err)
				}
			}
			r.flushAll()
			if to := max(first, applied-min(applied, rnd.Uint64N(30))); to < last {
				if err := r.RaftLog().DeleteRange(first, to); err != nil {
					t.Fatal(err)
				}
				first = to + 1
			}
		case op == 18:
			same(openCrashCopy(t, r), 1)
		case op == 19 && step%4 == 0:
			r.reopen()
		}
		if step%10 == 0 {
			r.raftLog.mu.Lock()
			r.raftLog.cache.clear()
			r.raftLog.mu.Unlock()
			same(r, first)
		}
	}
	if _, size := r.RaftLog().Size(); size <= 0 {
		t.Fatalf("%d bytes in %d entries", size, uint64(len(terms))-first)
	}
}

// A journal that lost its end must not pass for a shorter log.
func TestTruncatedJournalIsDamage(t *testing.T) {
	r := openWithJournal(t, 16<<10)
	for i := uint64(2); i <= 100; i++ {
		r.mustStore(entries(1, i, i, 200))
	}
	j := r.RaftLog().journal.Load()
	wait.For(t, "the full file's entries in the database", func() bool {
		first, ok := j.firstIndex()
		return ok && first == j.files[0].firstIndex
	})
	image := t.TempDir()
	copySparse(t, r.opt.Dir, image)
	name := filepath.Join(journalName, filepath.Base(j.files[0].file.Name()))
	b, err := os.ReadFile(filepath.Join(image, name))
	if err != nil {
		t.Fatal(err)
	}
	b[journalHeaderBytes+600] ^= 1
	if err := os.WriteFile(filepath.Join(image, name), b, 0o600); err != nil {
		t.Fatal(err)
	}
	damaged := &testStore{t: t, opt: Options{Dir: image, Fsync: true}}
	wantDamaged(t, damaged.openFails(), "file "+name+" ends at byte")
	if err := os.Remove(filepath.Join(image, watermarkName)); err != nil { // the fix that the error suggests
		t.Fatal(err)
	}
	damaged.open()
	defer damaged.Store.Close()
	if first, last := damaged.RaftLog().bounds(); first != 1 || last >= 100 || last < 50 {
		t.Fatalf("%d to %d", first, last)
	}
}

// If the second file cannot be created, the first one is deleted too.
func TestFailedJournalCreationCleansUp(t *testing.T) {
	r := openTest(t, t.TempDir())
	if err := os.MkdirAll(filepath.Join(r.opt.Dir, journalName, "2"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := r.RaftLog().StoreLogs(entries(1, 1, 5, 10)); err != nil {
		t.Fatal(err)
	}
	if err := r.openJournal(); err == nil {
		t.Fatal("openJournal succeeded although its file is a directory")
	}
	if _, err := os.Stat(filepath.Join(r.opt.Dir, journalName)); !errors.Is(err, fs.ErrNotExist) ||
		readFormat(t, r.opt.Dir) != "offset-sidecar store 1\n" {
		t.Fatal(err)
	}
	r.mustStore(entries(1, 6, 9, 10))
	r.wantEnds(1, 9)
}

// After a fatal error the stable store drops term updates, so no entries may be written either.
func TestJournalRejectsAppendsAfterFatalError(t *testing.T) {
	r := openWithJournal(t, 0)
	r.fatal(errors.New("the disk is gone"))
	if err := r.RaftLog().StoreLogs(entries(1, 2, 2, 10)); !errors.Is(err, r.Err()) {
		t.Fatalf("a failed store accepted an entry: %v", err)
	}
	r.wantEnds(1, 1)
}

// writeJournal copies r's directory and writes one journal file for each index in first, with four entries starting at
// that index.
func writeJournal(t *testing.T, r *testStore, first ...uint64) (dir string) {
	t.Helper()
	dir = t.TempDir()
	copyDir(t, r.opt.Dir, dir)
	id := r.RaftLog().journal.Load().id
	for i, first := range first {
		f := &journalFile{}
		f.setGeneration(id, uint64(i+1))
		b := f.header(id)
		for _, e := range entries(1, first, first+3, 10) {
			b = f.appendEntry(b, e.Index, encodeLog(e))
		}
		if err := os.WriteFile(filepath.Join(dir, journalName, fmt.Sprint(i+1)), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// opensWithout deletes the files that the error suggested, and checks that the store then opens with a log up to last.
func opensWithout(t *testing.T, damaged *testStore, last uint64, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.RemoveAll(filepath.Join(damaged.opt.Dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	damaged.open()
	defer damaged.Store.Close()
	damaged.wantEnds(1, last)
}

// Neither file has been checkpointed, and the end of the first one is lost.
func TestGapInJournalIsDamage(t *testing.T) {
	damaged := &testStore{t: t, opt: Options{Dir: writeJournal(t, openWithJournal(t, 0), 2, 8), Fsync: true}}
	second := filepath.Join(journalName, "2")
	wantDamaged(t, damaged.openFails(), "with raft log entry 5, but "+second+" starts at entry 8")
	opensWithout(t, damaged, 5, second, watermarkName)
}

// If the older file is unreadable, the newer one must not be used, because it does not follow the database's log.
func TestMissingJournalFileIsDamage(t *testing.T) {
	r := openWithJournal(t, 0)
	damaged := &testStore{t: t, opt: Options{Dir: writeJournal(t, r, 2, 6), Fsync: true}}
	name := filepath.Join(damaged.opt.Dir, journalName, "1")
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	flip := func() {
		b[20] ^= 1
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	flip()
	wantDamaged(t, damaged.openFails(), "the journal file before "+filepath.Join(journalName, "2"))
	wantDamaged(t, damaged.openFails(), "(if present) "+journalName+" out of the directory") // otherwise the next start deletes it
	flip()                                                                                   // the failed opens changed nothing
	opensWithout(t, damaged, 9)
	damaged.opt.Dir = writeJournal(t, r, 2, 6)
	if err := os.Remove(filepath.Join(damaged.opt.Dir, journalName, "1")); err != nil {
		t.Fatal(err)
	}
	wantDamaged(t, damaged.openFails(), "delete "+journalName+" and "+watermarkName)
	opensWithout(t, damaged, 1, journalName, watermarkName)
}

func TestDamagedJournalIsQuarantinedWithDatabase(t *testing.T) {
	r := openWith(t, Options{Dir: writeJournal(t, openWithJournal(t, 0), 2, 8), Fsync: true, Quarantine: true})
	if fresh, err := r.Fresh(); err != nil || !fresh || !r.Quarantined() {
		t.Fatalf("fresh %v, quarantined %v, %v", fresh, r.Quarantined(), err)
	}
	for _, name := range []string{databaseName, filepath.Join(journalName, "1"), filepath.Join(journalName, "2"), watermarkName, FormatName} {
		if found, _ := filepath.Glob(filepath.Join(r.opt.Dir, quarantinePrefix+"*", name)); len(found) != 1 {
			t.Errorf("%s: %q", name, found)
		}
	}
	r.mustStore(entries(1, 1, 1, 10))
	r.mustStore(entries(1, 2, 9, 10)) // goes to a new journal
	openCrashCopy(t, r).wantEnds(1, 9)
}

// A reused file still has entries of an earlier generation after the newest entry.
func TestJournalIgnoresEarlierGeneration(t *testing.T) {
	write := func(generation uint64, indices ...uint64) []byte {
		f := &journalFile{}
		f.setGeneration(7, generation)
		b := f.header(7)
		for _, i := range indices {
			b = f.appendEntry(b, i, []byte("value"))
		}
		return b
	}
	old, b := write(1, 1, 2, 3, 4), write(2, 1, 2)
	b = append(b, old[len(b):]...)
	if f := scanJournal(b, 7); len(f.entryEnds) != 2 || f.generation != 2 {
		t.Fatalf("%d entries of generation %d", len(f.entryEnds), f.generation)
	}
}

// Raft appends while a snapshot deletes the log's prefix and replication reads the rest.
func TestPrefixDeletionDuringAppends(t *testing.T) {
	const last = 3000
	r := openWithJournal(t, 8<<10)
	l := r.RaftLog()
	var appending sync.WaitGroup
	appending.Go(func() {
		for i := uint64(2); i <= last; i += 5 {
			if err := l.StoreLogs(entries(i, i, i+4, int(i%300))); err != nil {
				t.Error(err)
				return
			}
		}
	})
	first := uint64(1)
	for first < last-200 {
		wait.For(t, "entries to delete", func() bool { _, end := l.bounds(); return end > first+100 })
		_, to := l.bounds()
		to -= 50
		for i := first; i <= to; i++ {
			if err := r.Append(i, 1, 1, i+1, time.Now(), []Record{rec(0, "k", "v")}); err != nil {
				t.Fatal(err)
			}
		}
		r.flushAll()
		if err := l.DeleteRange(first, to); err != nil {
			t.Fatal(err)
		}
		first = to + 1
		for i := to - 1; i < to+50; i++ {
			var e raft.Log
			if err := l.GetLog(i, &e); i <= to && !errors.Is(err, raft.ErrLogNotFound) || i > to && (err != nil || e.Index != i) {
				t.Fatalf("entry %d of those from %d on: %+v, %v", i, first, e, err)
			}
		}
	}
	appending.Wait()
	r.wantEnds(first, last+1)
	_, size := l.Size()
	r.reopen()
	r.wantEnds(first, last+1)
	if _, again := r.RaftLog().Size(); size != again {
		t.Fatalf("%d bytes, then %d", size, again)
	}
}

// A replica restores a snapshot while its log, which ends below or above the snapshot, is in the journal. The process
// crashes at each step.
func TestRestoreOverJournalResumesAfterCrash(t *testing.T) {
	selected := tier.Sampler(6, 2)
	a := openPopulated(t, "")
	meta, stream := snapshotOf(t, a, a.State().Index)
	for _, last := range []uint64{50, meta.Index + 20} {
		b := openWithJournal(t, 64<<10)
		b.mustStore(entries(1, 2, last, 0))
		images := map[string]string{}
		b.Store.opt.testHook = func(point string) {
			if images[point] == "" {
				images[point] = t.TempDir()
				copySparse(t, b.opt.Dir, images[point])
			}
		}
		if err := install(t, b, meta, stream); err != nil {
			t.Fatal(err)
		}
		for _, point := range []string{"marked", "filling", "filled", "replaced", "reset"} {
			if !selected() {
				continue
			}
			c := openWith(t, Options{Dir: images[point], Fsync: true})
			if c.State().Index != meta.Index {
				t.Errorf("%s: applied %d, want %d", point, c.State().Index, meta.Index)
			}
			next := max(last, meta.Index) + 1
			if _, to := c.RaftLog().bounds(); last < meta.Index && to != 0 || last > meta.Index && to != last {
				t.Errorf("%s: the log ends at %d, of %d", point, to, last)
			}
			c.mustStore(entries(2, next, next, 10))
			c.reopen()
			if first, to := c.RaftLog().bounds(); first > next || to != next {
				t.Errorf("%s: %d to %d, want %d", point, first, to, next)
			}
		}
	}
}

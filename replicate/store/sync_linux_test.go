package store

import (
	"os"
	"strconv"
	"strings"
	"testing"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

func newestNumber(t *testing.T, s *Store) (newest int) {
	t.Helper()
	names, err := os.ReadDir(s.dir.databasePath())
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range names {
		newest = max(newest, walNumber(e.Name()))
	}
	return newest
}

// Badger deletes a write-ahead log once its memtable is flushed and no reader uses it. So an old log can outlive newer
// ones, and a crash leaves a gap in the numbers.
func TestWALKeptByReaderIsNotReportedAsGap(t *testing.T) {
	r := openWithoutJournal(t, t.TempDir())
	r.mustStore(entries(1, 1, 1, 10))
	txn := r.db.NewTransaction(false)
	defer txn.Discard()
	reader := txn.NewIterator(badger.DefaultIteratorOptions)
	defer reader.Close()
	numbers := func() (all []int) {
		files, err := os.ReadDir(r.dir.databasePath())
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			if n := walNumber(f.Name()); n > 0 {
				all = append(all, n)
			}
		}
		return all
	}
	last := uint64(1)
	wait.For(t, "a gap", func() bool {
		r.mustStore(entries(1, last+1, last+1, 900<<10))
		last++
		all := numbers()
		return all[len(all)-1]-all[0] >= len(all)
	})
	c := openCrashCopy(t, r)
	c.wantEnds(1, last)
	c.mustStore(entries(1, last+1, last+1, 10))
	wantSynced(t, c)
}

// Journal entries were durable, and must stay so when a start without Fsync moves them to the database.
func TestJournalReplayIsSyncedWithoutFsync(t *testing.T) {
	r := openWithJournal(t, 0)
	syncs := 0
	count := func(string) { syncs++ }
	plain := openWith(t, Options{Dir: t.TempDir(), testHook: count})
	plain.mustStore(entries(1, 1, 9, 10))
	r.mustStore(entries(1, 2, 9, 10))
	if syncs > 0 || plain.db.Opts().SyncWrites {
		t.Fatal("a store without Fsync syncs ordinary writes")
	}
	r.opt.Fsync, r.opt.testHook = false, count
	k := openCrashCopy(t, r)
	k.wantEnds(1, 9)
	if syncs == 0 {
		t.Fatal("the journal's entries were not synced")
	}
	wantSynced(t, k)
}

// walNumber returns the number in a log's name, 0 for other files.
func walNumber(name string) int {
	number, isLog := strings.CutSuffix(name, badgerdb.WALSuffix)
	if n, err := strconv.Atoi(number); isLog && err == nil {
		return n
	}
	return 0
}

// wantSynced fails unless the kernel reports every mapped page of r's write-ahead logs as clean. On tmpfs, where pages
// are never written back, it checks nothing.
func wantSynced(t *testing.T, r *testStore) {
	t.Helper()
	if isTmpfs(t, r.opt.Dir) {
		return
	}
	if mappedKiB(t, r.opt.Dir, badgerdb.WALSuffix, "Size:") == 0 {
		t.Fatal("no write-ahead log is mapped")
	}
	if dirty := mappedKiB(t, r.opt.Dir, badgerdb.WALSuffix, "Shared_Dirty:", "Private_Dirty:"); dirty > 0 {
		t.Fatalf("%d KiB of the write-ahead logs are not on disk", dirty)
	}
}

// Badger starts a new write-ahead log every 8 MiB, and deletes the old ones as it writes tables.
func TestCommitsAreSyncedAcrossWALRotations(t *testing.T) {
	r := openWithoutJournal(t, t.TempDir())
	if !r.db.Opts().SyncWrites {
		t.Fatal("SyncWrites is off")
	}
	for i := range uint64(64) {
		r.mustStore(entries(1, i+1, i+1, 512<<10))
		wantSynced(t, r)
	}
	if n := newestNumber(t, r.Store); n < 4 {
		t.Fatalf("32 MiB filled only %d logs", n)
	}
}

// The iterator keeps the first log from being deleted, so there are several logs to sync.
func TestSyncWALsSyncsEveryLog(t *testing.T) {
	r := openWith(t, Options{Dir: t.TempDir()})
	txn := r.db.NewTransaction(false)
	defer txn.Discard()
	reader := txn.NewIterator(badger.DefaultIteratorOptions)
	defer reader.Close()
	r.mustStore(entries(1, 1, 24, 512<<10))
	if err := badgerdb.SyncWALs(r.dir.databasePath()); err != nil {
		t.Fatal(err)
	}
	wantSynced(t, r)
}

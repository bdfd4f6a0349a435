package store

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
)

func TestRaftLogRoundTrip(t *testing.T) {
	r := openTest(t, t.TempDir())
	at := time.Unix(1700000000, 12345)
	want := &raft.Log{Index: 1, Term: 3, Type: raft.LogConfiguration, Data: []byte("data"), Extensions: []byte("ext"), AppendedAt: at}
	r.mustStore([]*raft.Log{want, {Index: 2, Term: 3}})
	r.reopen() // clears the cache
	var got raft.Log
	if err := r.RaftLog().GetLog(1, &got); err != nil {
		t.Fatal(err)
	}
	if got.Index != 1 || got.Term != 3 || got.Type != raft.LogConfiguration || string(got.Data) != "data" ||
		string(got.Extensions) != "ext" || !got.AppendedAt.Equal(at) {
		t.Fatalf("%+v", got)
	}
	if err := r.RaftLog().GetLog(2, &got); err != nil || len(got.Data) != 0 || got.Extensions != nil || !got.AppendedAt.IsZero() {
		t.Fatalf("%+v %v", got, err)
	}
	for _, index := range []uint64{0, 3} {
		if err := r.RaftLog().GetLog(index, &got); !errors.Is(err, raft.ErrLogNotFound) {
			t.Fatal(err)
		}
	}
}

// Applies random raft operations and occasional reopens to the log and to a model.
func TestRaftLogMatchesModel(t *testing.T) {
	seed := testseed.One(t, testseed.Random())
	rnd := rand.New(rand.NewPCG(seed, 0))
	r := openTest(t, t.TempDir())
	r.opt.Fsync = false
	model := map[uint64]uint64{}
	var first, last uint64 // both 0 if the log is empty
	next := uint64(1)
	// Open accepts a log with a deleted prefix only if that prefix was applied, and this test applies nothing. So a run
	// either reopens the store or deletes prefixes.
	reopens := rnd.IntN(2) == 0
	for step := range 300 {
		switch op := rnd.IntN(10); {
		case op < 6:
			logs := entries(uint64(step+1), next, next+rnd.Uint64N(20), rnd.IntN(300))
			r.mustStore(logs)
			for _, l := range logs {
				model[l.Index] = l.Term
			}
			if first == 0 {
				first = logs[0].Index
			}
			last = logs[len(logs)-1].Index
			next = last + 1
		case op < 8 && last > 0:
			cut := first + rnd.Uint64N(last-first+1)
			front := op == 6 && !reopens
			lo, hi := cut, last
			if front {
				lo, hi = first, cut
			}
			if err := r.RaftLog().DeleteRange(lo, hi); err != nil {
				t.Fatal(err)
			}
			for i := lo; i <= hi; i++ {
				delete(model, i)
			}
			if front {
				first = cut + 1
			} else {
				last, next = cut-1, cut
			}
			if first > last {
				first, last = 0, 0
			}
		case op == 8 && step%5 == 0 && reopens:
			r.reopen()
		}
		r.wantEnds(first, last)
	}
	for i := uint64(1); i <= next+5; i++ {
		var got raft.Log
		err := r.RaftLog().GetLog(i, &got)
		if term, ok := model[i]; ok != (err == nil) || ok && got.Term != term {
			t.Fatalf("entry %d: %+v, %v", i, got, err)
		}
	}
	if _, size := r.RaftLog().Size(); (size == 0) != (last == 0) || size < 0 {
		t.Fatalf("%d bytes in %d entries", size, len(model))
	}
}

func TestLargeBatchSpansTransactions(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.mustStore(entries(1, 1, 64, 128<<10))      // 8 MiB, the largest batch that raft sends to a follower
	r.mustStore(entries(1, 65, 65, maxLogBytes)) // the largest record
	r.wantEnds(1, 65)
	r.reopen()
	r.wantEnds(1, 65)
	if err := r.RaftLog().StoreLogs(entries(1, 66, 66, maxLogBytes+1)); err == nil {
		t.Fatal("an entry over the limit was accepted")
	}
	r.wantEnds(1, 65)
}

// A failed StoreLogs can leave entries that raft does not know about. The next call must remove them, even if it stores
// fewer.
func TestStoreLogsRemovesEntriesOfFailedCall(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.mustStore(entries(1, 1, 3, 10))
	tamperOpen(t, r.Store, func(txn *badger.Txn) error { // as if StoreLogs of 4 to 9 had failed after writing
		for _, l := range entries(1, 4, 9, 10) {
			if err := txn.Set(raftLogKey(l.Index), encodeLog(l)); err != nil {
				return err
			}
		}
		return nil
	})
	r.RaftLog().maxFailedIndex = 9
	var got raft.Log
	if err := r.RaftLog().GetLog(5, &got); !errors.Is(err, raft.ErrLogNotFound) {
		t.Fatalf("read an entry of the failed call: %+v", got)
	}
	r.mustStore(entries(2, 4, 4, 10))
	r.reopen()
	r.wantEnds(1, 4)
	if err := r.RaftLog().GetLog(4, &got); err != nil || got.Term != 2 {
		t.Fatalf("%+v %v", got, err)
	}
}

func tamperOpen(t *testing.T, s *Store, change func(*badger.Txn) error) {
	t.Helper()
	if err := s.db.Update(change); err != nil {
		t.Fatal(err)
	}
}

func TestPartialStoreLogsIsFatal(t *testing.T) {
	r := openTest(t, t.TempDir())
	fatalErrs := make(chan error, 1)
	r.Store.opt.OnFatal = func(err error) { fatalErrs <- err }
	r.mustStore(entries(1, 1, 3, 10))
	// 3 MiB take three transactions. The last one fails, because it has more keys to delete than badger allows.
	r.RaftLog().maxFailedIndex = 1 << 40
	if err := r.RaftLog().StoreLogs(entries(1, 4, 27, 128<<10)); !errors.Is(err, badger.ErrTxnTooBig) {
		t.Fatal(err)
	}
	<-fatalErrs
	if err := r.RaftLog().StoreLogs(entries(1, 4, 4, 10)); !errors.Is(err, r.Err()) {
		t.Fatalf("a failed store accepted an entry: %v", err)
	}
	if err := r.Stable().SetUint64(keyCurrentTerm, 9); err != nil {
		t.Fatalf("raft would panic: %v", err)
	}
}

func TestOpenDetectsBitFlipInEntry(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.mustStore(entries(1, 1, 10, 100))
	r.close()
	flip := func(txn *badger.Txn) error {
		value, err := getFrom(txn, raftLogKey(4))
		if err != nil {
			return err
		}
		value[50] ^= 1
		return txn.Set(raftLogKey(4), value)
	}
	tamper(t, r.opt.Dir, flip)
	wantDamaged(t, r.openFails(), "raft log entry 4: checksum mismatch")
}

func TestOpenDetectsGapInRaftLog(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.mustStore(entries(1, 1, 10, 100))
	r.close()
	tamper(t, r.opt.Dir, func(txn *badger.Txn) error { return txn.Delete(raftLogKey(4)) })
	wantDamaged(t, r.openFails(), "gap between 3 and 5")
}

// Badger silently truncates its write-ahead log at the first bad checksum. After a crash, that log has the only copy of
// the entries.
func TestOpenDetectsBitFlipInWAL(t *testing.T) {
	dir := t.TempDir()
	r := openTest(t, dir)
	r.mustStore(entries(1, 1, 500, 100))
	r.RaftLog().raiseWatermark()
	copied := t.TempDir() // copied without Close, as after a crash
	copyDir(t, dir, copied)
	mem, _ := filepath.Glob(filepath.Join(copied, databaseName, "*.mem"))
	if len(mem) != 1 {
		t.Fatalf("%v", mem)
	}
	b, err := os.ReadFile(mem[0])
	if err != nil {
		t.Fatal(err)
	}
	at := bytes.Index(b, raftLogKey(100))
	b[at+40] ^= 1
	if err := os.WriteFile(mem[0], b, 0o600); err != nil {
		t.Fatal(err)
	}
	damaged := &testStore{t: t, opt: Options{Dir: copied, Fsync: true}}
	wantDamaged(t, damaged.openFails(), "00001.mem ends at byte")
}

func copyDir(t *testing.T, from, to string) {
	t.Helper()
	for _, name := range []string{databaseName, journalName} {
		if _, err := os.Stat(filepath.Join(from, name)); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := os.CopyFS(filepath.Join(to, name), os.DirFS(filepath.Join(from, name))); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{watermarkName, FormatName} {
		b, err := os.ReadFile(filepath.Join(from, name))
		if err == nil {
			err = os.WriteFile(filepath.Join(to, name), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Deleting a conflicting suffix takes the log below an index that was acknowledged. A crash at that point must not be
// reported as damage.
func TestSuffixDeletionSurvivesCrash(t *testing.T) {
	dir := t.TempDir()
	r := openTest(t, dir)
	r.mustStore(entries(1, 1, 5000, 10))
	r.RaftLog().raiseWatermark()
	if err := r.RaftLog().DeleteRange(1200, 5000); err != nil {
		t.Fatal(err)
	}
	r.wantEnds(1, 1199)
	copied := t.TempDir()
	copyDir(t, dir, copied)
	openTest(t, copied).wantEnds(1, 1199)
	r.mustStore(entries(2, 1200, 1201, 10))
	r.reopen()
	r.wantEnds(1, 1201)
}

func TestWatermarkIsUpdatedWithinOneSecond(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		r := openTest(t, dir)
		r.mustStore(entries(1, 1, 42, 10))
		synctest.Sleep(maintenanceInterval)
		w, err := openWatermark(filepath.Join(dir, watermarkName))
		if err != nil || w.index != 42 {
			t.Fatal(w, err)
		}
		w.close()
		r.close()
	})
}

func TestLowSpaceFailsAppendsAndBlocksStableWrites(t *testing.T) {
	var free atomic.Int64
	free.Store(300 << 20) // too little for a ballast
	r := &testStore{t: t, opt: Options{Dir: t.TempDir(), MinFree: 64 << 20}}
	r.opt.Space = func(string) (int64, int64, error) { return free.Load(), 10 << 30, nil }
	r.open()
	t.Cleanup(func() { r.Store.Close() })
	r.mustStore(entries(1, 1, 3, 10))
	free.Store(63 << 20)
	for range 2 {
		if err := r.RaftLog().StoreLogs(entries(1, 4, 4, 10)); !errors.Is(err, ErrNoSpace) {
			t.Fatal(err)
		}
	}
	noop := &raft.Log{Index: 4, Term: 2, Type: raft.LogNoop}
	if err := r.RaftLog().StoreLogs(append([]*raft.Log{noop}, entries(2, 5, 5, 10)...)); !errors.Is(err, ErrNoSpace) {
		t.Fatal(err)
	}
	if !r.Full() {
		t.Fatal("Full() = false, want true")
	}
	r.mustStore([]*raft.Log{noop}) // a new leader's first entry is still accepted
	if err := r.Local().Put("x", []byte("y")); !errors.Is(err, ErrNoSpace) {
		t.Fatal(err)
	}
	if err := r.Stable().SetUint64(keyCurrentTerm, 2); err != nil {
		t.Fatal(err) // small raft writes still succeed
	}
	free.Store(1 << 20) // on a full disk they fail or block
	if err := r.RaftLog().StoreLog(&raft.Log{Index: 5, Term: 2, Type: raft.LogNoop}); !errors.Is(err, ErrNoSpace) {
		t.Fatal(err)
	}
	wrote := make(chan error, 1)
	go func() { wrote <- r.Stable().SetUint64(keyCurrentTerm, 3) }()
	select {
	case err := <-wrote:
		t.Fatal("written to a full disk", err)
	case <-time.After(50 * time.Millisecond):
	}
	free.Store(300 << 20)
	if err := <-wrote; err != nil {
		t.Fatal(err)
	}
	free.Store(300 << 20)
	if r.Full() {
		t.Fatal("Full() = true, want false")
	}
	r.mustStore(entries(2, 5, 5, 10))
	r.wantEnds(1, 5)
}

func TestBeginCloseUnblocksWritersWaitingForSpace(t *testing.T) {
	var free atomic.Int64
	free.Store(300 << 20)
	r := &testStore{t: t, opt: Options{Dir: t.TempDir(), MinFree: 64 << 20}}
	r.opt.Space = func(string) (int64, int64, error) { return free.Load(), 10 << 30, nil }
	r.open()
	free.Store(1 << 20)
	wrote, appended := make(chan error, 1), make(chan error, 1)
	go func() { wrote <- r.Stable().SetUint64(keyCurrentTerm, 3) }()
	go func() {
		value := make([]byte, 900<<10)
		for index := uint64(1); ; index++ {
			if err := r.Append(index, 1, 1, index+1, time.Now(), []Record{{Partition: 0, Key: []byte("k"), Value: value}}); err != nil {
				appended <- err
				return
			}
		}
	}()
	time.Sleep(50 * time.Millisecond) // both calls are blocked, or will be
	r.BeginClose()
	if err := <-appended; !errors.Is(err, ErrClosing) {
		t.Fatal(err)
	}
	if err := <-wrote; err != nil {
		t.Fatal("raft would panic", err)
	}
	free.Store(300 << 20)
	if err := r.RaftLog().StoreLogs(entries(3, 1, 1, 10)); !errors.Is(err, ErrClosing) {
		t.Fatal("an entry of a term that was not persisted was accepted", err)
	}
	r.close()
	r.open()
	r.close()
}

// If writing a vote appeared to succeed, raft would grant it and could vote again after a restart. Writing the term
// must appear to succeed, because raft panics otherwise.
func TestUnpersistedVoteReturnsError(t *testing.T) {
	vote := []byte("LastVoteTerm")
	broken := openTest(t, t.TempDir())
	broken.fatal(errors.New("the disk is gone"))
	if err := broken.Stable().SetUint64(keyCurrentTerm, 3); err != nil {
		t.Error(err)
	}
	if err := broken.Stable().SetUint64(vote, 3); err == nil {
		t.Error("a failed store accepted a vote")
	}

	var free atomic.Int64
	free.Store(300 << 20)
	full := &testStore{t: t, opt: Options{Dir: t.TempDir(), MinFree: 64 << 20}}
	full.opt.Space = func(string) (int64, int64, error) { return free.Load(), 10 << 30, nil }
	full.open()
	free.Store(1 << 20)
	full.BeginClose()
	if err := full.Stable().SetUint64(vote, 3); !errors.Is(err, ErrClosing) {
		t.Error("a vote was accepted on a full disk", err)
	}
	free.Store(300 << 20)
	full.close()
}

func TestBallastIsDeletedToStartOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	free, total := int64(40<<20), int64(10<<30)
	g := newSpaceGuard(Options{Dir: dir, MinFree: 64 << 20}, nopLogger())
	g.diskSpace = func(string) (int64, int64, error) {
		if _, err := os.Stat(g.ballastPath); err == nil {
			return free - ballastBytes, total, nil
		}
		return free, total, nil
	}
	free = 10 << 30
	g.createBallast()
	if info, err := os.Stat(g.ballastPath); err != nil || info.Size() != ballastBytes {
		t.Fatal(info, err)
	}
	free = 40 << 20 // 8 MiB free while the ballast exists
	if err := g.checkStartup(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(g.ballastPath); err == nil {
		t.Fatal("the ballast is still there")
	}
	g.createBallast()
	if _, err := os.Stat(g.ballastPath); err == nil {
		t.Fatal("the ballast was created on a nearly full filesystem")
	}
	free = 5 << 20
	if err := g.checkStartup(); !errors.Is(err, ErrNoSpace) {
		t.Fatal(err)
	}
	if total = 64 << 20; g.floor(total) != 24<<20 {
		t.Fatal("a small filesystem needs a small floor", g.floor(total))
	}
}

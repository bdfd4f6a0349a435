package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
)

func nopLogger() *slog.Logger { return slog.New(slog.DiscardHandler) }

func rec(partition int32, key, value string) Record {
	return Record{Partition: partition, Key: []byte(key), Value: []byte(value)}
}

func tombstone(partition int32, key string) Record {
	return Record{Partition: partition, Key: []byte(key)}
}

// apply applies an entry as the FSM does, after storing it in the raft log.
func (r *testStore) apply(records ...Record) {
	r.t.Helper()
	index := r.State().Index + 1
	last, _ := r.RaftLog().LastIndex()
	if last < index {
		r.mustStore(entries(1, last+1, index, 8))
	}
	if err := r.Append(index, 1, 1, index+1, time.Now(), records); err != nil {
		r.t.Fatal(err)
	}
}

func (r *testStore) flushAll() {
	r.t.Helper()
	if err := r.Flush(wholeTail); err != nil {
		r.t.Fatal(err)
	}
}

func (r *testStore) latest() map[string]string {
	r.t.Helper()
	m := map[string]string{}
	if err := r.Latest(func(rec Record) error {
		m[fmt.Sprintf("%d/%s", rec.Partition, rec.Key)] = string(rec.Value)
		return nil
	}); err != nil {
		r.t.Fatal(err)
	}
	return m
}

func (r *testStore) read(partition int32, from int64) []Stored {
	r.t.Helper()
	var all []Stored
	if err := r.Read(partition, from, func(s Stored) bool {
		all = append(all, s)
		return true
	}); err != nil {
		r.t.Fatal(err)
	}
	return all
}

func offsets(all []Stored) []int64 {
	var o []int64
	for _, s := range all {
		o = append(o, s.Offset)
	}
	return o
}

// Applies random entries, flushes, reopens and compactions to the log and to a model. Each record must keep its offset
// and position, and Latest must return the newest record of each key.
func TestCompactedLogMatchesModel(t *testing.T) {
	seed := testseed.One(t, testseed.Random())
	rnd := rand.New(rand.NewPCG(seed, 0))
	r := openTest(t, t.TempDir())
	r.opt.Fsync = false
	model := map[int32][]Stored{}
	newest := map[string]string{}
	for step := range 400 {
		var records []Record
		for range rnd.IntN(30) {
			p := int32(rnd.IntN(5)) - 1
			rec := Record{Partition: p, Key: fmt.Appendf(nil, "key-%d", rnd.IntN(60))}
			if rnd.IntN(5) > 0 {
				size := rnd.IntN(100)
				if rnd.IntN(200) == 0 {
					size = maxInlineValueBytes + rnd.IntN(maxInlineValueBytes)
				}
				rec.Value = bytes.Repeat([]byte{byte('a' + step%26)}, size)
			}
			records = append(records, rec)
		}
		r.apply(records...)
		for i, rec := range records {
			id := fmt.Sprintf("%d/%s", rec.Partition, rec.Key)
			if delete(newest, id); rec.Value != nil {
				newest[id] = string(rec.Value)
			}
			if rec.Partition >= 0 {
				model[rec.Partition] = append(
					model[rec.Partition],
					Stored{Record: rec, Offset: int64(len(model[rec.Partition])), Index: r.State().Index, Position: i},
				)
			}
		}
		switch rnd.IntN(40) {
		case 0:
			r.flushAll()
		case 1:
			r.reopen()
		case 2:
			if err := r.Compact(); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range 2 {
		if got := r.latest(); !maps.Equal(got, newest) {
			t.Fatalf("latest: %d keys, want %d", len(got), len(newest))
		}
		for p, want := range model {
			from := rnd.Int64N(int64(len(want)))
			got := map[int64]Stored{}
			for _, s := range r.read(p, from) {
				got[s.Offset] = s
			}
			for _, b := range want[from:] {
				a, ok := got[b.Offset]
				delete(got, b.Offset)
				same := a.Index == b.Index && a.Position == b.Position && bytes.Equal(a.Key, b.Key) &&
					bytes.Equal(a.Value, b.Value) && (a.Value == nil) == (b.Value == nil)
				if !ok || !same {
					t.Fatalf("partition %d: offset %d is %+v, want %+v", p, b.Offset, a, b)
				}
			}
			if len(got) != 0 {
				t.Fatalf("partition %d from %d has %d records too many", p, from, len(got))
			}
		}
		r.reopen()
	}
}

func TestTailIsFlushedEveryFiveSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openTest(t, "")
		state := func() (flushed uint64, tail int) {
			synctest.Wait()
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.flushed.Index, len(r.tail)
		}
		r.apply(rec(0, "a", "1"))
		if flushed, tail := state(); flushed != 0 || tail != 1 {
			t.Fatal("flushed at once")
		}
		time.Sleep(flushInterval + maintenanceInterval)
		if flushed, tail := state(); flushed != 1 || tail != 0 {
			t.Fatal(flushed, tail)
		}
		r.close()
	})
}

func TestAppendBlocksWhileTailIsFull(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.opt.Fsync = false
	value := string(make([]byte, 100<<10))
	for i := range 400 { // 40 MiB through a tail of 16
		r.apply(rec(int32(i%50), fmt.Sprint(i%70), value))
		r.mu.Lock()
		if r.tailBytes > maxTailBytes+200<<10 {
			t.Fatalf("the tail holds %d bytes", r.tailBytes)
		}
		r.mu.Unlock()
	}
	r.reopen()
	if n := len(r.latest()); n != 350 {
		t.Fatal(n)
	}
}

func TestLargestRecordAndEntryFitOneTransaction(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.apply(rec(0, "big", string(make([]byte, 900<<10))))
	r.apply(rec(-1, "big", string(make([]byte, 900<<10))))
	var many []Record
	for i := range MaxEntryRecords {
		many = append(many, rec(int32(i%50), fmt.Sprintf("%08d", i), "12345678"))
	}
	r.apply(many...)
	r.apply(many...)
	r.flushAll()
	inline := string(make([]byte, maxInlineValueBytes)) // in a block and in latest
	for i := range 100 {
		r.apply(rec(1, fmt.Sprint("inline", i%7), inline))
	}
	r.flushAll()
	r.reopen()
	m := r.latest()
	if len(m) != MaxEntryRecords+2+7 || len(m["0/big"]) != 900<<10 || len(m["-1/big"]) != 900<<10 {
		t.Fatal(len(m))
	}
}

func TestCompactionKeepsNewestRecordsAndOffsets(t *testing.T) {
	now := time.Now()
	r := openTest(t, "")
	for i := range 1000 {
		r.apply(rec(0, fmt.Sprint(i%7), fmt.Sprint(i)), rec(1, "only", fmt.Sprint(i)))
		if i%100 == 0 {
			r.flushAll()
		}
	}
	r.flushAll()
	if err := r.compactAt(now); err != nil {
		t.Fatal(err)
	}
	if n := len(r.read(0, 0)); n != 1000 {
		t.Fatalf("%d records left: superseded ones stay for %v", n, historyAge)
	}
	now = now.Add(historyAge + time.Minute)
	if err := r.compactAt(now); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(offsets(r.read(0, 0))); got != "[993 994 995 996 997 998 999]" {
		t.Fatal(got)
	}
	if got := fmt.Sprint(offsets(r.read(0, 997))); got != "[997 998 999]" {
		t.Fatal(got)
	}
	if all := r.read(1, 5); len(all) != 1 || all[0].Offset != 999 || all[0].Index != 1000 || all[0].Position != 1 || string(all[0].Value) != "999" {
		t.Fatalf("%+v", all)
	}
	r.apply(rec(0, "x", "y"))
	if all := r.read(0, 1000); len(all) != 1 || all[0].Offset != 1000 {
		t.Fatalf("%+v", all)
	}
}

// A record whose key is not repeated is written twice, and a tombstone may need a block of its own.
func TestFlushOfDistinctKeysFitsItsTransactions(t *testing.T) {
	for _, size := range []int{0, 30, 1000, maxInlineValueBytes} {
		r := openTest(t, "")
		count := flushTxnBytes / (size + 100)
		for i := range count {
			if key := fmt.Sprint(i); size == 0 {
				r.apply(tombstone(0, key))
			} else {
				r.apply(rec(0, key, string(make([]byte, size))))
			}
		}
		r.flushAll()
		if next := r.State().Next[0]; next != int64(count) {
			t.Errorf("%d of %d records of %d bytes are flushed", next, count, size)
		}
	}
}

// A new replica, or one that has restarted, applies hours of entries within one flush interval.
func TestFlushKeepsEveryRecordOfAFastReplay(t *testing.T) {
	const commits = 100
	r := openTest(t, t.TempDir())
	filler := string(make([]byte, flushBytes/commits))
	for i := range commits {
		r.apply(rec(0, "offset", fmt.Sprint(i)), rec(1, "another group", filler))
	}
	r.reopen()

	if kept := len(r.read(0, 0)); kept != commits {
		t.Errorf("the log has %d of the key's %d records, want all", kept, commits)
	}
}

func TestTombstonesExpireExceptLastRecord(t *testing.T) {
	now := time.Now()
	r := openTest(t, "")
	r.apply(rec(0, "a", "1"), rec(0, "b", "1"), rec(-1, "s", "1"), rec(1, "c", "1"))
	r.apply(tombstone(0, "a"), tombstone(-1, "s"), rec(0, "z", "1"), tombstone(1, "c"))
	r.flushAll()
	now = now.Add(tombstoneAge - time.Minute)
	if err := r.compactAt(now); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(offsets(r.read(0, 0)), offsets(r.read(1, 0))); got != "[1 2 3] [1]" {
		t.Fatal(got)
	}
	now = now.Add(3 * time.Minute)
	if err := r.compactAt(now); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(offsets(r.read(0, 0)), offsets(r.read(1, 0))); got != "[1 3] [1]" {
		t.Fatal(got)
	}
	keys := 0
	err := r.db.View(func(txn *badger.Txn) error {
		return r.eachKey(txn, []byte{rangeLatest, shard}, func(*badger.Item) { keys++ })
	})
	if err != nil || keys != 3 {
		t.Fatalf("%d keys are left of b, z and c: %v", keys, err)
	}
	if got := fmt.Sprint(r.latest()); got != "map[0/b:1 0/z:1]" {
		t.Fatal(got)
	}
}

func TestCompactionLimitsHistorySize(t *testing.T) {
	r := openTest(t, "")
	value := string(make([]byte, 60<<10))
	for i := range 2 * historyBytes / len(value) { // all younger than historyAge
		r.apply(rec(int32(i%3), "k", value))
	}
	r.flushAll()
	if err := r.Compact(); err != nil {
		t.Fatal(err)
	}
	left := 0
	for p := range int32(3) {
		left += len(r.read(p, 0))
	}
	if kept := (left - 3) * len(value); left < 3 || kept > historyBytes {
		t.Fatalf("%d bytes of history are left, in %d records", kept, left)
	}
}

// A crash between flushes leaves whole entries only, and the replay assigns the same offsets.
func TestFlushIsAtomic(t *testing.T) {
	dir := t.TempDir()
	r := openTest(t, dir)
	for i := range 50 {
		r.apply(rec(0, "a", fmt.Sprint(i)), rec(0, "b", fmt.Sprint(i)))
	}
	r.flushAll()
	r.apply(rec(0, "a", "lost"), rec(0, "b", "lost"))
	copied := t.TempDir()
	copyDir(t, dir, copied)
	killed := openTest(t, copied)
	if got := fmt.Sprint(killed.latest()); got != "map[0/a:49 0/b:49]" {
		t.Fatal(got)
	}
	if s := killed.State(); s.Index != 50 || s.Next[0] != 100 || s.NextSequence != 51 {
		t.Fatalf("%+v", s)
	}
	killed.apply(rec(0, "a", "again"), rec(0, "b", "again")) // the replay
	if all := killed.read(0, 100); fmt.Sprint(offsets(all)) != "[100 101]" || string(all[0].Value) != "again" {
		t.Fatalf("%+v", all)
	}
}

var testConfiguration = raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}

func openPopulated(t *testing.T, dir string) *testStore {
	r := openTest(t, dir)
	r.mustStore(entries(1, 1, 1, 8))
	if err := r.Configuration(1, 1, raft.EncodeConfiguration(testConfiguration)); err != nil {
		t.Fatal(err)
	}
	for i := range 3000 {
		r.apply(rec(int32(i%50), fmt.Sprint("key", i%1000), fmt.Sprint(i)), rec(-1, fmt.Sprint("s", i%9), fmt.Sprint(i)))
	}
	r.apply(tombstone(3, "key3"), rec(4, "large", string(make([]byte, 500<<10))))
	return r
}

// snapshotOf takes a snapshot as raft does and returns its whole stream.
func snapshotOf(t *testing.T, r *testStore, index uint64) (*raft.SnapshotMeta, []byte) {
	t.Helper()
	r.flushAll()
	sink, err := r.Snapshots().Create(1, index, 1, testConfiguration, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(sink.Close(), sink.Close()); err != nil {
		t.Fatal(err)
	}
	metas, err := r.Snapshots().List()
	if err != nil || len(metas) != 1 {
		t.Fatal(metas, err)
	}
	r.apply(rec(0, "later", "1")) // after List; Open may include it, but then in both stream and metadata
	r.flushAll()
	meta, stream, err := r.Snapshots().Open(metas[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	r.apply(rec(0, "too late", "1"))
	r.flushAll()
	all, err := io.ReadAll(stream)
	if err != nil || int64(len(all)) != meta.Size {
		t.Fatalf("%d bytes, meta says %d: %v", len(all), meta.Size, err)
	}
	return meta, all
}

func install(t *testing.T, r *testStore, meta *raft.SnapshotMeta, stream []byte) error {
	t.Helper()
	sink, err := r.Snapshots().Create(1, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(sink, bytes.NewReader(stream)); err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		return err
	}
	_, rc, err := r.Snapshots().Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	defer rc.Close()
	return r.Restore(rc)
}

func TestDamagedSnapshotIsRejected(t *testing.T) {
	a := openPopulated(t, "")
	meta, stream := snapshotOf(t, a, a.State().Index)
	bad := map[string][]byte{
		"a byte short": stream[:len(stream)-1], "half": stream[:len(stream)/2], "nothing but a header": stream[:300],
		"a byte too long": append(bytes.Clone(stream), 0), "something else": []byte("something else entirely"),
	}
	for range 20 {
		at, bit := rand.IntN(len(stream)), rand.IntN(8)
		flipped := bytes.Clone(stream)
		flipped[at] ^= 1 << bit
		bad[fmt.Sprintf("bit %d of byte %d", bit, at)] = flipped
	}
	for _, dir := range []string{"", t.TempDir()} {
		b := openTest(t, dir)
		b.apply(rec(7, "old", "1"))
		b.flushAll()
		b.apply(rec(7, "unflushed", "1"))
		want, state := b.latest(), b.State()
		for name, stream := range bad {
			if err := install(t, b, meta, stream); err == nil || !strings.Contains(err.Error(), "nothing was changed") {
				t.Fatalf("%s: %v", name, err)
			}
			if !maps.Equal(b.latest(), want) || fmt.Sprint(b.State()) != fmt.Sprint(state) {
				t.Fatalf("%s changed something", name)
			}
		}
		if dir != "" {
			b.reopen()
		}
		if err := install(t, b, meta, stream); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOpenResumesInterruptedRestore(t *testing.T) {
	a := openPopulated(t, "")
	meta, stream := snapshotOf(t, a, a.State().Index)
	want := a.latest()
	delete(want, "0/too late")

	b := openTest(t, t.TempDir())
	b.apply(rec(7, "stale", "1"))
	sink, err := b.Snapshots().Create(1, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sink.Write(stream); err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	cut := io.MultiReader(bytes.NewReader(stream[:len(stream)*2/3]), failingReader{})
	if err := b.Restore(cut); err == nil {
		t.Fatal("no error")
	}
	dir := t.TempDir() // the process is killed here
	copyDir(t, b.opt.Dir, dir)
	copyFile(t, b.opt.Dir, dir, incomingSnapshotName)
	c := openTest(t, dir)
	if got := c.latest(); !maps.Equal(got, want) {
		t.Fatalf("%d keys, want %d", len(got), len(want))
	}
	c.reopen()
	if s := c.State(); s.Index != meta.Index {
		t.Fatalf("%+v", s)
	}
	dir = t.TempDir() // the same crash, with the spooled snapshot lost
	copyDir(t, b.opt.Dir, dir)
	wantDamaged(t, (&testStore{t: t, opt: Options{Dir: dir}}).openFails(), "only partly restored")
}

// A new node crashes during its first restore, before it has a log.
func TestFirstRestoreResumesAfterCrash(t *testing.T) {
	a := openPopulated(t, "")
	meta, stream := snapshotOf(t, a, a.State().Index)
	b := &testStore{t: t, opt: Options{Dir: t.TempDir()}}
	b.open()
	defer b.close()
	killed := t.TempDir()
	b.Store.opt.testHook = func(point string) {
		if point == "filling" {
			copySparse(t, b.opt.Dir, killed)
		}
	}
	if err := install(t, b, meta, stream); err != nil {
		t.Fatal(err)
	}
	c := &testStore{t: t, opt: Options{Dir: killed}}
	c.open()
	defer c.close()
	if c.State().Index != meta.Index {
		t.Errorf("applied %d, want %d", c.State().Index, meta.Index)
	}
}

func copyFile(t *testing.T, from, to, name string) {
	t.Helper()
	b, err := os.ReadFile(from + "/" + name)
	if err == nil {
		err = os.WriteFile(to+"/"+name, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errors.New("cut") }

// Replicas flush and compact at different times, so only the entry's timestamp is the same on all of them.
func TestTombstoneKeepsEntryTimestamp(t *testing.T) {
	r, began := openTest(t, ""), time.Now().Truncate(time.Millisecond)
	const many = 20_000 // more blocks than fit in one transaction
	at := func(index uint64) time.Time { return began.Add(time.Duration(index) * time.Millisecond) }
	for index := uint64(1); index <= many; index++ {
		records := []Record{tombstone(0, fmt.Sprint(index))}
		if index%7 == 0 {
			records = append(records, rec(0, "live", "v"))
		}
		if err := r.Append(index, 1, 1, index+1, at(index), records); err != nil {
			t.Fatal(err)
		}
	}
	check := func(where string) {
		tombstones := slices.DeleteFunc(r.read(0, 0), func(s Stored) bool { return s.Value != nil })
		if i := slices.IndexFunc(tombstones, func(s Stored) bool { return !s.Time.Equal(at(s.Index)) }); i >= 0 || len(tombstones) != many {
			t.Errorf("%s: of %d tombstones, number %d has the wrong timestamp", where, len(tombstones), i)
		}
	}
	check("in the tail")
	r.flushAll()
	check("flushed")
	if err := r.compactAt(began.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	check("compacted")
}

func TestFollowReportsRecordsWithOffsets(t *testing.T) {
	r := openTest(t, "")
	r.apply(rec(1, "before", "v"))
	var got []string
	r.Follow(func(s Stored) { got = append(got, fmt.Sprintf("%s %d/%d", s.Key, s.Partition, s.Offset)) })
	r.apply(rec(1, "a", "v"), rec(-1, "private", "v"), tombstone(2, "b"))
	r.Follow(nil)
	r.apply(rec(1, "after", "v"))
	ends := make([]int64, 3)
	if r.Ends(ends); !slices.Equal(got, []string{"a 1/1", "b 2/0"}) || !slices.Equal(ends, []int64{0, 3, 1}) {
		t.Errorf("got %v, and the ends %v", got, ends)
	}
}

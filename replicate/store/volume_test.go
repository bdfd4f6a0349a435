//go:build !race || full

package store

// These tests need too much data for the race detector.

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
)

func TestSnapshotRestoresIdenticalState(t *testing.T) {
	for _, dir := range []string{"", t.TempDir()} {
		a := openPopulated(t, t.TempDir())
		taken := a.State().Index + 3 // barriers in between
		a.mustStore(entries(1, a.State().Index+1, taken, 0))
		a.Store.current.Index = taken
		meta, stream := snapshotOf(t, a, taken)
		if meta.Index != taken+1 || meta.Term != 1 || meta.ConfigurationIndex != 1 || len(meta.Configuration.Servers) != 1 {
			t.Fatalf("%+v", meta)
		}
		want := a.latest()
		delete(want, "0/too late")

		b := openTest(t, dir)
		b.mustStore(entries(1, 1, 20, 10)) // b already has a log
		b.RaftLog().raiseWatermark()
		b.apply(rec(7, "stale", "1"))
		b.flushAll()
		if err := install(t, b, meta, stream); err != nil {
			t.Fatal(err)
		}
		check := func() {
			t.Helper()
			if got := b.latest(); !maps.Equal(got, want) {
				t.Fatalf("%d keys, want %d", len(got), len(want))
			}
			for p := range int32(50) {
				if got, all := b.read(p, 0), a.read(p, 0); fmt.Sprint(got) != fmt.Sprint(all[:len(got)]) || len(all)-len(got) > 1 {
					t.Fatalf("partition %d differs", p)
				}
			}
			if s := b.State(); s.Index != meta.Index || s.Installed != meta.Index || s.EntryTerm != 1 || s.NextSequence != meta.Index+1 {
				t.Fatalf("%+v", s)
			}
		}
		check()
		b.wantEnds(0, 0)
		b.mustStore(entries(1, meta.Index+1, meta.Index+2, 10)) // raft continues after the snapshot
		if dir == "" {
			continue
		}
		b.reopen()
		check()
		b.wantEnds(meta.Index+1, meta.Index+2)
	}
}

// With many keys the history gets coarser before it gets shorter.
func TestHistoryOfManyKeysFitsSizeLimit(t *testing.T) {
	r := openDated(t)
	now := time.Now()
	const keys, rounds = 500, 24 * 12
	for round := range rounds { // one record each, every 5 minutes for a day
		var records []Record
		for key := range keys {
			records = append(
				records,
				datedRecord(int32(key%3), fmt.Sprintf("%060d", key), now.Add(time.Duration(round-rounds)*5*time.Minute), int64(round)),
			)
		}
		r.apply(records...)
		r.flushAll()
	}
	if err := r.compactAt(now); err != nil {
		t.Fatal(err)
	}
	bytes, oldest := 0, now
	for p := range int32(3) {
		for _, s := range r.read(p, 0) {
			bytes += len(s.Key) + len(s.Value)
			if timestamp, _, _, _ := parseDated(s.Key, s.Value); time.UnixMilli(timestamp).Before(oldest) {
				oldest = time.UnixMilli(timestamp)
			}
		}
	}
	if bytes > historyBytes+keys*80 || bytes < historyBytes/8 || now.Sub(oldest) < 20*time.Hour {
		t.Errorf("%d bytes are left, the oldest %v old", bytes, now.Sub(oldest))
	}
}

// A file of empty entries holds more of them than fit in one transaction.
func TestCheckpointSplitsManySmallEntries(t *testing.T) {
	r := openWithJournal(t, 1<<20)
	last := uint64(1)
	for ; last < 40_000; last += 1000 {
		r.mustStore(entries(1, last+1, last+1000, 0))
	}
	killed := openCrashCopy(t, r)
	killed.wantEnds(1, last)
	r.reopen()
	r.wantEnds(1, last)
}

// Replicas apply the same entries but flush, compact and restart independently, and lagging ones receive snapshots. In
// the end they must agree on the newest record of each key and its position, and on the record at every offset that two
// of them still hold.
func TestReplicasAgreeDespiteIndependentCompaction(t *testing.T) {
	seed := testseed.One(t, 7)
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	began := time.Now()
	dated := func(_, value []byte) (timestamp, digest int64, afterGap, ok bool) { // half of the records, at random times
		n, err := strconv.ParseUint(string(value), 10, 64)
		return began.Add(-time.Duration(n % uint64(40*day))).UnixMilli(), int64(n), false, value == nil || err == nil && n%2 == 0
	}
	var replicas []*testStore
	for range 3 {
		r := &testStore{t: t, opt: Options{Dir: t.TempDir(), RecordTime: dated}}
		r.open()
		t.Cleanup(func() { r.Store.Close() })
		r.mustStore([]*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(testConfiguration)}})
		if err := r.Configuration(1, 1, raft.EncodeConfiguration(testConfiguration)); err != nil {
			t.Fatal(err)
		}
		replicas = append(replicas, r)
	}
	var log [][]Record // entry i has index i+2
	now := time.Now()
	installs := 0
	for range 40 {
		for range 1 + rnd.IntN(40) {
			log = append(log, randomRecords(rnd))
		}
		for _, i := range rnd.Perm(len(replicas)) {
			r := replicas[i]
			if rnd.IntN(5) > 0 {
				catchUp(t, r, log)
			}
			// Each replica compacts at a different time, so each drops different records.
			housekeeping(t, r, rnd, now.Add(time.Duration(rnd.IntN(30))*time.Hour))
			if other := replicas[rnd.IntN(len(replicas))]; rnd.IntN(2) == 0 && r.State().Index < other.State().Index && other.State().Index > 2 {
				sendSnapshot(t, other, r)
				installs++
			}
		}
	}
	for _, r := range replicas {
		catchUp(t, r, log)
	}
	want := replicas[0].positions()
	for i, r := range replicas[1:] {
		if got := r.positions(); !maps.Equal(got, want) {
			t.Fatalf("replica %d has %d newest records, the first has %d, and they differ", i+1, len(got), len(want))
		}
		for p := range int32(3) {
			wantSameRecords(t, replicas[0].read(p, 0), r.read(p, 0))
		}
	}
	if len(want) < 50 {
		t.Fatalf("%d keys", len(want))
	}
	t.Logf("%d entries, %d snapshots, %d keys", len(log), installs, len(want))
}

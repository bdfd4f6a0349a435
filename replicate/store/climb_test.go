package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

func TestClimbIntervalDividesEveryRetentionInterval(t *testing.T) {
	for level, rules := range retentionLevels {
		for _, rule := range rules {
			keepsAll := rule.interval == 0
			if rule.interval%climbInterval != 0 || keepsAll && (level > 0 || rule.maxAge > historyAge) {
				t.Errorf("level %d has the rule %v, which keeps records that a flush may drop", level, rule)
			}
		}
	}
}

// busyCommits returns entries that span about two minutes from start. They commit the same few long keys, mostly rising,
// with some rewinds, repeats, gaps, deletions, undated records and steps back in time.
func busyCommits(random *rand.Rand, start time.Time, count int) (log [][]Record) {
	var positions [8]int64
	at := start
	for range count {
		at = at.Add(time.Duration(random.IntN(100)) * time.Millisecond)
		var records []Record
		for k := range positions {
			key := fmt.Sprint(k, strings.Repeat("-", 400))
			positions[k]++
			r := datedRecord(int32(k%2), key, at, positions[k])
			switch random.IntN(600) {
			case 0:
				positions[k] /= 2
			case 1, 2, 3:
				positions[k]--
			case 4:
				r = datedRecord(r.Partition, key, at, positions[k]|gapBit)
			case 5:
				r.Value = nil
			case 6:
				r.Value = []byte("undated")
			case 7:
				r = datedRecord(r.Partition, key, at.Add(-15*time.Second), positions[k])
			}
			records = append(records, r)
		}
		log = append(log, records)
	}
	return log
}

// replay applies entries with a fixed time, and flushes after every so many.
func (r *testStore) replay(log [][]Record, at time.Time, flushEvery int) {
	r.t.Helper()
	for n, records := range log {
		index := r.State().Index + 1
		if err := r.Append(index, 1, 1, index+1, at, records); err != nil {
			r.t.Fatal(err)
		}
		if (n+1)%flushEvery == 0 {
			r.flushAll()
		}
	}
	r.flushAll()
}

func (r *testStore) offsets() (all []int64) {
	for partition := range int32(2) {
		for _, s := range r.read(partition, 0) {
			all = append(all, s.Offset)
		}
	}
	return all
}

// Each retention level that can be chosen must keep the same records on a replica that flushes too often to drop any, on
// one that drops some, on one with little memory, and on one that catches up in a single flush.
func TestReplicasKeepTheSameHistoryAtAnySpeed(t *testing.T) {
	for seed := range testseed.Each(t, 0, tier.Size(1, 2, 20)) {
		random := rand.New(rand.NewPCG(seed, 2))
		now := time.Now()
		start := now.Add(-5 * time.Minute)
		log := busyCommits(random, start, 2200)

		steady, late, catchingUp := openDated(t), openDated(t), openDated(t)
		small := openWith(t, Options{RecordTime: parseDated, Memory: 256 << 20})
		steady.replay(log, start, 100)
		late.replay(log, start, 750+random.IntN(300))
		small.replay(log, start, len(log))
		catchingUp.replay(log, start, len(log))

		replicas := map[string]*testStore{"late": late, "small": small, "catching up": catchingUp}
		all := len(steady.offsets())
		if all != 8*len(log) {
			t.Fatalf("seed %d: small flushes wrote %d of %d records", seed, all, 8*len(log))
		}
		for name, r := range replicas {
			if written := len(r.offsets()); written > all*3/4 {
				t.Errorf("seed %d: the replica %q wrote %d of %d records", seed, name, written, all)
			}
		}

		for level := 1; level < len(retentionLevels); level++ {
			steady.compactToLevel(now, level)
			for name, r := range replicas {
				r.compactToLevel(now, level)
				if want, got := steady.offsets(), r.offsets(); !slices.Equal(got, want) {
					t.Fatalf("seed %d: at level %d, the replica %q keeps\n%v, want\n%v", seed, level, name, got, want)
				}
			}
		}
	}
}

func (r *testStore) compactToLevel(now time.Time, level int) {
	r.t.Helper()
	for partition := range int32(2) {
		if _, err := r.compactPartition(partition, now, level); err != nil {
			r.t.Fatal(err)
		}
	}
}

// The finest level may have room for the last 10 minutes, however much a replica that catches up applies from before.
func TestFlushDropsNothingRecentForOldRecords(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	now := time.Now()
	old := busyCommits(random, now.Add(-time.Hour), 1800)
	recent := busyCommits(random, now.Add(-time.Minute), 300)

	r := openDated(t)
	r.replay(slices.Concat(old, recent), now, len(old)+len(recent))
	if written, want := len(r.offsets()), 8*(len(old)+len(recent)); written != want {
		t.Errorf("the flush wrote %d of %d records", written, want)
	}
}

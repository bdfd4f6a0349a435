package store

import (
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// hourOfCommits returns the records of a busy key, of one that is rewound every other hour, and of one that is deleted
// and never used again. The long key takes a day's records beyond historyBytes.
func hourOfCommits(start time.Time, hour int64) []Record {
	var records []Record
	busy := fmt.Sprintf("%03000d", 0)
	for minute := range int64(60) {
		records = append(records, datedRecord(0, busy, start.Add(time.Duration(minute)*time.Minute), hour*60+minute))
	}
	return append(records,
		datedRecord(0, "rewound", start, hour%2),
		datedRecord(0, fmt.Sprint("deleted-", hour), start, 1),
		tombstone(0, fmt.Sprint("deleted-", hour-1)))
}

// replacement returns a new replica that has installed r's snapshot, and closes r.
func (r *testStore) replacement() *testStore {
	r.t.Helper()
	meta, reader, err := r.Snapshots().Open("")
	if err != nil {
		r.t.Fatal(err)
	}
	stream, err := io.ReadAll(reader)
	if err != nil {
		r.t.Fatal(err)
	}
	reader.Close()
	r.close()

	next := openWith(r.t, Options{Dir: r.t.TempDir(), RecordTime: parseDated})
	if err := install(r.t, next, meta, stream); err != nil {
		r.t.Fatal(err)
	}
	return next
}

// One replica follows hour by hour. The other applies each day at once, and is then restarted or replaced.
func TestMonthOfHistorySurvivesDeploys(t *testing.T) {
	// The clock stands still, so no background pass runs on only one of them.
	synctest.Test(t, testMonthOfHistory)
}

func testMonthOfHistory(t *testing.T) {
	steady := openDated(t)
	deployed := openWith(t, Options{Dir: t.TempDir(), RecordTime: parseDated})
	for _, r := range []*testStore{steady, deployed} {
		r.mustStore(entries(1, 1, 1, 8))
		if err := r.Configuration(1, 1, raft.EncodeConfiguration(testConfiguration)); err != nil {
			t.Fatal(err)
		}
	}

	began := time.Now().Truncate(day)
	for round, date := range []int64{0, 1, 2, 8, 31, 32} {
		var now time.Time
		for hour := date * 24; hour < (date+1)*24; hour++ {
			now = began.Add(time.Duration(hour+1) * time.Hour)
			for _, r := range []*testStore{steady, deployed} {
				index := r.State().Index + 1
				r.mustStore(entries(1, index, index, 8))
				if err := r.Append(index, 1, 1, index+1, now, hourOfCommits(now.Add(-time.Hour), hour)); err != nil {
					t.Fatal(err)
				}
			}
			steady.flushAll()
		}

		deployed.flushAll()
		for _, r := range []*testStore{steady, deployed} {
			if err := r.compactAt(now); err != nil {
				t.Fatal(err)
			}
		}
		if round%2 == 0 {
			deployed.reopen()
		} else {
			deployed = deployed.replacement()
		}

		got, want := offsets(deployed.read(0, 0)), offsets(steady.read(0, 0))
		if !slices.Equal(got, want) {
			t.Fatalf("day %d: the deployed replica has %d records, want the same %d as the other", date, len(got), len(want))
		}
		if len(want) < 24 || len(want) >= 24*60 {
			t.Fatalf("day %d: %d records are left, want a history that is thinned for its size", date, len(want))
		}
	}
}

// The sidecar of a CronJob keeps its disk, but never runs for compactMaxDelay or writes compactBytes.
func TestLogIsCompactedDespiteShortRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const runs, recordsPerRun = 3, 100
		r := openWith(t, Options{Dir: t.TempDir()})
		value := string(make([]byte, compactBytes/2/recordsPerRun))
		for range runs {
			for range recordsPerRun {
				r.apply(rec(0, "key", value))
			}
			r.close()
			time.Sleep(time.Hour)
			r.open()
			time.Sleep(2 * compactCheckInterval)
		}

		if left := len(r.read(0, 0)); left == runs*recordsPerRun {
			t.Errorf("all %d records are left, want the superseded ones of earlier runs removed", left)
		}
		r.close()
	})
}

// An application with a new group id at each start deletes more keys than one rewrite can expire.
func TestManyExpiredKeysStayDeletedAfterDeploys(t *testing.T) {
	r := openWith(t, Options{Dir: t.TempDir()})
	r.mustStore(entries(1, 1, 1, 8))
	if err := r.Configuration(1, 1, raft.EncodeConfiguration(testConfiguration)); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		var written, deleted []Record
		for i := range maxTombstonesPerRewrite {
			key := fmt.Sprint(r.State().Index, "-", i)
			written = append(written, rec(0, key, "1"))
			deleted = append(deleted, tombstone(0, key))
		}
		r.apply(written...)
		r.apply(deleted...)
	}
	r.apply(rec(0, "live", "1"))
	r.flushAll()
	if err := r.compactAt(time.Now().Add(tombstoneAge + time.Hour)); err != nil {
		t.Fatal(err)
	}

	r.reopen()
	r = r.replacement()
	if got := r.latest(); len(got) != 1 || got["0/live"] != "1" {
		t.Errorf("%d keys have a value, want only the live one", len(got))
	}
	if left := len(r.read(0, 0)); left != 1 {
		t.Errorf("%d records are left, want only the live one", left)
	}
}

func TestPassesWaitInProportionToTheLog(t *testing.T) {
	for sizeMiB, wantMiB := range map[int64]int64{0: 8, 5: 20, 20: 64, 200: 100} {
		var c compactor
		now := time.Now()
		c.lastPass.Store(now.UnixMilli())
		c.sizeAfterPass.Store(sizeMiB << 20)
		c.addWritten(wantMiB<<20 - 1)
		wasDue := c.due(now)
		c.addWritten(1)
		if wasDue || !c.due(now) {
			t.Errorf("a log of %d MiB does not get its next pass after %d MiB", sizeMiB, wantMiB)
		}
	}
}

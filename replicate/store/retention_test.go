package store

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// datedRecord returns a record whose value is a timestamp and a digest, as parseDated expects.
func datedRecord(partition int32, key string, timestamp time.Time, digest int64) Record {
	value := binary.BigEndian.AppendUint64(nil, uint64(timestamp.UnixMilli()))
	return Record{Partition: partition, Key: []byte(key), Value: binary.BigEndian.AppendUint64(value, uint64(digest))}
}

// gapBit is set in the digest of a record that follows a gap.
const gapBit = 1 << 62

func parseDated(_, value []byte) (timestamp, digest int64, afterGap, ok bool) {
	if len(value) != 16 {
		return 0, -1, false, value == nil
	}
	digest = int64(binary.BigEndian.Uint64(value[8:]))
	return int64(binary.BigEndian.Uint64(value)), digest &^ gapBit, digest&gapBit != 0, true
}

// The history has a resolution of one minute for a day and one hour for 30 days, however often the log is compacted.
func TestHistoryIsDownsampledWithAge(t *testing.T) {
	r := openDated(t)
	const every, span = 20 * time.Second, 4 * day
	began := time.Now().Add(-span).Truncate(time.Hour)
	now, digest := began, int64(0)
	for now.Before(began.Add(span)) {
		var records []Record
		for range time.Hour / every {
			now, digest = now.Add(every), digest+1
			records = append(records, datedRecord(0, "k", now, digest), datedRecord(0, "idle", now, 7))
		}
		r.apply(append(records, rec(0, "undated", fmt.Sprint(digest)))...)
		r.flushAll()
		if err := r.compactAt(now); err != nil {
			t.Fatal(err)
		}
	}
	left := map[string][]time.Time{}
	for _, s := range r.read(0, 0) {
		timestamp, _, _, _ := parseDated(s.Key, s.Value)
		left[string(s.Key)] = append(left[string(s.Key)], time.UnixMilli(timestamp))
	}
	if n := len(left["idle"]); n != 2 {
		t.Errorf("%d records with the same digest are left, want 2", n)
	}
	if n, most := len(left["k"]), int(historyAge/every+day/time.Minute+(span-day)/time.Hour)+5; n > most {
		t.Errorf("%d records are left, more than %d", n, most)
	}
	i := 0
	for at := began.Add(time.Hour); at.Before(now); at = at.Add(every) {
		for i+1 < len(left["k"]) && !left["k"][i+1].After(at) {
			i++
		}
		span := time.Hour
		if age := now.Sub(at); age < historyAge {
			span = every
		} else if age < day-time.Hour { // the oldest hour of the day may already be downsampled
			span = time.Minute
		}
		if off := at.Sub(left["k"][i]); off < 0 || off > span {
			t.Fatalf("at age %v, the nearest earlier record is %v older", now.Sub(at), off)
		}
	}
}

// Otherwise an offset that was committed repeatedly would vanish from the history.
func TestRepeatedValueIsKeptIfOriginalWasDropped(t *testing.T) {
	r := openDated(t)
	began, digest := time.Now().Truncate(time.Hour), []int64(nil)
	for _, c := range [][2]int64{{10, 5}, {20, 7}, {65, 7}, {130, 7}, {200, 9}} { // seconds since the start, digest
		r.apply(datedRecord(0, "k", began.Add(time.Duration(c[0])*time.Second), c[1]))
	}
	r.flushAll()
	if err := r.compactAt(began.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	for _, s := range r.read(0, 0) {
		_, n, _, _ := parseDated(s.Key, s.Value)
		digest = append(digest, n)
	}
	if !slices.Equal(digest, []int64{5, 7, 9}) {
		t.Errorf("%d are left", digest)
	}
}

func TestDeletedKeyKeepsHistoryForOneDay(t *testing.T) {
	r := openDated(t)
	now := time.Now()
	for i := range 5 {
		r.apply(datedRecord(0, "k", now.Add(time.Duration(i-5)*time.Hour), int64(i)))
	}
	r.apply(tombstone(0, "k"), rec(0, "last", ""))
	r.flushAll()
	for _, c := range []struct {
		after time.Duration
		want  int
	}{{tombstoneAge - time.Minute, 7}, {tombstoneAge + time.Minute, 1}} {
		if err := r.compactAt(now.Add(c.after)); err != nil {
			t.Fatal(err)
		}
		if n := len(r.read(0, 0)); n != c.want {
			t.Errorf("%d records are left after %v", n, c.after)
		}
	}
}

// checkHistory applies commits, as seconds since the start and digest, and checks the digests that are left after each
// of two passes at the given time. A digest of -1 is a tombstone.
func checkHistory(t *testing.T, commits [][2]int64, after time.Duration, want ...int64) {
	t.Helper()
	r := openDated(t)
	began := time.Now().Truncate(day)
	r.mustStore(entries(1, 1, uint64(len(commits)), 8))
	for i, c := range commits {
		at, index := began.Add(time.Duration(c[0])*time.Second), uint64(i+1)
		record := datedRecord(0, "k", at, c[1])
		if c[1] < 0 {
			record.Value = nil
		}
		if err := r.Append(index, 1, 1, index+1, at, []Record{record}); err != nil {
			t.Fatal(err)
		}
	}
	r.flushAll()
	for pass := range 2 {
		if err := r.compactAt(began.Add(after)); err != nil {
			t.Fatal(err)
		}
		var got []int64
		for _, s := range r.read(0, 0) {
			_, digest, _, _ := parseDated(s.Key, s.Value)
			got = append(got, digest)
		}
		if !slices.Equal(got, want) {
			t.Errorf("pass %d leaves %d of %d, want %d", pass, got, commits, want)
		}
	}
}

// Otherwise undo would restore the offset from before the rewind, and skip records.
func TestHistoryKeepsRewinds(t *testing.T) {
	checkHistory(t, [][2]int64{{10, 1000}, {40, 0}, {3000, 100}}, time.Hour, 1000, 0, 100)
	checkHistory(t, [][2]int64{{10, 1000}, {40, 0}, {50, 5}, {3000, 100}}, 2*day, 1000, 0, 100)
	checkHistory(t, [][2]int64{{10, 1000}, {40, -1}, {3000, 100}}, time.Hour, 1000, -1, 100)
}

// Otherwise undo would not know that the group could have been rewound upstream.
func TestHistoryKeepsTheEndOfEachGap(t *testing.T) {
	checkHistory(t, [][2]int64{{10, 5}, {20, gapBit | 7}, {25, 8}, {3000, 9}}, 2*day, 5, 7, 9)
	checkHistory(t, [][2]int64{{10, 5}, {900, gapBit | 5}, {3000, 9}}, 2*day, 5, 5, 9)
	checkHistory(t, [][2]int64{{10, 5}, {20, gapBit | 6}, {25, gapBit | 7}, {30, 9}}, 2*day, 5, 7, 9)
}

// The offset before a rewind may have been mirrored. Without it, an import would mistake the upstream copy for another
// consumer's commit, and revert the rewind.
func TestHistoryKeepsPeakBeforeRewind(t *testing.T) {
	checkHistory(t, [][2]int64{{5, 5000}, {10, 5500}, {15, 6000}, {30, 3}}, time.Hour, 5000, 6000, 3)
	checkHistory(t, [][2]int64{{5, 5000}, {15, 6000}, {20, 6000}, {30, -1}}, time.Hour, 5000, 6000, -1)
}

// Otherwise undo could not restore the offsets of a group that had been idle for long.
func TestHistoryAgeCountsFromSupersession(t *testing.T) {
	const month = int64(31 * day / time.Second)
	checkHistory(t, [][2]int64{{10, 5}, {month, 9}}, 31*day+time.Hour, 5, 9)
	checkHistory(t, [][2]int64{{10, 5}, {month, -1}}, 31*day+time.Hour, 5, -1)
	checkHistory(t, [][2]int64{{10, 5}, {20, 7}, {month, 9}}, 31*day+time.Hour, 7, 9)
	checkHistory(t, [][2]int64{{10, 5}, {20, 5}, {month, 9}}, 31*day+time.Hour, 5, 9)
	checkHistory(t, [][2]int64{{10, 5}, {month, 9}}, 61*day+time.Hour, 9)
}

// A client that rewinds all the time must neither exceed the size limit nor displace the history of others.
func TestConstantRewindsFitSizeLimit(t *testing.T) {
	for name, digest := range map[string]func(int64) int64{
		"alternating": func(i int64) int64 { return i % 2 },
		"random":      func(int64) int64 { return rand.Int64N(gapBit) },
		"imported":    func(i int64) int64 { return gapBit | i },
		"falling":     func(i int64) int64 { return 1e6 - i },
	} {
		r := openDated(t)
		began, key := time.Now().Add(-4*time.Hour).Truncate(time.Hour), fmt.Sprintf("%01000d", 0)
		for minute := range int64(120) {
			at := began.Add(time.Duration(minute) * time.Minute)
			records := []Record{datedRecord(0, "steady", at, minute)}
			for i := range int64(60) {
				records = append(records, datedRecord(0, key, at, digest(minute*60+i)))
			}
			r.apply(records...)
			r.flushAll()
		}
		if err := r.Compact(); err != nil {
			t.Fatal(err)
		}
		bytes, steady := 0, 0
		for _, s := range r.read(0, 0) {
			bytes += len(s.Key) + len(s.Value)
			if string(s.Key) == "steady" {
				steady++
			}
		}
		if bytes > historyBytes || steady != 120 {
			t.Errorf("%s: %d bytes are left, and %d of the other key's 120 records", name, bytes, steady)
		}
	}
}

// Otherwise undo would restore an offset from before a rewind that it does not know of, and skip records.
func TestHistoryEndsAtDroppedRewind(t *testing.T) {
	const target, finalRewinds = 5, 100
	r := openDated(t)
	began, key := time.Now().Add(-4*time.Hour).Truncate(time.Hour), fmt.Sprintf("%01000d", 0)
	commit := func(second, position int64) {
		r.apply(datedRecord(0, key, began.Add(time.Duration(second)*time.Second), position))
		r.flushAll()
	}
	commit(0, 1_000_000)
	commit(1, 1_000_001)
	for second := int64(2); second < 600; second++ {
		commit(second, target+second/10)
	}
	for i := range int64(finalRewinds) {
		commit(600+i, 100+i%2)
		commit(600+i, 99)
	}

	// Other keys fill the history, so that it is thinned.
	for second := range int64(historyBytes / 900) {
		r.apply(datedRecord(0, key+"x", time.Now().Add(-time.Minute), second))
		if second%50 == 0 {
			r.flushAll()
		}
	}
	r.flushAll()
	if err := r.Compact(); err != nil {
		t.Fatal(err)
	}

	var kept []int64
	for _, s := range r.read(0, 0) {
		if _, position, _, _ := parseDated(s.Key, s.Value); string(s.Key) == key {
			kept = append(kept, position)
		}
	}
	if slices.Max(kept) > 101 {
		t.Errorf("want nothing from before the oldest rewind, got %d", kept)
	}
}

func openDated(t *testing.T) *testStore {
	r := &testStore{t: t, opt: Options{RecordTime: parseDated}}
	r.open()
	t.Cleanup(func() { r.Store.Close() })
	return r
}

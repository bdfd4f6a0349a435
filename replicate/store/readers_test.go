package store

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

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
			t.Errorf("%s: of %d tombstones, number %d has another time", where, len(tombstones), i)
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

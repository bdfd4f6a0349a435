package store

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

// position is a record's offset, raft index, position in its entry, and value.
type position struct {
	Offset   int64
	Index    uint64
	Position int
	Value    string
}

// positions flushes and returns the position of the newest record of each key, except tombstones.
func (r *testStore) positions() map[string]position {
	r.t.Helper()
	r.flushAll()
	all := map[string]position{}
	err := r.readOutsideRestore(func(txn *badger.Txn) error {
		return r.eachKey(txn, []byte{rangeLatest, shard}, func(item *badger.Item) {
			err := item.Value(func(v []byte) error {
				st, inLog, err := decodeLatest(item.Key(), v)
				if err != nil {
					return err
				}
				record, err := r.copyLatest(txn, item.Key(), v)
				if err == nil && (inLog || st.Value != nil) {
					all[fmt.Sprintf("%d/%s", st.Partition, st.Key)] = position{st.Offset, st.Index, st.Position, string(record.Value)}
				}
				return err
			})
			if err != nil {
				r.t.Error(err)
			}
		})
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return all
}

func randomRecords(rnd *rand.Rand) (records []Record) {
	for range rnd.IntN(6) {
		r := Record{Partition: int32(rnd.IntN(4)) - 1, Key: fmt.Appendf(nil, "key-%d", rnd.IntN(80))}
		switch rnd.IntN(12) {
		case 0:
		case 1: // too large for the latest range
			r.Value = slices.Repeat([]byte{byte(rnd.IntN(256))}, maxInlineValueBytes+rnd.IntN(100<<10))
		default:
			r.Value = fmt.Appendf(nil, "%d", rnd.Uint64())
		}
		records = append(records, r)
	}
	return records
}

func catchUp(t *testing.T, r *testStore, log [][]Record) {
	t.Helper()
	for index := r.State().Index + 1; index < uint64(len(log))+2; index++ {
		if _, last := r.RaftLog().bounds(); last < index {
			r.mustStore(entries(1, index, index, 8))
		}
		if err := r.Append(index, 1, 1, index+1, time.Now(), log[index-2]); err != nil {
			t.Fatal(err)
		}
	}
}

func housekeeping(t *testing.T, r *testStore, rnd *rand.Rand, now time.Time) {
	t.Helper()
	var err error
	switch rnd.IntN(5) {
	case 0:
		r.flushAll()
	case 1:
		err = r.Flush(r.State().Index - min(r.State().Index, rnd.Uint64N(30)))
	case 2:
		err = r.compactAt(now)
	case 3: // restart
		from := r.State().Index
		r.flushAll()
		r.reopen()
		if r.State().Index != from {
			t.Fatal("a flushed tail came back shorter")
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// sendSnapshot does what raft's InstallSnapshot does.
func sendSnapshot(t *testing.T, from, to *testStore) {
	t.Helper()
	index := from.State().Index
	from.flushAll()
	sink, err := from.Snapshots().Create(1, index, 1, testConfiguration, 1, nil)
	if err == nil {
		err = sink.Close()
	}
	metas, lerr := from.Snapshots().List()
	if err := errors.Join(err, lerr); err != nil || len(metas) != 1 {
		t.Fatal(metas, err)
	}
	meta, stream, err := from.Snapshots().Open(metas[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	all := make([]byte, meta.Size)
	if _, err := io.ReadFull(stream, all); err != nil {
		t.Fatal(err)
	}
	if err := install(t, to, meta, all); err != nil {
		t.Fatal(err)
	}
	if to.State().Index != meta.Index {
		t.Fatalf("applied %d, snapshot %d", to.State().Index, meta.Index)
	}
}

// wantSameRecords checks that a and b have the same record at every offset that they share.
func wantSameRecords(t *testing.T, a, b []Stored) {
	t.Helper()
	byOffset := map[int64]*Stored{}
	for i := range a {
		byOffset[a[i].Offset] = &a[i]
	}
	both := 0
	for i := range b {
		x, y := byOffset[b[i].Offset], &b[i]
		if x == nil {
			continue
		}
		both++
		if string(x.Key) != string(y.Key) || string(x.Value) != string(y.Value) ||
			(x.Value == nil) != (y.Value == nil) || x.Index != y.Index || x.Position != y.Position {
			t.Fatalf("offset %d of partition %d: entry %d/%d %q and entry %d/%d %q",
				y.Offset, y.Partition, x.Index, x.Position, x.Key, y.Index, y.Position, y.Key)
		}
	}
	if both == 0 {
		t.Fatal("no offset is held by both")
	}
}

package store

import (
	"bytes"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// The decoders must not panic on any input from the disk or a peer.
func FuzzDecoders(f *testing.F) {
	at := time.UnixMilli(1700000000000)
	b := block{partition: 3, time: at.UnixMilli()}
	s := Stored{Record: rec(3, "key", "value"), Offset: 70, Index: 9, Position: 2, Time: at}
	b.add(&s)
	key, value := b.encode()
	f.Add(key, value)
	key = appendLatestKey(nil, 3, []byte("key"))
	f.Add(key, encodeLatest(key, &s))
	state := State{Index: 5, Term: 2, Next: map[int32]int64{3: 71}, Configuration: []byte("c")}
	f.Add(appliedKey, appendChecksum(appliedKey, state.encode()))
	f.Add(raftLogKey(7), encodeLog(&raft.Log{Index: 7, Term: 1, Data: []byte("data"), AppendedAt: at}))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		if len(key) < 10 {
			return
		}
		if len(value) >= 4 { // fix the checksum to reach the code behind it
			value = appendChecksum(key, bytes.Clone(value[:len(value)-4]))
		}
		_ = decodeBlock(key, value, func(r *Stored) bool {
			if len(r.Key) > len(value) || len(r.Value) > len(value) {
				t.Fatal("a record larger than its block")
			}
			return true
		})
		_, _, _ = decodeLatest(key, value)
		var l raft.Log
		_ = decodeLog(key, value, &l)
		if body, ok := stripChecksum(key, value); ok {
			if state, err := decodeState(body); err == nil {
				if _, err := decodeState(state.encode()); err != nil {
					t.Fatal(err)
				}
			}
		}
		for r := bytes.NewReader(value); ; {
			payload, err := readFrame(r)
			if err != nil {
				break
			}
			if len(payload) > len(value) {
				t.Fatal("a frame larger than its stream")
			}
		}
	})
}

// scanJournal must find all entries of a journal, in order, whatever bytes follow them.
func FuzzJournal(f *testing.F) {
	f.Add([]byte{}, uint8(3))
	f.Add(make([]byte, 100), uint8(0))
	f.Fuzz(func(t *testing.T, rest []byte, n uint8) {
		j := &journalFile{}
		j.setGeneration(7, 9)
		b := j.header(7)
		for i := range uint64(n) {
			b = j.appendEntry(b, 5+i, rest[:min(int(i), len(rest))])
		}
		end := len(b)
		got := scanJournal(append(b, rest...), 7)
		if len(got.entryEnds) < int(n) || n > 0 && (got.firstIndex != 5 || int(got.entryEnds[n-1]) != end) || got.endOffset() > int64(len(b)+len(rest)) {
			t.Fatalf("%d entries from %d, of %d", len(got.entryEnds), got.firstIndex, n)
		}
		if n > 0 && len(scanJournal(b, 8).entryEnds) > 0 {
			t.Fatal("entries of another journal")
		}
		_ = scanJournal(rest, 7)
	})
}

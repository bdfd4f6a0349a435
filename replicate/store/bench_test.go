package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"
)

// BenchmarkLatest measures loading many keys, as at startup.
func BenchmarkLatest(b *testing.B) {
	s, err := Open(Options{Dir: b.TempDir()})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	const keys = 200_000
	index := uint64(0)
	for n := 0; n < keys; {
		var records []Record
		for range 500 {
			records = append(records, rec(int32(n%50), fmt.Sprintf("key of a group and its topic %08d", n), fmt.Sprintf("value-%054d", n)))
			n++
		}
		index++
		if err := s.Append(index, 1, 1, index+1, time.Now(), records); err != nil {
			b.Fatal(err)
		}
	}
	if err := s.Flush(wholeTail); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		n := 0
		if err := s.Latest(func(Record) error { n++; return nil }); err != nil || n != keys {
			b.Fatal(n, err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/keys, "ns/key")
}

// BenchmarkStoreLogs measures one synced append of a small entry, through the journal and directly into the database.
func BenchmarkStoreLogs(b *testing.B) {
	for _, c := range []struct {
		name    string
		journal int
	}{{"journal", 0}, {"database", -1}} {
		b.Run(c.name, func(b *testing.B) {
			s, err := Open(Options{Dir: b.TempDir(), Fsync: true, journalSize: c.journal})
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			if err := errors.Join(s.RaftLog().StoreLogs(entries(1, 1, 1, 1<<10)), s.openJournal()); err != nil {
				b.Fatal(err)
			}
			for index := uint64(2); b.Loop(); index++ {
				if err := s.RaftLog().StoreLogs(entries(1, index, index, 1<<10)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkHistory measures what a commit costs after it has been applied: its flush, and the compaction that drops it.
// By their timestamps, each of 64 keys is written every 2 ms.
func BenchmarkHistory(b *testing.B) {
	const keys, entriesPerPass = 64, 2000
	start := time.Now().UnixMilli()
	recordTime := func(_, value []byte) (timestamp, position int64, afterGap, ok bool) {
		n := int64(binary.BigEndian.Uint64(value))
		return start + 2*n, n, false, true
	}
	s, err := Open(Options{Dir: b.TempDir(), Fsync: true, RecordTime: recordTime})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	var names [keys][]byte
	for k := range names {
		names[k] = fmt.Appendf(nil, "key of a group and its topic %02d", k)
	}

	b.ReportAllocs()
	index := uint64(0)
	for b.Loop() {
		for range entriesPerPass {
			index++
			value := make([]byte, 60)
			binary.BigEndian.PutUint64(value, index)
			records := make([]Record, keys)
			for k := range records {
				records[k] = Record{Partition: int32(k % 50), Key: names[k], Value: value}
			}
			if err := s.Append(index, 1, 1, index+1, time.Now(), records); err != nil {
				b.Fatal(err)
			}
		}
		if err := errors.Join(s.Flush(wholeTail), s.Compact()); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(index*keys), "ns/record")
}

// BenchmarkManyKeys measures the CPU time of the whole store, background work included, while 100 groups each commit
// 1,000 partitions every 5 s. An iteration is a minute of that.
func BenchmarkManyKeys(b *testing.B) {
	const groups, partitions, rounds = 100, 1000, 12
	recordTime := func(key, value []byte) (int64, int64, bool, bool) {
		return parseDated(key, value[:min(16, len(value))])
	}
	s, err := Open(Options{Dir: b.TempDir(), Memory: 256 << 20, RecordTime: recordTime})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()

	// The benchmark runs the flushes and passes itself, on its own clock.
	close(s.stop)
	s.workers.Wait()
	s.stop = make(chan struct{})

	now, index, began := time.Now(), uint64(0), cpuTime(b)
	for b.Loop() {
		for range rounds {
			for g := range groups {
				records := make([]Record, partitions)
				for p := range records {
					records[p] = datedRecord(int32(g%50), fmt.Sprintf("the-group-%03d/its-topic/%04d", g, p), now, int64(index))
					records[p].Value = append(records[p].Value, make([]byte, 36)...)
				}
				index++
				err := s.Append(index, 1, 1, index+1, now, records)
				if flushAt, _ := s.opt.tailLimits(); err == nil && s.tailBytes >= flushAt {
					err = s.Flush(wholeTail)
				}
				if err != nil {
					b.Fatal(err)
				}
			}

			now = now.Add(compactCheckInterval)
			if s.compactor.due(now) {
				if err := s.compactAt(now); err != nil {
					b.Fatal(err)
				}
			}
		}
	}
	b.ReportMetric(float64(cpuTime(b)-began)/float64(index*partitions), "CPU-ns/offset")
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

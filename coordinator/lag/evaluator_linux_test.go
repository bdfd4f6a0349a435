package lag

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"
)

// BenchmarkLookAtAllGroups scans 10,000 groups of three members, each with four partitions that are read continuously.
// It reports the share of a core that scans use at the default --lag-every, including garbage collection.
func BenchmarkLookAtAllGroups(b *testing.B) {
	b.Run("keeping up", func(b *testing.B) { benchmarkScan(b, 10) })
	b.Run("far behind", func(b *testing.B) { benchmarkScan(b, 30_000) })
}

func benchmarkScan(b *testing.B, lag int64) {
	w := newScanHarness(12, Config{})
	groups := make([]group.Overview, 10_000)
	for i := range groups {
		groups[i] = consumers(3)
		groups[i].ID = fmt.Sprintf("application-%05d", i)
		for m := range groups[i].Members {
			a := kmsg.ConsumerMemberAssignment{
				Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "t", Partitions: []int32{int32(m), int32(m + 3), int32(m + 6), int32(m + 9)}}},
			}
			groups[i].Members[m].Assignment = a.AppendTo(nil)
		}
		for p := range w.ends {
			groups[i].Offsets = append(groups[i].Offsets, group.OverviewOffset{Topic: "t", Partition: int32(p)})
		}
	}
	b.ReportAllocs()
	before := processorTime(b)
	for b.Loop() {
		for p := range w.ends {
			w.ends[p] += 1000
		}
		for i := range groups {
			for p := range groups[i].Offsets {
				groups[i].Offsets[p].Offset, groups[i].Offsets[p].Committed = max(0, w.ends[p]-lag), after(w.seconds).UnixMilli()
			}
		}
		w.poll(groups...)
	}
	b.ReportMetric(100*float64(processorTime(b)-before)/float64(b.N)/float64(w.config.Every), "%core")
}

func processorTime(b *testing.B) time.Duration {
	var used unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

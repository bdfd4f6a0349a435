package lag_test

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

func TestGroupStatusIsWorstPartitionStatus(t *testing.T) {
	w := lag.NewScanHarness(3, lag.Config{})
	for range 30 {
		for i := range w.Ends() {
			w.Ends()[i] += 100
		}
		w.Scan(lag.Consumers(3, w.Ends()[0]-1, 50, w.Ends()[2]))
	}
	if since := w.First().ProgressSince; w.First().Status.String() != "stalled" || since.Before(lag.After(0)) || since.After(lag.After(20)) {
		t.Errorf("%s since %v", w.First().Status, w.First().ProgressSince)
	}
	r := &report.Report{Home: "here"}
	r.Group = "g"
	for i, offset := range []int64{w.Ends()[0] - 1, 50, w.Ends()[2]} {
		unread := w.Ends()[i] - offset
		r.Offsets = append(r.Offsets, group.OffsetDescription{Topic: "t", Partition: int32(i), Offset: offset, Lag: &unread})
	}
	w.Results().AddStatus(&r.Description)
	r.Explain()
	for i, want := range []string{"moving", "stalled", "moving"} {
		if r.Offsets[i].Status != want {
			t.Errorf("partition %d: %q, not %q", i, r.Offsets[i].Status, want)
		}
	}
	for range 7 {
		w.Scan(lag.Consumers(3, w.Ends()[0], w.Ends()[1], w.Ends()[2]))
	}
	if w.First().Status.String() != "idle" {
		t.Error(w.First().Status)
	}
}

// A consumer that starts at the end has nothing to commit until a record arrives. After that it is no longer reported
// as waiting.
func TestMemberWaitsForNextRecordOnlyUntilItArrives(t *testing.T) {
	w := lag.NewScanHarness(1, lag.Config{})
	w.Ends()[0] = 10
	for _, waits := range []bool{true, false} {
		for range 4 {
			w.Scan(lag.Consumers(1, -1))
		}
		r := &report.Report{Now: lag.After(300), Known: true, Home: "here"}
		r.Group, r.State, r.ProtocolType, r.Since = "g", "Stable", "consumer", lag.After(0)
		r.Members = []group.MemberDescription{{Activity: group.Consuming,
			Partitions: []group.TopicPartitions{{Topic: "t", Partitions: []int32{0}}}}}
		w.Results().AddStatus(&r.Description)
		r.Offsets[0].End = &w.Ends()[0]
		r.Explain()
		got := r.Summary
		if strings.Contains(got, "it is waiting for the next record") != waits {
			t.Errorf("the log ends at %d: %s", w.Ends()[0], got)
		}
		w.Ends()[0]++
	}
}

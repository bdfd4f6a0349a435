package lag

import (
	"context"
	"fmt"
	"io"
	"iter"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// scanHarness scans groups that read the topic "t", every 10s starting at noon. The test writes to that topic's logs.
type scanHarness struct {
	*Scanner
	seconds int
	ends    []int64
	shown   *health.Groups
}

// withMarkers returns a Config whose logs have a record at every offset but those for which isMarker is true.
func withMarkers(isMarker func(offset int64) bool) Config {
	return Config{Tails: func(_ context.Context, _ string, from map[int32]int64, yield func(int32, iter.Seq2[int64, time.Time], int64)) error {
		for p, offset := range from {
			yield(p, func(record func(int64, time.Time) bool) { _ = isMarker(offset) || record(offset, time.Time{}) }, offset+1)
		}
		return nil
	}}
}

func newScanHarness(partitions int, config Config) *scanHarness {
	if config.Tails == nil {
		config.Tails = withMarkers(func(int64) bool { return false }).Tails
	}
	config.Every, config.MaxPartitions = 10*time.Second, 1000
	w := &scanHarness{Scanner: newTestScanner(config, io.Discard), ends: make([]int64, partitions)}
	w.logs = map[string][]partitionLog{"t": make([]partitionLog, partitions)}
	return w
}

func (w *scanHarness) poll(groups ...group.Overview) {
	w.seconds += 10
	for i := range w.ends {
		log := &w.logs["t"][i]
		log.end, log.endAt = w.ends[i], after(w.seconds).UnixMilli()
		log.ends.add(after(w.seconds), log.end)
	}
	w.pollTails(context.Background(), after(w.seconds))
	r := w.newScan(after(w.seconds))
	for i := range groups {
		r.add(&groups[i])
	}
	w.shown = r.publish(time.Now())
}

func (w *scanHarness) status() string { return w.shown.Groups[0].Progress.String() }

// consumers returns a stable group with these members. Member i is assigned partition i of "t".
func consumers(members int, offsets ...int64) group.Overview {
	o := group.Overview{ID: "g", State: "Stable", ProtocolType: "consumer"}
	for i := range int32(members) {
		a := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "t", Partitions: []int32{i}}}}
		o.Members = append(o.Members, group.OverviewMember{ID: fmt.Sprint(i), Assignment: a.AppendTo(nil), FirstCommit: 1})
	}
	for i, offset := range offsets {
		if offset >= 0 {
			o.Offsets = append(o.Offsets, group.OverviewOffset{Topic: "t", Partition: int32(i), Offset: offset, Committed: after(0).UnixMilli()})
		}
	}
	return o
}

// Only the members' assignments show its topic.
func TestGroupThatNeverCommitsIsDetected(t *testing.T) {
	w := newScanHarness(2, Config{})
	w.ends[0], w.ends[1] = 10, 10
	for range 12 {
		w.ends[0], w.ends[1] = w.ends[0]+1, w.ends[1]+1
		w.poll(consumers(2, -1, -1))
	}
	if _, asked := w.topics["t"]; w.status() != "uncommitted" || !asked {
		t.Error(w.status(), asked)
	}
	r := &group.Description{}
	r.Group = "g"
	if w.results.Latest().AddStatus(r); len(r.Offsets) != 2 || r.Offsets[1].Status != "uncommitted" || r.Offsets[1].Offset != -1 {
		t.Errorf("%+v", r.Offsets)
	}
	for i := range 12 { // its members stop
		w.poll(consumers(0))
		r.Offsets = nil
		w.results.Latest().AddStatus(r)
		if want := map[bool]string{true: "uncommitted", false: "unread"}[i < 10]; w.status() != want || len(r.Offsets) != 2 || r.Offsets[1].Status != want {
			t.Errorf("%d scans after its members left: %s, %+v", i+1, w.status(), r.Offsets)
		}
	}
	if w.poll(consumers(2, w.ends...)); w.status() != "idle" {
		t.Errorf("after it has committed: %+v", w.shown.Groups[0])
	}
}

// While a group rebalances the owners of partitions are not known, so no status changes.
func TestRebalanceDoesNotChangeStatus(t *testing.T) {
	w := newScanHarness(1, Config{})
	for i := range 60 {
		w.ends[0] += 100
		o := consumers(1, 50)
		if i%5 == 4 {
			o.State, o.Members[0].Assignment = "PreparingRebalance", nil
		}
		if w.poll(o); i > 12 && w.status() != "stalled" {
			t.Fatalf("after %d scans: %s", i, w.status())
		}
	}
}

// Offsets of a topic that is no longer read do not matter, and partitions without offsets may have been skipped on
// purpose.
func TestStatusOfUnreadPartitions(t *testing.T) {
	w := newScanHarness(3, Config{})
	for range 15 {
		w.ends[0], w.ends[1] = w.ends[0]+100, w.ends[1]+100
		w.poll(consumers(0, w.ends[0]-1))
	}
	if w.status() != "moving" {
		t.Errorf("manually assigned consumer of one partition: %s", w.status())
	}
	for range 15 {
		w.ends[0] += 100
		w.poll(consumers(1, w.ends[0], 7))
	}
	if w.status() != "unread" {
		t.Errorf("second partition is unassigned: %s", w.status())
	}
}

// A partition that is caught up must not hide one with unread records whose status is not decided yet.
func TestGroupWithUnreadRecordsIsNeverIdle(t *testing.T) {
	for members, want := range map[int]string{0: "unread", 2: "stalled"} {
		w := newScanHarness(2, Config{})
		w.ends[0], w.ends[1] = 100, 9000
		for range 12 {
			o := consumers(members, 100, 50)
			o.Offsets[1].Committed = after(-3600).UnixMilli()
			if w.poll(o); w.status() != "" && w.status() != want {
				t.Errorf("%d members, after %ds: %s", members, w.seconds, w.status())
			}
		}
		if w.status() != want {
			t.Errorf("%d members: %q, not %q", members, w.status(), want)
		}
	}
}

// A transaction marker is not a record, so a group just before one has read everything. The upstream is only asked
// about it when a group has stopped advancing.
func TestTransactionMarkerIsNotLag(t *testing.T) {
	asked := 0
	config := withMarkers(func(offset int64) bool {
		asked++
		return offset == 100
	})
	w := newScanHarness(2, config)
	w.ends[0], w.ends[1] = 101, 9000
	for range 30 {
		w.poll(consumers(2, 100, 8950))
	}
	g := w.shown.Groups[0].Topics[0]
	if p := g.Partitions[0]; p.Lag != 0 || p.Seconds != 0 || asked != 3 { // the marker, and two records in the other partition
		t.Errorf("%+v, asked %d times", p, asked)
	}
	if p := g.Partitions[1]; p.Lag != 50 || w.status() != "stalled" {
		t.Errorf("%+v, %s", p, w.status())
	}
	r := &group.Description{}
	r.Group, r.Offsets = "g", []group.OffsetDescription{{Topic: "t", Offset: 100}}
	if w.results.Latest().AddStatus(r); r.Offsets[0].NothingUntil != 101 || r.Offsets[0].Status != "idle" {
		t.Errorf("%+v", r.Offsets[0])
	}
	w.ends[0] = 105
	w.poll(consumers(2, 100, 8950))
	if lag := w.shown.Groups[0].Topics[0].Partitions[0].Lag; lag != 4 {
		t.Errorf("lag with records after the marker: %d", lag)
	}
}

// A group that waits before a marker is only behind from the time the next record arrives.
func TestLagIsNotDatedFromTransactionMarker(t *testing.T) {
	w := newScanHarness(1, withMarkers(func(offset int64) bool { return offset%4 == 0 }))
	w.ends[0] = 101
	for range 360 {
		w.poll(consumers(1, 100))
	}
	for waited := 10; waited <= 120; waited += 10 {
		if waited%40 == 10 {
			w.ends[0] += 4
		}
		w.poll(consumers(1, 100))
		want := map[bool]string{true: "moving", false: "stalled"}[waited < 100]
		if waited >= 30 && waited < 100 {
			want = ""
		}
		if p := w.shown.Groups[0].Topics[0].Partitions[0]; p.Seconds != float64(waited) || w.status() != want {
			t.Errorf("%ds after a record arrived: %s, %vs behind", waited, w.status(), p.Seconds)
		}
	}
}

// Records that retention has deleted cannot be read.
func TestDeletedRecordsAreNotLag(t *testing.T) {
	w := newScanHarness(1, Config{})
	w.ends[0], w.logs["t"][0].start = 500, 500
	for range 15 {
		w.poll(consumers(1, 100))
	}
	if p := w.shown.Groups[0].Topics[0].Partitions[0]; p.Lag != 0 || w.status() != "idle" {
		t.Errorf("%+v, %s", p, w.status())
	}
}

// Beyond the series limit, partitions without an offset are skipped. The sums and the count stay the same.
func TestGroupsWithFewOffsetsInALargeTopic(t *testing.T) {
	w := newScanHarness(600, Config{})
	for i := range w.ends {
		w.ends[i] = 100
	}
	groups := make([]group.Overview, 4)
	for i := range groups {
		groups[i] = group.Overview{ID: fmt.Sprint(i), State: "Empty"}
		for _, p := range []int32{int32(i), 300, 301, 598 + int32(i)} { // the last ones are beyond the topic's end
			groups[i].Offsets = append(groups[i].Offsets, group.OverviewOffset{Topic: "t", Partition: p, Offset: 90})
		}
	}
	w.poll(groups...)
	for i, want := range []int64{40, 40, 30, 30} {
		if got := w.shown.Groups[i].Topics[0]; got.Lag != want || got.Offset != 360 {
			t.Errorf("group %d has a lag of %d, not %d, and offsets of %d", i, got.Lag, want, got.Offset)
		}
	}
	if hidden := w.metrics.Value(tracing.GroupPartitionsHidden); hidden != 5*600+2 {
		t.Errorf("%d partitions are hidden", hidden)
	}
}

// Faust is assigned its changelog partitions, and never commits in them.
func TestTopicWithoutOffsetsHasNoStatusIfGroupCommitsElsewhere(t *testing.T) {
	w := newScanHarness(1, Config{})
	for i := range 40 {
		o := consumers(1 - i/20) // it stops halfway
		o.Offsets, w.ends[0] = []group.OverviewOffset{{Topic: "source"}}, w.ends[0]+200
		if w.poll(o); w.status() != "" {
			t.Fatalf("after %d polls, the status is %s", i, w.status())
		}
	}
}

func TestAssignmentWithoutUserDataIsDecoded(t *testing.T) {
	w, o := newScanHarness(1, Config{}), consumers(1, 0)
	m := &o.Members[0]
	m.Assignment = m.Assignment[:len(m.Assignment)-4]
	if w.poll(o); w.shown.Groups[0].Topics[0].Assigned != 1 || len(group.Assignment(m.Assignment)) != 1 {
		t.Errorf("got %+v", w.shown.Groups[0])
	}
	if cut := m.Assignment[:len(m.Assignment)-4]; len(group.Assignment(cut)) > 0 {
		t.Error("an assignment that ends within its partitions was decoded")
	}
}

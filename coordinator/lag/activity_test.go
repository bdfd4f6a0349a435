package lag

import (
	"fmt"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
)

func (w *scanHarness) shownActivity() *health.Activity { return w.shown.Groups[0].Activity }

func TestRatesIgnoreJumps(t *testing.T) {
	for name, jump := range map[string]func(*scanHarness, *group.Overview){
		"rewind":          func(_ *scanHarness, o *group.Overview) { o.Offsets[0].Offset = 0 },
		"recreated topic": func(w *scanHarness, _ *group.Overview) { w.ends[0] = 0 },
		"new partition": func(_ *scanHarness, o *group.Overview) {
			o.Offsets = append(o.Offsets, group.OverviewOffset{Topic: "t", Partition: 1, Offset: 500_000})
		},
		"live seek": func(w *scanHarness, o *group.Overview) {
			o.Offsets[0].Offset = 500_000
			o.Seeks = []group.Seek{{Phase: group.Committed, Since: after(w.seconds).UnixMilli()}}
		},
		"reset without members": func(w *scanHarness, o *group.Overview) {
			o.Members = nil
			w.poll(*o)
			o.Offsets[0].Offset = 500_000
		},
		"offset out of range": func(w *scanHarness, o *group.Overview) {
			w.logs["t"][0].start = 500_000
			w.poll(*o)
			o.Offsets[0].Offset = 500_000
		},
		"upstream outage": func(w *scanHarness, o *group.Overview) {
			w.seconds += 60
			w.newScan(after(w.seconds)).add(o)
			w.ends[0] += 500_000
		},
	} {
		w, o := newScanHarness(2, Config{}), consumers(1, 1000)
		w.ends[0], w.ends[1] = 1_000_000, 1_000_000
		for i := range 20 {
			if i == 10 {
				jump(w, &o)
			}
			w.ends[0] += 100
			o.Offsets[0].Offset += 25
			w.poll(o)
			got, unknown := w.shownActivity().Rates, i == 0 || i == 10
			if unknown != (got == nil) || got != nil && *got != (health.Rates{Consumed: 2.5, Produced: 10}) {
				t.Errorf("%s, scan %d: %+v", name, i, got)
			}
		}
	}
}

func TestActivityCoversOnlyRecentScans(t *testing.T) {
	w := newScanHarness(1, Config{})
	for i := range int64(101) {
		w.ends[0] += 100
		w.poll(consumers(1, min(i, 10)))
	}
	a := w.shownActivity()
	if n := len(a.LagTrend); n != trendPoints || !slices.Equal(a.LagTrend[n-2:], []int64{9790, 10_090}) {
		t.Errorf("trend: %v", a.LagTrend)
	}
	if a.Rates.Consumed != 0 {
		t.Errorf("rates: %+v", a.Rates)
	}
	if w.poll(); len(w.activity) > 0 {
		t.Error("a deleted group is remembered")
	}
}

func TestCrashLoopIsReportedOnlyWhileItLasts(t *testing.T) {
	for _, fixed := range []bool{true, false} {
		w, o := newScanHarness(2, Config{}), consumers(2, 0, 50)
		scan := func() *health.Activity {
			w.ends[1] += 100
			w.poll(o)
			return w.shownActivity()
		}
		for range 15 {
			scan()
		}
		stalled := health.Blocked{Partitions: 1, Topic: "t", Partition: 1}
		for i := 1; i < 300; i++ { // the consumer restarts in place
			o.Members[1].ID = fmt.Sprint("restart-", i)
			a, want := scan(), stalled
			if want.CrashLoop = i > 1; *a.Blocked != want || len(a.Losses) != min(i, maxLosses) {
				t.Fatalf("after %d restarts: %+v, %d losses", i, a.Blocked, len(a.Losses))
			}
		}
		if fixed {
			o.Offsets[1].Offset++
			if a := scan(); a.Blocked != nil || len(a.Losses) != maxLosses {
				t.Errorf("after the fix: %+v, %d losses", a.Blocked, len(a.Losses))
			}
			continue
		}
		for range diagnosis.MaxRestartDelay / w.config.Every {
			scan()
		}
		if got := *scan().Blocked; got != stalled {
			t.Errorf("long after the last crash: %+v", got)
		}
	}
}

func TestGroupIsBlockedBeforeItIsStalled(t *testing.T) {
	for commitEvery, want := range map[int]bool{1: false, 5: false, 15: true} { // the last commits in every scan, and then stops
		w, offset, blocked := newScanHarness(1, Config{}), int64(0), false
		for i := range 23 {
			if i < 15 && commitEvery == 15 || i%commitEvery == 0 {
				offset = w.ends[0]
			}
			o := consumers(1, offset)
			o.Offsets[0].Committed, w.ends[0] = 0, w.ends[0]+200
			w.poll(o)
			blocked = blocked || i > 10 && w.shown.Groups[0].Activity.Blocked != nil
		}
		if blocked != want || w.status() != map[bool]string{false: "moving"}[want] {
			t.Errorf("a commit every %d scans: blocked is %v, and the status %s", commitEvery, blocked, w.status())
		}
	}
}

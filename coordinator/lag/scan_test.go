package lag

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

func TestSingleUseGroupsAreOmitted(t *testing.T) {
	const once = "chat-3f2b8f6e-1c1d-4b52-9a50-6c1d3a7f9e21"
	offsets := []group.OverviewOffset{{Committed: noon.UnixMilli()}}
	for _, test := range []struct {
		overview group.Overview
		minutes  int
		want     bool
	}{
		{group.Overview{ID: once, Offsets: offsets}, 9, false},
		{group.Overview{ID: once, Offsets: offsets}, 10, true},
		{group.Overview{ID: once, Offsets: offsets, Members: make([]group.OverviewMember, 1)}, 10, false},
		{group.Overview{ID: "orders", Offsets: offsets}, 10, false},
		{group.Overview{ID: once}, 0, true},
		{group.Overview{ID: once, Offsets: []group.OverviewOffset{{Offset: 5}}}, 10, false}, // owned by the upstream
	} {
		if got := isAbandoned(&test.overview, after(60*test.minutes)); got != test.want {
			t.Errorf("%+v after %d minutes: %v", test.overview, test.minutes, got)
		}
	}
}

// The upstream cluster does not report commit times for the groups that it owns.
func TestBurrowStatusWithoutCommitTimes(t *testing.T) {
	w := newScanHarness(1, Config{BurrowStatus: true})
	verdict := func(offset int64) health.Verdict {
		w.ends[0] += 100
		o := consumers(1, offset)
		o.Offsets[0].Committed = 0
		w.poll(o)
		return w.shown.Groups[0].Topics[0].Partitions[0].Verdict
	}
	for range 20 {
		verdict(w.ends[0])
	}
	for i := range int64(15) {
		if got := verdict(2000 + i); i == 14 && got != health.VerdictSlow {
			t.Errorf("while it commits too slowly: %v", got)
		}
	}
	for i := range int64(15) {
		if got := verdict(2200 + 101*i); i > 0 && got != health.VerdictOK {
			t.Errorf("while it catches up: %v", got)
		}
	}
	for i := range 10 {
		if got := verdict(2200 + 101*14); (got == health.VerdictStopped) != (i == 9) {
			t.Errorf("%d scans after its last commit: %v", i+1, got)
		}
	}
}

// A group that is deleted and recreated during a scan may be seen twice, but /metrics must not repeat a series.
func TestGroupIsExportedOnce(t *testing.T) {
	r := newTestScanner(Config{MaxPartitions: 100}, io.Discard).newScan(time.Now())
	for _, id := range []string{"b", "a", "b"} {
		r.add(&group.Overview{ID: id})
	}
	if shown := r.publish(time.Now()).Groups; len(shown) != 2 {
		t.Errorf("%+v", shown)
	}
}

func TestTooManyGroupsAreOnlyCounted(t *testing.T) {
	var log bytes.Buffer
	poller := newTestScanner(Config{MaxPartitions: 100}, &log)
	for _, test := range []struct {
		groups int
		many   bool
	}{{maxMetricGroups, false}, {maxMetricGroups + 1, true}, {maxMetricGroups, true}, {maxMetricGroups * 9 / 10, false}, {3 * maxMetricGroups, true}} {
		r := poller.newScan(time.Now())
		for i := range test.groups {
			r.add(&group.Overview{ID: fmt.Sprintf("%07d", i)})
		}
		shown := r.publish(time.Now())
		if hidden := poller.metrics.Value(tracing.GroupsHidden); shown.Many != test.many || (hidden == int64(test.groups)) != test.many {
			t.Errorf("of %d groups %d are hidden", test.groups, hidden)
		}
		if n := len(shown.Groups); n != min(test.groups, MaxReportedGroups) || shown.Groups[n-1].Name != fmt.Sprintf("%07d", n-1) {
			t.Errorf("of %d groups reports have the lag of %d", test.groups, n)
		}
	}
	if n := strings.Count(log.String(), "too many groups"); n != 2 {
		t.Errorf("%d lines in the log", n)
	}
}

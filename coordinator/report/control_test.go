package report

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/health"
)

type explanationCase struct {
	change       func(r *Report, now time.Time)
	status       string
	want, absent []string
}

// checkExplanations explains a group that has 40 unread records at offset 7 of t-0, after each change.
func checkExplanations(t *testing.T, cases map[string]explanationCase) {
	t.Helper()
	for name, test := range cases {
		var report *Report
		got := reported(func(r *Report, now time.Time) {
			report = r
			r.Offsets = []group.OffsetDescription{{Topic: "t", Offset: 7, Lag: new(int64(40)), Status: "moving"}}
			r.Stuck = []lag.Stuck{{Topic: "t", Offset: 7, Since: now.Add(-20 * time.Second)}}
			test.change(r, now)
		})
		if report.Progress != test.status {
			t.Errorf("%s: the progress is %q, want %q", name, report.Progress, test.status)
		}
		for _, want := range test.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: no %q in\n%s", name, want, got)
			}
		}
		for _, absent := range test.absent {
			if strings.Contains(got, absent) {
				t.Errorf("%s: %q in\n%s", name, absent, got)
			}
		}
	}
}

func TestPausesAndSeeksAreExplained(t *testing.T) {
	all := group.Pause{Partition: group.AllPartitions}
	seek := func(phase group.SeekPhase, deferred int64) func(*Report, time.Time) {
		return func(r *Report, now time.Time) {
			r.Control = &group.Control{
				Seeks: []group.Seek{{Target: group.Target{Topic: "t", Offset: 8}, Phase: phase, Deferred: deferred,
					Since: now.Add(-4 * time.Second).UnixMilli()}},
				Holding: []group.MemberName{{Client: "a"}}, Removed: []group.MemberName{{Client: "z"}},
			}
			if phase == group.Withheld {
				r.Offsets[0].Status = "stalled"
			}
			if deferred != 0 {
				r.Offsets[0].Offset, r.Offsets[0].Stored = deferred, new(int64(8))
			}
		}
	}
	checkExplanations(t, map[string]explanationCase{
		"paused": {func(r *Report, now time.Time) {
			r.Members[0].Partitions, r.Offsets[0].Status = nil, "unread"
			r.Control = &group.Control{Pauses: group.Pauses{
				{Topic: "t", Since: now.Add(-5 * time.Minute), Until: now.Add(10 * time.Minute)}}}
		}, "paused", []string{
			"An operator paused t-0 at 14:59:05Z (5 minutes ago), until 15:14:05Z (10 minutes from now).",
			"ask whoever paused t-0", "'offset-sidecar groups resume --id ", "--topic t:0 --to '<OFFSET>' --live orders",
		}, []string{"healthy", "without partitions", "not consuming"}},
		"another partition is stalled": {func(r *Report, now time.Time) {
			r.Control = &group.Control{Pauses: group.Pauses{{Topic: "t"}}}
			withStatus("stalled")(r, now)
		}, "stalled", []string{"stalled on 1 of 2", "paused t-0", "--topic t:1"}, []string{"pause --topic t:0"}},
		"paused without members or offsets": {func(r *Report, _ time.Time) {
			r.State, r.Members, r.Offsets, r.Control = "Empty", nil, nil, &group.Control{Pauses: group.Pauses{all}}
		}, "paused", []string{"paused all topics", "until it is resumed"}, []string{"start the", "outside"}},
		"its members are kept out": {func(r *Report, _ time.Time) {
			r.State, r.Members, r.Control = "Empty", nil, &group.Control{Pauses: group.Pauses{all}, KeepsOut: true}
		}, "paused", []string{"waits outside the group"}, nil},
		"its only topic was resumed": {func(r *Report, _ time.Time) {
			r.Offsets[0].Status = "paused"
			r.Control = &group.Control{Pauses: group.Pauses{all, {Topic: "t", Partition: -1, Resumed: true}}}
		}, "moving", []string{"is healthy"}, []string{"paused"}},
		"releasing": {seek(group.Withheld, 0), "moving", []string{
			"A seek of t-0 to offset 8 has been waiting 4 seconds for a to revoke", "The last seek removed z",
		}, []string{"stalled"}},
		"written":  {seek(group.Written, 0), "moving", []string{"waits for a at 10.0.0.1 to fetch"}, nil},
		"deferred": {seek(group.Committed, 50), "moving", []string{"is healthy", "committed at 50 but stored at 8"}, nil},
		"ignored": {seek(group.Ignored, 0), "moving", []string{"was ignored: a at 10.0.0.1 does not read"},
			[]string{"is healthy"}},
	})
}

func TestListShowsPauseBeforeNextScan(t *testing.T) {
	for _, test := range []struct {
		scanned string
		pauses  group.Pauses
		want    string
	}{
		{"stalled", group.Pauses{{Partition: group.AllPartitions}}, "paused"},
		{"stalled", group.Pauses{{Topic: "t"}}, "stalled"},
		{"idle", group.Pauses{{Topic: "t"}}, "paused"},
		{"paused", nil, "moving"},
	} {
		e := GroupSummary{Status: test.scanned, pauses: test.pauses}
		if e.addLag(&health.Group{Progress: health.StatusOf(e.Status)}); e.Status != test.want {
			t.Errorf("%+v: %s", test, e.Status)
		}
	}
}

func TestBackfillIsAdvisedOnlyForMoreThanAMinuteOfWork(t *testing.T) {
	backlog := func(rates *health.Rates) func(*Report, time.Time) {
		return func(r *Report, _ time.Time) {
			r.Stuck = nil
			r.Offsets[0].Lag = new(int64(5000))
			r.Activity = &health.Activity{Backlog: true, Rates: rates}
		}
	}
	advice := []string{"backfill"}
	checkExplanations(t, map[string]explanationCase{
		"slow":         {backlog(&health.Rates{Consumed: 10, Produced: 10}), "moving", advice, nil},
		"fast":         {backlog(&health.Rates{Consumed: 500, Produced: 500}), "moving", []string{"has a backlog"}, advice},
		"not measured": {backlog(nil), "moving", []string{"has a backlog"}, advice},
	})
}

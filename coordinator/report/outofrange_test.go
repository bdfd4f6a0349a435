package report

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestOutOfRangeOffsetsAreReported(t *testing.T) {
	for name, test := range map[string]struct {
		partition   int32
		offset, end int64
		want        []string // empty if there is no problem
	}{
		"deleted":           {0, 100, 900, []string{"Records in t-0 were deleted before the group consumed them: its committed offset is 100, but the log now starts at 500.", "retention.ms"}},
		"beyond the end":    {0, 5000, 900, []string{"The committed offset for t-0 is out of range: it is 5,000, but the log ends at 900.", "groups seek --topic t:0 --to latest --live orders'"}},
		"at the end":        {0, 900, 900, nil},
		"no start is known": {1, 0, 900, nil},
		"nothing committed": {0, -1, 900, nil},
	} {
		got := reported(func(r *Report, _ time.Time) {
			r.Offsets = []group.OffsetDescription{{Topic: "t", Partition: test.partition, Offset: test.offset, End: &test.end}}
			if test.partition == 0 {
				r.Offsets[0].Start = new(int64(500))
			}
		})
		for _, want := range test.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: no %q in\n%s", name, want, got)
			}
		}
		if test.want == nil && (strings.Contains(got, "deleted") || strings.Contains(got, "the log ends")) {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestCrashLoopAtAnExpiredOffsetIsNoBadRecord(t *testing.T) {
	var report *Report
	expire := func(r *Report) {
		report = r
		r.Offsets[0].Start = new(int64(20))
	}
	checkExplanations(t, map[string]explanationCase{"before it counts as stalled": {
		withCauses(expire, group.MemberRestarted, group.MemberRestarted), "moving",
		[]string{"Kafka has deleted offset 7 of t-0"}, []string{"groups peek", "bad record"},
	}})
	if len(report.Steps) == 0 || !strings.Contains(report.Steps[0].Line, "--to earliest") {
		t.Errorf("the steps are %q, want a seek to the start first", report.NextSteps)
	}
}

func TestExpiredOffsetDoesNotHideABadRecordInAnotherPartition(t *testing.T) {
	addOther := func(r *Report) {
		r.Offsets = append(r.Offsets, r.Offsets[0])
		r.Stuck = append(r.Stuck, r.Stuck[0])
		r.Offsets[1].Partition, r.Stuck[1].Partition = 1, 1
		r.Offsets[0].Start = new(int64(20))
	}
	checkExplanations(t, map[string]explanationCase{"two partitions": {
		withCauses(addOther, group.MemberRestarted, group.MemberRestarted), "moving",
		[]string{"Kafka has deleted offset 7 of t-0", "at or after offset 7 of t-1"}, nil,
	}})
}

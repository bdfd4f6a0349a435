package daemon

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

func TestCheckedReportHasNoJoinReasons(t *testing.T) {
	causes := func() []group.Cause {
		return []group.Cause{
			{Why: group.StaticReplaced, Count: 1, Members: []group.MemberName{{Reason: "metadata of payroll has changed"}}},
			{Why: group.Left, Count: 1, Members: []group.MemberName{{Reason: "is being closed"}}},
		}
	}
	r := &report.Report{Rebalances: []group.Rebalance{{Causes: causes()}}}
	r.Causes = causes()
	r.Explain()
	hideJoinReasons(r)
	r.Explain()
	text, err := json.Marshal(r)
	if err != nil || strings.Contains(string(text), "payroll") || !strings.Contains(string(text), "is being closed") {
		t.Errorf("%s, %v", text, err)
	}
}

func TestTopicsAreFoundAnywhereInTheControl(t *testing.T) {
	for _, control := range []group.Control{
		{Pauses: group.Pauses{{Topic: "payroll"}}},
		{Uncommitted: map[string]int32{"payroll": 1}},
		{Replayed: []group.Partition{{Topic: "payroll"}}},
	} {
		for topic, want := range map[string]bool{"payroll": true, "orders": false} {
			if namesTopic(control, func(name string) bool { return name == topic }) != want {
				t.Errorf("%+v names %s: %v", control, topic, !want)
			}
		}
	}
}

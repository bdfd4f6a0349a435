package groups

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

func TestCheckFailsForAnUnreadableControlRecord(t *testing.T) {
	for _, isUnreadable := range []bool{false, true} {
		text := fmt.Appendf(nil, `{"group":"g","status":"paused","unreadable_control":%t}`, isUnreadable)
		var one report.Report
		all := report.List{Groups: make([]report.GroupSummary, 1)}
		if err := errors.Join(json.Unmarshal(text, &one), json.Unmarshal(text, &all.Groups[0])); err != nil {
			t.Fatal(err)
		}

		for _, got := range []string{fmt.Sprint(assessGroup(&one)), fmt.Sprint(assessList(&all, true))} {
			if strings.Contains(got, "a later version") != isUnreadable {
				t.Errorf("%s is assessed as %s", text, got)
			}
		}
	}
}

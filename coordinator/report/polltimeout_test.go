package report

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// A consumer that is closed after an hour without records has not committed for a long time either, but did not time
// out.
func TestPollTimeoutIsAssumedOnlyIfRecordsWereWaiting(t *testing.T) {
	for _, test := range []struct {
		reason string
		waited float64 // seconds, or -1 if unknown
		late   bool
	}{{"", 200, true}, {"", 3, false}, {"", 0, false}, {"", -1, false}, {"consumer poll timeout has expired.", -1, true}} {
		var lastScan *health.Groups
		if test.waited >= 0 {
			lastScan = &health.Groups{Groups: []health.Group{{Name: "g", Topics: []health.GroupTopic{{Name: "t"}, {Name: "u", SecondsMax: test.waited}}}}}
		}
		r := group.Rebalance{
			Group:  "g",
			Causes: []group.Cause{{Why: group.Left, Members: []group.MemberName{{Client: "c", Reason: test.reason, PollInterval: 300_000}}}},
		}
		if CheckPollTimeoutGuess(&r, lastScan); (r.Causes[0].Members[0].PollInterval > 0) != test.late {
			t.Error(fmt.Sprintf("%+v", test), r)
		}
	}
}

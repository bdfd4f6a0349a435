package migrate

import (
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

func TestPlanNamesStalledMembers(t *testing.T) {
	r := &report.Report{}
	r.Group = "orders"
	expect := func(want ...string) {
		t.Helper()
		if got := whoStops(r); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	expect()

	const allStop = "All members of group orders stop until the slowest has given up its partitions."
	hung := group.MemberName{ID: "2", Host: "10.0.0.2"}
	r.Members = []group.MemberDescription{{MemberName: group.MemberName{ID: "1", Host: "10.0.0.1"}}, {MemberName: hung}}
	expect(allStop)

	r.Stalls = []lag.Stuck{{Owner: hung.ID}}
	expect(allStop, "warning: restart these stalled members, or the whole group may stop for minutes: "+hung.String())
}

package daemon

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestTimeLagIsConsistentWithOffsetLag(t *testing.T) {
	none, some := 0.0, 5.0
	for _, c := range []struct {
		behind *float64
		lag    int64
		want   string
	}{{&some, 0, "0"}, {nil, 0, "0"}, {&none, 3, "null"}, {&some, 3, "5"}, {nil, 3, "null"}} {
		if got, _ := json.Marshal(reconcileTimeLag(c.behind, c.lag)); string(got) != c.want {
			t.Errorf("lag %d: got %s, want %s", c.lag, got, c.want)
		}
	}
}

func TestTruncatedListCountsTheUpstreamGroupsThatItOmits(t *testing.T) {
	all := &report.List{Groups: []report.GroupSummary{{Summary: group.Summary{Group: "b"}, Home: "here"}}, More: 1}
	added := mergeListedGroups(all, []kmsg.ListGroupsResponseGroup{
		{Group: "a-upstream"}, {Group: "b"}, {Group: "c-local"}, {Group: "d-upstream"},
	})
	var got []string
	for _, g := range all.Groups {
		got = append(got, g.Group+" "+g.Home)
	}
	if want := []string{"a-upstream upstream", "b here"}; !slices.Equal(got, want) || all.More != 2 || len(added) != 1 {
		t.Errorf("listed %q and %d more, added %q; want %q and 2 more", got, all.More, added, want)
	}
}

package daemon

import (
	"encoding/json"
	"testing"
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

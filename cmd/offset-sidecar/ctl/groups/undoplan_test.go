package groups

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

func TestUndoTakesKafkasHistoryOnlyIfItKnowsMore(t *testing.T) {
	type commits [][3]int64 // partition, offset and Unix time, newest first; the plan is for time 100
	plan := func(all commits, upstream bool) *undoPlan {
		history := &lag.CommitHistory{Upstream: upstream}
		for _, c := range all {
			history.Commits = append(history.Commits,
				group.Commit{Topic: "t", Partition: int32(c[0]), Offset: c[1], At: time.Unix(c[2], 0)})
		}
		return planFromSidecars(history, &historyQuery{target: group.Target{Partition: -1}}, time.Unix(100, 0))
	}
	for name, c := range map[string]struct {
		sidecars, kafka commits
		upstream, want  bool
	}{
		"the same":                 {commits{{0, 5, 50}}, commits{{0, 5, 55}}, false, false},
		"lost disk":                {commits{{0, 9, 150}}, commits{{0, 5, 50}}, false, true},
		"old tombstone in Kafka":   {commits{{0, 9, 90}}, commits{{0, 5, 50}, {1, -1, 10}}, false, false},
		"thinned":                  {commits{{0, 9, 150}, {0, 2, 20}}, commits{{0, 5, 90}}, false, true},
		"rewound directly":         {commits{{0, 9, 20}, {0, 2, 10}}, commits{{0, 2, 90}}, false, true},
		"mirror lags":              {commits{{0, 9, 90}}, commits{{0, 5, 50}}, false, false},
		"Kafka's clock is behind":  {commits{{0, 9, 101}, {0, 5, 50}}, commits{{0, 9, 100}}, false, false},
		"rewind was not mirrored":  {commits{{0, 1, 90}}, commits{{0, 5, 50}, {1, 5, 50}}, false, false},
		"one partition compacted":  {commits{{0, 2, 20}, {1, 2, 20}}, commits{{0, 5, 90}}, false, false},
		"compacted after handover": {commits{{0, 2, 20}}, commits{{0, 9, 150}}, true, true},
		"before the handover":      {commits{{0, 5, 120}, {0, 2, 20}}, commits{{0, 9, 150}}, true, false},
	} {
		if got := plan(c.kafka, false).improvesOn(plan(c.sidecars, c.upstream)); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

package timeline

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

func TestSkipIsNamedUnlessTheSidecarsShowARewindSince(t *testing.T) {
	skippedAt := time.Unix(1000, 0)
	skip := group.Event{Action: group.SeekAction, Moves: []group.Move{
		{Topic: "t", From: 100, To: 200, Written: skippedAt.UnixMilli()},
	}}
	p := group.Partition{Topic: "t"}

	for name, test := range map[string]struct {
		offset  int64
		delay   time.Duration
		reason  Reason
		isNamed bool
	}{
		"from before the skip":           {90, -time.Second, InSidecars, true},
		"rewound since":                  {90, time.Second, InSidecars, false},
		"later only by a broker's clock": {90, time.Second, InKafka, true},
		"widened by Kafka's history":     {210, time.Second, InSidecars, true},
	} {
		past := PastOffset{Commit: group.Commit{Offset: test.offset, At: skippedAt.Add(test.delay)}, Reason: test.reason}
		plan := Plan{Offsets: map[group.Partition]PastOffset{p: past}}
		plan.Sidecars = &lag.CommitHistory{Events: []group.Event{skip}}
		if skips := plan.SkipsIn(map[group.Partition]Span{p: {90, 220}}); (len(skips) > 0) != test.isNamed {
			t.Errorf("%s: got the skips %v, want it named: %v", name, skips, test.isNamed)
		}
	}
}

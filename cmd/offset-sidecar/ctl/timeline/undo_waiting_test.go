package timeline

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// A seek waits from second 100 to 130, while the consumer gets from offset 10 to 50.
func TestOffsetThatASeekHasReplacedCountsOnlyForItsUndo(t *testing.T) {
	seek := group.Event{At: time.Unix(100, 0), Action: group.SeekAction, Moves: []group.Move{
		{Topic: "t", From: 50, To: 900, Written: 130_000},
	}}
	history := &lag.CommitHistory{Commits: []group.Commit{
		{Topic: "t", Offset: 50, At: time.Unix(129, 0)}, {Topic: "t", Offset: 10, At: time.Unix(99, 0)},
	}}
	history.AddEvents([]group.Event{seek})

	for then, want := range map[time.Time]int64{
		lag.BeforeSeek(&seek): 50, time.Unix(100, 0): 10, time.Unix(120, 0): 10, time.Unix(129, 0): 50, time.Unix(130, 0): 900,
	} {
		plan := PlanUndo(Histories{Sidecars: history, IsPrivate: true}, UndoOptions{Time: then})
		if got := plan.Offsets[group.Partition{Topic: "t"}].Offset; got != want {
			t.Errorf("at %v, the offset is %d, want %d", then.UTC(), got, want)
		}
	}
}

package groups

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestPartitionIsQueuedOnlyBehindItsOwnersReplay(t *testing.T) {
	for name, c := range map[string]struct {
		change func(d *group.Description)
		want   int
	}{
		"replays":              {func(*group.Description) {}, 2},
		"is at the target":     {func(d *group.Description) { d.Offsets[0].Offset = 10 }, 0},
		"is at the old offset": {func(d *group.Description) { d.Offsets[0].Offset = 90 }, 0},
		"replays another seek": {func(d *group.Description) { d.Control.Seeks[0].Command = "other" }, 0},
		"seeks by itself":      {func(d *group.Description) { d.Control.Seeks[1].Phase = group.Ignored }, 0},
		"has not fetched one":  {func(d *group.Description) { d.Control.Seeks[1].Phase = group.Written }, 1},
		"is to skip in one":    {func(d *group.Description) { d.Control.Seeks[1].From = 5 }, 1},
	} {
		member := func(id string, partitions ...int32) group.MemberDescription {
			assigned := []group.TopicPartitions{{Topic: "t", Partitions: partitions}}
			return group.MemberDescription{MemberName: group.MemberName{ID: id}, Partitions: assigned}
		}
		state := &group.Description{
			Members: []group.MemberDescription{member("a", 0, 1, 2), member("b", 3)},
			Offsets: []group.OffsetDescription{{Topic: "t", Offset: 50}},
			Control: &group.Control{},
		}
		for i, phase := range []group.SeekPhase{group.Committed, group.Fetched, group.Fetched, group.Fetched} {
			target := group.Target{Topic: "t", Partition: int32(i), Offset: 10}
			state.Control.Seeks = append(state.Control.Seeks, group.Seek{Target: target, From: 90, Phase: phase})
		}
		c.change(state)

		s := &liveSeek{state: state, replayingSince: map[string]time.Time{}, replayed: map[group.Partition]bool{}}
		for _, seek := range state.Control.Seeks {
			s.partitions = append(s.partitions, &partitionSeek{Seek: seek})
		}
		s.noteReplays()
		if got := len(s.findQueued(0)); got != c.want || len(s.findQueued(time.Hour)) > 0 {
			t.Errorf("member a %s: got %d queued partitions, want %d, and none during the grace", name, got, c.want)
		}
	}
}

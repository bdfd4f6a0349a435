package lag

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestCommitsDuringSeekAreNoRewind(t *testing.T) {
	seek := group.Event{Action: group.SeekAction, At: after(2),
		Moves: []group.Move{{Topic: "t", From: 14, To: 90, Written: after(5).UnixMilli()}}}
	first, sought := group.Commit{Topic: "t", Offset: 10, At: after(1)}, group.Commit{Topic: "t", Offset: 90, At: after(5)}

	for want, logged := range map[string][]group.Commit{
		"[90 14 12 10]": {sought, {Topic: "t", Offset: 14, At: after(4)}, {Topic: "t", Offset: 12, At: after(3)}, first},
		"[90 14 10]":    {sought, first}, // thinned out
	} {
		past := &CommitHistory{Commits: logged}
		past.AddEvents([]group.Event{seek})
		past.HideBackdated()

		var offsets []int64
		for _, c := range past.Commits {
			offsets = append(offsets, c.Offset)
		}
		if got := fmt.Sprint(offsets); got != want {
			t.Errorf("the history shows %s, want %s", got, want)
		}
	}
}

func TestResetsByOtherToolsAreEvents(t *testing.T) {
	past := &CommitHistory{
		Commits: []group.Commit{
			{Topic: "t", Offset: -1, At: after(9)},
			{Topic: "t", Partition: 1, Offset: 4, At: after(6), WithoutMembers: true},
			{Topic: "t", Offset: 3, At: after(6), WithoutMembers: true},
			{Topic: "t", Offset: 7, At: after(3), WithoutMembers: true},
			{Topic: "t", Offset: 10, At: after(1)},
		},
		Events: []group.Event{{Action: group.ResetAction, At: after(3), Author: group.Author{User: "oncall"},
			Targets: []group.Target{{Topic: "t", Offset: 7}}}},
	}

	var got []string
	for _, e := range past.AllEvents() {
		got = append(got, fmt.Sprintf("%s of %d by %q", e.Action, len(e.Targets), e.User))
	}
	if want := `[delete of 1 by "" reset of 2 by "" reset of 1 by "oncall"]`; fmt.Sprint(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

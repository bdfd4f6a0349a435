package groups_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// expectPaused checks which partitions of t the group's rules pause, and who has made its pauses.
func (g *liveGroup) expectPaused(want string) {
	g.t.Helper()
	_, out, _ := call(g.t, g.env, "groups", "describe", "g", "-o", "json")
	described := group.Description{Control: &group.Control{}}
	if err := json.Unmarshal([]byte(out), &described); err != nil {
		g.t.Fatal(err)
	}

	var got []string
	for index := range int32(4) {
		if described.Control.Pauses.Has(group.Partition{Topic: "t", Index: index}) {
			got = append(got, fmt.Sprint(index))
		}
	}
	for _, e := range described.Control.Entries {
		got = append(got, e.User+"/"+e.Reason)
	}
	if strings.Join(got, " ") != want {
		g.t.Errorf("the pauses are %q, want %q", got, want)
	}
}

func TestPauseNeverShortensAnother(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		g.expect("pause g --user ann --reason wait --execute", exit.OK)
		g.expect("pause g --user script --until 15s --execute", exit.OK, "Other pauses apply", "by ann: wait")
		g.expectPaused("0 1 2 3 ann/wait script/")

		time.Sleep(20 * time.Second)
		g.expectPaused("0 1 2 3 ann/wait")
		g.expect("history g --events", exit.OK, "automatically; ends the pause of all topics by script")
	})
}

func TestUndoOfAPauseEndsOnlyThatPause(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		g.expect("pause g --topic t:1 --user ann --reason wait --execute", exit.OK)
		undo := g.expectJSON("pause g --user script --execute", exit.OK, `"other_pauses":[{`, `"reason":"wait"`)
		if len(undo) != 1 {
			t.Errorf("the undo is %v, want one step", undo)
		}

		g.expect("pause g --topic t:2 --user bob --execute", exit.OK)
		g.runSteps(undo)
		g.expectPaused("1 2 ann/wait bob/")
		g.runSteps(undo)
		g.expectPaused("1 2 ann/wait bob/")
		g.expect("resume g --id= --execute", exit.Usage, "--id must have")
	})
}

func TestUndoOfAResumeRestoresWhatItHasEnded(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		g.expect("pause g --user ann --reason wait --execute", exit.OK)
		g.expect("resume g --topic t:0,1 --execute", exit.OK, "the pause of t-0, t-1 at .* by ann: wait")
		undoOfScript := g.expectJSON("pause g --topic t:1 --user script --execute", exit.OK)
		g.expect("pause g --topic t:0 --user bob --until 1m --execute", exit.OK)

		g.expectJSON("resume g", exit.OK, `"ended":[{`, `"user":"ann","reason":"wait"`, `"user":"script"`)
		undo := g.expectJSON("resume g --user dba --execute", exit.OK)
		g.expectPaused("")
		g.runSteps(undo)
		g.expectPaused("0 1 2 3 ann/wait script/ bob/")

		g.runSteps(undoOfScript)
		time.Sleep(time.Minute)
		g.expectPaused("2 3 ann/wait")
	})
}

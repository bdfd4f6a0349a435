package groups_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

// awaitEvents waits until a group has these events, as ACTION/USER/REASON, oldest first.
func (g *liveGroup) awaitEvents(id, want string) {
	g.t.Helper()
	wait.NoError(g.t, func() error {
		_, out, stderr := call(g.t, g.env, "groups", "history", id, "--events", "-o", "json")
		var list struct{ Events []group.Event }
		_ = json.Unmarshal([]byte(out), &list)

		got := ""
		for _, e := range list.Events {
			got = fmt.Sprintf("%s/%s/%s %s", e.Action, e.User, e.Reason, got)
		}
		if strings.TrimSpace(got) != want {
			return fmt.Errorf("the events are %q, want %q; %s", got, want, stderr)
		}
		return nil
	})
}

func TestChangesOfRunningGroupHaveAnAuthor(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startLiveGroup(t, kgo.DisableAutoCommit())
		g.expect("pause g --user nobody --reason only-a-plan", exit.OK)
		g.expect("pause g --topic t:1,2 --user oncall --reason =bad\x1b[2Jrecord --execute", exit.OK)
		g.awaitEvents("g", "pause/oncall/=bad\x1b[2Jrecord")

		for command, want := range map[string]string{
			"describe g":                "\npaused +t-1, t-2 at .* by oncall: =bad.*record\n",
			"explain g":                 "\nPauses\n +t-1, t-2 at .* by oncall: =bad.*record\n",
			"list":                      "\nPauses\n +g: t-1, t-2 at .* by oncall: =bad.*record\n",
			"history g --events":        `^REQUESTED .*\n.* pause +t-1, t-2 +oncall +=bad.*record\n$`,
			"history g --events -o csv": ",oncall,'=bad",
		} {
			cmdtest.AssertLacks(t, g.expect(command, exit.OK, want), "\x1b")
		}

		g.expect("seek g --topic t:1,2 --to 10 --live --user dba --reason skip --execute", exit.OK)
		g.expect("resume g --user dba --execute", exit.OK, "This ends:\n +the pause of t-1, t-2 at .* by oncall: =bad.*record\n")
		g.awaitEvents("g", "pause/oncall/=bad\x1b[2Jrecord seek/dba/skip resume/dba/")
		cmdtest.AssertLacks(t, g.expect("describe g", exit.OK), "oncall")
		g.expect("history g --events", exit.OK, "resume .*; ends the pause of t-1, t-2 by oncall: =bad")
	})
}

func TestChangesOfStoppedGroupHaveAnAuthor(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		g.expect("seek g --topic t:0 --to 4 --user a --reason first --execute", exit.OK)
		g.expect("clone g copy --user b --reason green --execute", exit.OK)
		g.expect("delete copy --user c --reason unused --execute", exit.OK)
		g.awaitEvents("copy", "reset/b/green delete/c/unused")

		for _, command := range []string{"handover", "adopt"} {
			if code, _, stderr := call(t, g.env, command, "g", "--user", "d", "--reason", "trial", "--execute"); code != exit.OK {
				t.Fatalf("%s: exit code %d: %s", command, code, stderr)
			}
		}
		g.awaitEvents("g", "reset/a/first handover/d/trial adopt/d/trial")
		g.expect("history g --events", exit.OK, "reset +t-0 to 4 +a +first")

		g.expect("seek g --topic t:0 --to 5 --execute --reason "+strings.Repeat("x", 201), exit.Usage, "--reason: .*201 bytes")
		g.expectOffsets("g,t,0,4")

		atBroker := "seek direct --topic t:0 --execute --bootstrap " + g.upstream
		g.expect(atBroker+" --to 1 --reason why", exit.OK, "1 offset changed", "--reason is not recorded")
		cmdtest.AssertLacks(t, g.expect(atBroker+" --to 2", exit.OK), "not recorded")
	})
}

func TestEventsNameTheCommandAndPointToOtherRewinds(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startSidecarForApps(t)
		member := g.startApp("worker-7", 0)
		g.awaitCommitted(4)
		cmdtest.AssertLacks(t, g.expect("history g --events", exit.OK, "RELEASE"), "no matching events")

		g.expect("undo g --to "+moment()+" --topic t:1 --live --execute", exit.OK)
		out := g.expect("history g --events", exit.OK, `Z +undo +t-1 from 10 to 10`)
		cmdtest.AssertLacks(t, out, "warning")
		g.expect("history g --events -o json", exit.OK, `"command": ?"undo"`, `"action": ?"seek"`)

		// The history cannot tell this commit from a reset that was made while no sidecar saw the group.
		if err := member.CommitRecords(t.Context(), &kgo.Record{Topic: "t", Offset: 2, LeaderEpoch: -1}); err != nil {
			t.Fatal(err)
		}
		g.expect("history g --events", exit.OK, "warning: this list lacks 1 rewind, .* Omit --events")
	})
}

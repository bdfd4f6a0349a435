package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/devkafka"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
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
	g := startLiveGroup(t, kgo.DisableAutoCommit())
	g.expect("pause g --user nobody --reason only-a-plan", exit.OK)
	g.expect("pause g --topic t:1,2 --user oncall --reason =bad\x1b[2Jrecord --execute", exit.OK)
	g.awaitEvents("g", "pause/oncall/=bad\x1b[2Jrecord")

	for command, want := range map[string]string{
		"describe g":                "\npaused +t-1, t-2 at .* by oncall: =bad.*record\n",
		"history g --events":        `^REQUESTED .*\n.* pause +t-1, t-2 +oncall +=bad.*record\n$`,
		"history g --events -o csv": ",oncall,'=bad",
	} {
		assertLacks(t, g.expect(command, exit.OK, want), "\x1b")
	}

	g.expect("seek g --topic t:1 --to 10 --live --user dba --reason skip --execute", exit.OK)
	g.expect("resume g --user dba --execute", exit.OK)
	g.awaitEvents("g", "pause/oncall/=bad\x1b[2Jrecord seek/dba/skip resume/dba/")
	assertLacks(t, g.expect("describe g", exit.OK), "oncall")
}

func TestChangesOfStoppedGroupHaveAnAuthor(t *testing.T) {
	t.Parallel()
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
	assertLacks(t, g.expect(atBroker+" --to 2", exit.OK), "not recorded")
}

func TestChangeIsLoggedAndTracedWhateverTheSampler(t *testing.T) {
	spans := startCollector(t)
	t.Setenv("OTEL_TRACES_SAMPLER", "always_off")
	t.Setenv("SUDO_USER", "oncall")
	broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()
	fillTopic(t, broker[0], "t")
	process, s := run(t, t.TempDir(), broker, "--upstream-offsets", "off")

	g := &liveGroup{t: t}
	g.expect("seek g --topic t --to 1 --reason replay --execute --bootstrap "+s.Addr(), exit.OK)
	span := spans.await(t, "the change", 1, func(s *span) bool { return s.Name == "group change" })[0]
	for key, want := range map[string]string{
		"messaging.consumer.group.name": "g", "offset_sidecar.action": "reset",
		"user.name": "oncall", "offset_sidecar.reason": "replay",
	} {
		if got := span.get(key); got != want {
			t.Errorf("the span's %s is %q, want %q", key, got, want)
		}
	}
	if log := process.Stderr.String(); !strings.Contains(log, `"user":"oncall","reason":"replay"`) {
		t.Errorf("the log lacks the user and the reason:\n%s", log)
	}
}

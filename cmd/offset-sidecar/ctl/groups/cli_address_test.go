package groups_test

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func TestGroupsCommandsNeedOneAddress(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		admin := strings.TrimPrefix(g.env[1], "OFFSET_SIDECAR_ADMIN=")
		// The default addresses lead to another cluster, with a group of the same name.
		_, other := run(t, t.TempDir(), []string{g.upstream}, "--upstream-offsets", "off")
		cmdtest.Commit(t, other.Addr(), "t", 3, "g")
		g.env = []string{"OFFSET_SIDECAR_LISTEN=" + other.Addr(), "OFFSET_SIDECAR_ADMIN=" + other.Status().Admin}
		file := cmdtest.File(t, "offsets.csv", "g,t,0,10\n")
		for args, want := range map[string]string{
			"list": "g +Stable", "describe g": "worker-7", "explain g -v": "worker-7", "history g -o csv": ",t,3,10\n",
			"peek g": "no lag", "export": "g,t,0,10", "import " + file: "1 already correct", "clone g h": "4 offsets to change",
			"pause g": "worker-7", "resume g": "Not paused", "seek g --topic t --to 1 --live": "replay 9",
			"undo g --to 0s": `(?s)Source: the sidecars' history. The commits are up to \S+ older than that time.\n\n.*4 already correct`,
		} {
			g.expect(args+" --bootstrap "+g.sidecar, exit.OK, want)
			g.expect(args+" --admin "+admin, exit.OK, want)
			g.expect(args+" --admin "+admin+" --bootstrap "+other.Addr(), exit.Usage, "different clusters")
		}
		g.expect("delete g --admin "+admin, exit.Failed, "worker-7.*last heartbeat")
		g.expect("undo g --to 0s --source kafka --admin "+admin, exit.Failed, "not mirrored")

		// The history cannot tell a group without commits from one whose commits it has thinned out.
		time.Sleep(time.Minute)
		g.expect("undo g --to 0s --admin "+admin, exit.OK, "older than that time.\nIf it has dropped later ones")
	})
}

func TestGroupsCommandsWorkWithPlainBroker(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, broker, "t")
		cmdtest.Commit(t, broker, "t", 4, "orders")
		g, at := &liveGroup{t: t}, " --bootstrap "+broker
		g.expect("list -o csv --bootstrap-server "+broker, exit.OK, "orders,Empty,0,2,12,")
		g.expect("describe --group orders -o csv --brokers="+broker, exit.OK, "orders,t,1,4,10,6,")
		g.expect("seek --group=orders --topic t:0 --to start --dry-run"+at, exit.OK, "orders +t +0 +4 +0\n")
		g.expect("export --group orders"+at, exit.OK, "orders,t,0,4")
		g.expect("describe ordres"+at, exit.Failed, "did you mean orders")
		g.expect("explain orders --observe 0"+at, exit.OK, "no members.*\n.*a lag of 12", "hides __consumer_offsets")
		g.expect("explain ordres"+at, exit.Failed, "did you mean orders")
		g.expect("undo orders --to 1m"+at, exit.Failed, "__consumer_offsets: the topic is hidden")

		// Without a history, the command to undo a change contains the old offsets.
		g.undo(g.expect("seek orders --topic t:0 --to end --execute"+at, exit.OK, "orders +t +0 +4 +10\n"))
		g.expect("seek orders --topic t --to 1 --execute"+at, exit.OK,
			`To undo: printf '%s\\n' orders,t,0,4 orders,t,1,4 \| offset-sidecar groups import`, "2 partitions had no offset")
	})
}

// Kafka before 2.3 lacks the request that carries reports, and 2.3 has it only with short messages.
func TestUndoUsesAdminPortInFrontOfOldKafka(t *testing.T) {
	t.Parallel()
	for _, version := range []int16{-1, 0} {
		memnet.Test(t, func(t *testing.T) {
			versions := kversion.Stable()
			versions.SetMaxKeyVersion(kmsg.IncrementalAlterConfigs.Int16(), version)
			kafka := cmdtest.FakeKafka(t, kfake.MaxVersions(versions), kfake.SeedTopics(2, "a"))
			_, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--upstream-offsets", "off")
			cmdtest.Commit(t, s.Addr(), "a", 0, "g")
			g := &liveGroup{t: t, env: []string{"OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}}
			g.expect("undo g --to 0s --bootstrap "+s.Addr(), exit.OK, "the sidecars' history")
			g.expect("undo g --to 0s --source kafka --bootstrap "+s.Addr(), exit.Failed, "in front of Kafka before 2.4")
			g.expect("undo g --to 0s --bootstrap "+kafka.ListenAddrs()[0], exit.Failed, "cannot read Kafka's history")
		})
	}
}

// undo runs the commands that an executed change has printed.
func (g *liveGroup) undo(out string) {
	g.t.Helper()
	_, line, found := strings.Cut(out, "To undo: ")
	if !found {
		g.t.Fatal("the output does not say how to undo the change")
	}
	line, _, _ = strings.Cut(line, "\n")
	for command := range strings.SplitSeq(line, " && ") {
		g.expect(strings.TrimPrefix(command, "offset-sidecar groups "), exit.OK)
	}
}

func TestEveryChangePrintsHowToUndoIt(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		cmdtest.Commit(t, g.sidecar, "t", 4, "idle")
		file, before := cmdtest.File(t, "offsets.csv", "idle,t,0,1\nidle,t,1,2\n"), g.expect("export", exit.OK)
		for _, args := range []string{"seek idle --topic t:1 --to 9", "import " + file, "clone idle new"} {
			if g.undo(g.expect(args+" --execute", exit.OK)); g.expect("export", exit.OK) != before {
				t.Errorf("%s was not undone", args)
			}
		}
		g.expect("pause g --topic t:1 --execute", exit.OK)
		for _, args := range []string{"pause g", "resume g"} {
			g.undo(g.expect(args+" --execute", exit.OK))
			g.expect("resume g --topic t:0,1", exit.OK, "Not paused: t-0", "Resuming t-1")
		}
	})
}

func TestHabitsOfOtherToolsPrintOurCommand(t *testing.T) {
	t.Parallel()
	for typed, want := range map[string]string{
		"groups --bootstrap-server b:1 --list":                      "list --bootstrap b:1",
		"--bootstrap-server b:1 --describe --group g":               "describe --bootstrap b:1 g",
		"groups --describe --all-groups":                            "list",
		"groups reset-offsets":                                      "seek --topic TOPIC --to OFFSET GROUP",
		"groups --reset-offsets --group g --topic t --to-earliest":  "seek --topic t --to earliest g",
		"groups --to-datetime 14:05 --reset-offsets --group g":      "seek --to 14:05 --topic TOPIC g",
		"groups --all-topics --to-datetime 2020-01-07T15:45:00.000": "seek --all-topics --to 2020-01-07T15:45:00.000Z GROUP",
		"groups --all-topics --to-datetime 2020-01-07T15:45:00-05":  "seek --all-topics --to 2020-01-07T15:45:00-05 GROUP",
		"groups undo g --to-datetime 2020-01-07T15:45:00":           "undo --to 2020-01-07T15:45:00Z g",
		"groups --reset-offsets --topic t --by-duration P1DT1H30M":  "seek --topic t --to 25h30m0s GROUP",
		"groups --reset-offsets --group g --from-file f":            "import --group g f",
		"groups seek g --topic t --shift-by 5 --execute":            "seek --topic t --to +5 --execute g",
		"groups seek lag --topic rewind --shift-by -5":              "seek --topic rewind --to -5 lag",
		"group seek g --to start --topics t":                        "seek --to earliest --topic t g",
		"groups --reset-offsets --all-topics --to-latest":           "seek --all-topics --to latest GROUP",
		"lag":               "list",
		"groups lag g":      "describe g",
		"rewind g --to 10m": "undo --to 10m g",
	} {
		expectError(t, nil, exit.Usage, "did you mean 'offset-sidecar groups "+want+"'?", strings.Fields(typed)...)
	}
	expectError(t, nil, exit.Usage, "write undo instead of seek", "groups", "--by-duration", "PT5M")
	expectError(t, nil, exit.Usage, "contradicts", "groups", "delete", "g", "--dry-run", "--execute",
		"--bootstrap", cmdtest.ClosedAddr)
	expectError(t, nil, exit.Usage, "unknown flag --dry-run", "handover", "--dry-run", "--admin", cmdtest.ClosedAddr)
}

package groups_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
)

// startIdleGroup starts a sidecar with the default settings. Its broker hides Kafka's history, and has the topics t, u
// and v.
func startIdleGroup(t *testing.T) *liveGroup {
	t.Helper()
	broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
	for _, topic := range []string{"t", "u", "v"} {
		cmdtest.FillTopic(t, broker, topic)
	}

	_, s := run(t, t.TempDir(), []string{broker}, "--max-drain", "10ms")
	env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
	return &liveGroup{t: t, upstream: broker, sidecar: s.Addr(), env: env}
}

// moment returns a time between all earlier commits and all later ones, which have millisecond precision.
func moment() string {
	time.Sleep(time.Millisecond)
	defer time.Sleep(time.Millisecond)
	return time.Now().Format(time.RFC3339Nano)
}

func (g *liveGroup) expectOffsets(want string) {
	g.t.Helper()
	_, out, _ := call(g.t, g.env, "groups", "export")
	if got := strings.Join(strings.Fields(out), " "); got != want {
		g.t.Errorf("the offsets are %q, want %q", got, want)
	}
}

func (g *liveGroup) migrate(command string) {
	g.t.Helper()
	if code, out, stderr := call(g.t, g.env, command, "g", "--execute"); code != exit.OK {
		g.t.Fatalf("%s: exit code %d\n%s%s", command, code, out, stderr)
	}
}

func TestUndoRefusesTimeWhenKafkaOwnedTheGroup(t *testing.T) {
	t.Parallel()
	for name, adoptedAt := range map[string]int64{"further": 9, "the same offset": 8} {
		memnet.Run(t, name, func(t *testing.T) {
			g := startIdleGroup(t)
			cmdtest.Commit(t, g.sidecar, "t", 7, "g")
			beforeHandover := moment()
			cmdtest.Commit(t, g.sidecar, "t", 8, "g")
			g.migrate("handover")

			cmdtest.Commit(t, g.upstream, "t", 1, "g")
			afterReset := moment()
			cmdtest.Commit(t, g.upstream, "t", adoptedAt, "g")
			g.expect("undo g --to "+afterReset, exit.Failed, "--source sidecars")

			g.migrate("adopt")
			g.expect("undo g --execute --to "+afterReset, exit.Failed, "t-0, t-1: ", "hidden", "--source sidecars")
			g.expectOffsets(fmt.Sprintf("g,t,0,%d g,t,1,%[1]d", adoptedAt))
			g.expect("undo g --source sidecars --to "+afterReset, exit.OK, "warning: .* can skip records")
			g.expect("undo g --to "+beforeHandover, exit.OK, `t +0 +\d +7\n`)

			if out := g.expect("history g", exit.OK, "imported"); strings.Contains(out, "deleted") {
				t.Error("the adoption is shown as a deletion")
			}
		})
	}
}

func TestUndoRefusesTimeBeforeADeletionInKafka(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		cmdtest.Commit(t, g.sidecar, "t", 8, "g")
		g.migrate("handover")

		cmdtest.Commit(t, g.upstream, "t", 1, "g")
		afterReset := moment()
		g.expect("delete g --execute --bootstrap "+g.upstream, exit.OK)
		cmdtest.Commit(t, g.upstream, "u", 1, "g")
		g.migrate("adopt")

		g.expect("undo g --topic t --to "+afterReset, exit.Failed, "--source sidecars")
	})
}

func TestCommandsTakeSeveralTopics(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		for _, topic := range []string{"t", "u", "v"} {
			cmdtest.Commit(t, g.sidecar, topic, 5, "g")
		}
		then := moment()

		g.expect("seek --topic t:0,1 g --topic u:1 --topic t:1 --to -2 --execute", exit.OK,
			"3 offsets changed", "To undo: .* --topic t:0,1 --topic u:1 ")
		g.expectOffsets("g,t,0,3 g,t,1,3 g,u,0,5 g,u,1,3 g,v,0,5 g,v,1,5")
		g.expect("seek g --all-topics --to latest --execute", exit.OK)
		g.expect("undo g --topic t --topic u:0 --execute --to "+then, exit.OK)
		g.expect("seek g --topic typo --topic t --to 0 --execute", exit.Failed, "topic typo does not exist")
		g.expectOffsets("g,t,0,5 g,t,1,5 g,u,0,5 g,u,1,10 g,v,0,10 g,v,1,10")

		g.expect("undo g --topic typo --topic v --to "+then, exit.Partial, "--topic typo: ")
		g.expect("undo g --all-topics --to "+then, exit.OK, "3 offsets to change")
		g.expect("seek nobody --all-topics --to 0", exit.Failed, "has no group nobody")
		g.expect("peek g --all-topics --offset 1", exit.OK, "t-3: ", "v-0: ")

		out := g.expect("history g --topic t --topic u:1 -o csv", exit.OK, ",t,0,3", ",u,1,3")
		if strings.Contains(out, ",u,0,") || strings.Contains(out, ",v,") {
			t.Error("the history has partitions that were not selected")
		}
		for _, command := range []string{"seek --to 0", "undo --to 1s", "history", "peek", "pause", "resume"} {
			g.expect(command+" g --all-topics --topic t", exit.Usage, "--all-topics contradicts --topic")
		}
	})
}

func TestReplacedFlagValueIsReported(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		cmdtest.Commit(t, g.sidecar, "t", 5, "g")

		for args, want := range map[string]int{
			"seek --user a g --topic t --to 1 --user=b":                  1,
			"seek g --topic t --to 1 --execute --execute=false":          1,
			"list --brokers " + g.upstream + " --bootstrap " + g.sidecar: 1,
			"history g -o json -o csv --source sidecars --source auto":   2,
			"seek g --topic t --topic u --to start --to earliest":        0,
			"export --group g --group g*":                                0,
		} {
			if got := strings.Count(g.expect(args, exit.OK), "takes one value"); got != want {
				t.Errorf("%s: got %d warnings, want %d", args, got, want)
			}
		}
	})
}

func TestPrintedTimeSelectsItsOwnRow(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		for offset := range int64(4) {
			cmdtest.Commit(t, g.sidecar, "t", offset, "g")
			moment()
		}

		rows := regexp.MustCompile(`(?m)^(\S+ (\S+)) +t +0 +([012]) `).FindAllStringSubmatch(g.expect("history g", exit.OK), -1)
		if len(rows) != 3 {
			t.Fatalf("found the rows %q", rows)
		}
		for _, row := range rows {
			printed, timeOfDay, offset := row[1], row[2], row[3]
			g.expect("undo g --to "+printed, exit.OK, "t +0 +3 +"+offset+"\n")
			g.expect("undo g --to "+timeOfDay, exit.OK, "t +0 +3 +"+offset+"\n")
			g.expect("history g --topic t:0 -o csv --since "+printed, exit.OK, ",t,0,"+offset+"\n$")
		}

		committed := regexp.MustCompile(`(?m)^t .* (\d{4}-\S+ \S+)`).FindStringSubmatch(g.expect("describe g", exit.OK))
		g.expect("undo g --to "+committed[1], exit.OK, "2 already correct")
	})
}

func TestHistoryPointsToTheMistake(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		g.expect("seek g --topic t:1 --to 2 --live --execute", exit.OK)
		g.consumer.Close()
		expectNoPreview := func(patterns ...string) {
			t.Helper()
			if out := g.expect("history g", exit.OK, patterns...); strings.Contains(out, "groups undo") {
				t.Error("an undo is suggested")
			}
		}

		// Undoing a rewind would skip records.
		before := moment()
		g.expect("seek g --topic t:0 --to 4 --execute", exit.OK)
		expectNoPreview(`t +1 +2 +-8 +rewind `, `t +0 +4 +-6 +rewind, moved without members`)
		g.expect("history g --since "+before, exit.OK, `t +0 +4 +-6 +rewind`)

		beforeDeletion := moment()
		g.expect("delete g --execute", exit.OK)
		g.expect("undo g --to "+moment(), exit.Failed, `deleted at 20\S+`)
		g.expect("undo g --to "+beforeDeletion, exit.OK, `deleted at 20\S+`)

		_, preview, _ := strings.Cut(g.expect("history g", exit.OK, "t +0 +deleted"), "offset-sidecar groups ")
		g.expect(preview, exit.OK, "t +0 +- +4\n", "4 offsets to change")
		g.expect(preview+" --execute", exit.OK)
		expectNoPreview()
	})
}

func TestUndoFailsInPartitionThatWasFirstCommittedLater(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		then := g.commitEach(g.sidecar, 3)
		cmdtest.Commit(t, g.sidecar, "t", 9, "g")

		out := g.expect("undo g --execute --to "+then, exit.Partial, "no offset is recorded for that time in t-1")
		g.expectOffsets("g,t,0,3 g,t,1,9")
		g.runPrinted(out, "--topic t:1 --to earliest")
		g.expectOffsets("g,t,0,3 g,t,1,0")
	})
}

func TestCloneFailsWhereDestinationKeepsItsOwnOffset(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		g.commitEach(g.sidecar, 3)
		cmdtest.Commit(t, g.sidecar, "t", 9, "green")

		g.expect("clone g green --execute", exit.Partial, "green in t-1: keeps its own offset", "groups delete")
		g.expectOffsets("g,t,0,3 green,t,0,3 green,t,1,9")
	})
}

// kafkajs commits -2 for the start of the log.
func TestUndoRestoresACommittedStartOfTheLog(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		expired := kadm.Offsets{}
		expired.AddOffset("t", 1, 4, -1)
		if _, err := kadm.NewClient(cmdtest.Client(t, g.upstream)).DeleteRecords(t.Context(), expired); err != nil {
			t.Fatal(err)
		}
		cmdtest.Commit(t, g.sidecar, "t", -2, "g")
		then := moment()
		g.commitEach(g.sidecar, 7)

		g.expect("undo g --execute --to "+then, exit.OK, "1 offset changed and verified, 1 already correct")
		g.expectOffsets("g,t,0,0 g,t,1,4")
		cmdtest.AssertLacks(t, g.expect("history g", exit.OK), "deleted")
	})
}

func TestUndoAndRangeNameTheSkipsThatTheyBringBack(t *testing.T) {
	t.Parallel()
	for name, flag := range map[string]string{"stopped": "", "live": " --live"} {
		memnet.Run(t, name, func(t *testing.T) {
			g := startCommittingGroup(t)
			if flag == "" {
				g.consumer.Close()
			} else {
				g.expect("pause g --execute", exit.OK)
			}
			seek := "seek g --topic t:0 --execute" + flag + " --to "
			g.expect(seek+"1", exit.OK)
			then := moment()
			g.expect(seek+"4 --user ann --reason poison", exit.OK)

			const skip = `t-0 from 1 to 3, skipped at \S+ by ann: poison`
			g.expect("undo g --to "+then+flag, exit.OK, skip, "groups seek --topic t:0 --to 4 ")
			g.expect("undo g -o json --to "+then+flag, exit.OK, `"recorded_skips"`, `"reason": *"poison"`, `"keep_skipped"`)
			cmdtest.AssertLacks(t, g.expect("undo g --to "+moment()+flag, exit.OK), "on purpose")

			g.expect(seek+"10", exit.OK)
			g.expect("range g --processed --topic t:0 --from "+then, exit.OK,
				skip, "backfill: --leave-out t:0:1-3 --leave-out t:0:4-9", `"note": .*poison`)
		})
	}
}

package groups_test

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// step is a command in the JSON output.
type step struct{ Args, Stdin []string }

// expectJSON runs a 'groups' subcommand with -o json, and matches the patterns against its document, without spaces
// between the values. It returns the steps that undo the change.
func (g *liveGroup) expectJSON(args string, wantCode int, patterns ...string) (undo []step) {
	g.t.Helper()
	code, out, stderr := call(g.t, g.env, strings.Fields("groups "+args+" -o json")...)
	var document struct {
		ExitCode int `json:"exit_code"`
		Error    string
		Undo     []step
	}
	if err := json.Unmarshal([]byte(out), &document); err != nil || code != wantCode || document.ExitCode != code {
		g.t.Fatalf("%s: got exit code %d and %v, want %d in one document:\n%s%s", args, code, err, wantCode, out, stderr)
	}
	if (document.Error == "") != (code == exit.OK) || !strings.Contains(stderr, document.Error) {
		g.t.Errorf("%s: the document has the error %q, and stderr is:\n%s", args, document.Error, stderr)
	}

	compact, _ := json.Marshal(json.RawMessage(out))
	cmdtest.AssertLacks(g.t, string(compact), "null")
	for _, pattern := range patterns {
		if !regexp.MustCompile(strings.ReplaceAll(pattern, "[", `\[`)).Match(compact) {
			g.t.Errorf("%s: %s does not match %s", args, compact, pattern)
		}
	}
	return document.Undo
}

func (g *liveGroup) runSteps(steps []step) {
	g.t.Helper()
	if len(steps) == 0 {
		g.t.Fatal("the output has no steps")
	}
	for _, s := range steps {
		args := s.Args[1:]
		if len(s.Stdin) > 0 {
			args[len(args)-1] = cmdtest.File(g.t, "stdin", strings.Join(s.Stdin, "\n"))
		}
		if code, out, stderr := call(g.t, g.env, args...); code != exit.OK {
			g.t.Errorf("%q: exit code %d\n%s%s", args, code, out, stderr)
		}
	}
}

func TestChangesOfStoppedGroupsHaveJSON(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		cmdtest.Commit(t, g.sidecar, "t", 4, "idle")
		before := g.expect("export", exit.OK)
		file := cmdtest.File(t, "offsets.csv", "idle,t,0,1\nidle,t,1,2\n")
		saved := filepath.Join(t.TempDir(), "gap.json")

		for args, row := range map[string]string{
			"seek idle --topic t:1 --to 9 --save " + saved: `"group":"idle","topic":"t","partition":1,"from":4,"to":9`,
			"advance idle t:0:4-6":                         `"partition":0,"from":4,"to":7`,
			"import " + file:                               `"partition":1,"from":4,"to":2`,
			"clone idle new":                               `"group":"new","topic":"t","partition":0,"from":-1,"to":4`,
			"delete idle":                                  `"partition":0,"from":4,"to":-1`,
		} {
			g.expectJSON(args, exit.OK, `"outcome":"planned","dry_run":true`, row+`,"state":"planned"`, `"undo":[]`)
			g.runSteps(g.expectJSON(args+" --execute", exit.OK, `"outcome":"done","dry_run":false`, row+`,"state":"changed"`))
			if g.expect("export", exit.OK) != before {
				t.Errorf("%s was not undone", args)
			}
		}

		g.expectJSON("undo idle --to 0s", exit.OK, `"time":"2`, `"offsets":[],"already_correct":2`)
		g.expectJSON("clone idle new", exit.OK, `"new_groups":["new"]`)
		g.expectJSON("import "+file, exit.OK, `"warnings":["nothing shows that`)
		g.expectJSON("seek idle --topic t:1 --to 9 --execute --save "+saved, exit.OK,
			`"saved":[{"topic":"t","partition":1,"start":4,"stop":9}]`, `"purpose":"backfill","args":["offset-sidecar","backfill"`)
	})
}

func TestFailuresHaveJSON(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		file := cmdtest.File(t, "offsets.csv", "g,t,0,1\nidle,t,1,2\nidle,gone,0,1\n")
		g.expectJSON("import --execute "+file, exit.Partial, `"outcome":"partial"`,
			`"group":"g","topic":"t","partition":0,"from":10,"to":1,"state":"blocked"`, `"to":2,"state":"changed"`,
			`"group":"idle","partitions":[{"topic":"gone","partition":0}],"reason":"no such partition`,
			`"group":"g","reason":"the group has 1 member`)

		g.expectJSON("delete g --execute", exit.Failed, `"outcome":"failed"`, "worker-7")
		g.expectJSON("pause unknown --execute", exit.Failed, `"accepted":false`)
		g.expectJSON("seek g", exit.Usage, `"outcome":"failed"`)
		g.expectJSON("undo g --to 1m --bootstrap "+cmdtest.ClosedAddr, exit.Failed, "cannot reach")
		g.expect("seek g -o xml", exit.Usage, "table, json")
	})
}

func TestChangesOfRunningGroupsHaveJSON(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		const seek = "seek g --topic t:2 --to 7 --live"
		const affected = `"affected_members":[{"member":"worker-7`
		g.expectJSON(seek, exit.OK, `"from":10,"to":7,"state":"planned","member":{"member":"worker-7`, `"replay 3"`, affected)
		g.runSteps(g.expectJSON(seek+" --execute", exit.OK, `"offsets":[{"group":"g","topic":"t","partition":2,"from":10,`+
			`"to":7,"state":"followed"`, `"detail":"committed"}]`, `"lost_members":[]`))
		g.awaitReads([4]int{10, 10, 13, 10})

		const target = `"targets":[{"topic":"t","partition":1}]`
		g.expectJSON("pause g --topic t:1 --until 1h", exit.OK, target, affected, `"until":"2`, `"accepted":false`)
		resume := g.expectJSON("pause g --topic t:1 --execute", exit.OK, target, `"accepted":true,"followed":true`)
		g.expectJSON("resume g --topic t:0,1", exit.OK, `"action":"resume",`+target)
		g.runSteps(resume)
		g.expectJSON("resume g --execute", exit.OK, `"outcome":"done"`, `"targets":[]`)
	})
}

// shellSteps returns what a shell would run for the commands in a text.
func shellSteps(t *testing.T, text string) (steps []step) {
	t.Helper()
	for _, line := range regexp.MustCompile(`(printf .*)?offset-sidecar groups .*`).FindAllString(text, -1) {
		const record = `record() { printf '%s\n' offset-sidecar "$@" '<'; cat; }; `
		out, err := exec.Command("sh", "-c", record+strings.Replace(line, "offset-sidecar", "record", 1)).Output()
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		args, stdin, _ := strings.Cut(string(out), "\n<\n")
		steps = append(steps, step{strings.Split(args, "\n"), strings.FieldsFunc(stdin, func(r rune) bool { return r == '\n' })})
	}
	return steps
}

func TestPrintedCommandsWorkWithOddGroups(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, broker, "-t")
		_, s := run(t, t.TempDir(), []string{broker}, "--upstream-offsets", "off")
		g := &liveGroup{t: t}

		for _, id := range []string{"-dash", "--help", "it's $HOME; *"} {
			cmdtest.Commit(t, broker, "-t", 4, id)
			cmdtest.Commit(t, s.Addr(), "-t", 4, id)

			// A pause is refused for a while after a commit without a member.
			time.Sleep(time.Minute)
			for _, command := range []string{
				"pause --topic -t:0 --execute --bootstrap " + s.Addr(),
				"peek --topic -t:0 --count 1 --bootstrap " + s.Addr(),
				"seek --topic -t:0,1 --to 2 --execute --bootstrap " + s.Addr(),
				"seek --topic -t:0,1 --to 2 --execute --bootstrap " + broker,
			} {
				code, out, stderr := call(t, nil, append(strings.Fields("groups "+command), "--", id)...)
				if code != exit.OK {
					t.Fatalf("%s of %q: exit code %d\n%s%s", command, id, code, out, stderr)
				}
				g.runSteps(shellSteps(t, strings.ReplaceAll(out, "'offset-sidecar groups resume'", "")))
			}
			g.expect("export --bootstrap "+broker, exit.OK, regexp.QuoteMeta(id+",-t,1,4"))
		}
	})
}

func TestCSVHasNoFormulasExceptInExports(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		cmdtest.Commit(t, g.sidecar, "t", 4, "=1+1")
		g.expect("seek =1+1 --topic t:0 --to 1 --execute", exit.OK)
		for _, args := range []string{"list", "describe =1+1", "history =1+1", "history =1+1 --events"} {
			out := g.expect(args+" -o csv", exit.OK, `(?m)^'=1\+1,`)
			cmdtest.AssertLacks(t, out, "\n=")
		}
		g.expect("export", exit.OK, `(?m)^=1\+1,t,0,1$`)
	})
}

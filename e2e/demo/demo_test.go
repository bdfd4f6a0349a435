//go:build e2e

package demo

import (
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?) *```")

// demo is a running 'dev --demo'.
type demo struct {
	t *testing.T
	*lab.Process
	setup    string   // the line that it has printed to put the program into PATH
	commands []string // the other commands that it has printed
}

// startDemo runs the README's first command, with a binary that is not in PATH, as after 'go run'.
func startDemo(t *testing.T) *demo {
	first := shellBlock.FindStringSubmatch(readPage(t, "README.md"))[1]
	args, ok := strings.CutPrefix(first, "go run ./cmd/offset-sidecar ")
	if !ok {
		t.Fatalf("the README starts with:\n%s", first)
	}
	args, _, _ = strings.Cut(args, "\n")
	binary, err := lab.Binary()
	rig.Check(t, err)

	cmd := exec.Command("unshare", "--net", "sh", "-c", `ip link set lo up && exec "$0" `+args, binary)
	d := &demo{t: t, Process: rig.StartBackground(t, "demo", cmd)}
	_, err = d.WaitLine(0, func(line string) bool { return strings.HasPrefix(line, "Press Ctrl-C") })
	rig.Check(t, err)

	for _, line := range d.Lines() {
		switch line = strings.TrimSpace(line); {
		case strings.HasPrefix(line, "export "):
			d.setup = line
		case strings.HasPrefix(line, "offset-sidecar "):
			d.commands = append(d.commands, line)
		}
	}
	return d
}

// shell runs a script in the repository's root. As in a terminal, its two outputs stay in order.
func (d *demo) shell(script string) (string, error) {
	// With these variables, 'go build' finds the packages of lab.Binary in its cache.
	env := []string{"CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false", "TMPDIR=" + rig.TempDir(d.t, "shell")}
	return lab.RunSlow(env, "nsenter", "--net", "--target", strconv.Itoa(d.Cmd.Process.Pid),
		"env", "-C", root, "sh", "-ec", "exec 2>&1\n"+d.setup+"\n"+script)
}

func (d *demo) run(script string) string {
	d.t.Helper()
	output, err := d.shell(script)
	rig.Check(d.t, err)
	d.t.Logf("$ %s\n%s", script, output)
	return output
}

// paste runs the next printed command, which must be the given subcommand of 'groups'.
func (d *demo) paste(subcommand string) string {
	d.t.Helper()
	if len(d.commands) == 0 || !strings.HasPrefix(d.commands[0], "offset-sidecar groups "+subcommand) {
		d.t.Fatalf("want 'groups %s' next, but the remaining commands are %q", subcommand, d.commands)
	}
	command := d.commands[0]
	d.commands = d.commands[1:]

	output := d.run(command)
	if strings.Contains(output, "warning") {
		d.t.Errorf("%q draws a warning", command)
	}
	return output
}

// waitListed waits until a row of 'groups list' starts with pattern, in which a space stands for several.
func (d *demo) waitListed(pattern string) {
	d.t.Helper()
	row := regexp.MustCompile("(?m)^" + strings.ReplaceAll(pattern, " ", " +"))
	wait.NoError(d.t, func() error {
		output, err := d.shell(listCommand)
		if err == nil && !row.MatchString(output) {
			err = fmt.Errorf("no row matches %q:\n%s", pattern, output)
		}
		return err
	})
}

// stop presses Ctrl-C, and checks that the log is text, and that its only warning was billing's.
func (d *demo) stop() {
	rig.Check(d.t, d.Signal(syscall.SIGINT))
	rig.ExpectExit(d.t, d.Process, 0)
	rig.CheckContains(d.t, strings.Join(d.Lines(), "\n"), `level=WARN msg="demo: cannot process a record`)
	for _, line := range d.Lines() {
		isJSON := strings.HasPrefix(line, "{")
		isWarning := strings.Contains(line, "level=WARN") || strings.Contains(line, "level=ERROR")
		isUnexpected := isWarning && !strings.Contains(line, "cannot process a record")
		if isJSON || isUnexpected {
			d.t.Errorf("the demo logs: %s", line)
		}
	}
}

func TestPrintedCommandsDoWhatTheySay(t *testing.T) {
	t.Parallel()
	d := startDemo(t)
	started := time.Now()
	rig.CheckContains(t, strings.Join(d.Lines(), "\n"), "Dashboard: http://127.0.0.1:19091")

	for _, row := range []string{
		`analytics Stable .* \d{5}`, "shipping Stable moving", "analytics Stable behind", "billing Stable stalled",
	} {
		d.waitListed(row)
		t.Logf("%q is listed after %.1f s", row, time.Since(started).Seconds())
	}

	checkManual(t, listCommand, d.paste("list"))
	checkManual(t, explainCommand, d.paste("explain"))
	if records := d.paste("peek"); !regexp.MustCompile(`VALUE\n17 .*"total":"free"`).MatchString(records) {
		t.Error("the first record is not the bad one")
	}

	rig.CheckContains(t, d.paste("seek"), "0 records to replay and 1 to skip", "1 of 1 partition followed")
	d.waitListed(`billing Stable moving 1 4 \d\d? `)

	rig.CheckContains(t, d.paste("undo"), "records to replay and 0 to skip", "4 of 4 partitions followed")

	releaseCommands := regexp.MustCompile(`(?m)^ +offset-sidecar .*`).FindAllString(d.run("offset-sidecar groups history shipping --events"), -1)
	if len(releaseCommands) != 2 {
		t.Errorf("want an undo and a range for the first release, got %q", releaseCommands)
	}
	for _, command := range releaseCommands {
		d.run(command)
	}

	d.paste("pause")
	d.waitListed("shipping Stable paused")
	d.waitListed("shipping Stable (moving|behind)")

	if len(d.commands) > 0 {
		t.Errorf("these commands were not run: %q", d.commands)
	}
	d.stop()
}

func TestBackfillExampleCountsEachSkippedClickOnce(t *testing.T) {
	t.Parallel()
	d := startDemo(t)
	d.waitListed(`analytics Stable .* \d{5} `)

	var script strings.Builder
	for _, block := range shellBlock.FindAllStringSubmatch(readPage(t, "examples/backfill/README.md"), -1) {
		script.WriteString(block[1])
	}
	d.setup = "" // the example builds the program itself
	output := d.run(script.String())

	counted := 0
	for _, match := range regexp.MustCompile(`(?m)^\[worker \d+\] counted (\d+) clicks$`).FindAllStringSubmatch(output, -1) {
		n, err := strconv.Atoi(match[1])
		rig.Check(t, err)
		counted += n
	}
	rig.CheckContains(t, output, fmt.Sprintf("gap.json has %d records", counted))

	checkManual(t, backfillCommand, output[max(0, strings.Index(output, "Backfill of group")):])
	d.stop()
}

//go:build e2e

package frameworks

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

const manualPage = "docs/reference/frameworks.md"

// The words in the cells of the manual's table.
const (
	works   = "Yes"
	warns   = "Warns"
	refused = "Refused"
	fails   = "Fails"
)

// row is a row of the manual's table, and the application that stands for it.
type row struct {
	heading       string
	framework     string
	hasOwnOffsets bool
}

var rows = map[string]row{
	"java":          {heading: "Java, with `commitSync` and slow batches", framework: "java"},
	"spring":        {heading: "Spring for Apache Kafka 4.2", framework: "spring"},
	"reactor":       {heading: "Reactor Kafka 1.3", framework: "reactor"},
	"pekko":         {heading: "Pekko Connectors Kafka 1.2", framework: "pekko"},
	"streams":       {heading: "Kafka Streams 4.4", framework: "streams"},
	"connect":       {heading: "A Kafka Connect sink", framework: "connect"},
	"own-offsets":   {heading: "A Kafka Connect sink with its own offsets", framework: "connect", hasOwnOffsets: true},
	"faust":         {heading: "Faust 0.15", framework: "faust"},
	"faust-table":   {heading: "Faust 0.15, with a table", framework: "faust-table"},
	"quix":          {heading: "Quix Streams 3.28, with state", framework: "quix"},
	"arroyo":        {heading: "Arroyo 2.52", framework: "arroyo"},
	"goka":          {heading: "Goka", framework: "goka"},
	"nest-events":   {heading: "NestJS 12, events", framework: "nest-events"},
	"nest-requests": {heading: "NestJS 12, request-reply", framework: "nest-requests"},
}

// columns has an experiment for each column of the table. It returns the word for the cell.
var columns = []func(*application, *testing.T) string{
	(*application).pauseGroup, (*application).pausePartition, (*application).rewind, (*application).skip,
}

// Each command meets two instances that are working on a backlog. Whatever its result, both must keep working.
func TestManualSaysWhatEachFrameworkDoes(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	table := readTable(t)
	if len(table) != len(rows) {
		t.Errorf("%s has %d frameworks, but %d are tested", manualPage, len(table), len(rows))
	}

	rig.RunEach(t, rows, len(rows), func(t *testing.T, _ string, r row) {
		var env []string
		if r.hasOwnOffsets {
			env = []string{"E2E_OFFSETS_DIR=" + t.TempDir()}
		}
		a := startApplication(t, r.framework, 2, env...)

		var results []string
		for _, try := range columns {
			results = append(results, try(a, t))
			a.waitWorking(t)
		}
		if !slices.Equal(results, table[r.heading]) {
			t.Errorf("got %q, but %s has %q for %q", results, manualPage, table[r.heading], r.heading)
		}
	})
}

// readTable returns the cells of the page's first table, by the heading of their row.
func readTable(t *testing.T) map[string][]string {
	page, err := os.ReadFile(filepath.Join(rig.Paths(t).Root, manualPage))
	rig.Check(t, err)
	_, body, _ := strings.Cut(string(page), "---|\n")
	body, _, _ = strings.Cut(body, "\n\n")

	table := map[string][]string{}
	for line := range strings.Lines(body) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		table[cells[0]] = cells[1 : 1+len(columns)]
	}
	return table
}

// longestHeartbeat is longer than a member that a pause has removed takes to notice that.
const longestHeartbeat = 10 * time.Second

func (a *application) pauseGroup(t *testing.T) string {
	a.startBacklog(t, 1, backlogRecords)
	out, code := a.command(t, "pause")
	if code != 0 {
		return a.refusal(t, out)
	}

	time.Sleep(longestHeartbeat)
	var firstPaused [rig.Partitions]int64
	for p := range firstPaused {
		firstPaused[p] = a.Append(t, p, 1, "record")
	}
	time.Sleep(longestHeartbeat)
	for p, offset := range firstPaused {
		a.CheckUnread(t, p, time.Time{}, offset, rig.NoLimit)
	}

	a.Run(t, "resume")
	a.WaitFlowing(t, 0, 1, 2, 3)
	return a.success(out)
}

func (a *application) pausePartition(t *testing.T) string {
	a.startBacklog(t, 2, backlogRecords)
	out, code := a.command(t, "pause", a.Topic(2))
	if code != 0 {
		return a.refusal(t, out)
	}

	firstPaused := a.Append(t, 2, 1, "record")
	a.WaitFlowing(t, 0, 1, 3)
	a.waitWorking(t)
	a.CheckUnread(t, 2, time.Time{}, firstPaused, rig.NoLimit)

	a.Run(t, "resume", a.Topic(2))
	a.WaitFlowing(t, 2)
	return a.success(out)
}

func (a *application) rewind(t *testing.T) string {
	first, _ := a.startBacklog(t, 3, backlogRecords)
	target := first - 10
	began := time.Now()
	out, code := a.command(t, "seek", a.SeekFlags(3, target)...)
	if code != 0 && strings.Contains(out, "not followed") {
		rig.CheckContains(t, out, "offsets elsewhere")
		a.waitCaughtUp(t, 3)
		a.CheckUnread(t, 3, began, target, target+1)
		return fails
	}
	if code != 0 {
		return a.refusal(t, out)
	}

	a.waitCaughtUp(t, 3)
	a.CheckReplayed(t, 3, began, target)
	return a.success(out)
}

// skip leaves the application with more work than it can finish, if it does not follow.
func (a *application) skip(t *testing.T) string {
	_, last := a.startBacklog(t, 0, 20*backlogRecords)
	out, code := a.command(t, "seek", a.SeekFlags(0, last+1)...)
	if code != 0 && strings.Contains(out, "not followed") {
		rig.CheckContains(t, out, "offsets elsewhere")
		a.CheckUnread(t, 0, time.Time{}, last+1, rig.NoLimit)
		return fails
	}
	if code != 0 {
		return a.refusal(t, out)
	}

	done := time.Now()
	a.WaitRead(t, 0, time.Time{}, last+1, a.End(0))
	a.CheckUnread(t, 0, done, 0, last+1)
	a.WaitFlowing(t, 1, 2, 3)
	return a.success(out)
}

// success returns the word for a command that the application has followed.
func (a *application) success(out string) string {
	if strings.Contains(out, "every send() fails") {
		return warns
	}
	return works
}

// refusal returns the word for a command that has failed. Only a refusal may do that.
func (a *application) refusal(t *testing.T, out string) string {
	if !strings.Contains(out, "; remove --topic") && !strings.Contains(out, "; stop its consumers instead") {
		t.Fatalf("the command has failed, and was not refused:\n%s", out)
	}
	return refused
}

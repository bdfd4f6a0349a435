//go:build e2e

package demo

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// root is that of the repository.
const root = "../.."

// The commands whose output the manual shows. A test of this package runs each of them.
const (
	listCommand     = "offset-sidecar groups list"
	explainCommand  = "offset-sidecar groups explain billing"
	statusCommand   = "offset-sidecar status"
	backfillCommand = "offset-sidecar backfill gap.json --upstream kafka:9092 --workers 8 --execute -- ./app"
)

var (
	consoleBlock = regexp.MustCompile("(?s)```console\n\\$ ([^\n]*)\n(.*?)```")

	// varying matches what differs between runs: ids, and words that start with a digit, with their units.
	varying = regexp.MustCompile(` (?:[0-9a-f]{8}\b|\(?\d)\S*(?: (?:second|minute)s?)?`)
)

// sample is a command and its output on a page. An ellipsis in the output stands for any text.
type sample struct{ page, command, output string }

func (s sample) matches(output string) bool {
	normalize := func(text string) string {
		return varying.ReplaceAllString(" "+strings.Join(strings.Fields(text), " "), " N")
	}
	pattern := strings.ReplaceAll(regexp.QuoteMeta(normalize(s.output)), " …", ".*")
	return regexp.MustCompile("^" + pattern + "$").MatchString(normalize(output))
}

func readPage(t *testing.T, page string) string {
	text, err := os.ReadFile(filepath.Join(root, page))
	rig.Check(t, err)
	return string(text)
}

// samples returns the console blocks of the README and the manual.
func samples(t *testing.T) (all []sample) {
	pages := []string{"README.md"}
	err := fs.WalkDir(os.DirFS(root), "docs", func(page string, _ fs.DirEntry, err error) error {
		if filepath.Ext(page) == ".md" {
			pages = append(pages, page)
		}
		return err
	})
	rig.Check(t, err)

	for _, page := range pages {
		for _, block := range consoleBlock.FindAllStringSubmatch(readPage(t, page), -1) {
			all = append(all, sample{page, block[1], block[2]})
		}
	}
	return all
}

// checkManual checks that the manual shows a command, and everywhere with this output.
func checkManual(t *testing.T, command, output string) {
	t.Helper()
	shown := slices.DeleteFunc(samples(t), func(s sample) bool { return s.command != command })
	if len(shown) == 0 {
		t.Errorf("the manual does not show %q", command)
	}
	for _, s := range shown {
		if !s.matches(output) {
			t.Errorf("%s shows:\n%s\nbut %q prints:\n%s", s.page, s.output, command, output)
		}
	}
}

func TestManualShowsOnlyOutputThatIsTested(t *testing.T) {
	for _, s := range samples(t) {
		if !slices.Contains([]string{listCommand, explainCommand, statusCommand, backfillCommand}, s.command) {
			t.Errorf("%s shows the output of %q, which no test runs", s.page, s.command)
		}
	}
}

func TestSampleIgnoresOnlyNumbersAndOmissions(t *testing.T) {
	s := sample{output: "orders-2 is stalled for 81 seconds\n…\nnode 217e647c"}
	for output, want := range map[string]bool{
		"orders-2 is  stalled for 2 minutes\nmore\nnode c9f70cfc": true,
		"orders-2 is moving for 81 seconds\nnode 217e647c":        false,
		"orders-3 is stalled for 81 seconds\nnode 217e647c":       false,
		"orders-2 is stalled for 81 seconds\nnode 217e647c\nmore": false,
	} {
		if s.matches(output) != want {
			t.Errorf("%q: want a match: %t", output, want)
		}
	}
}

func TestManualShowsStatusOfThreeSidecars(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	upstream := rig.NewSidecar(t, "")
	upstream.Subcommand, upstream.Args = "dev", nil
	rig.Check(t, upstream.Up())
	cluster := rig.NewCluster(t, upstream.Addr(), 3)
	rig.Check(t, cluster.Up(3))
	active := rig.ActiveSidecar(t, cluster)

	var output string
	wait.For(t, "three voters in sync, and a mirror that is up to date", func() bool {
		var err error
		output, err = active.Admin("status")
		return err == nil && strings.HasPrefix(output, "3 voters, in sync") && strings.Contains(output, "up to date")
	})
	checkManual(t, statusCommand, output)
}

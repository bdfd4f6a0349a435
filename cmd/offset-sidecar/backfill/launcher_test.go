package backfill

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
)

// scriptArgs returns the arguments that run a shell script, in which $0 is the test binary.
func scriptArgs(path, addr, script string, flags ...string) []string {
	always := []string{path, "--upstream", addr, "--final-wait", "0s", "--allow-listener", "--execute"}
	return slices.Concat(always, flags, []string{"--", "/bin/sh", "-c", script, os.Args[0]})
}

func TestApplicationThatEndsBadlyIsNotDone(t *testing.T) {
	addr, _ := startKafka(t)
	path := writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 15})
	const script = `EXIT_AT_SIGTERM=3 exec "$0" application`

	expectRun(t, scriptArgs(path, addr, script), 1,
		"exit status 3", "--accept-any-exit", "will repeat 10 offsets", "failed twice at the same offsets")
	if _, err := os.Stat(path + ".done"); err == nil {
		t.Error("the part was recorded as done")
	}
	expectRun(t, scriptArgs(path, addr, script, "--accept-any-exit"), 0, "Done: 10 offsets")
}

func TestOutputGoesToAFileForEachWorker(t *testing.T) {
	addr, _ := startKafka(t)
	path := writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 6})
	dir := filepath.Join(t.TempDir(), "logs")

	out := expectRun(t, scriptArgs(path, addr, `exec "$0" application`, "--output-dir", dir), 0)
	log, err := os.ReadFile(filepath.Join(dir, "worker-0.log"))
	if string(log) != "got 5\n" || strings.Contains(out, "got 5") {
		t.Errorf("the file has %q (%v), and the output is:\n%s", log, err, out)
	}
}

func TestWhatExistsIsProcessedAndTheRestIsListed(t *testing.T) {
	addr, _ := startKafka(t)
	path := writeRange(t, rangefile.Range{Topic: "orders", Stop: 10})
	args := scriptArgs(path, addr, `exec "$0" application`)

	expectRun(t, args, 1, "got 2\n", "got 9\n", "Missing: 2 offsets", "orders-0 offsets 0 to 1")
	cmdtest.AssertLacks(t, expectRun(t, args, 1, "Missing: 2 offsets"), "got 2")
}

func TestRehearsalAndLeftOutRecordAreNotRecordedAsDone(t *testing.T) {
	addr, _ := startKafka(t)
	path := writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 12})
	expectProcessed(t, expectRun(t, scriptArgs(path, addr, plain, "--first", "2"), 0, "only a rehearsal"), orders(5, 7))
	expectProcessed(t, expectRun(t, scriptArgs(path, addr, plain, "--leave-out", "orders:0:11"), 0, "leaves out"), orders(7, 11))
	expectProcessed(t, expectRun(t, scriptArgs(path, addr, plain, "--leave-out", "orders:1:11"), 0, "no effect"), orders(11, 12))
}

package backfill

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
)

// runForJSON runs 'backfill -o json'. Its stdout must have nothing but the document.
func runForJSON(t *testing.T, args []string, wantOutcome string) (r result, stderr string) {
	t.Helper()
	var out, text syncbuf.Buffer
	p := program(&text, nil)
	p.Stdout = &out
	code := p.Run(append([]string{"offset-sidecar", "backfill", "-o", "json"}, args...))
	if err := json.Unmarshal([]byte(out.String()), &r); err != nil || r.Status != wantOutcome || r.ExitCode != code {
		t.Fatalf("%q: exit code %d and %v, want %s:\n%s%s", args, code, err, wantOutcome, out.String(), text.String())
	}
	return r, text.String()
}

func TestBackfillHasJSON(t *testing.T) {
	addr, _ := startKafka(t)
	all := []rangefile.Span{{Topic: "orders", Start: 5, Stop: 15}}
	flags := []string{writeRanges(t, orders(5, 15)), "--upstream", addr, "--final-wait", "0s", "--retries", "0", "--force"}

	plan, _ := runForJSON(t, append(flags, "--workers", "2"), "planned")
	if plan.Group != "billing" || plan.Offsets != 10 || len(plan.Parts) != 2 || !slices.Equal(plan.Ranges, all) {
		t.Errorf("got the plan %+v", plan)
	}

	failed, _ := runForJSON(t, append(flags, "--execute", "--", "/bin/sh", "-c", ":"), "failed")
	if failed.Done != 0 || !slices.Equal(failed.Unfinished, all) || !strings.Contains(failed.Error, "before it joined") {
		t.Errorf("got the failure %+v", failed)
	}

	done, stderr := runForJSON(t, append(flags, "--execute", "--", os.Args[0], "application"), "done")
	if done.Done != 10 || len(done.Unfinished) > 0 {
		t.Errorf("got the result %+v", done)
	}
	expectProcessed(t, stderr, orders(5, 15))
}

func TestBackfillByKeyHasJSON(t *testing.T) {
	addr, _ := keyedKafka(t, 10, 3)
	r, _ := runForJSON(t, groupArgs(addr, plain), "done")
	if !r.ByKey || r.Done != 10 || !slices.Equal(r.Advanced, orders(20, 30).ForOutput()) {
		t.Errorf("got the result %+v", r)
	}
}

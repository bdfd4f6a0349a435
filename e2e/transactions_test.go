//go:build e2e

package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// Transactions without offsets just work. A group's first transaction with offsets is aborted, because the group
// migrates upstream. With --upstream-offsets off it cannot migrate, so that producer fails at once with a clear
// error. A bystander group is not affected.
func TestFirstTransactionalCommitAbortsOrFailsFast(t *testing.T) {
	k := sharedKafka(t, lab.Newest, 1)
	s := startSidecar(t, k, "--upstream-offsets", "mirror,*-off=off")
	bystander := newBystander(t, k, s)
	// The clients' text for UNSUPPORTED_FOR_MESSAGE_FORMAT.
	const refused = "message format version on the broker does not support the request"
	// What each client prints for a transaction with offsets.
	runPhase(t, "transact", map[string][]string{
		"java":         {"offsets CommitFailedException", "still usable"},
		"franz-go":     {"offsets false <nil>"},
		"java-off":     {"offsets ", refused, "fatal "},
		"franz-go-off": {"offsets ", refused},
	}, func(t *testing.T, wantOutput []string) {
		name := t.Name()[strings.LastIndexByte(t.Name(), '/')+1:]
		client, group := allClients()[strings.TrimSuffix(name, "-off")], "transactions-"+name
		p, err := lab.StartCommand(name, client.command(t, "transact", s.Addr(), createTopic(t, k, group, 1), group))
		check(t, err)
		t.Cleanup(p.Kill)
		code, err := p.Wait(60 * time.Second)
		check(t, err)
		lines, got := p.Lines(), 0
		for _, line := range lines {
			if strings.HasPrefix(line, "got ") {
				got++
			}
		}
		if code != 0 || !slices.Contains(lines, "commit ended") || !slices.Contains(lines, "abort ended") || got != 10 {
			t.Errorf("transactions without offsets: exit status %d, and a read_committed consumer got %d records; want 0 and 10", code, got)
		}
		for _, want := range wantOutput {
			if !slices.ContainsFunc(lines, func(l string) bool { return strings.Contains(l, want) }) {
				t.Errorf("the output does not contain %q", want)
			}
		}
		if t.Failed() {
			t.Log(p.Tail(30))
		}
	})
	bystander.checkUndisturbed(t)
}

//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// An exactly-once application starts behind a sidecar with an empty data directory, twice. Each time its first
// transaction succeeds, without a rebalance and without an error in its log, and its group stays in the sidecar.
func TestFirstTransactionSucceeds(t *testing.T) {
	t.Parallel()
	const records = 40
	k := sharedKafka(t, lab.Newest)
	addr, s := k.Addrs(), (*lab.Sidecar)(nil)
	if !direct {
		s = startSidecar(t, k)
		addr = s.Addr()
	}
	groups := map[string]*copyGroup{}
	for _, name := range []string{"franz-go", "quix", "spring"} {
		groups[name] = newCopyGroup(t, k, copiers()[name], addr, "first-transaction-"+name)
	}
	for i, phase := range []string{"new group", "existing group"} {
		if i > 0 && !direct {
			terminateCleanly(t, s)
			check(t, s.Wipe())
			check(t, s.Up())
		}
		groups = runPhase(t, phase, groups, func(t *testing.T, g *copyGroup) {
			produce(t, k.Addrs(), g.from, i*records, (i+1)*records)
			waitCopiedCleanly(t, g.join(t, "10"), records)
			if !direct {
				if report := checkOwner(t, s, g.group, "here", "transactions"); report.Generation != 1 {
					t.Errorf("the group is in generation %d, want 1", report.Generation)
				}
			}
			g.leave(t)
			g.members = nil
			checkExactlyOnce(t, k.Addrs(), g.to, (i+1)*records)
		})
	}
}

func TestFirstTransactionSucceedsInDevMode(t *testing.T) {
	t.Parallel()
	const records = 40
	s := newSidecar(t, "")
	s.Subcommand, s.Args = "dev", nil
	check(t, s.Up())
	g, adm := copyGroupFor(t, copiers()["librdkafka"], s.Addr(), "originals", "copies"), newAdmin(t, s.Addr())
	created, err := adm.CreateTopics(waitContext(t), partitions, 1, nil, g.from, g.to)
	check(t, errors.Join(err, created.Error()))
	produce(t, s.Addr(), g.from, 0, records)
	waitCopiedCleanly(t, g.join(t, "10"), records)
	waitCaughtUp(t, adm, g.group, g.from)
	checkOwner(t, s, g.group, "here", "transactions")
	g.leave(t)
	checkExactlyOnce(t, s.Addr(), g.to, records)
}

// ownerReport holds the fields of 'groups describe' that the transaction tests use.
type ownerReport struct {
	Home       string `json:"home"`
	Reason     string `json:"home_reason"`
	Generation int32  `json:"generation"`
}

// checkOwner checks the home and home_reason that a sidecar reports for a group, and returns the report.
func checkOwner(t *testing.T, s *lab.Sidecar, group, home, reason string) (report ownerReport) {
	t.Helper()
	out, err := tryCLI(t, "groups", "describe", group, "--admin", s.AdminAddr(), "-o", "json")
	check(t, err)
	check(t, json.Unmarshal([]byte(out), &report))
	if report.Home != home || report.Reason != reason {
		t.Errorf("%s has home %q and home_reason %q, want %q and %q", group, report.Home, report.Reason, home, reason)
	}
	return report
}

// With --upstream-offsets off, transactions without offsets work. A producer that commits offsets in one fails at once
// with a clear error. A bystander group is not affected.
func TestTransactionalCommitFailsFastWithoutUpstreamOffsets(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "mirror,*-off=off")
	bystander := newBystander(t, k, s)
	// The clients' text for UNSUPPORTED_FOR_MESSAGE_FORMAT.
	const refused = "message format version on the broker does not support the request"
	// What each client prints for a transaction with offsets.
	runPhase(t, "transact", map[string][]string{
		"java-off":     {"offsets ", refused, "fatal "},
		"franz-go-off": {"offsets ", refused},
	}, func(t *testing.T, wantOutput []string) {
		name := t.Name()[strings.LastIndexByte(t.Name(), '/')+1:]
		client, group := allClients()[strings.TrimSuffix(name, "-off")], "transactions-"+name
		p, err := lab.StartCommand(name, client.command(t, "transact", s.Addr(), createTopic(t, k, group, 1), group))
		check(t, err)
		t.Cleanup(p.Kill)
		code, err := p.Wait()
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

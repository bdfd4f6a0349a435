//go:build e2e

package transactions

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// An exactly-once application starts behind a sidecar with an empty data directory, twice. Each time its first
// transaction succeeds, without a rebalance and without an error in its log, and its group stays in the sidecar.
func TestFirstTransactionSucceeds(t *testing.T) {
	t.Parallel()
	const records = 40
	k := rig.SharedKafka(t, lab.Newest)
	addr, s := k.Addrs(), (*lab.Sidecar)(nil)
	if !rig.Direct {
		s = rig.StartSidecar(t, k)
		addr = s.Addr()
	}
	groups := map[string]*rig.CopyGroup{}
	for _, name := range []string{"franz-go", "quix", "spring"} {
		groups[name] = rig.NewCopyGroup(t, k, rig.Copiers()[name], addr, "first-transaction-"+name)
	}
	for i, phase := range []string{"new group", "existing group"} {
		if i > 0 && !rig.Direct {
			rig.TerminateCleanly(t, s)
			rig.Check(t, s.Wipe())
			rig.Check(t, s.Up())
		}
		groups = rig.RunPhase(t, phase, groups, func(t *testing.T, g *rig.CopyGroup) {
			rig.Produce(t, k.Addrs(), g.From, i*records, (i+1)*records)
			rig.WaitCopiedCleanly(t, g.Join(t, "10"), records)
			if !rig.Direct {
				if report := rig.CheckOwner(t, s, g.GroupID, "here", "transactions"); report.Generation != 1 {
					t.Errorf("the group is in generation %d, want 1", report.Generation)
				}
			}
			g.Leave(t)
			g.Members = nil
			rig.CheckExactlyOnce(t, k.Addrs(), g.To, (i+1)*records)
		})
	}
}

func TestFirstTransactionSucceedsInDevMode(t *testing.T) {
	t.Parallel()
	const records = 40
	s := rig.NewSidecar(t, "")
	s.Subcommand, s.Args = "dev", nil
	rig.Check(t, s.Up())
	g, adm := rig.CopyGroupFor(t, rig.Copiers()["librdkafka"], s.Addr(), "originals", "copies"), rig.NewAdmin(t, s.Addr())
	created, err := adm.CreateTopics(rig.Context(t), rig.Partitions, 1, nil, g.From, g.To)
	rig.Check(t, errors.Join(err, created.Error()))
	rig.Produce(t, s.Addr(), g.From, 0, records)
	rig.WaitCopiedCleanly(t, g.Join(t, "10"), records)
	rig.WaitCaughtUp(t, adm, g.GroupID, g.From)
	rig.CheckOwner(t, s, g.GroupID, "here", "transactions")
	g.Leave(t)
	rig.CheckExactlyOnce(t, s.Addr(), g.To, records)
}

// With --upstream-offsets off, transactions without offsets work. A producer that commits offsets in one fails at once
// with a clear error. A bystander group is not affected.
func TestTransactionalCommitFailsFastWithoutUpstreamOffsets(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "mirror,*-off=off")
	bystander := rig.NewBystander(t, k, s)
	// The clients' text for UNSUPPORTED_FOR_MESSAGE_FORMAT.
	const refused = "message format version on the broker does not support the request"
	// What each client prints for a transaction with offsets.
	rig.RunPhase(t, "transact", map[string][]string{
		"java-off":     {"offsets ", refused, "fatal "},
		"franz-go-off": {"offsets ", refused},
	}, func(t *testing.T, wantOutput []string) {
		name := t.Name()[strings.LastIndexByte(t.Name(), '/')+1:]
		client, group := rig.AllClients()[strings.TrimSuffix(name, "-off")], "transactions-"+name
		p, err := lab.StartCommand(name, client.Command(t, "transact", s.Addr(), rig.CreateTopic(t, k, group, 1), group))
		rig.Check(t, err)
		t.Cleanup(p.Kill)
		code, err := p.Wait()
		rig.Check(t, err)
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
	bystander.CheckUndisturbed(t)
}

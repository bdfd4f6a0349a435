//go:build e2e

package transactions

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// kafkaCopier runs TransactionalMessageCopier, which Kafka's system tests use to check exactly-once delivery. It
// exits when it has copied everything.
func kafkaCopier(t *testing.T, _ string, args ...string) *exec.Cmd {
	return exec.Command("java", rig.Paths(t).Java(lab.Newest, "96m", "org.apache.kafka.tools.TransactionalMessageCopier",
		"--broker-list", args[0], "--input-topic", args[1], "--input-partition", "0",
		"--output-topic", args[2], "--consumer-group", args[3],
		"--transactional-id", args[4], "--transaction-size", args[5], "--group-mode", "--use-group-metadata")...)
}

// Members, the active sidecar and a broker are killed in turn during the copy. No record is lost or duplicated.
func TestEachRecordIsCopiedOnceUnderKills(t *testing.T) {
	rig.LongOnly(t, "TestSoak checks the same with fewer records")
	const rounds, perRound = 20, 8_500 // perRound is the records per group between kills
	k := rig.ThreeBrokers(t)
	addr, c := k.Addrs(), &lab.Cluster{}
	if !rig.Direct {
		c = rig.StartCluster(t, k, 3, 3)
		addr = rig.BootstrapAddrs(c)
	}
	groups := map[string]*rig.CopyGroup{
		"mover":    rig.NewCopyGroup(t, k, rig.Client{Name: "mover", Command: kafkaCopier}, addr, "moved"),
		"franz-go": rig.NewCopyGroup(t, k, rig.Copiers()["franz-go"], addr, "sessions"),
	}
	adm, written := rig.NewAdmin(t, k.Addrs()), 0
	waitCopied := func(what string, n int) {
		t.Helper()
		groups = rig.RunPhase(t, what, groups, func(t *testing.T, g *rig.CopyGroup) {
			wait.NoError(t, func() error {
				now, err := committedTotal(t, adm, g)
				if now < int64(n) {
					restartExited(t, g)
					err = errors.Join(err, fmt.Errorf("%d of %d records are copied", now, n))
				}
				return err
			})
		})
	}
	for n := range 3 * rounds {
		for _, g := range groups {
			rig.Produce(t, k.Addrs(), g.From, written, written+perRound)
			for len(g.Members) < 2 {
				g.Join(t, "500")
			}
		}
		waitCopied("on", written+1)
		written += perRound
		switch n % 3 {
		case 0:
			for _, g := range groups {
				g.Members[n/3%2].Kill()
			}
		case 1:
			if !rig.Direct {
				rig.BounceActive(t, c)
			}
		case 2:
			k.Brokers[n/3%3].Kill()
			waitCopied("without a broker", written)
			rig.RestoreBrokers(t, k)
		}
	}
	waitCopied("end", written)
	for _, g := range groups {
		for _, m := range g.Members {
			m.Kill()
		}
		rig.CheckExactlyOnce(t, k.Addrs(), g.To, written)
	}
}

// restartExited restarts members that have exited, except those that finished successfully while another is still
// running.
func restartExited(t *testing.T, g *rig.CopyGroup) {
	t.Helper()
	anyAlive := slices.ContainsFunc(g.Members, (*lab.Process).Alive)
	for i, m := range g.Members {
		if !m.Alive() && !(anyAlive && m.Cmd.ProcessState.Success()) {
			t.Logf("restarting %s, whose last output was:\n%s", m.Name, m.Tail(2))
			rig.Check(t, g.Start(t, i))
		}
	}
}

// committedTotal returns the sum of the group's committed offsets in its source topic.
func committedTotal(t *testing.T, adm *kadm.Client, g *rig.CopyGroup) (sum int64, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	offsets, err := adm.FetchOffsetsForTopics(ctx, g.GroupID, g.From)
	if err != nil {
		return 0, err
	}
	offsets.Each(func(o kadm.OffsetResponse) {
		err = errors.Join(err, o.Err)
		sum += max(o.At, 0)
	})
	return sum, err
}

// The group stays in the sidecar, and its member sees no error.
func TestKIP848MemberCopiesExactlyOnce(t *testing.T) {
	t.Parallel()
	const records = 500
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	rig.RunPhase(t, "copy", rig.KIP848Clients(), func(t *testing.T, c rig.Client) {
		g := rig.NewCopyGroup(t, k, c, s.Addr(), "consumer-copy-"+c.Name)
		rig.Produce(t, k.Addrs(), g.From, 0, records)
		rig.WaitCopiedCleanly(t, g.Join(t, "50"), records)
		rig.WaitCaughtUp(t, rig.NewAdmin(t, s.Addr()), g.GroupID, g.From)
		rig.CheckOwner(t, s, g.GroupID, "here", "transactions")
		if typ := rig.GroupTypeOf(t, rig.NewClient(t, s.Addr()), g.GroupID); typ != "consumer" {
			t.Errorf("the group has type %q, want consumer", typ)
		}
		g.Leave(t)
		rig.CheckExactlyOnce(t, k.Addrs(), g.To, records)
	})
}

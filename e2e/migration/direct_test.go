//go:build e2e

package migration

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// waitForPartitions waits until each member has a partition.
func waitForPartitions(t *testing.T, members ...*rig.Member) {
	t.Helper()
	for _, m := range members {
		wait.For(t, m.Name+" has a partition", func() bool { return len(m.Assignment()) > 0 || !m.Alive() })
		if !m.Alive() {
			t.Fatalf("%s exited:\n%s", m.Name, rig.RecentOutput(m))
		}
	}
}

// A consumer that bypasses the sidecars joins their group without a command. Each record is read once, and the group
// returns to the sidecars after that consumer has left.
func TestDirectConsumerJoinsAndLeaves(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s, upstream := rig.StartSidecar(t, k, "--mirror-every", "1h"), rig.NewAdmin(t, k.Addrs())
	clients := map[string]rig.Client{}
	for name, c := range rig.KIP848Clients() {
		clients[name+"-kip848"], clients[name] = c, c.WithMode("eager")
	}
	clients["cooperative"] = clients["librdkafka"].WithMode("cooperative")
	for _, name := range []string{"sarama", "kafkajs"} {
		clients[name] = rig.AllClients()[name]
	}
	groups, cluster := rig.NewTrackedGroups(t, k, clients, s.Addr(), "direct"), rig.ClusterName(t)
	rig.RunPhase(t, "join", groups, func(t *testing.T, g *rig.TrackedGroup) {
		g.A = g.Join(t)
		g.ProduceAndConsume(t, false)
		rig.WaitClaimed(t, upstream, g.GroupID, cluster, s)
		g.ProduceAndConsume(t, false) // only the handover writes these commits upstream
		started := time.Now()
		direct := g.JoinAs(t, g.Client, k.Addrs())
		waitForPartitions(t, direct)
		t.Logf("the direct consumer had partitions %v after its process started", time.Since(started))
		g.WaitAssigned(t, g.A, direct)
		rig.WaitOwner(t, s, g.GroupID, "upstream", "members")
		g.ProduceAndConsume(t, false)
		direct.Leave(t)
	})
	rig.RunPhase(t, "return", groups, func(t *testing.T, g *rig.TrackedGroup) {
		rig.WaitOwner(t, s, g.GroupID, "here", "")
		g.WaitAssigned(t, g.A)
		g.ProduceAndConsume(t, false)
	})
}

// The active sidecar fails while a direct consumer waits for a slow member. Its successor takes the placeholder over
// without letting that consumer read.
func TestDirectConsumerWaitsThroughAFailover(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3, append([]string{"--mirror-every", "1h"}, rig.LongSessionFlags...)...)
	upstream, first := rig.NewAdmin(t, k.Addrs()), rig.ActiveSidecar(t, c)
	s := rig.RunningExcept(c, first)[0]
	clients := map[string]rig.Client{}
	for _, name := range []string{"java", "librdkafka"} {
		client := rig.KIP848Clients()[name]
		clients[name+"-kip848"], clients[name] = client, client.WithMode("eager", rig.LongClassicSessionEnv)
	}
	groups := rig.NewTrackedGroups(t, k, clients, s.Addr(), "parked")
	rig.RunPhase(t, "park", groups, func(t *testing.T, g *rig.TrackedGroup) {
		g.A = g.Join(t)
		g.ProduceAndConsume(t, false)
		rig.WaitClaimed(t, upstream, g.GroupID, c.Name, first)
		g.ProduceAndConsume(t, false)
		rig.Check(t, g.A.Signal(syscall.SIGSTOP))
		g.B = g.JoinAs(t, g.Client, k.Addrs())
		rig.WaitOwner(t, s, g.GroupID, "returning", "members")
	})
	first.Kill()
	wait.For(t, "the successor has all claims", func() bool {
		claims, _ := rig.ActiveSidecar(t, c).Metric("offset_sidecar_claims")
		return int(claims) == len(groups)
	})
	rig.RunPhase(t, "continue", groups, func(t *testing.T, g *rig.TrackedGroup) {
		rig.Check(t, rig.VerifyOwner(t, s, g.GroupID, "returning", "members"))
		rig.Check(t, g.A.Signal(syscall.SIGCONT))
		waitForPartitions(t, g.B)
		g.WaitAssigned(t, g.A, g.B)
		g.ProduceAndConsume(t, false)
	})
}

// A restarted broker knows only the protocol that the group had selected. The claim can still be made exclusive for
// a pause, and still admits a direct consumer.
func TestDirectConsumerJoinsAfterABrokerRestart(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafka(t, lab.Newest)
	s, upstream := rig.StartSidecar(t, k), rig.NewAdmin(t, k.Addrs())
	clients := map[string]rig.Client{"running": rig.AllClients()["franz-go"], "paused": rig.AllClients()["franz-go"]}
	groups := rig.NewTrackedGroups(t, k, clients, s.Addr(), "restart")
	waitForProtocol := func(t *testing.T, group, want string) {
		wait.For(t, "the upstream group has the protocol "+want, func() bool {
			described, _ := upstream.DescribeGroups(rig.Context(t), group)
			return described[group].Protocol == want
		})
	}
	rig.RunPhase(t, "claim", groups, func(t *testing.T, g *rig.TrackedGroup) {
		g.A = g.Join(t)
		g.ProduceAndConsume(t, false)
		local, err := g.Admin.DescribeGroups(rig.Context(t), g.GroupID)
		rig.Check(t, err)
		waitForProtocol(t, g.GroupID, local[g.GroupID].Protocol)
	})
	k.Brokers[0].Kill()
	rig.RestoreBrokers(t, k)

	rig.RunCLI(t, []string{"groups", "pause", "restart-paused", "--execute", "--bootstrap", s.Addr()})
	waitForProtocol(t, "restart-paused", "offset-sidecar."+rig.ClusterName(t))
	if log := s.Tail(1000); strings.Contains(log, "rejects the group's claim") {
		t.Errorf("the claim was lost:\n%s", log)
	}
	g := groups["running"]
	g.WaitAssigned(t, g.A, g.JoinAs(t, g.Client, k.Addrs()))
	g.ProduceAndConsume(t, false)
}

// A transactional group keeps committing while a direct member waits, and copies each record once.
func TestDirectConsumerJoinsTransactionalGroup(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	copiers := map[string]rig.Client{"java-kip848": rig.Copiers()["java"].WithMode(rig.KIP848)}
	for _, name := range []string{"java", "spring", "quix"} {
		copiers[name] = rig.Copiers()[name]
	}
	rig.RunPhase(t, "copy", copiers, func(t *testing.T, c rig.Client) {
		g, written := rig.NewCopyGroup(t, k, c, s.Addr(), "direct-copy-"+c.Name+c.Mode), 0
		feedUntil := func(what string, done func() bool) {
			wait.For(t, what, func() bool {
				rig.Produce(t, k.Addrs(), g.From, written, written+rig.Partitions)
				written += rig.Partitions
				return done()
			})
		}
		local := g.Join(t, "10")
		feedUntil("the local member copies", func() bool { return rig.CopiedCount(local) > 0 })
		g.Addr = k.Addrs()
		direct := g.Join(t, "10")
		feedUntil("the direct member copies", func() bool { return rig.CopiedCount(direct) > 0 })
		rig.WaitOwner(t, s, g.GroupID, "upstream", "members")
		rig.WaitCaughtUp(t, rig.NewAdmin(t, k.Addrs()), g.GroupID, g.From)
		if slices.ContainsFunc(local.Lines(), func(line string) bool { return strings.HasPrefix(line, "aborted ") }) {
			t.Errorf("the handover aborted a transaction:\n%s", local.Tail(30))
		}
		g.Leave(t)
		rig.CheckExactlyOnce(t, k.Addrs(), g.To, written)
	})
}

// Kafka gets the group once the application has stopped, and cannot serve that application's next start.
func TestKIP848ApplicationRestartsAfterDirectConsumerOnOldKafka(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Version: "3.9.1"})
	s := rig.StartSidecar(t, k)
	cluster, upstream := rig.ClusterName(t), rig.NewAdmin(t, k.Addrs())
	rig.RunPhase(t, "restart", rig.NewTrackedGroups(t, k, rig.KIP848Clients(), s.Addr(), "old"), func(t *testing.T, g *rig.TrackedGroup) {
		g.A = g.Join(t)
		g.ProduceAndConsume(t, false)
		rig.WaitClaimed(t, upstream, g.GroupID, cluster, s)
		direct := g.JoinAs(t, rig.KIP848Clients()["librdkafka"].WithMode("eager"), k.Addrs())
		g.A.Leave(t)
		waitForPartitions(t, direct)
		g.ProduceAndConsume(t, false)
		direct.Leave(t)
		g.A = g.Join(t)
		waitForPartitions(t, g.A)
		g.ProduceAndConsume(t, false)
		rig.WaitOwner(t, s, g.GroupID, "here", "")
	})
}

// On a quiet topic, a seek that has finished still defers a commit for up to a minute.
func TestDirectConsumerJoinsAfterLiveSeek(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s, client := rig.StartSidecar(t, k), rig.KIP848Clients()["librdkafka"].WithMode("eager")
	g := rig.NewTrackedGroup(t, k, client, s.Addr(), "after-seek")
	g.A = g.Join(t)
	g.ProduceAndConsume(t, false)
	rig.RunCLI(t, []string{"groups", "seek", g.GroupID, "--topic", g.Topic, "--to", "earliest", "--live",
		"--execute", "--bootstrap", s.Addr()})
	direct := g.JoinAs(t, client, k.Addrs())
	waitForPartitions(t, direct)
	if out := rig.RecentOutput(direct); strings.Contains(out, "INCONSISTENT") {
		t.Errorf("the direct consumer was refused:\n%s", out)
	}
}

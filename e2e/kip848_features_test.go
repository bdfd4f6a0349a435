//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// waitOwns waits until the member owns n partitions of a topic.
func (m *member) waitOwns(t *testing.T, topic string, n int) {
	t.Helper()
	wait.NoError(t, func() error {
		if owned := slices.DeleteFunc(m.ownedPartitions(), func(p string) bool { return !strings.HasPrefix(p, topic+"/") }); len(owned) != n {
			return fmt.Errorf("%s owns %v, want %d partitions of %s", m.Name, owned, n, topic)
		}
		return nil
	})
}

// A topic that matches the pattern is created, gets more partitions and is deleted.
func TestPatternSubscriptionTracksTopicChanges(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k)
	runPhase(t, "follow", newTrackedGroups(t, k, kip848Clients(), s.Addr(), "follows"), func(t *testing.T, g *trackedGroup) {
		g.a = g.joinByPattern(t, g.addr)
		g.waitStable(t, "consumer", g.a)
		later := createTopic(t, k, g.topic+"-later", 1)
		g.a.waitOwns(t, later, 1)
		grown, err := g.adm.UpdatePartitions(waitContext(t), 3, later)
		check(t, errors.Join(err, grown.Error()))
		g.a.waitOwns(t, later, 3)
		_, err = g.adm.DeleteTopic(waitContext(t), later)
		check(t, err)
		g.a.waitOwns(t, later, 0)
		g.produceAndConsume(t, false)
	})
}

// A static member is restarted cleanly and then after a kill. The other member is not rebalanced.
func TestStaticKIP848MemberKeepsItsPartitions(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, longSessionFlags...)
	runPhase(t, "static", newTrackedGroups(t, k, kip848Clients(), s.Addr(), "consumer-static"), func(t *testing.T, g *trackedGroup) {
		g.client = g.client.withMode(kip848+":one", "E2E_CLIENT_ID="+g.group)
		g.a, g.b = g.join(t), g.joinAs(t, kip848Clients()["franz-go"], g.addr)
		g.waitStable(t, "consumer", g.a, g.b)
		changesBefore := len(g.b.ownershipChanges())
		for _, end := range []func(){func() { g.a.leave(t) }, func() { g.interrupt(t, g.a, syscall.SIGKILL) }} {
			g.produceAndConsume(t, false)
			end()
			g.a = g.join(t)
			g.waitStable(t, "consumer", g.a, g.b)
		}
		g.produceAndConsume(t, false)
		if len(g.b.ownershipChanges()) != changesBefore {
			t.Error("the other member was rebalanced")
		}
	})
}

// While the upstream cluster is down, the active sidecar is killed too. No member loses a partition.
func TestKIP848GroupSurvivesUpstreamOutage(t *testing.T) {
	t.Parallel()
	k := ownKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3)
	victim := activeSidecar(t, c)
	hosts := runningExcept(c, victim)
	all, before := newTrackedGroups(t, k, kip848Clients(), hosts[0].Addr(), "outlives-kafka"), map[*trackedGroup]string{}
	all = runPhase(t, "consume", all, func(t *testing.T, g *trackedGroup) {
		g.a, g.b = g.join(t), g.joinByPattern(t, hosts[1].Addr())
		g.waitStable(t, "consumer", g.a, g.b)
		g.produceAndConsume(t, false)
	})
	for _, g := range all {
		before[g] = g.waitStable(t, "consumer", g.a, g.b)
	}
	k.Brokers[0].Kill()
	victim.Kill()
	activeSidecar(t, c)
	for _, g := range all {
		if now := g.waitStable(t, "consumer", g.a, g.b); now != before[g] {
			t.Errorf("before: %s\nnow:    %s", before[g], now)
		}
	}
	restoreBrokers(t, k)
	runPhase(t, "upstream is back", all, func(t *testing.T, g *trackedGroup) {
		g.checkNoRebalance(t, before[g], "consumer", g.a, g.b)
	})
}

// Both Kafka's tools and the sidecar's commands describe the group. The sidecar stores the group's consumer.* configs
// and forwards share.* upstream.
func TestToolsDescribeKIP848Group(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, longSessionFlags...)
	franzGo := kip848Clients()["franz-go"]
	g := newTrackedGroup(t, k, franzGo, s.Addr(), "told-of")
	g.a = g.joinAs(t, franzGo.withMode(kip848, "E2E_CLIENT_ID=new"), g.addr)
	g.waitStable(t, "consumer", g.a)
	g.b = g.joinAs(t, franzGo.withMode("cooperative", "E2E_CLIENT_ID=old", longClassicSessionEnv), g.addr)
	g.waitStable(t, "consumer", g.a, g.b)
	g.produceAndConsume(t, false)
	first := time.Now()

	groups := groupsTool + " --bootstrap-server " + s.Addr()
	configs := "org.apache.kafka.tools.ConfigCommand --entity-type groups --entity-name told-of --bootstrap-server "
	out := kafkaTool(t, "", "Driver", "tools",
		configs+s.Addr()+" --alter --add-config consumer.heartbeat.interval.ms=700,share.auto.offset.reset=earliest", // first, because Kafka applies it asynchronously
		groups+" --list --type --state",
		groups+" --describe --group told-of",
		groups+" --describe --group told-of --state --verbose",
		groups+" --describe --group told-of --members --verbose",
		configs+s.Addr()+" --describe",
		configs+k.Addrs()+" --describe")
	local, upstream, _ := strings.Cut(out, configs+k.Addrs())
	checkContains(t, local, "told-of Consumer Stable", "told-of told-of 3 25 25 0", "uniform Stable", "consumer.heartbeat.interval.ms=700", "share.auto.offset.reset=earliest")
	if checkContains(t, upstream, "share.auto.offset.reset=earliest"); strings.Contains(upstream, "consumer.heartbeat.interval.ms=700") {
		t.Errorf("a consumer.* config was forwarded upstream:\n%s", upstream)
	}

	ours := func(args ...string) []string {
		return slices.Concat([]string{"groups"}, args, []string{"--admin", s.AdminAddr()})
	}
	runCLI(t, ours("list"), "told-of Stable/consumer")
	runCLI(t, ours("describe", g.group), "consumer uniform", "with 1 member using the classic protocol")
	runCLI(t, ours("explain", g.group), "old at 127.0.0.1 (classic protocol)", "new at 127.0.0.1")
	g.produceAndConsume(t, false)
	undo := ours("undo", g.group, "--to", fmt.Sprint(first.UnixMilli()), "--bootstrap", s.Addr(), "--execute")
	if out, err := tryCLI(t, undo...); err == nil {
		t.Errorf("undo succeeded on a group with members:\n%s", out)
	}
	g.b.leave(t)
	g.a.leave(t)
	runCLI(t, undo)
	check(t, verifyOffset(t, g.adm, g.group, g.topic, batchSize/partitions))
}

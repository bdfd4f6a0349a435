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
)

// comesToHold waits until a member holds so many partitions of a topic.
func (m *member) comesToHold(t *testing.T, topic string, n int) {
	t.Helper()
	check(t, lab.Eventually(patience, func() error {
		if of := slices.DeleteFunc(m.holds(), func(p string) bool { return !strings.HasPrefix(p, topic+"/") }); len(of) != n {
			return fmt.Errorf("%s holds %v, not %d of %s", m.Name, of, n, topic)
		}
		return nil
	}))
}

// TestConsumersFollowTheirTopics: a topic that matches their pattern appears, grows, and goes.
func TestConsumersFollowTheirTopics(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k)
	together(t, "follow", crews(t, k, speakers(), s.Addr(), "follows"), func(t *testing.T, g *crew) {
		g.a = g.joinByPattern(t, g.addr)
		g.rests(t, "consumer", g.a)
		later := topic(t, k, g.topic+"-later", 1)
		g.a.comesToHold(t, later, 1)
		grown, err := g.adm.UpdatePartitions(within(t, patience), 3, later)
		check(t, errors.Join(err, grown.Error()))
		g.a.comesToHold(t, later, 3)
		_, err = g.adm.DeleteTopic(within(t, patience), later)
		check(t, err)
		g.a.comesToHold(t, later, 0)
		g.more(t, false)
	})
}

// TestAStaticConsumerKeepsItsPartitions: it is stopped and started, then killed and started, and the other member notices neither.
func TestAStaticConsumerKeepsItsPartitions(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, endlessSessions...)
	together(t, "static", crews(t, k, speakers(), s.Addr(), "consumer-static"), func(t *testing.T, g *crew) {
		g.client = g.client.as(kip848+":one", "E2E_CLIENT_ID="+g.group)
		g.a, g.b = g.join(t), g.joinAs(t, speakers()["franz-go"], g.addr)
		g.rests(t, "consumer", g.a, g.b)
		told := len(g.b.changes())
		for _, end := range []func(){func() { g.a.leaves(t) }, func() { g.silence(t, g.a, syscall.SIGKILL) }} {
			g.more(t, false)
			end()
			g.a = g.join(t)
			g.rests(t, "consumer", g.a, g.b)
		}
		g.more(t, false)
		if len(g.b.changes()) != told {
			t.Error("the other member had a rebalance")
		}
	})
}

// TestAConsumerGroupOutlivesItsKafka: while Kafka is down the active sidecar is lost, too, and no member loses a partition.
func TestAConsumerGroupOutlivesItsKafka(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	c := sidecars(t, k, 3, 3)
	lost := active(t, c)
	hosts := others(c, lost)
	all, before := crews(t, k, speakers(), hosts[0].Addr(), "outlives-kafka"), map[*crew]string{}
	all = together(t, "they read", all, func(t *testing.T, g *crew) {
		g.a, g.b = g.join(t), g.joinByPattern(t, hosts[1].Addr())
		g.rests(t, "consumer", g.a, g.b)
		g.more(t, false)
	})
	for _, g := range all {
		before[g] = g.rests(t, "consumer", g.a, g.b)
	}
	k.Brokers[0].Kill()
	lost.Kill()
	active(t, c)
	for _, g := range all {
		if now := g.rests(t, "consumer", g.a, g.b); now != before[g] {
			t.Errorf("before: %s\nnow:    %s", before[g], now)
		}
	}
	restore(t, k)
	together(t, "it is back", all, func(t *testing.T, g *crew) { g.stays(t, before[g], "consumer", g.a, g.b) })
}

// TestToolsTellOfAConsumerGroup: Kafka's own and ours. Of a group's configuration consumer.* is kept here, and share.* at Kafka.
func TestToolsTellOfAConsumerGroup(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, endlessSessions...)
	franzGo := speakers()["franz-go"]
	g := newCrew(t, k, franzGo, s.Addr(), "told-of")
	g.a = g.joinAs(t, franzGo.as(kip848, "E2E_CLIENT_ID=new"), g.addr)
	g.rests(t, "consumer", g.a)
	g.b = g.joinAs(t, franzGo.as("cooperative", "E2E_CLIENT_ID=old", endlessClassic), g.addr)
	g.rests(t, "consumer", g.a, g.b)
	g.more(t, false)
	first := time.Now()

	groups := groupsTool + " --bootstrap-server " + s.Addr()
	configs := "org.apache.kafka.tools.ConfigCommand --entity-type groups --entity-name told-of --bootstrap-server "
	out := tool(t, "", "Driver", "tools",
		configs+s.Addr()+" --alter --add-config consumer.heartbeat.interval.ms=700,share.auto.offset.reset=earliest", // first: Kafka shows it a moment later
		groups+" --list --type --state",
		groups+" --describe --group told-of",
		groups+" --describe --group told-of --state --verbose",
		groups+" --describe --group told-of --members --verbose",
		configs+s.Addr()+" --describe",
		configs+k.Addrs()+" --describe")
	here, there, _ := strings.Cut(out, configs+k.Addrs())
	says(t, here, "told-of Consumer Stable", "told-of told-of 3 25 25 0", "uniform Stable", "consumer.heartbeat.interval.ms=700", "share.auto.offset.reset=earliest")
	if says(t, there, "share.auto.offset.reset=earliest"); strings.Contains(there, "consumer.heartbeat.interval.ms=700") {
		t.Errorf("Kafka was given what is ours:\n%s", there)
	}

	ours := func(args ...string) []string {
		return slices.Concat([]string{"groups"}, args, []string{"--admin", s.AdminAddr()})
	}
	command(t, ours("list"), "told-of Stable/consumer")
	command(t, ours("describe", g.group), "consumer uniform", "with 1 member of the classic protocol")
	command(t, ours("explain", g.group), "old at 127.0.0.1 (classic protocol)", "new at 127.0.0.1")
	g.more(t, false)
	undo := ours("undo", g.group, "--to", fmt.Sprint(first.UnixMilli()), "--bootstrap", s.Addr(), "--execute")
	if out, err := tryCommand(t, undo...); err == nil {
		t.Errorf("a group with members was put back:\n%s", out)
	}
	g.b.leaves(t)
	g.a.leaves(t)
	command(t, undo)
	check(t, has(t, g.adm, g.group, g.topic, batch/partitions))
}

//go:build e2e

package groups

import (
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// A classic consumer joins a Java KIP-848 consumer. The active sidecar is killed, and then a second one, so that the
// Java consumer loses the one it is connected to. Neither member is rebalanced.
func TestKIP848GroupSurvivesLossOfAnySidecar(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	first := rig.ActiveSidecar(t, c)
	// The classic member's sidecar is never killed, because that client rejoins after losing its coordinator.
	second, survivor := rig.RunningExcept(c, first)[0], rig.RunningExcept(c, first)[1]
	java := rig.KIP848Clients()["java"]
	g := rig.NewTrackedGroup(t, k, java, survivor.Addr(), "outlives")
	g.A = g.JoinAs(t, java, first.Addr()+","+second.Addr())
	g.WaitStable(t, "consumer", g.A)
	g.ProduceAndConsume(t, false)
	g.B = g.JoinAs(t, java.WithMode("cooperative", rig.LongClassicSessionEnv), survivor.Addr())
	g.WaitStable(t, "consumer", g.A, g.B)
	g.ProduceAndConsume(t, false)
	before := g.WaitStable(t, "consumer", g.A, g.B)
	for _, victim := range []*lab.Sidecar{first, second} {
		victim.Kill()
		g.CheckNoRebalance(t, before, "consumer", g.A, g.B)
		rig.Check(t, victim.Up())
		rig.Check(t, c.WaitSettled(3))
	}
}

// Three classic members, one per library, are replaced one by one with KIP-848 members, and then back. The group
// becomes classic again only when the last KIP-848 member leaves.
func TestGroupSwitchesProtocolWhileConsuming(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.LongSessionFlags...)
	all := map[string]*rig.TrackedGroup{}
	for _, mode := range []string{"eager", "cooperative"} {
		all[mode] = rig.NewTrackedGroup(t, k, rig.Client{Mode: mode}, s.Addr(), "changes-"+mode)
	}
	rig.RunPhase(t, "upgrade and downgrade", all, func(t *testing.T, g *rig.TrackedGroup) {
		names := slices.Sorted(maps.Keys(rig.KIP848Clients()))
		var running []*rig.Member
		start := func(name, mode string) *rig.Member {
			return g.JoinAs(t, rig.KIP848Clients()[name].WithMode(mode, rig.LongClassicSessionEnv), g.Addr)
		}
		g.ProduceDuring(t, k, func() {
			for _, name := range names {
				running = append(running, start(name, g.Client.Mode))
			}
			g.WaitStable(t, "classic", running...)
			for _, to := range []string{rig.KIP848, g.Client.Mode} {
				for i, name := range names {
					running[i].Leave(t)
					running[i] = start(name, to)
					groupType := "consumer"
					if to != rig.KIP848 && i == len(names)-1 {
						groupType = "classic"
					}
					g.WaitStable(t, groupType, running...)
				}
			}
		})
	})
}

// The active sidecar is killed repeatedly while a member joins or leaves. The other member revokes no more partitions
// than it must.
func TestFailoverDuringRebalanceFencesNoMember(t *testing.T) {
	t.Parallel()
	rounds := 6
	if rig.Long {
		rounds = 20
	}
	k := rig.SharedKafka(t, lab.Newest)
	c, hosts := rig.StartClusterWithClientHosts(t, k)
	all := rig.RunPhase(t, "consume", rig.NewTrackedGroups(t, k, rig.KIP848Clients(), hosts[0].Addr(), "midway"),
		func(t *testing.T, g *rig.TrackedGroup) {
			g.A = g.Join(t)
			g.WaitStable(t, "consumer", g.A)
		})
	for round := range rounds {
		rig.Check(t, c.WaitSettled(3))
		victim := rig.ActiveSidecar(t, c)
		for _, g := range all {
			if round%2 == 0 {
				g.B = g.JoinAs(t, rig.KIP848Clients()["franz-go"], hosts[1].Addr())
			} else {
				rig.Check(t, g.B.WriteLine("leave"))
			}
		}
		time.Sleep(rand.N(time.Second)) // about as long as a rebalance takes
		victim.Kill()
		for _, g := range all {
			if round%2 == 0 {
				g.WaitStable(t, "consumer", g.A, g.B)
			} else {
				g.WaitStable(t, "consumer", g.A)
			}
			g.ProduceAndConsume(t, false)
			// The member gained four partitions at first, and loses or regains two in each round.
			if n := len(g.A.OwnershipChanges()); n != rig.Partitions+2*(round+1) {
				t.Fatalf("%s has gained or lost %d partitions after %d kills", g.A.Name, n, round+1)
			}
		}
		rig.Check(t, victim.Up())
	}
}

// The sidecar needs only topic ids from the upstream cluster to serve KIP-848. The group cannot be handed over to
// such a cluster.
func TestKIP848LifecycleOnOldKafka(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedKafka(t, lab.Oldest)
	s := rig.StartSidecar(t, k, slices.Concat(rig.FastMirrorFlags, rig.LongSessionFlags)...)
	rig.RunPhase(t, "old", rig.NewTrackedGroups(t, k, rig.KIP848Clients(), s.Addr(), "consumer-life-old"),
		func(t *testing.T, g *rig.TrackedGroup) {
			// With a pattern, clients request metadata by topic id, which this Kafka version does not support.
			g.A, g.B = g.JoinByPattern(t, g.Addr), g.JoinAs(t, rig.KIP848Clients()["franz-go"], g.Addr)
			before := g.WaitStable(t, "consumer", g.A, g.B)
			g.ProduceAndConsume(t, false)
			rig.WaitCaughtUp(t, rig.NewAdmin(t, k.Addrs()), g.GroupID, g.Topic)
			for _, execute := range []string{"--execute=false", "--execute"} {
				out, err := rig.TryCLI(t, "handover", g.GroupID, execute, "--bootstrap", s.Addr())
				if err == nil {
					t.Errorf("%s: handover to a Kafka version without KIP-848 was accepted", execute)
				}
				rig.CheckContains(t, out, "group.protocol=consumer, which the upstream cluster does not support")
			}
			g.CheckNoRebalance(t, before, "consumer", g.A, g.B)
		})
}

// Java and librdkafka exit with an error instead of hanging. franz-go falls back to the classic protocol.
func TestClientsFailFastWhenKIP848IsDisabled(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--group-protocols", "classic")
	if advertised, err := rig.AdvertisesKIP848(t, s); advertised || err != nil {
		t.Errorf("KIP-848 is advertised (%v)", err)
	}
	name := rig.CreateTopic(t, k, "hidden-protocol", rig.Partitions)
	rig.RunPhase(t, "hidden", rig.KIP848Clients(), func(t *testing.T, c rig.Client) {
		g := &rig.Group{Client: c, Addr: s.Addr(), Topic: name, GroupID: "hidden-protocol-" + c.Name,
			Admin: rig.NewAdmin(t, s.Addr())}
		t.Cleanup(g.KillMembers)
		g.A = g.Join(t)
		if c.Name == "franz-go" {
			g.ProduceAndConsume(t, false)
			return
		}
		_, err := g.A.Wait()
		rig.Check(t, err)
		rig.CheckContains(t, rig.RecentOutput(g.A),
			map[string]string{"java": "Set group.protocol=classic", "librdkafka": "API version not supported"}[c.Name])
	})
}

// With an old inter-broker protocol, Kafka 2.8 advertises Metadata v11 but its topics have no ids. Each consumer is
// the first client of its sidecar. franz-go falls back to the classic protocol, and the others report an error.
func TestFirstKIP848ConsumerWithoutTopicIDsGetsPartitionsOrAnError(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Version: lab.Oldest,
		Props: map[string]string{"inter.broker.protocol.version": "2.7"}})
	name := rig.CreateTopic(t, k, "no-ids", rig.Partitions)
	rig.Produce(t, k.Addrs(), name, 0, rig.BatchSize)
	unsupported := regexp.MustCompile(`(?i)unsupported.?version|not support`)
	type consumer struct {
		rig.Client
		subscription string
		want         *regexp.Regexp
	}
	librdkafka := rig.Client{Name: "librdkafka", Command: rig.PythonScript("librdkafka.py")}
	rig.RunPhase(t, "joins", map[string]consumer{
		"franz-go":           {rig.AllClients()["franz-go"], name, regexp.MustCompile(`^got `)},
		"java":               {rig.AllClients()["java"], name, unsupported},
		"librdkafka":         {librdkafka, name, unsupported},
		"librdkafka pattern": {librdkafka, "^no-.*", unsupported},
	}, func(t *testing.T, c consumer) {
		c.Mode = rig.KIP848
		m := c.Consume(t, rig.StartSidecar(t, k).Addr(), c.subscription, t.Name())
		defer m.Kill()
		if _, err := m.WaitLine(0, c.want.MatchString); err != nil {
			t.Errorf("no line matches %s: %v\n%s", c.want, err, m.Tail(20))
		}
	})
}

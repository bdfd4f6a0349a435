//go:build e2e

package e2e

import (
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// With every library that supports KIP-848, a group consumes with one and then two members. The sidecar is killed.
// Then one member is paused past its session timeout and resumes, one leaves, and one is killed.
func TestKIP848Lifecycle(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--group-consumer-session-timeout", "8s", "--group-consumer-min-session-timeout", "8s")
	all := newTrackedGroups(t, k, kip848Clients(), s.Addr(), "consumer-life")
	all = runPhase(t, "a second joins", all, func(t *testing.T, g *trackedGroup) {
		g.a = g.join(t)
		g.waitStable(t, "consumer", g.a)
		g.produceAndConsume(t, false)
		g.b = g.join(t)
		g.waitStable(t, "consumer", g.a, g.b)
		g.produceAndConsume(t, false)
	})
	before := map[*trackedGroup]string{}
	for _, g := range all {
		before[g] = g.waitStable(t, "consumer", g.a, g.b)
	}
	s.Kill()
	check(t, s.Up())
	all = runPhase(t, "the sidecar is killed", all, func(t *testing.T, g *trackedGroup) {
		g.checkNoRebalance(t, before[g], "consumer", g.a, g.b)
	})
	runPhase(t, "members leave", all, func(t *testing.T, g *trackedGroup) {
		g.produceDuring(t, k, func() {
			g.interrupt(t, g.b, syscall.SIGSTOP)
			g.waitStable(t, "consumer", g.a)
			check(t, g.b.Signal(syscall.SIGCONT))
			g.waitStable(t, "consumer", g.a, g.b)

			g.a.leave(t)
			g.waitStable(t, "consumer", g.b)
			g.a = g.join(t)
			g.waitStable(t, "consumer", g.a, g.b)

			g.interrupt(t, g.b, syscall.SIGKILL)
			g.waitStable(t, "consumer", g.a)
		})
		g.a.leave(t)
	})
}

// A classic consumer joins a Java KIP-848 consumer. The active sidecar is killed, and then a second one, so that the
// Java consumer loses the one it is connected to. Neither member is rebalanced.
func TestKIP848GroupSurvivesLossOfAnySidecar(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3)
	first := activeSidecar(t, c)
	// The classic member's sidecar is never killed, because that client rejoins after losing its coordinator.
	second, survivor := runningExcept(c, first)[0], runningExcept(c, first)[1]
	java := kip848Clients()["java"]
	g := newTrackedGroup(t, k, java, survivor.Addr(), "outlives")
	g.a = g.joinAs(t, java, first.Addr()+","+second.Addr())
	g.waitStable(t, "consumer", g.a)
	g.produceAndConsume(t, false)
	g.b = g.joinAs(t, java.withMode("cooperative", longClassicSessionEnv), survivor.Addr())
	g.waitStable(t, "consumer", g.a, g.b)
	g.produceAndConsume(t, false)
	before := g.waitStable(t, "consumer", g.a, g.b)
	for _, victim := range []*lab.Sidecar{first, second} {
		victim.Kill()
		g.checkNoRebalance(t, before, "consumer", g.a, g.b)
		check(t, victim.Up())
		check(t, c.WaitSettled(3))
	}
}

// Three classic members, one per library, are replaced one by one with KIP-848 members, and then back. The group
// becomes classic again only when the last KIP-848 member leaves.
func TestGroupSwitchesProtocolWhileConsuming(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes half a minute")
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, longSessionFlags...)
	all := map[string]*trackedGroup{}
	for _, mode := range []string{"eager", "cooperative"} {
		all[mode] = newTrackedGroup(t, k, client{mode: mode}, s.Addr(), "changes-"+mode)
	}
	runPhase(t, "upgrade and downgrade", all, func(t *testing.T, g *trackedGroup) {
		names := slices.Sorted(maps.Keys(kip848Clients()))
		var running []*member
		start := func(name, mode string) *member {
			return g.joinAs(t, kip848Clients()[name].withMode(mode, longClassicSessionEnv), g.addr)
		}
		g.produceDuring(t, k, func() {
			for _, name := range names {
				running = append(running, start(name, g.client.mode))
			}
			g.waitStable(t, "classic", running...)
			for _, to := range []string{kip848, g.client.mode} {
				for i, name := range names {
					running[i].leave(t)
					running[i] = start(name, to)
					groupType := "consumer"
					if to != kip848 && i == len(names)-1 {
						groupType = "classic"
					}
					g.waitStable(t, groupType, running...)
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
	if long {
		rounds = 20
	}
	k := sharedKafka(t, lab.Newest)
	c, hosts := startClusterWithClientHosts(t, k)
	all := runPhase(t, "consume", newTrackedGroups(t, k, kip848Clients(), hosts[0].Addr(), "midway"), func(t *testing.T, g *trackedGroup) {
		g.a = g.join(t)
		g.waitStable(t, "consumer", g.a)
	})
	for round := range rounds {
		check(t, c.WaitSettled(3))
		victim := activeSidecar(t, c)
		for _, g := range all {
			if round%2 == 0 {
				g.b = g.joinAs(t, kip848Clients()["franz-go"], hosts[1].Addr())
			} else {
				check(t, g.b.WriteLine("leave"))
			}
		}
		time.Sleep(rand.N(time.Second)) // about as long as a rebalance takes
		victim.Kill()
		for _, g := range all {
			if round%2 == 0 {
				g.waitStable(t, "consumer", g.a, g.b)
			} else {
				g.waitStable(t, "consumer", g.a)
			}
			g.produceAndConsume(t, false)
			// The member gained four partitions at first, and loses or regains two in each round.
			if n := len(g.a.ownershipChanges()); n != partitions+2*(round+1) {
				t.Fatalf("%s has gained or lost %d partitions after %d kills", g.a.Name, n, round+1)
			}
		}
		check(t, victim.Up())
	}
}

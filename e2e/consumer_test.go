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

// TestLifeWithTheConsumerProtocol: with every library that has it a group is read by one and two members. One leaves, one is cut
// off beyond its session and resumes, one is killed, and so is the sidecar.
func TestLifeWithTheConsumerProtocol(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, "--group-consumer-session-timeout", "8s", "--group-consumer-min-session-timeout", "8s")
	all := crews(t, k, speakers(), s.Addr(), "consumer-life")
	all = together(t, "a second joins", all, func(t *testing.T, g *crew) {
		g.a = g.join(t)
		g.rests(t, "consumer", g.a)
		g.more(t, false)
		g.b = g.join(t)
		g.rests(t, "consumer", g.a, g.b)
		g.more(t, false)
	})
	before := map[*crew]string{}
	for _, g := range all {
		before[g] = g.rests(t, "consumer", g.a, g.b)
	}
	s.Kill()
	check(t, s.Up())
	all = together(t, "the sidecar is killed", all, func(t *testing.T, g *crew) { g.stays(t, before[g], "consumer", g.a, g.b) })
	together(t, "members go", all, func(t *testing.T, g *crew) {
		g.flows(t, k, func() {
			g.silence(t, g.b, syscall.SIGSTOP)
			g.rests(t, "consumer", g.a)
			check(t, g.b.Signal(syscall.SIGCONT))
			g.rests(t, "consumer", g.a, g.b)

			g.a.leaves(t)
			g.rests(t, "consumer", g.b)
			g.a = g.join(t)
			g.rests(t, "consumer", g.a, g.b)

			g.silence(t, g.b, syscall.SIGKILL)
			g.rests(t, "consumer", g.a)
		})
		g.a.leaves(t)
	})
}

// TestAConsumerGroupOutlivesAnySidecar: a Java consumer of the new protocol is joined by a classic one. The active sidecar is lost,
// then another, and the Java consumer's own is among them. Nobody has a rebalance.
func TestAConsumerGroupOutlivesAnySidecar(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	c := sidecars(t, k, 3, 3)
	first := active(t, c)
	// The classic member's sidecar stays: it would join again when it has found nobody to talk to.
	second, stays := others(c, first)[0], others(c, first)[1]
	java := speakers()["java"]
	g := newCrew(t, k, java, stays.Addr(), "outlives")
	g.a = g.joinAs(t, java, first.Addr()+","+second.Addr())
	g.rests(t, "consumer", g.a)
	g.more(t, false)
	g.b = g.joinAs(t, java.as("cooperative", endlessClassic), stays.Addr())
	g.rests(t, "consumer", g.a, g.b)
	g.more(t, false)
	before := g.rests(t, "consumer", g.a, g.b)
	for _, lost := range []*lab.Sidecar{first, second} {
		lost.Kill()
		g.stays(t, before, "consumer", g.a, g.b)
		check(t, lost.Up())
		check(t, c.Settled(patience, 3))
	}
}

// TestAGroupChangesItsProtocolWhileItReads: three classic members, one of each library, are replaced one by one by members of the
// consumer protocol, and back. Only the last of these to go makes the group classic again.
func TestAGroupChangesItsProtocolWhileItReads(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, endlessSessions...)
	all := map[string]*crew{}
	for _, flavour := range []string{"eager", "cooperative"} {
		all[flavour] = newCrew(t, k, client{flavour: flavour}, s.Addr(), "changes-"+flavour)
	}
	together(t, "up and down", all, func(t *testing.T, g *crew) {
		names := slices.Sorted(maps.Keys(speakers()))
		var running []*member
		start := func(name, flavour string) *member {
			return g.joinAs(t, speakers()[name].as(flavour, endlessClassic), g.addr)
		}
		g.flows(t, k, func() {
			for _, name := range names {
				running = append(running, start(name, g.client.flavour))
			}
			g.rests(t, "classic", running...)
			for _, to := range []string{kip848, g.client.flavour} {
				for i, name := range names {
					running[i].leaves(t)
					running[i] = start(name, to)
					kind := "consumer"
					if to != kip848 && i == len(names)-1 {
						kind = "classic"
					}
					g.rests(t, kind, running...)
				}
			}
		})
	})
}

// TestAFailoverInTheMiddleOfAChangeFencesNobody: the active sidecar is killed again and again while a member joins or leaves. The
// other member gives up no more than it has to.
func TestAFailoverInTheMiddleOfAChangeFencesNobody(t *testing.T) {
	rounds := 6
	if long {
		rounds = 20
	}
	k := kafka(t, lab.Newest, 1)
	c, hosts := sidecarsWithClients(t, k)
	all := together(t, "they read", crews(t, k, speakers(), hosts[0].Addr(), "midway"), func(t *testing.T, g *crew) {
		g.a = g.join(t)
		g.rests(t, "consumer", g.a)
	})
	for round := range rounds {
		check(t, c.Settled(60*time.Second, 3))
		victim := active(t, c)
		for _, g := range all {
			if round%2 == 0 {
				g.b = g.joinAs(t, speakers()["franz-go"], hosts[1].Addr())
			} else {
				check(t, g.b.Say("leave"))
			}
		}
		time.Sleep(rand.N(time.Second)) // a change takes about that long
		victim.Kill()
		for _, g := range all {
			if round%2 == 0 {
				g.rests(t, "consumer", g.a, g.b)
			} else {
				g.rests(t, "consumer", g.a)
			}
			g.more(t, false)
			// It has gained four partitions, and gives up or gets back two in each round.
			if n := len(g.a.changes()); n != partitions+2*(round+1) {
				t.Fatalf("%s has gained or lost %d partitions after %d kills", g.a.Name, n, round+1)
			}
		}
		check(t, victim.Up())
	}
}

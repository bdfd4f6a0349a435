//go:build e2e

package e2e

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// maxOverlap is how long two members may both appear to own a partition, since their output arrives on separate
// pipes.
const maxOverlap = 300 * time.Millisecond

// migratingGroup is a group that is migrated while it consumes.
type migratingGroup struct {
	*testGroup
	stop     chan struct{}
	watching sync.WaitGroup
}

// watch produces records and checks that no partition has two owners, until stopWatching is called.
func (g *migratingGroup) watch(t *testing.T, k *lab.Kafka) {
	cl := newClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	g.stop = make(chan struct{})
	g.watching.Go(func() {
		sharedSince := map[string]time.Time{} // when each partition first had two owners
		for tick := time.Tick(20 * time.Millisecond); ; <-tick {
			r := kgo.KeyStringRecord(fmt.Sprint("k", g.produced), "v")
			r.Topic = g.topic
			if err := cl.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Errorf("produce: %v", err)
				return
			}
			g.produced++
			owners := map[string][]string{}
			for _, m := range g.members {
				if m.Alive() {
					for _, p := range m.assignment() {
						owners[p] = append(owners[p], m.Name)
					}
				}
			}
			maps.DeleteFunc(sharedSince, func(p string, _ time.Time) bool { return len(owners[p]) < 2 })
			for p, names := range owners {
				if since, known := sharedSince[p]; len(names) > 1 && !known {
					sharedSince[p] = time.Now()
				} else if len(names) > 1 && time.Since(since) > maxOverlap {
					t.Errorf("partition %s of %s belongs to %v", p, g.group, names)
					return
				}
			}
			select {
			case <-g.stop:
				return
			default:
			}
		}
	})
}

// stopWatching ends watch and checks that each record was read. Duplicates are allowed: as in any rebalance, a
// cooperative Java consumer keeps reading while it cannot commit.
func (g *migratingGroup) stopWatching(t *testing.T) {
	t.Helper()
	close(g.stop)
	g.watching.Wait()
	g.waitConsumedAtLeastOnce(t)
}

// waitConsumedAtLeastOnce waits until each record was read at least once and all are committed.
func (g *testGroup) waitConsumedAtLeastOnce(t *testing.T) {
	t.Helper()
	if err := wait.Until(func() error {
		next, twice := map[int]int64{}, 0
		for _, p := range g.received() {
			switch expected := next[p.partition]; {
			case p.offset > expected:
				return fmt.Errorf("offset %d of partition %d was skipped", expected, p.partition)
			case p.offset < expected:
				twice++
			default:
				next[p.partition]++
			}
		}
		all := 0
		for _, n := range next {
			all += int(n)
		}
		if all < g.produced {
			return fmt.Errorf("%d of %d records read", all, g.produced)
		}
		t.Logf("%d records read, %d of them twice", all, twice)
		return nil
	}); err != nil {
		for _, m := range g.members {
			t.Logf("%s (alive: %v) owns %v:\n%s", m.Name, m.Alive(), m.assignment(), m.Tail(25))
		}
		t.Fatal(err)
	}
	waitCaughtUp(t, g.adm, g.group, g.topic)
}

// Direct consumers are switched to three sidecars one by one. Their groups are adopted, and then handed back while
// the active sidecar is killed. No partition ever has two owners, and no record is skipped.
func TestFleetMigratesWithoutDowntime(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := newCluster(t, k.Addrs(), 3, "--upstream-offsets", "passthrough", "--mirror-every", "300ms")
	check(t, c.Up(3))
	victim := activeSidecar(t, c) // killed later, so no client connects to it
	migrating, groups := map[string]*migratingGroup{}, []string{}
	names := []string{"franz-go", "franz-go-cooperative", "java-cooperative"}
	if long {
		names = append(names, "kcat", "sarama", "kafka-python", "kafkajs") // not eager Java, which reports its revocations too late
	}
	for _, name := range names {
		g := &migratingGroup{testGroup: &testGroup{client: allClients()[name], addr: k.Addrs(),
			topic: createTopic(t, k, "fleet-"+name, partitions), group: "fleet-" + name, adm: newAdmin(t, k.Addrs())}}
		t.Cleanup(g.killMembers)
		migrating[name], groups = g, append(groups, g.group)
	}
	migrate := func(name string) {
		t.Helper()
		binary, err := lab.Binary()
		check(t, err)
		start := time.Now()
		out, err := lab.Run(nil, binary,
			slices.Concat([]string{name}, groups,
				[]string{"--execute", "--bootstrap", runningExcept(c, victim)[0].Addr()})...)
		if t.Logf("%s, %.1f s:\n%s", name, time.Since(start).Seconds(), out); err != nil {
			t.Fatal(err)
		}
	}
	joinVia := func(g *migratingGroup, n int) *member { g.addr = runningExcept(c, victim)[n].Addr(); return g.join(t) }

	migrating = runPhase(t, "one member behind the sidecars", migrating, func(t *testing.T, g *migratingGroup) {
		ownMode := g.client.mode
		if g.client.name == "java-cooperative" {
			g.client.mode = "kip848" // Kafka can convert such a group member by member
		}
		g.a = g.join(t)
		g.waitAssigned(t, g.a)
		g.client.mode = ownMode
		g.b = joinVia(g, 0)
		g.waitAssigned(t, g.a, g.b)
		g.produceAndConsume(t, false)
	})
	migrating = runPhase(t, "both members behind the sidecars", migrating, func(t *testing.T, g *migratingGroup) {
		g.a.leave(t)
		g.a = joinVia(g, 1)
		g.waitAssigned(t, g.a, g.b)
		g.produceAndConsume(t, false)
		listed, err := newAdmin(t, g.addr).ListGroups(waitContext(t))
		if err != nil || listed[g.group].State != "Stable" {
			t.Errorf("a sidecar lists the group as %+v (%v)", listed[g.group], err)
		}
	})
	for _, g := range migrating {
		g.watch(t, k)
	}
	migrate("adopt")
	migrating = runPhase(t, "adopted", migrating, func(t *testing.T, g *migratingGroup) {
		g.waitAssigned(t, g.a, g.b)
		g.stopWatching(t)
	})
	for _, g := range migrating {
		g.watch(t, k)
	}
	time.Sleep(time.Second) // let the groups consume
	var killing sync.WaitGroup
	killing.Go(func() { time.Sleep(200 * time.Millisecond); victim.Kill() }) // during the handover
	migrate("handover")
	killing.Wait()
	check(t, victim.Up())
	runPhase(t, "handed over", migrating, func(t *testing.T, g *migratingGroup) {
		g.waitAssigned(t, g.a, g.b)
		g.stopWatching(t)
		g.a.leave(t)
		g.addr = k.Addrs()
		g.a = g.join(t) // direct again
		g.waitAssigned(t, g.a, g.b)
		g.watch(t, k)
		g.stopWatching(t)
	})
}

//go:build e2e

package core

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kgo"
)

// maxOverlap is how long two members may both appear to own a partition, since their output arrives on separate
// pipes.
const maxOverlap = 300 * time.Millisecond

// migratingGroup is a group that is migrated while it consumes.
type migratingGroup struct {
	*rig.Group
	stop     chan struct{}
	watching sync.WaitGroup
}

// watch produces records and checks that no partition has two owners, until stopWatching is called.
func (g *migratingGroup) watch(t *testing.T, k *lab.Kafka) {
	cl := rig.NewClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	g.stop = make(chan struct{})
	g.watching.Go(func() {
		sharedSince := map[string]time.Time{} // when each partition first had two owners
		for tick := time.Tick(20 * time.Millisecond); ; <-tick {
			r := kgo.KeyStringRecord(fmt.Sprint("k", g.Produced), "v")
			r.Topic = g.Topic
			if err := cl.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Errorf("produce: %v", err)
				return
			}
			g.Produced++
			owners := map[string][]string{}
			for _, m := range g.Members {
				if m.Alive() {
					for _, p := range m.Assignment() {
						owners[p] = append(owners[p], m.Name)
					}
				}
			}
			maps.DeleteFunc(sharedSince, func(p string, _ time.Time) bool { return len(owners[p]) < 2 })
			for p, names := range owners {
				if since, known := sharedSince[p]; len(names) > 1 && !known {
					sharedSince[p] = time.Now()
				} else if len(names) > 1 && time.Since(since) > maxOverlap {
					t.Errorf("partition %s of %s belongs to %v", p, g.GroupID, names)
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
	g.WaitConsumedAtLeastOnce(t)
}

// Direct consumers are switched to three sidecars one by one. Their groups are adopted, and then handed over while
// the active sidecar is killed. No partition ever has two owners, and no record is skipped.
func TestFleetMigratesWithoutDowntime(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewCluster(t, k.Addrs(), 3)
	rig.Check(t, c.Up(3))
	victim := rig.ActiveSidecar(t, c) // killed later, so no client connects to it
	migrating, groups := map[string]*migratingGroup{}, []string{}
	names := []string{"franz-go", "franz-go-cooperative", "java-cooperative"}
	if rig.Long {
		names = append(names, "kcat", "sarama", "kafka-python", "kafkajs") // not eager Java, which reports its revocations too late
	}
	for _, name := range names {
		g := &migratingGroup{Group: &rig.Group{Client: rig.AllClients()[name], Addr: k.Addrs(),
			Topic: rig.CreateTopic(t, k, "fleet-"+name, rig.Partitions), GroupID: "fleet-" + name,
			Admin: rig.NewAdmin(t, k.Addrs())}}
		t.Cleanup(g.KillMembers)
		migrating[name], groups = g, append(groups, g.GroupID)
	}
	migrate := func(name string) {
		t.Helper()
		binary, err := lab.Binary()
		rig.Check(t, err)
		start := time.Now()
		out, err := lab.Run(nil, binary,
			slices.Concat([]string{name}, groups,
				[]string{"--execute", "--bootstrap", rig.RunningExcept(c, victim)[0].Addr()})...)
		if t.Logf("%s, %.1f s:\n%s", name, time.Since(start).Seconds(), out); err != nil {
			t.Fatal(err)
		}
	}
	joinVia := func(g *migratingGroup, n int) *rig.Member {
		g.Addr = rig.RunningExcept(c, victim)[n].Addr()
		return g.Join(t)
	}

	migrating = rig.RunPhase(t, "one member behind the sidecars", migrating, func(t *testing.T, g *migratingGroup) {
		ownMode := g.Client.Mode
		if g.Client.Name == "java-cooperative" {
			g.Client.Mode = "kip848" // Kafka can convert such a group member by member
		}
		g.A = g.Join(t)
		g.WaitAssigned(t, g.A)
		g.Client.Mode = ownMode
		g.B = joinVia(g, 0)
		g.WaitAssigned(t, g.A, g.B)
		g.ProduceAndConsume(t, false)
	})

	// This keeps the sidecars from adopting the groups before the test watches them.
	migrate("handover")
	migrating = rig.RunPhase(t, "both members behind the sidecars", migrating, func(t *testing.T, g *migratingGroup) {
		g.A.Leave(t)
		g.A = joinVia(g, 1)
		g.WaitAssigned(t, g.A, g.B)
		g.ProduceAndConsume(t, false)
		listed, err := rig.NewAdmin(t, g.Addr).ListGroups(rig.Context(t))
		if err != nil || listed[g.GroupID].State != "Stable" {
			t.Errorf("a sidecar lists the group as %+v (%v)", listed[g.GroupID], err)
		}
	})
	for _, g := range migrating {
		g.watch(t, k)
	}
	migrate("adopt")
	migrating = rig.RunPhase(t, "adopted", migrating, func(t *testing.T, g *migratingGroup) {
		g.WaitAssigned(t, g.A, g.B)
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
	rig.Check(t, victim.Up())
	rig.RunPhase(t, "handed over", migrating, func(t *testing.T, g *migratingGroup) {
		g.WaitAssigned(t, g.A, g.B)
		g.stopWatching(t)
		g.A.Leave(t)
		g.Addr = k.Addrs()
		g.A = g.Join(t) // direct again
		g.WaitAssigned(t, g.A, g.B)
		g.watch(t, k)
		g.stopWatching(t)
	})
}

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
	"github.com/twmb/franz-go/pkg/kgo"
)

// overlap is for how long two members may both say that they own a partition: their lines come by two pipes.
const overlap = 300 * time.Millisecond

// convoy is the group of one client library that moves while it reads.
type convoy struct {
	*life
	stop     chan struct{}
	watching sync.WaitGroup
}

// watch records who owns what, and writes on, until the test ends.
func (f *convoy) watch(t *testing.T, k *lab.Kafka) {
	cl := franz(t, k.Addrs(), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	f.stop = make(chan struct{})
	f.watching.Go(func() {
		both := map[string]time.Time{} // since when a partition has two owners
		for tick := time.Tick(20 * time.Millisecond); ; <-tick {
			r := kgo.KeyStringRecord(fmt.Sprint("k", f.produced), "v")
			r.Topic = f.topic
			if err := cl.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Errorf("writing: %v", err)
				return
			}
			f.produced++
			owners := map[string][]string{}
			for _, m := range f.members {
				if m.Alive() {
					for _, p := range m.owns() {
						owners[p] = append(owners[p], m.Name)
					}
				}
			}
			maps.DeleteFunc(both, func(p string, _ time.Time) bool { return len(owners[p]) < 2 })
			for p, names := range owners {
				if since, known := both[p]; len(names) > 1 && !known {
					both[p] = time.Now()
				} else if len(names) > 1 && time.Since(since) > overlap {
					t.Errorf("partition %s of %s belongs to %v", p, f.group, names)
					return
				}
			}
			select {
			case <-f.stop:
				return
			default:
			}
		}
	})
}

// rest ends the watch, and checks that each record was read. Some may be read twice: a cooperative Java consumer goes on
// reading while it may not commit, as with any rebalance.
func (f *convoy) rest(t *testing.T) {
	t.Helper()
	close(f.stop)
	f.watching.Wait()
	f.skipsNothing(t)
}

// skipsNothing waits until each record was read at least once, and all are committed.
func (l *life) skipsNothing(t *testing.T) {
	t.Helper()
	if err := lab.Eventually(40*time.Second, func() error {
		next, twice := map[int]int64{}, 0
		for _, p := range l.read() {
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
		if all < l.produced {
			return fmt.Errorf("%d of %d records read", all, l.produced)
		}
		t.Logf("%d records read, %d of them twice", all, twice)
		return nil
	}); err != nil {
		for _, m := range l.members {
			t.Logf("%s (alive: %v) owns %v:\n%s", m.Name, m.Alive(), m.owns(), m.Tail(25))
		}
		t.Fatal(err)
	}
	caughtUp(t, l.adm, l.group, l.topic, 20*time.Second)
}

// TestAFleetMovesWithoutAStop: consumers that speak to Kafka directly are put behind three sidecars one by one, their group is
// taken over, and given back while the active sidecar is killed. No partition has two owners at any moment, and no record is left out.
func TestAFleetMovesWithoutAStop(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	c := newCluster(t, k.Addrs(), 3, "--upstream-offsets", "passthrough", "--mirror-every", "300ms")
	check(t, c.Up(3))
	killed := active(t, c) // later; nobody's clients are behind it
	fleets, groups := map[string]*convoy{}, []string{}
	names := []string{"franz-go", "franz-go-cooperative", "java-cooperative"}
	if long {
		names = append(names, "kcat", "sarama", "kafka-python", "kafkajs") // Java says too late what an eager consumer has given up
	}
	for _, name := range names {
		f := &convoy{life: &life{client: clients()[name], addr: k.Addrs(), topic: topic(t, k, "fleet-"+name, partitions), group: "fleet-" + name, adm: admin(t, k.Addrs())}}
		t.Cleanup(f.end)
		fleets[name], groups = f, append(groups, f.group)
	}
	verb := func(name string) {
		t.Helper()
		binary, err := lab.Binary()
		check(t, err)
		began := time.Now()
		out, err := lab.Run(time.Minute, nil, binary, slices.Concat([]string{name}, groups, []string{"--execute", "--bootstrap", others(c, killed)[0].Addr()})...)
		if t.Logf("%s, %.1f s:\n%s", name, time.Since(began).Seconds(), out); err != nil {
			t.Fatal(err)
		}
	}
	behind := func(f *convoy, n int) *member { f.addr = others(c, killed)[n].Addr(); return f.join(t) }

	fleets = together(t, "half of it behind the sidecars", fleets, func(t *testing.T, f *convoy) {
		own := f.client.flavour
		if f.client.name == "java-cooperative" {
			f.client.flavour = "kip848" // which Kafka lets a group leave one by one, too
		}
		f.a = f.join(t)
		f.shared(t, 30*time.Second, f.a)
		f.client.flavour = own
		f.b = behind(f, 0)
		f.shared(t, 30*time.Second, f.a, f.b)
		f.more(t, false)
	})
	fleets = together(t, "all of it", fleets, func(t *testing.T, f *convoy) {
		f.a.leaves(t)
		f.a = behind(f, 1)
		f.shared(t, 30*time.Second, f.a, f.b)
		f.more(t, false)
		listed, err := admin(t, f.addr).ListGroups(within(t, 10*time.Second))
		if err != nil || listed[f.group].State != "Stable" {
			t.Errorf("a sidecar lists the group as %+v (%v)", listed[f.group], err)
		}
	})
	for _, f := range fleets {
		f.watch(t, k)
	}
	verb("adopt")
	fleets = together(t, "taken over", fleets, func(t *testing.T, f *convoy) {
		f.shared(t, 30*time.Second, f.a, f.b)
		f.rest(t)
	})
	for _, f := range fleets {
		f.watch(t, k)
	}
	time.Sleep(time.Second) // they read
	var killing sync.WaitGroup
	killing.Go(func() { time.Sleep(200 * time.Millisecond); killed.Kill() }) // in the middle of it
	verb("handover")
	killing.Wait()
	check(t, killed.Up())
	together(t, "given back", fleets, func(t *testing.T, f *convoy) {
		f.shared(t, 30*time.Second, f.a, f.b)
		f.rest(t)
		f.a.leaves(t)
		f.addr = k.Addrs()
		f.a = f.join(t) // past the sidecars again
		f.shared(t, 30*time.Second, f.a, f.b)
		f.watch(t, k)
		f.rest(t)
	})
}

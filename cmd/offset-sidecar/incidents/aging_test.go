package incidents

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

// Three pods, each with a classic and a KIP-848 consumer, live through rounds of events, in an order and at times that
// the seed chooses. Goroutine scheduling still varies, so a failure may take a few runs to replay. The later rounds
// replace no sidecar, which would hide what it has leaked.
//
// This test is not parallel, because it measures the goroutines and the heap of the process.
func TestClusterAges(t *testing.T) {
	lifetime := tier.Size(5*time.Minute, 15*time.Minute, 25*time.Hour)   // the last round ends after it
	meanCalm := tier.Size(5*time.Second, 30*time.Second, 20*time.Minute) // between events
	seed := testseed.One(t, tier.Size(1, 1, testseed.Random()))

	memnet.Test(t, func(t *testing.T) {
		a := startAging(t, seed, lifetime)
		var young usage
		for round := 0; a.age() < lifetime; round++ {
			events := a.harmlessEvents()
			if a.age() < lifetime/3 {
				events = append(events, rollout, podCrash, majorityLoss)
			}
			for _, i := range a.random.Perm(len(events)) {
				a.sleepUpTo(2 * meanCalm)
				a.play(events[i])
				a.checkApplications()
			}

			for _, app := range a.apps {
				a.checkHistory(app)
			}
			now := a.measure()
			t.Logf("after %v: %v", a.age(), now)
			if round == 0 {
				young = now
			}
			a.checkBounds(young, now)
		}
		for _, app := range a.apps {
			a.checkFinalOffsets(app)
		}
	})
}

// aging is a world with an ordinary application for each type of group.
type aging struct {
	*world
	operators []*operator // one for each
}

func startAging(t *testing.T, seed uint64, lifetime time.Duration) *aging {
	const partitions, interval = 6, 5 * time.Second
	a := &aging{world: newWorld(t, rand.New(rand.NewPCG(seed, 0)), 3)}

	// The logs are allocated at once, so that the test does not make the heap grow.
	records := 2 * int(lifetime/interval)
	for _, protocol := range []protocol{eager, kip848} {
		name := "orders-" + string(protocol)
		orders := &topic{name: name, traffic: slices.Repeat([]traffic{busy}, partitions), interval: interval, retained: 1000}
		app := a.addApplication(&application{
			kind: plainJava, group: name, clientID: name, protocol: protocol, topic: a.startTopic(orders, records),
		}, records)
		for _, pod := range a.Pods {
			app.startReplica(pod)
		}
		a.operators = append(a.operators, a.newOperator("ann", app))
	}
	a.checkApplications()
	return a
}

// harmlessEvents leave every sidecar running.
func (a *aging) harmlessEvents() []event {
	return []event{split, isolation, restart, {"each group is paused", a.pause}, {"each group is rewound", a.rewind}}
}

func (a *aging) pause(*world) {
	for _, o := range a.operators {
		partitions, selection := o.selection()
		paused, _ := o.startPause(partitions, selection, 0)
		a.expectSuccess(paused)
	}

	// The pauses must outlast a rebalance.
	a.restartConsumers()
	a.sleepUpTo(time.Minute)

	for _, o := range a.operators {
		a.expectSuccess(o.resume(o.app.topic.all(), nil))
	}
}

func (a *aging) rewind(*world) {
	for _, o := range a.operators {
		a.expectSuccess(o.seek(fmt.Sprint(-1 - a.random.IntN(100))))
	}
}

func (a *aging) expectSuccess(r *result) {
	if r.code != 0 {
		a.t.Fatalf("exit code %d, want 0:\n%s", r.code, r.text)
	}
}

// usage is what must not grow with age.
type usage struct {
	goroutines int
	heap       int64 // of the process
	disk       int64 // of the largest data directory
}

func (u usage) String() string {
	return fmt.Sprintf("%d goroutines, %d KiB of heap, %d KiB on disk", u.goroutines, u.heap>>10, u.disk>>10)
}

// The limits for three sidecars with two small groups.
const (
	maxGoroutineGrowth = 30
	maxHeapGrowth      = 16 << 20 // mostly the buffers of raft's pooled connections, which failovers open

	// maxDisk adds up, in MiB, the ballast, the two journal files, badger's files of a fixed size, the five tables that
	// it collects before it compacts them, and the result. Usage rises and falls below that.
	maxDisk = (32 + 2*4 + 16 + 5*8 + 8) << 20
)

func (a *aging) measure() usage {
	// Connections come and go, so the lowest count is the steady one. Those that an event has opened stay for about a
	// minute, until they are closed as idle, and have up to 40 goroutines.
	u := usage{goroutines: runtime.NumGoroutine()}
	for range 120 {
		time.Sleep(time.Second)
		u.goroutines = min(u.goroutines, runtime.NumGoroutine())
	}

	var memory runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&memory)
	u.heap = int64(memory.HeapAlloc)

	for _, pod := range a.Pods {
		u.disk = max(u.disk, allocatedBytes(pod.Dir))
	}
	return u
}

// allocatedBytes is like du. It skips files that the store deletes meanwhile.
func allocatedBytes(dir string) (total int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			total += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	})
	return total
}

func (a *aging) checkBounds(young, now usage) {
	limit := usage{young.goroutines + maxGoroutineGrowth, young.heap + maxHeapGrowth, maxDisk}
	if now.goroutines > limit.goroutines || now.heap > limit.heap || now.disk > limit.disk {
		a.t.Fatalf("after %v, the cluster has %v; want at most %v", a.age(), now, limit)
	}
}

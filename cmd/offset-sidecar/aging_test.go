package main

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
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
			events := harmlessEvents
			if a.age() < lifetime/3 {
				events = slices.Concat(events, replacingEvents)
			}
			for _, i := range a.random.Perm(len(events)) {
				time.Sleep(a.upTo(2 * meanCalm))
				a.play(events[i])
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
			app.checkFinalOffsets()
		}
	})
}

// event is something that happens to a cluster. It returns once its fault has ended.
type event struct {
	name   string
	happen func(*aging)
}

// harmlessEvents leave every sidecar running.
var harmlessEvents = []event{
	{"the active sidecar loses its peers", (*aging).cutActiveFromPeers},
	{"a pod loses the network", (*aging).isolatePod},
	{"a pod's consumers restart", (*aging).restartConsumers},
	{"each group has a partition paused", (*aging).pause},
	{"each group has a partition rewound", (*aging).rewind},
}

var replacingEvents = []event{
	{"rollout", (*aging).rollOut},
	{"the active pod crashes and restarts", (*aging).crashActive},
	{"two pods are lost with their disks", (*aging).loseMajority},
}

// aging is a cluster and its applications.
type aging struct {
	*sidecartest.Cluster
	t       *testing.T
	random  *rand.Rand
	apps    []*application // one for each protocol
	started time.Time
	story   []string
}

func startAging(t *testing.T, seed uint64, lifetime time.Duration) *aging {
	a := &aging{t: t, random: rand.New(rand.NewPCG(seed, 0)), started: time.Now()}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("events:\n%s", strings.Join(a.story, "\n"))
		}
	})

	a.Cluster = program.StartCluster(t, 3)
	for _, protocol := range groupProtocols {
		app := startApplication(t, a.Cluster, protocol)
		app.reserve(lifetime)
		app.allowOverlap()
		a.apps = append(a.apps, app)
	}
	return a
}

func (a *aging) age() time.Duration { return time.Since(a.started).Round(time.Second) }

func (a *aging) upTo(limit time.Duration) time.Duration {
	return time.Duration(a.random.Int64N(int64(limit))).Round(time.Millisecond)
}

func (a *aging) anyPod() *sidecartest.Pod { return a.Pods[a.random.IntN(len(a.Pods))] }

// play runs an event, and waits until the cluster and the applications have got over it.
func (a *aging) play(e event) {
	a.story = append(a.story, time.Now().Format(time.DateTime)+" "+e.name)
	e.happen(a)
	a.AwaitHealthy()
	for _, app := range a.apps {
		app.awaitProgress()
	}
	if a.t.Failed() {
		a.t.FailNow()
	}
}

func (a *aging) cutActiveFromPeers() {
	old := a.Active()
	a.Split(old, a.Except(old)...)
	time.Sleep(10 * time.Second)
	if a.Active() == old {
		a.t.Errorf("%s is still active 10s after it lost its peers, want a failover", old.Name)
	}
	time.Sleep(a.upTo(time.Minute))
	a.Network.Heal()
}

func (a *aging) isolatePod() {
	a.Network.Isolate(a.anyPod().Host)
	time.Sleep(a.upTo(time.Minute))
	a.Network.Heal()
}

func (a *aging) startConsumers(pod *sidecartest.Pod) {
	for _, app := range a.apps {
		app.startConsumer(pod)
	}
}

func (a *aging) stopConsumers(pod *sidecartest.Pod) {
	for _, app := range a.apps {
		app.stopConsumer(pod)
	}
}

func (a *aging) restartConsumers() {
	pod := a.anyPod()
	a.stopConsumers(pod)
	time.Sleep(a.upTo(10 * time.Second))
	a.startConsumers(pod)
}

func (a *aging) pause() {
	for _, app := range a.apps {
		app.pause(a.anyPod(), a.random.IntN(groupPartitions))
	}

	// The pauses must outlast a rebalance.
	a.restartConsumers()
	time.Sleep(produceInterval + a.upTo(time.Minute))

	for _, app := range a.apps {
		app.resume(a.anyPod())
	}
}

func (a *aging) rewind() {
	for _, app := range a.apps {
		seek := app.planRewind(a.random.IntN(groupPartitions), 1+a.random.Int64N(maxRewind))
		a.anyPod().Output(append(seek, "--live")...)
		if err := app.checkRewound(); err != nil {
			a.t.Fatalf("the seek has finished, but %v", err)
		}
	}
}

// rollOut replaces each pod as a Deployment does: the new one first, and then the old one's consumers and sidecar.
func (a *aging) rollOut() {
	for _, old := range slices.Clone(a.Pods) {
		a.startConsumers(a.AddPod())
		a.AwaitHealthy()
		time.Sleep(a.upTo(15 * time.Second))

		old.Output("handover")
		a.stopConsumers(old)
		old.Stop()
		old.Delete()
	}
}

func (a *aging) crashActive() {
	pod := a.Active()
	a.kill(pod)
	time.Sleep(a.upTo(time.Minute))
	pod.Start()
	a.startConsumers(pod)
}

func (a *aging) loseMajority() {
	lost := a.Except(a.anyPod())
	a.kill(lost...)
	time.Sleep(a.upTo(time.Minute))
	for _, pod := range lost {
		pod.Delete()
		a.startConsumers(a.AddPod())
	}
}

// kill makes pods crash at the same instant, with their consumers.
func (a *aging) kill(pods ...*sidecartest.Pod) {
	a.Kill(pods...)
	for _, pod := range pods {
		a.stopConsumers(pod)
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

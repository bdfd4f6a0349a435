package recovery

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

var (
	defaults     = Config{Bootstrap: true, Recover: true}
	privateModes = Config{Bootstrap: true, Recover: true, PrivateModes: true}
)

// healTime allows for a lease to expire, an election whose winner was killed, and one recovery.
const healTime = 35 * time.Second

func (w *world) injectFault() {
	kind := w.random.IntN(10)
	w.kafkaDown = kind == 9
	for _, p := range w.pods {
		if w.random.IntN(3) == 0 {
			continue
		}
		p.note("fault %d", kind)
		switch kind {
		case 0:
			p.stop()
		case 1:
			p.stop()
			p.wipe()
		case 2:
			p.paused = p.kill != nil
		case 3:
			p.zone = w.random.IntN(3)
		case 4:
			p.cutOff = true
		case 5, 6:
			p.start()
		default:
			p.paused, p.cutOff, p.zone = false, false, 0
		}
	}
}

// checkOneCluster fails unless the running pods without private offsets are in the cluster that Kafka names.
func (w *world) checkOneCluster() {
	w.Helper()
	if !w.leaseIsHeld() || !w.holder.serves() || w.holder.cluster != w.marker {
		w.Fatalf("no serving cluster has the lease and the marker; pod 0 says: %s", w.pods[0].watcher.Reason())
	}
	for _, p := range w.pods {
		staysApart := p.offsets == Private && strings.Contains(p.watcher.Reason(), "private offsets")
		if p.runs() && !p.accepts(w.holder) && !staysApart {
			w.Fatalf("pod %d is in cluster %s, not %s: %s", p.index, p.cluster, w.marker, p.watcher.Reason())
		}
	}
}

// Once the faults stop, all reachable sidecars without private offsets are in one serving cluster within a fixed time,
// and stay there.
func TestSimulation(t *testing.T) {
	for seed := range testseed.Each(t, 0, tier.Size(20, 300, 2000)) {
		config, limit := defaults, healTime
		if seed%5 == 0 {
			config, limit = privateModes, healTime+privateWait
		}
		simulate(t, seed, config, 1+int(seed%8), func(w *world) {
			for range 1 + w.random.IntN(15) {
				w.run(w.upTo(time.Second << w.random.IntN(6)))
				w.injectFault()
			}
			w.run(w.upTo(30 * time.Second))
			w.kafkaDown = false
			for _, p := range w.pods {
				if p.paused, p.cutOff, p.zone = false, false, 0; p.index == 0 || w.random.IntN(2) == 0 {
					p.note("runs from now on")
					p.start()
				}
			}
			w.run(limit)
			w.checkOneCluster()
			orders := w.orders
			if w.run(30 * time.Second); w.orders != orders {
				w.Error("the cluster did not stay as it was")
			}
		})
	}
}

// settled runs a story on pods that have been in one cluster for a while, with several seeds.
func settled(t *testing.T, config Config, pods int, story func(w *world)) {
	for seed := range testseed.Each(t, 0, tier.Size(1, 5, 50)) {
		simulate(t, seed, config, pods, func(w *world) {
			w.runExpecting(time.Minute, 0)
			w.checkOneCluster()
			story(w)
		})
	}
}

func (w *world) runExpecting(d time.Duration, recoveries int) {
	w.Helper()
	if w.run(d); w.created != 1+recoveries {
		w.Fatalf("%d recoveries after %v, want %d", w.created-1, d, recoveries)
	}
}

func (w *world) follower() *pod {
	return w.pods[slices.IndexFunc(w.pods, func(p *pod) bool { return !p.leads && p.cluster != "" })]
}

func (w *world) stopAllBut(survivor *pod) {
	for _, p := range w.pods {
		if p != survivor {
			p.stop()
		}
	}
}

func TestExactlyOneSurvivorRecovers(t *testing.T) {
	settled(t, defaults, 8, func(w *world) {
		for _, p := range w.pods {
			if p.zone = w.random.IntN(3); slices.Contains(p.voters, p.Node) {
				p.stop()
			}
		}
		w.runExpecting(8*time.Second, 0)
		w.runExpecting(12*time.Second, 1)
		w.runExpecting(10*time.Minute, 1)
		w.checkOneCluster()
	})
}

func TestOnlyASurvivorThatMayLackPrivateOffsetsWaits(t *testing.T) {
	for name, fallBehind := range map[string]func(p *pod){
		"restarted":   func(p *pod) { p.stop(); p.run(time.Second); p.stopAllBut(p); p.start() },
		"suspended":   func(p *pod) { p.paused = true; p.run(4 * time.Second); p.stopAllBut(p); p.paused = false },
		"partitioned": func(p *pod) { p.zone = 1; p.runExpecting(10*time.Minute, 0); p.stopAllBut(p) },
	} {
		for config, wait := range map[Config]time.Duration{
			defaults: 0, privateModes: privateWait, {Bootstrap: true, Recover: true, Wait: time.Minute}: time.Minute,
		} {
			t.Run(name+"/"+wait.String(), func(t *testing.T) {
				settled(t, config, 3, func(w *world) {
					fallBehind(w.follower())
					w.runExpecting(wait, 0)
					w.runExpecting(20*time.Second, 1)
				})
			})
		}
	}
}

func TestInSyncSurvivorWaitsOnlyForTheLease(t *testing.T) {
	for _, session := range []time.Duration{6 * time.Second, 30 * time.Second} {
		settled(t, privateModes, 3, func(w *world) {
			w.session = session
			w.run(time.Second)
			w.stopAllBut(w.follower())
			w.runExpecting(session, 0)
			w.runExpecting(15*time.Second, 1)
		})
	}
}

func TestPartitionedSidecarIgnoresBriefLeaseLapse(t *testing.T) {
	settled(t, defaults, 3, func(w *world) {
		w.follower().zone = 1
		for range 20 {
			w.holder.cutOff = true
			w.run(w.session + 2*time.Second)
			w.holder.cutOff = false
			w.runExpecting(10*time.Second, 0)
		}
	})
}

func TestSuspensionDoesNotCountAsWaiting(t *testing.T) {
	settled(t, defaults, 3, func(w *world) {
		for _, p := range w.pods {
			p.paused = true
		}
		w.run(time.Minute)
		w.follower().paused = false
		w.runExpecting(lossTimeout-maxRound-simTick, 0)
	})
}

func TestFreeLeaseProvesNothingIfKafkaGrantsNone(t *testing.T) {
	simulate(t, 1, defaults, 3, func(w *world) {
		w.noLeases = true
		w.run(time.Minute)
		w.follower().zone = 1
		w.runExpecting(10*time.Minute, 0)
	})
}

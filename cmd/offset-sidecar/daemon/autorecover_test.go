package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/devkafka"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/lab"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

const lostCluster = "0f5a3c1e-90a4-4e5b-8f53-1c7a1b2d3e4f"

// lostClusterSim simulates a cluster that has just lost its active sidecar, and the upstream cluster's view of it.
type lostClusterSim struct {
	mu         sync.Mutex
	down       bool      // whether the upstream cluster is down
	last       string    // id of the last active cluster
	lost       time.Time // when the active sidecar is lost
	back       time.Time // when a majority returns with its data, if ever
	lease      time.Time // when the lost sidecar's upstream lease expires
	decided    time.Time
	survivors  []*survivor
	recoveries int // number of survivors that bootstrapped a cluster
	log        strings.Builder
	running    sync.WaitGroup
}

// survivor is a simulated sidecar that can reach only the peers in its zone.
type survivor struct {
	*lostClusterSim
	id, cluster  string
	zone, copied int
	stale        bool // its replica was not in sync
	syncUnknown  bool // it has had no report on whether it is in sync
	stalled      bool // its replica has not grown since startup
	unmirrored   bool // the upstream cluster lacks some commits
	active       bool
	restartMode  string // how it restarted
}

func (b *lostClusterSim) start(ctx context.Context, v *survivor) {
	b.mu.Lock()
	v.lostClusterSim = b
	b.survivors = append(b.survivors, v)
	b.mu.Unlock()
	locked := func(f func() bool) func() bool {
		return func() bool { b.mu.Lock(); defer b.mu.Unlock(); return f() }
	}
	s := recoveryWatcher{
		node: v.id, log: slog.New(slog.NewTextHandler(b, nil)),
		anyActive: locked(func() bool {
			for _, o := range b.survivors {
				if o.active && o.zone == v.zone && (v.cluster == "" || v.cluster == o.cluster) {
					return true
				}
			}
			return time.Now().Before(b.lost) || !b.back.IsZero() && !time.Now().Before(b.back)
		}),
		active:    locked(func() bool { return v.active }),
		clusterID: func() string { b.mu.Lock(); defer b.mu.Unlock(); return v.cluster },
		marker: func(context.Context) (mirror.Marker, error) {
			b.mu.Lock()
			defer b.mu.Unlock()
			if b.down {
				return mirror.Marker{}, errors.New("no broker answers")
			}
			return mirror.Marker{ClusterID: b.last, Active: time.Now().Before(b.lease)}, nil
		},
		inSync:        func() (bool, bool) { return v.copied > 0 && !v.stale && !v.syncUnknown, !v.syncUnknown },
		replicating:   func() bool { return v.copied > 0 && !v.stalled },
		noReplicaWait: map[bool]time.Duration{true: maxRestartBackoff}[v.unmirrored],
		otherReplicas: func() []string { return []string{"a-voter"} },
		candidate: func(context.Context, bool) replicate.Successor {
			b.mu.Lock()
			defer b.mu.Unlock()
			best := v
			for _, o := range b.survivors {
				if o.zone == v.zone && (o.copied > best.copied || o.copied == best.copied && o.id < best.id) {
					best = o
				}
			}
			return replicate.Successor{Node: best.id, HasReplica: best.copied > 0}
		},
		elect: func(context.Context) (bool, error) {
			time.Sleep(time.Duration(rand.IntN(1000)) * time.Millisecond)
			b.mu.Lock()
			defer b.mu.Unlock()
			if time.Since(b.decided) < 15*time.Second {
				return false, nil
			}
			b.decided = time.Now()
			return true, nil
		},
	}
	b.running.Go(func() {
		for {
			i, found := s.run(ctx)
			if !found {
				return
			}
			time.Sleep(time.Duration(1000+rand.IntN(3000)) * time.Millisecond) // time to restart and update the upstream marker
			b.mu.Lock()
			v.restartMode = i.mode
			if i.mode == rejoinEmpty {
				v.active, v.cluster, v.copied = false, "", 0
			} else {
				b.recoveries++
				v.active, v.cluster = true, successorID(b.last, b.recoveries)
				b.last, b.lease = v.cluster, time.Now().Add(time.Hour)
			}
			b.mu.Unlock()
		}
	})
}

// successorID returns a cluster id that supersedes id.
func successorID(id string, n int) string {
	return fmt.Sprintf("%s-8%03x-8f53-1c7a1b2d3e4f", id[:13], n)
}

func (b *lostClusterSim) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.log.Write(line)
}

// simulateLoss runs the survivors for a while. The active sidecar is lost after two seconds, and lease is how long the
// upstream cluster still considers it alive.
func simulateLoss(t *testing.T, lease time.Duration, survivors []*survivor, during func(b *lostClusterSim)) *lostClusterSim {
	t.Helper()
	b := &lostClusterSim{last: lostCluster}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		b.lost, b.lease = time.Now().Add(2*time.Second), time.Now().Add(lease)
		for _, s := range survivors {
			b.start(ctx, s)
		}
		during(b)
		cancel()
		b.running.Wait()
	})
	return b
}

// Exactly one survivor recovers, however they are partitioned, using a replica if there is one. The others join it.
func TestExactlyOneSurvivorRecovers(t *testing.T) {
	for seed := range 200 {
		random := rand.New(rand.NewPCG(uint64(seed), 3))
		var all []*survivor
		copies := 0
		for i := range 1 + random.IntN(6) {
			s := &survivor{id: fmt.Sprint("n", i), zone: random.IntN(1 + random.IntN(3))}
			if random.IntN(2) == 0 {
				copies++
				s.cluster, s.copied = lostCluster, 1+random.IntN(3)
			}
			all = append(all, s)
		}
		b := simulateLoss(t, 8*time.Second, all, func(b *lostClusterSim) {
			time.Sleep(25 * time.Second)
			b.mu.Lock()
			if b.recoveries != 1 {
				t.Errorf("seed %d: after 25 s %d have gone on", seed, b.recoveries)
			}
			b.mu.Unlock()
			time.Sleep(10 * time.Minute)
		})
		for _, s := range all {
			if b.recoveries != 1 || s.active != (s.restartMode == recoverFromReplica || s.restartMode == recoverFromUpstream) || s.cluster == lostCluster || copies > 0 && s.restartMode == recoverFromUpstream {
				t.Errorf("seed %d: %d went on; %s with a copy of %d started again with %q, and is of cluster %q", seed, b.recoveries, s.id, s.copied, s.restartMode, s.cluster)
			}
		}
	}
}

// After a full restart, no sidecar has seen an active peer, so the first one up waits for the others.
func TestRecoveryWaitsAfterStartup(t *testing.T) {
	s := &survivor{id: "n", cluster: lostCluster, copied: 1}
	simulateLoss(t, 0, []*survivor{s}, func(b *lostClusterSim) {
		went := func(want int) {
			b.mu.Lock()
			defer b.mu.Unlock()
			if b.recoveries != want {
				t.Errorf("%d went on, not %d", b.recoveries, want)
			}
		}
		b.mu.Lock()
		b.lost = time.Time{}
		b.mu.Unlock()
		time.Sleep(time.Minute)
		went(0)
		time.Sleep(maxRestartBackoff)
		went(1)
	})
}

// Kubelets restart a crashed majority within 5 minutes. Until then, a survivor with less data waits. A survivor with
// all the data recovers immediately, because the majority would bring nothing new.
func TestRecoveryWaitsForCrashedMajority(t *testing.T) {
	for name, c := range map[string]struct {
		left  survivor
		waits bool
	}{
		"an old copy is left": {survivor{copied: 1, stale: true}, true}, "no copy is left": {survivor{}, true},
		"a copy that was in sync is left":   {survivor{copied: 1}, false},
		"a copy that was just made is left": {survivor{copied: 1, syncUnknown: true}, false}, "a copy that lay there is left": {survivor{copied: 1, syncUnknown: true, stalled: true}, true},
	} {
		t.Run(name, func(t *testing.T) {
			for _, after := range []time.Duration{20 * time.Second, 40 * time.Second, 80 * time.Second, 160 * time.Second, 5 * time.Minute, 0} {
				s := c.left
				s.id, s.cluster, s.unmirrored = "n", lostCluster, true
				b := simulateLoss(t, 8*time.Second, []*survivor{&s}, func(b *lostClusterSim) {
					b.mu.Lock()
					if after > 0 {
						b.back = b.lost.Add(after)
					}
					b.mu.Unlock()
					time.Sleep(30 * time.Second)
					b.mu.Lock()
					if b.recoveries > 0 == c.waits {
						t.Errorf("back after %v: after 30 s %d have gone on", after, b.recoveries)
					}
					b.mu.Unlock()
					time.Sleep(7 * time.Minute)
				})
				if want := !c.waits || after == 0; (b.recoveries == 1) != want {
					t.Errorf("back after %v: %d have gone on", after, b.recoveries)
				}
				known := b.log.String()
				if want := "a-voter may come back with newer offsets; this sidecar waits for that until " + b.lost.Add(maxRestartBackoff-pollInterval).Format(time.RFC3339); strings.Contains(known, want) != c.waits {
					t.Errorf("back after %v: the log does not say %q:\n%s", after, want, known)
				}
			}
		})
	}
}

// A partitioned sidecar sees the others' lease upstream. If the upstream cluster is unreachable too, it cannot decide.
func TestNoRecoveryWhilePeersMayBeActive(t *testing.T) {
	for name, c := range map[string]struct {
		lease  time.Duration
		down   bool
		expect string
	}{
		"others active": {24 * time.Hour, false, "another is active"},
		"no upstream":   {0, true, "no broker answers"},
	} {
		t.Run(name, func(t *testing.T) {
			s := &survivor{id: "n", cluster: lostCluster, copied: 1}
			b := simulateLoss(t, c.lease, []*survivor{s}, func(b *lostClusterSim) {
				b.mu.Lock()
				b.down = c.down
				b.mu.Unlock()
				time.Sleep(time.Hour)
			})
			if b.recoveries > 0 || s.restartMode != "" || !strings.Contains(b.log.String(), c.expect) {
				t.Errorf("%d went on, %q; the log says %s", b.recoveries, s.restartMode, &b.log)
			}
		})
	}
}

// The majority crashes long after partitioning from a sidecar. That sidecar's replica is stale by then, so it waits.
func TestPartitionedSidecarWaitsForPeers(t *testing.T) {
	s := &survivor{id: "n", cluster: lostCluster, copied: 1}
	simulateLoss(t, time.Hour, []*survivor{s}, func(b *lostClusterSim) {
		for _, c := range []struct {
			wait time.Duration
			went int
		}{{time.Hour + maxRestartBackoff - 10*time.Second, 0}, {20 * time.Second, 1}} {
			time.Sleep(c.wait)
			b.mu.Lock()
			if b.recoveries != c.went {
				t.Errorf("%d have gone on, not %d", b.recoveries, c.went)
			}
			b.mu.Unlock()
		}
	})
}

// The lease lapses briefly after an upstream pause and during a failover.
func TestPartitionedSidecarIgnoresBriefLeaseLapse(t *testing.T) {
	s := &survivor{id: "n", cluster: lostCluster, copied: 1}
	b := simulateLoss(t, time.Hour, []*survivor{s}, func(b *lostClusterSim) {
		for range 50 {
			time.Sleep(17 * time.Second)
			b.mu.Lock()
			b.lease = time.Now()
			b.mu.Unlock()
			time.Sleep(2 * time.Second)
			b.mu.Lock()
			b.lease = time.Now().Add(time.Hour)
			b.mu.Unlock()
		}
	})
	if b.recoveries > 0 {
		t.Errorf("%d went on beside the others", b.recoveries)
	}
}

// If all sidecars were paused, the first to resume gives the others time.
func TestPausedSidecarWaitsForPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		looks, woke := 0, time.Time{}
		s := recoveryWatcher{
			node: "n", log: slog.New(slog.DiscardHandler), active: func() bool { return false }, clusterID: func() string { return lostCluster },
			anyActive: func() bool {
				if looks++; looks == 5 {
					time.Sleep(time.Minute)
					woke = time.Now()
				}
				return looks < 5
			},
			marker: func(context.Context) (mirror.Marker, error) {
				return mirror.Marker{ClusterID: lostCluster}, nil
			},
			inSync: func() (bool, bool) { return true, true },
			candidate: func(_ context.Context, skipSilentPeers bool) replicate.Successor {
				if skipSilentPeers {
					cancel()
				}
				return replicate.Successor{Reason: "they are silent"}
			},
		}
		s.run(ctx)
		if waited := time.Since(woke); waited < silentPeerTimeout-2*pollInterval {
			t.Errorf("it gave the others up %v after it had woken up", waited)
		}
	})
}

// An active sidecar that was replaced during a partition notices and rejoins. An unrelated cluster with the same name
// does not trigger this.
func TestSupersededSidecarRejoins(t *testing.T) {
	for name, c := range map[string]struct{ last, way string }{
		"superseded": {successorID(lostCluster, 1), rejoinEmpty}, "a namesake": {"6a1f2c3d-90a4-4e5b-8f53-1c7a1b2d3e4f", ""}, "itself": {lostCluster, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := &survivor{id: "n", cluster: lostCluster, copied: 1, active: true}
			simulateLoss(t, time.Hour, []*survivor{s}, func(b *lostClusterSim) {
				b.mu.Lock()
				b.last = c.last
				b.mu.Unlock()
				time.Sleep(time.Minute)
			})
			if s.restartMode != c.way {
				t.Errorf("it has started again with %q, not %q", s.restartMode, c.way)
			}
		})
	}
}

// The sidecar restarts on the same addresses from its replica or, if that is stale, from the upstream offsets.
func TestSurvivorRestartsOnSameAddresses(t *testing.T) {
	kafka := lab.Kafka(t, "", devkafka.DataLimit)
	i := serve(t, t.TempDir(), kafka.Addrs())
	s := i.sidecar(t)
	lab.Produce(t, s.Addr(), "numbers", 0, 1)
	lab.CommitAndFetch(t, s.Addr(), "readers", "numbers", 3)
	for _, c := range []struct {
		changed time.Time
		said    string
		lost    bool
	}{
		{time.Now(), "a majority of the voters is lost", false},
		{time.Now().Add(time.Hour), "all newer copies are lost", true},
	} {
		before := s.node.Status()
		s.restarts <- restartPlan{mode: recoverFromReplica, marker: mirror.Marker{ClusterID: before.ClusterID, Changed: c.changed}, deadline: time.Now().Add(time.Minute)}
		next := i.sidecar(t)
		after := next.node.Status()
		if next.Addr() != s.Addr() || after.GossipAddr != before.GossipAddr || after.PeerAddr != before.PeerAddr || addrOf(next.adminListener) != addrOf(s.adminListener) {
			t.Errorf("it has moved from %+v to %+v", before, after)
		}
		if log := i.log.String(); strings.Count(log, c.said) != 1 || !replicate.Supersedes(after.ClusterID, before.ClusterID) {
			t.Errorf("it is of %s after %s, and says\n%s", after.ClusterID, before.ClusterID, log)
		}
		s = next
		if c.lost { // the embedded broker reports that no group has ever committed
			break
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		adm := kadm.NewClient(lab.Client(t, s.Addr()))
		offsets, err := adm.FetchOffsets(ctx, "readers")
		for errors.Is(err, kerr.CoordinatorNotAvailable) || errors.Is(err, kerr.NotCoordinator) { // until it is active
			offsets, err = adm.FetchOffsets(ctx, "readers")
		}
		if o, ok := offsets.Lookup("numbers", 0); err != nil || !ok || o.At != 3 {
			t.Errorf("%s: offsets %+v (%v)", c.said, offsets, err)
		}
	}
}

// If no replica survives, the wait is shorter the more complete the mirrored offsets are.
func TestNoReplicaWaitDependsOnMirroring(t *testing.T) {
	for _, c := range []struct {
		modes mirror.Modes
		every time.Duration
		want  time.Duration
	}{
		{mirror.Modes{Other: mirror.MirrorOffsets}, time.Second, 0},
		{mirror.Modes{Other: mirror.MirrorOffsets}, 5 * time.Second, earlyRestartBackoff},
		{mirror.Modes{Other: mirror.Off}, time.Second, maxRestartBackoff},
		{mirror.Modes{Other: mirror.MirrorOffsets, Rules: []mirror.ModeRule{{Pattern: "a-*", Mode: mirror.ImportOffsets}}}, time.Second, maxRestartBackoff},
	} {
		if got := noReplicaWait(&mirror.Config{Modes: c.modes, Every: c.every}); got != c.want {
			t.Errorf("%+v every %v: %v, want %v", c.modes, c.every, got, c.want)
		}
	}
}

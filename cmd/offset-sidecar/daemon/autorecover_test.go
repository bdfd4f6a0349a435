package daemon

import (
	"cmp"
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

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/devkafka"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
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
	session    string    // that lease's session timeout, if it is not the usual one
	decided    time.Time
	survivors  []*survivor
	recoveries int // number of survivors that bootstrapped a cluster
	log        strings.Builder
	running    sync.WaitGroup
}

// survivor is a simulated sidecar that can reach only the peers in its zone.
type survivor struct {
	*lostClusterSim
	id, cluster     string
	zone, logLength int
	stale           bool          // its replica was not in sync
	syncUnknown     bool          // it has had no report on whether it is in sync
	stalled         bool          // its replica has not grown since startup
	silentFor       time.Duration // sync queries time out for this long before the loss is noticed
	hasArbiter      bool
	noReplicaWait   time.Duration
	active          bool
	restartMode     string // how it restarted
}

func (sim *lostClusterSim) start(ctx context.Context, v *survivor) {
	sim.mu.Lock()
	v.lostClusterSim = sim
	sim.survivors = append(sim.survivors, v)
	sim.mu.Unlock()
	locked := func(f func() bool) func() bool {
		return func() bool { sim.mu.Lock(); defer sim.mu.Unlock(); return f() }
	}
	s := recoveryWatcher{
		node: v.id, log: slog.New(slog.NewTextHandler(sim, nil)),
		anyActive: locked(func() bool {
			for _, o := range sim.survivors {
				if o.active && o.zone == v.zone && (v.cluster == "" || v.cluster == o.cluster) {
					return true
				}
			}
			return time.Now().Before(sim.lost) || !sim.back.IsZero() && !time.Now().Before(sim.back)
		}),
		selfActive: locked(func() bool { return v.active }),
		clusterID:  func() string { sim.mu.Lock(); defer sim.mu.Unlock(); return v.cluster },
		readMarker: func(context.Context) (mirror.Marker, error) {
			sim.mu.Lock()
			defer sim.mu.Unlock()
			if sim.down {
				return mirror.Marker{}, errors.New("no broker answers")
			}
			holder := mirror.Identity{SessionTimeout: sim.session}
			return mirror.Marker{ClusterID: sim.last, Active: time.Now().Before(sim.lease), Holder: holder}, nil
		},
		inSync: func() (synced, known bool) {
			sim.mu.Lock()
			defer sim.mu.Unlock()
			known = !v.syncUnknown && (v.silentFor == 0 || time.Until(sim.lost) > v.silentFor)
			return known && v.logLength > 0 && !v.stale, known
		},
		replicating:   func() bool { return v.logLength > 0 && !v.stalled },
		noReplicaWait: v.noReplicaWait,
		hasArbiter:    v.hasArbiter,
		otherReplicas: func() []string { return []string{"a-voter"} },
		pickSuccessor: func(context.Context, bool) replicate.Successor {
			sim.mu.Lock()
			defer sim.mu.Unlock()
			best := v
			for _, o := range sim.survivors {
				if o.zone == v.zone && (o.logLength > best.logLength || o.logLength == best.logLength && o.id < best.id) {
					best = o
				}
			}
			return replicate.Successor{Node: best.id, HasReplica: best.logLength > 0}
		},
		elect: func(context.Context) (bool, error) {
			time.Sleep(time.Duration(rand.IntN(1000)) * time.Millisecond)
			sim.mu.Lock()
			defer sim.mu.Unlock()
			if time.Since(sim.decided) < 15*time.Second {
				return false, nil
			}
			sim.decided = time.Now()
			return true, nil
		},
	}
	sim.running.Go(func() {
		for {
			plan, found := s.run(ctx)
			if !found {
				return
			}
			time.Sleep(time.Duration(1000+rand.IntN(3000)) * time.Millisecond) // time to restart and update the upstream marker
			sim.mu.Lock()
			v.restartMode = plan.mode
			if plan.mode == rejoinEmpty {
				v.active, v.cluster, v.logLength = false, "", 0
			} else {
				sim.recoveries++
				v.active, v.cluster = true, successorID(cmp.Or(sim.last, v.cluster), sim.recoveries)
				sim.last, sim.lease = v.cluster, time.Now().Add(time.Hour)
			}
			sim.mu.Unlock()
		}
	})
}

// successorID returns a cluster id that supersedes id.
func successorID(id string, n int) string {
	return fmt.Sprintf("%s-8%03x-8f53-1c7a1b2d3e4f", id[:13], n)
}

func (sim *lostClusterSim) Write(line []byte) (int, error) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	return sim.log.Write(line)
}

// simulateLoss runs the survivors for a while. The active sidecar is lost after two seconds, and lease is how long the
// upstream cluster still considers it alive.
func simulateLoss(t *testing.T, lease time.Duration, survivors []*survivor, during func(sim *lostClusterSim)) *lostClusterSim {
	t.Helper()
	sim := &lostClusterSim{last: lostCluster}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		sim.lost, sim.lease = time.Now().Add(2*time.Second), time.Now().Add(lease)
		for _, s := range survivors {
			sim.start(ctx, s)
		}
		during(sim)
		cancel()
		sim.running.Wait()
	})
	return sim
}

// Exactly one survivor recovers, however they are partitioned, using a replica if there is one. The others join it.
func TestExactlyOneSurvivorRecovers(t *testing.T) {
	for seed := range tier.Size(15, 50, 200) {
		random := rand.New(rand.NewPCG(uint64(seed), 3))
		var all []*survivor
		replicas := 0
		for i := range 1 + random.IntN(6) {
			s := &survivor{id: fmt.Sprint("n", i), zone: random.IntN(1 + random.IntN(3))}
			if random.IntN(2) == 0 {
				replicas++
				s.cluster, s.logLength = lostCluster, 1+random.IntN(3)
			}
			all = append(all, s)
		}
		sim := simulateLoss(t, 8*time.Second, all, func(sim *lostClusterSim) {
			time.Sleep(25 * time.Second)
			sim.mu.Lock()
			if sim.recoveries != 1 {
				t.Errorf("seed %d: %d recoveries after 25 s, want 1", seed, sim.recoveries)
			}
			sim.mu.Unlock()
			time.Sleep(10 * time.Minute)
		})
		for _, s := range all {
			if sim.recoveries != 1 || s.active != (s.restartMode == recoverFromReplica ||
				s.restartMode == recoverFromUpstream) || s.cluster == lostCluster ||
				replicas > 0 && s.restartMode == recoverFromUpstream {
				t.Errorf("seed %d: %d recoveries; %s (log length %d) restarted in mode %q and is in cluster %q",
					seed, sim.recoveries, s.id, s.logLength, s.restartMode, s.cluster)
			}
		}
	}
}

// The lease is still held 32 s after the quorum is lost. A 30 s session may outlive a dead holder that long, so the
// survivor recovers. The default session of 6 s must have been renewed by a live peer, so the survivor waits.
func TestLongLeaseDoesNotMakeASurvivorLookStale(t *testing.T) {
	for session, want := range map[string]int{"30s": 1, "": 0} {
		survivors := []*survivor{{id: "a", cluster: lostCluster, logLength: 3}}
		simulateLoss(t, 32*time.Second, survivors, func(sim *lostClusterSim) {
			sim.mu.Lock()
			sim.session = session
			sim.mu.Unlock()
			time.Sleep(time.Minute)
			sim.mu.Lock()
			defer sim.mu.Unlock()
			if sim.recoveries != want {
				t.Errorf("session timeout %q: %d recoveries after a minute, want %d", session, sim.recoveries, want)
			}
		})
	}
}

// After a full restart, no sidecar has seen an active peer, so the first one up waits for the others.
func TestRecoveryWaitsAfterStartup(t *testing.T) {
	s := &survivor{id: "n", cluster: lostCluster, logLength: 1}
	simulateLoss(t, 0, []*survivor{s}, func(sim *lostClusterSim) {
		expectRecoveries := func(want int) {
			sim.mu.Lock()
			defer sim.mu.Unlock()
			if sim.recoveries != want {
				t.Errorf("got %d recoveries, want %d", sim.recoveries, want)
			}
		}
		sim.mu.Lock()
		sim.lost = time.Time{}
		sim.mu.Unlock()
		time.Sleep(time.Minute)
		expectRecoveries(0)
		time.Sleep(maxRestartBackoff)
		expectRecoveries(1)
	})
}

// Kubelets restart a crashed majority within 5 minutes. Until then, a survivor with less data waits. A survivor with
// all the data recovers immediately, because the majority would bring nothing new.
func TestRecoveryWaitsForCrashedMajority(t *testing.T) {
	for name, c := range map[string]struct {
		survivor survivor
		waits    bool
	}{
		"stale replica":               {survivor{logLength: 1, stale: true}, true},
		"no replica":                  {survivor{}, true},
		"in-sync replica":             {survivor{logLength: 1}, false},
		"new replica":                 {survivor{logLength: 1, syncUnknown: true}, false},
		"replica from an earlier run": {survivor{logLength: 1, syncUnknown: true, stalled: true}, true},
	} {
		t.Run(name, func(t *testing.T) {
			for _, after := range []time.Duration{20 * time.Second, 40 * time.Second, 80 * time.Second, 160 * time.Second, 5 * time.Minute, 0} {
				s := c.survivor
				s.id, s.cluster, s.noReplicaWait = "n", lostCluster, maxRestartBackoff
				sim := simulateLoss(t, 8*time.Second, []*survivor{&s}, func(sim *lostClusterSim) {
					sim.mu.Lock()
					if after > 0 {
						sim.back = sim.lost.Add(after)
					}
					sim.mu.Unlock()
					time.Sleep(30 * time.Second)
					sim.mu.Lock()
					if sim.recoveries > 0 == c.waits {
						t.Errorf("majority back after %v: %d recoveries after 30 s", after, sim.recoveries)
					}
					sim.mu.Unlock()
					time.Sleep(7 * time.Minute)
				})
				if want := !c.waits || after == 0; (sim.recoveries == 1) != want {
					t.Errorf("majority back after %v: %d recoveries", after, sim.recoveries)
				}
				log := sim.log.String()
				if want := "a-voter may come back with newer offsets; waiting until " + sim.lost.Add(maxRestartBackoff-pollInterval).Format(time.RFC3339); strings.Contains(log, want) != c.waits {
					t.Errorf("majority back after %v: log contains %q = %v, want %v:\n%s", after, want, !c.waits, c.waits, log)
				}
			}
		})
	}
}

// An active sidecar whose machine vanishes still looks connected for a few seconds, during which queries time out.
func TestStaleReplicaWaitsAfterSilentLoss(t *testing.T) {
	s := &survivor{id: "n", cluster: lostCluster, logLength: 1, stale: true, silentFor: 5 * time.Second}
	simulateLoss(t, 16*time.Second, []*survivor{s}, func(sim *lostClusterSim) {
		sim.mu.Lock()
		sim.lost = time.Now().Add(10 * time.Second)
		sim.mu.Unlock()
		for want, wait := range []time.Duration{maxRestartBackoff, time.Minute} {
			time.Sleep(wait)
			sim.mu.Lock()
			if sim.recoveries != want {
				t.Errorf("got %d recoveries, want %d", sim.recoveries, want)
			}
			sim.mu.Unlock()
		}
	})
}

// When all pods are deleted by force, their replacements meet the old sidecars during their last seconds.
func TestReplacementsDoNotWaitForAClusterThatDiedAsTheyStarted(t *testing.T) {
	mirrored := survivor{hasArbiter: true, noReplicaWait: earlyRestartBackoff}
	for name, c := range map[string]struct {
		survivor  survivor
		activeFor time.Duration
		waits     bool
	}{
		"saw no active sidecar": {mirrored, 0, false},
		"saw one briefly":       {mirrored, 3 * time.Second, false},
		"was in the cluster":    {mirrored, time.Minute, true},
		"no arbiter":            {survivor{noReplicaWait: earlyRestartBackoff}, 0, true},
		"unmirrored groups":     {survivor{hasArbiter: true, noReplicaWait: maxRestartBackoff}, 0, true},
		"restarted with a replica": {
			survivor{hasArbiter: true, noReplicaWait: earlyRestartBackoff, cluster: lostCluster, logLength: 1}, 0, true,
		},
	} {
		simulateLoss(t, c.activeFor+8*time.Second, []*survivor{&c.survivor}, func(sim *lostClusterSim) {
			sim.mu.Lock()
			sim.lost = time.Now().Add(c.activeFor)
			sim.mu.Unlock()
			time.Sleep(c.activeFor + 25*time.Second)
			sim.mu.Lock()
			defer sim.mu.Unlock()
			if sim.recoveries > 0 == c.waits {
				t.Errorf("%s: %d recoveries after 25 s", name, sim.recoveries)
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
		"others active": {24 * time.Hour, false, "another sidecar is active"},
		"no upstream":   {0, true, "no broker answers"},
	} {
		t.Run(name, func(t *testing.T) {
			s := &survivor{id: "n", cluster: lostCluster, logLength: 1}
			sim := simulateLoss(t, c.lease, []*survivor{s}, func(sim *lostClusterSim) {
				sim.mu.Lock()
				sim.down = c.down
				sim.mu.Unlock()
				time.Sleep(time.Hour)
			})
			if sim.recoveries > 0 || s.restartMode != "" || !strings.Contains(sim.log.String(), c.expect) {
				t.Errorf("%d recoveries, restart mode %q; log:\n%s", sim.recoveries, s.restartMode, &sim.log)
			}
		})
	}
}

// The majority crashes long after partitioning from a sidecar. That sidecar's replica is stale by then, so it waits.
func TestPartitionedSidecarWaitsForPeers(t *testing.T) {
	s := &survivor{id: "n", cluster: lostCluster, logLength: 1}
	simulateLoss(t, time.Hour, []*survivor{s}, func(sim *lostClusterSim) {
		for _, c := range []struct {
			wait       time.Duration
			recoveries int
		}{{time.Hour + maxRestartBackoff - 10*time.Second, 0}, {20 * time.Second, 1}} {
			time.Sleep(c.wait)
			sim.mu.Lock()
			if sim.recoveries != c.recoveries {
				t.Errorf("got %d recoveries, want %d", sim.recoveries, c.recoveries)
			}
			sim.mu.Unlock()
		}
	})
}

// The lease lapses briefly after an upstream pause and during a failover.
func TestPartitionedSidecarIgnoresBriefLeaseLapse(t *testing.T) {
	s := &survivor{id: "n", cluster: lostCluster, logLength: 1}
	sim := simulateLoss(t, time.Hour, []*survivor{s}, func(sim *lostClusterSim) {
		for range 50 {
			time.Sleep(17 * time.Second)
			sim.mu.Lock()
			sim.lease = time.Now()
			sim.mu.Unlock()
			time.Sleep(2 * time.Second)
			sim.mu.Lock()
			sim.lease = time.Now().Add(time.Hour)
			sim.mu.Unlock()
		}
	})
	if sim.recoveries > 0 {
		t.Errorf("%d recoveries while the peers were active, want none", sim.recoveries)
	}
}

// If all sidecars were paused, the first to resume gives the others time.
func TestPausedSidecarWaitsForPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		polls, woke := 0, time.Time{}
		s := recoveryWatcher{
			node: "n", log: slog.New(slog.DiscardHandler), selfActive: func() bool { return false }, clusterID: func() string { return lostCluster },
			anyActive: func() bool {
				if polls++; polls == 5 {
					time.Sleep(time.Minute)
					woke = time.Now()
				}
				return polls < 5
			},
			readMarker: func(context.Context) (mirror.Marker, error) {
				return mirror.Marker{ClusterID: lostCluster}, nil
			},
			inSync: func() (bool, bool) { return true, true },
			pickSuccessor: func(_ context.Context, skipSilentPeers bool) replicate.Successor {
				if skipSilentPeers {
					cancel()
				}
				return replicate.Successor{Reason: "peers are unreachable"}
			},
		}
		s.run(ctx)
		if waited := time.Since(woke); waited < silentPeerTimeout-2*pollInterval {
			t.Errorf("stopped waiting for peers only %v after resuming", waited)
		}
	})
}

// An active sidecar that was replaced during a partition notices and rejoins. An unrelated cluster with the same name
// does not trigger this.
func TestSupersededSidecarRejoins(t *testing.T) {
	for name, c := range map[string]struct{ last, mode string }{
		"superseded": {successorID(lostCluster, 1), rejoinEmpty}, "unrelated cluster": {"6a1f2c3d-90a4-4e5b-8f53-1c7a1b2d3e4f", ""}, "same cluster": {lostCluster, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := &survivor{id: "n", cluster: lostCluster, logLength: 1, active: true}
			simulateLoss(t, time.Hour, []*survivor{s}, func(sim *lostClusterSim) {
				sim.mu.Lock()
				sim.last = c.last
				sim.mu.Unlock()
				time.Sleep(time.Minute)
			})
			if s.restartMode != c.mode {
				t.Errorf("restart mode = %q, want %q", s.restartMode, c.mode)
			}
		})
	}
}

// The sidecar restarts on the same addresses from its replica or, if that is stale, from the upstream offsets.
func TestSurvivorRestartsOnSameAddresses(t *testing.T) {
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	process := serve(t, t.TempDir(), kafka.Addrs())
	s := process.sidecar(t)
	cmdtest.Produce(t, s.Addr(), "numbers", 0, 1)
	cmdtest.CommitAndFetch(t, s.Addr(), "readers", "numbers", 3)
	for _, c := range []struct {
		changed time.Time
		wantLog string
		lost    bool
	}{
		{time.Now(), "recovering from the local replica", false},
		{time.Now().Add(time.Hour), "recovering from the upstream offsets", true},
	} {
		before := s.node.Status()
		s.restarts <- restartPlan{mode: recoverFromReplica,
			marker:   mirror.Marker{ClusterID: before.ClusterID, Changed: c.changed},
			deadline: time.Now().Add(time.Minute)}
		next := process.sidecar(t)
		after := next.node.Status()
		if next.Addr() != s.Addr() || after.GossipAddr != before.GossipAddr || after.PeerAddr != before.PeerAddr ||
			addrOf(next.adminListener) != addrOf(s.adminListener) {
			t.Errorf("addresses changed from %+v to %+v", before, after)
		}
		if log := process.log.String(); strings.Count(log, c.wantLog) != 1 || !replicate.Supersedes(after.ClusterID, before.ClusterID) {
			t.Errorf("cluster id is %s, was %s; log:\n%s", after.ClusterID, before.ClusterID, log)
		}
		s = next
		if c.lost { // the embedded broker reports that no group has ever committed
			break
		}
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		adm := kadm.NewClient(cmdtest.Client(t, s.Addr()))
		offsets, err := adm.FetchOffsets(ctx, "readers")
		for errors.Is(err, kerr.CoordinatorNotAvailable) || errors.Is(err, kerr.CoordinatorLoadInProgress) { // until it is active
			offsets, err = adm.FetchOffsets(ctx, "readers")
		}
		if o, ok := offsets.Lookup("numbers", 0); err != nil || !ok || o.At != 3 {
			t.Errorf("%s: offsets %+v (%v)", c.wantLog, offsets, err)
		}
	}
}

// If no replica survives, the wait is shorter the more complete the mirrored offsets are.
func TestNoReplicaWaitDependsOnMirroring(t *testing.T) {
	for _, c := range []struct {
		modes ownership.Modes
		every time.Duration
		want  time.Duration
	}{
		{ownership.Modes{Other: ownership.MirrorOffsets}, time.Second, 0},
		{ownership.Modes{Other: ownership.MirrorOffsets}, 5 * time.Second, earlyRestartBackoff},
		{ownership.Modes{Other: ownership.Off}, time.Second, maxRestartBackoff},
		{ownership.Modes{Other: ownership.MirrorOffsets,
			Rules: []ownership.ModeRule{{Pattern: "a-*", Mode: ownership.ImportOffsets}}}, time.Second, maxRestartBackoff},
	} {
		if got := noReplicaWait(&mirror.Config{Modes: c.modes, Every: c.every}); got != c.want {
			t.Errorf("%+v every %v: %v, want %v", c.modes, c.every, got, c.want)
		}
	}
}

// After a long scale to zero, the marker has expired and only a minority may return with its data.
func TestMissingMarkerAllowsRecoveryOnlyAfterFullRestart(t *testing.T) {
	for name, c := range map[string]struct {
		survivor
		activeFor time.Duration
		want      string
	}{
		"restarted with a replica": {survivor{cluster: lostCluster, logLength: 1, stalled: true}, 0, recoverFromReplica},
		"never in a cluster":       {survivor{}, 0, ""},
		"cut off while running":    {survivor{cluster: lostCluster, logLength: 1}, time.Minute, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			sim := &lostClusterSim{lost: time.Now().Add(c.activeFor)}
			sim.start(ctx, &c.survivor)
			time.Sleep(time.Hour)
			cancel()
			if sim.running.Wait(); c.restartMode != c.want {
				t.Errorf("%s: restarted in mode %q, want %q", name, c.restartMode, c.want)
			}
		})
	}
}

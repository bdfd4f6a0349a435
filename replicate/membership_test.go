package replicate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

func logTo(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func TestRecoverAcceptsSurvivorThatHadLeft(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("key", "value")
		for _, s := range f.all { // all replicas
			wait.For(t, "copy", func() bool { return s.value("key") == "value" })
		}
		gone := f.all[2]
		f.stopped(gone, true)
		for _, s := range f.all[:2] {
			f.stopped(s, false)
		}
		if err := Recover(gone.dir, func(Survivor) error { return nil }); err != nil {
			t.Fatal(err)
		}
		f.all = nil
		s := f.add(gone.dir, nil)
		f.put("another", "value")
		if got := s.value("key"); got != "value" {
			t.Fatalf("key is %q", got)
		}
	})
}

// Old members of a recovered cluster are rejected and log a hint. Sidecars without a replica join it immediately.
func TestRecoveredClusterRejectsOldMembers(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		var logs [6]syncbuf.Buffer
		f := newFleet(t, 6, func(i int, c *Config) { c.Logger = logTo(&logs[i]) })
		f.awaitRoles(3, 2, 1)
		f.put("key", "value")
		var survivor, forwarder *sidecar
		for _, s := range f.all {
			if s.n.Status().Role == RoleForwarder {
				forwarder = s
				continue
			}
			wait.For(t, "copy", func() bool { return s.value("key") == "value" })
			if !s.active() {
				survivor = s
			}
		}
		// Elections that the survivor missed.
		lost, _, _ := forwarder.n.Active()
		forwarder.n.membership.status.publishActive(true, lost+50)
		forwarder.n.membership.status.publishActive(false, lost+50)
		var old *sidecar
		for _, s := range f.all {
			if s != forwarder {
				f.stopped(s, false)
				if s != survivor {
					old = s
				}
			}
		}
		if err := Recover(survivor.dir, func(Survivor) error { return nil }); err != nil {
			t.Fatal(err)
		}
		f.all = []*sidecar{forwarder}
		s := f.add(survivor.dir, nil)
		f.put("another", "value")
		wait.For(t, "forwarder to know who is active", func() bool { _, node, _ := forwarder.n.Active(); return node == s.n.ID() })
		wait.For(t, "forwarder to be added", func() bool { return forwarder.n.Status().Role != RoleForwarder })
		var log syncbuf.Buffer
		again := f.add(old.dir, func(_ int, c *Config) { c.Logger = logTo(&log) })
		wait.For(t, "hint in the log", func() bool { return strings.Count(log.String(), old.dir) > 0 })
		if _, node, _ := again.n.Active(); node != "" {
			t.Fatalf("the old member believes that %s is active", node)
		}
		fresh := f.add(t.TempDir(), nil)
		wait.For(t, "newcomer", func() bool { return fresh.value("another") == "value" })
		// The forwarder may still have reported its state before the stop.
		wait.For(t, "the old one to be no member", func() bool {
			return !slices.ContainsFunc(s.n.Members(), func(m MemberInfo) bool { return m.ID == again.n.ID() && m.State == gossip.Alive.String() })
		})
	})
}

// The only replica is corrupt. Bootstrapping an empty cluster would lose data silently.
func TestQuarantinedStoreDoesNotBootstrapAgain(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		change := func(_ int, c *Config) {
			c.Cluster.Join, c.Cluster.BootstrapExpect = []string{"127.0.0.1:1"}, 1
		}
		f := newFleet(t, 1, change)
		f.put("key", "value")
		dir := f.all[0].dir
		f.all[0].stop()
		if err := os.WriteFile(filepath.Join(dir, "db", "MANIFEST"), []byte("rubbish"), 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 { // nor on the next start
			s := f.add(dir, change)
			wait.For(t, "reason", func() bool { return s.n.Status().Waiting != "" || s.active() })
			wait.For(t, "search for other sidecars", func() bool { return strings.Contains(s.n.Status().Waiting, "belonged to a cluster") || s.active() })
			if s.active() {
				t.Fatal("a new cluster was bootstrapped in place of the lost one")
			}
			s.stop()
		}
	})
}

func TestNodeAdoptsOnlyOneClusterID(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, nil)
		f.put("key", "value")
		m := f.all[0].n.membership
		if err := m.adoptClusterID(uuid.NewV4()); err == nil {
			t.Fatal("a connection accepted before our bootstrap was allowed to deliver another cluster's log")
		}
		if err := m.adoptClusterID(uuid.UUID(m.identity().ClusterID)); err != nil {
			t.Fatal(err)
		}
	})
}

// A leader adopts the node just as it is about to bootstrap its own cluster.
func TestAdoptedNodeDoesNotBootstrap(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, func(_ int, c *Config) { c.Cluster.Join = []string{"127.0.0.1:1"} })
		m := f.all[0].n.membership
		if err := m.adoptClusterID(uuid.NewV4()); err != nil {
			t.Fatal(err)
		}
		if created, _, err := m.createCluster(noAgreementNeeded); created || err != nil {
			t.Fatal(created, err)
		}
		if fresh, err := m.node.store.Fresh(); err != nil || !fresh {
			t.Fatalf("the adopted node bootstrapped itself as a voter: %v %v", fresh, err)
		}
	})
}

// Not parallel, because it counts process-wide resources.
func TestClosedNodesLeakNothing(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		life := func() {
			f := newFleet(t, 2, nil)
			wait.For(t, "voter and standby", func() bool { r := f.roles(); return r[RoleVoter] == 1 && r[RoleStandby] == 1 })
			f.put("key", "value")
			f.stopped(f.active(), true)
			f.put("key", "another")
			f.add(t.TempDir(), nil).stop() // stop it during startup
			for _, s := range f.all {
				s.stop()
			}
		}
		files := func() int {
			open, err := os.ReadDir("/proc/self/fd")
			if err != nil {
				return 0 // not Linux
			}
			return len(open)
		}
		life() // warm up one-time allocations
		runtime.GC()
		defer debug.SetGCPercent(debug.SetGCPercent(-1)) // finalizers would close leaked files
		goroutines, opened := runtime.NumGoroutine(), files()
		life()
		wait.NoError(t, func() error {
			if runtime.NumGoroutine() <= goroutines && files() <= opened {
				return nil
			}
			var all bytes.Buffer
			_ = pprof.Lookup("goroutine").WriteTo(&all, 1)
			return fmt.Errorf("%d goroutines, %d before; %d files, %d before\n%s",
				runtime.NumGoroutine(), goroutines, files(), opened, all.String())
		})
	})
}

// When all stop at once, Leave returns on each, and all data is present after a restart.
func TestAllLeaveAtOnceAndComeBack(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("key", "value")
		old := f.all
		var leaving sync.WaitGroup
		for _, s := range old {
			leaving.Go(func() { f.stopped(s, true) })
		}
		leaving.Wait()
		f.all = nil
		for _, s := range old {
			f.add(s.dir, nil)
		}
		f.put("another", "value")
		if got := f.active().value("key"); got != "value" {
			t.Fatalf("key is %q", got)
		}
		wait.For(t, "three voters again", func() bool { return f.roles()[RoleVoter] == 3 })
	})
}

// A restarted voter could win an election immediately, but cannot serve until it has loaded its data.
func TestLeadershipIsNotTransferredToLoadingVoter(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("key", "value")
		leader := f.active()
		others := slices.DeleteFunc(slices.Clone(f.all), func(s *sidecar) bool { return s == leader })
		// the one that plan would pick
		again := slices.MinFunc(others, func(a, b *sidecar) int { return cmp.Compare(a.n.ID(), b.n.ID()) })
		f.stopped(again, false)
		load := make(chan struct{})
		defer close(load)
		f.observe = func(_ *sidecar, e Event) {
			if e.Kind == Reset {
				<-load
			}
		}
		f.add(again.dir, nil)
		wait.For(t, "voter that is back", func() bool {
			_, infos := leader.n.runningReplica.Load().transport.insync.replicaInfos()
			return !slices.ContainsFunc(infos, func(i replicaInfo) bool { return i.Match < leader.n.runningReplica.Load().raft.LastIndex() })
		})
		f.stopped(leader, true)
		f.put("another", "value")
	})
}

// muted drops its node's requests while set.
type muted struct{ atomic.Bool }

func (m *muted) request(raft.ServerID) int {
	if m.Load() {
		return 0
	}
	return 1
}
func (m *muted) response(raft.ServerID) bool { return true }

// The transferee campaigns but another voter wins. The term ends, but the transfer has failed.
func TestLeadershipTransferFailsIfAnotherVoterWins(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		mute := make([]muted, 3)
		f := newFleet(t, 3, func(i int, c *Config) {
			c.Cluster.hooks.wrapTransport = withFaults(&mute[i])
			c.Cluster.hooks.transferWait = time.Minute // the transferee always responds in time
			c.RaftTimeout = 2 * time.Second            // Close can take this long, and must stay within closeTimeout
		})
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		leader := f.active()
		at := slices.Index(f.all, leader)
		transferee, third := (at+1)%3, f.all[(at+2)%3].n.runningReplica.Load()
		heard := f.all[transferee].n.runningReplica.Load()
		wait.For(t, "transferee to finish loading", func() bool { return !f.all[transferee].n.loading() && !third.transport.loading() })
		mute[transferee].Store(true)
		go func() {
			for heard.raft.State() != raft.Candidate && t.Context().Err() == nil {
				time.Sleep(time.Millisecond)
			}
			third.transport.campaign(third.id)
		}()
		r := leader.n.runningReplica.Load()
		term, _ := r.leadership()
		if err := r.transferLeadership(term, heard.id); !errors.Is(err, errTransferIncomplete) {
			t.Errorf("%v", err)
		}
		mute[transferee].Store(false)
	})
}

func TestStandbyReplacesLeavingSoleVoter(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, nil)
		wait.For(t, "voter and standby", func() bool { r := f.roles(); return r[RoleVoter] == 1 && r[RoleStandby] == 1 })
		f.put("key", "value")
		f.stopped(f.active(), true)
		f.put("another", "value")
		last := f.active()
		if got := last.value("key"); got != "value" {
			t.Fatalf("key is %q", got)
		}
		wait.For(t, "cluster of one", func() bool { return len(f.configuration()) == 1 && f.configuration()[last.n.ID()] == RoleVoter })
	})
}

// The leader may promote a standby that has not yet applied its own addition, or has not even stored it.
func TestNewStandbyIsRemovedBeforeItExits(t *testing.T) {
	t.Parallel()
	for _, stored := range []bool{true, false} {
		t.Run(fmt.Sprint("stored=", stored), func(t *testing.T) {
			t.Parallel()
			memnet.Test(t, func(t *testing.T) {
				f := newFleet(t, 1, nil)
				for i := range 2 * cap(f.active().n.events) {
					f.put(fmt.Sprint("key", i), "value")
				}
				resume := make(chan struct{})
				defer close(resume)
				f.observe = func(*sidecar, Event) { <-resume } // blocks the fsm
				hung := &chaosDisk{hung: resume}
				n := f.add(t.TempDir(), func(_ int, c *Config) {
					if !stored {
						c.RaftTimeout = 4 * time.Second // lengthens the grace period in which it must learn of its addition
						c.Cluster.hooks.wrapLogStore = func(inner raft.LogStore) raft.LogStore { return chaosLog{inner, hung} }
					}
				}).n
				wait.For(t, "standby", func() bool {
					r := n.runningReplica.Load()
					return r != nil && f.configuration()[n.ID()] == RoleStandby && (!stored || roleIn(r.transport.configuration(), n.id) != "")
				})
				f.awaitViewOfActive(n)
				ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
				defer cancel()
				if err := n.Leave(ctx); err != nil {
					t.Fatal(err)
				}
				if logged, _, err := f.active().n.store.Membership(); err != nil || roleIn(logged, n.id) != "" {
					t.Errorf("Leave returned while the leader's configuration was %v (%v)", logged, err)
				}
			})
		})
	}
}

func TestLeaveSurvivesALostAnnouncement(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, withoutFailureTimeouts)
		f.awaitRoles(1, 1, 0)
		standby := f.all[1-slices.Index(f.all, f.active())].n
		f.awaitViewOfActive(standby)
		m := standby.membership
		host := memnet.Local(t)
		host.Network().SetLink(host, host, memnet.Link{Refuse: true})
		m.leaver().announce()
		wait.NoError(t, func() error { return m.gossip.SetTags(m.tags()) }) // until the last packet is dropped
		host.Network().Heal()

		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second) // serf repairs the loss after 30 s at the earliest
		defer cancel()
		if err := standby.Leave(ctx); err != nil {
			t.Error(err)
		}
	})
}

// withoutFailureTimeouts keeps gossip and WaitForPeerShutdown from giving up on a slow node.
func withoutFailureTimeouts(_ int, c *Config) {
	timing := gossip.DefaultTiming
	timing.Probe = time.Hour
	c.Cluster.hooks.gossipTiming, c.Cluster.hooks.peerStopWait = &timing, time.Hour
}

// newStoppingPair returns a fleet of two and its standby, which knows that the voter is leaving. The voter changes no
// roles until resume is called.
func newStoppingPair(t *testing.T) (f *fleet, standby *Node, resume func()) {
	f = newFleet(t, 2, withoutFailureTimeouts)
	f.awaitRoles(1, 1, 0)
	at := slices.Index(f.all, f.active())
	voter, standby := f.all[at].n, f.all[1-at].n
	f.awaitViewOfActive(standby)
	r := voter.runningReplica.Load()
	term, _ := r.leadership()
	voter.membership.onLeadership(r, 0)
	voter.membership.mu.Lock()
	paused := voter.membership.reconcileDone
	voter.membership.mu.Unlock()
	<-paused
	voter.membership.leaver().announce()
	wait.For(f.T, "voter's announcement", func() bool { return !standby.membership.isStaying(voter.ID()) })
	return f, standby, func() { voter.membership.onLeadership(r, term) }
}

// waitObserver is a context that calls onWait whenever its user is about to block.
type waitObserver struct {
	context.Context
	onWait func()
}

func (c waitObserver) Done() <-chan struct{} {
	c.onWait()
	return c.Context.Done()
}

// The standby starts to stop after the voter, so it does not announce that, and the voter promotes it. If it exited at
// once, the voter would be left without a quorum.
func TestLastStandbyBecomesActiveBeforeItExits(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		_, standby, resume := newStoppingPair(t)
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		if err := standby.Leave(ctx); err != nil {
			t.Fatal(err)
		}
		if !standby.WaitForPeerShutdown(waitObserver{ctx, sync.OnceFunc(resume)}) {
			t.Error("the standby would exit before it is active")
		}
	})
}

// The standby found no replacement in Leave. A newcomer joins later, and must get the data instead of the standby.
func TestWaitForPeerShutdownMakesWayForNewcomer(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f, standby, resume := newStoppingPair(t)
		f.put("key", "value")
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		if err := standby.Leave(ctx); err != nil {
			t.Fatal(err)
		}
		voter, newcomer := f.active().n, f.add(t.TempDir(), withoutFailureTimeouts)
		active := make(chan bool, 1)
		go func() { active <- standby.WaitForPeerShutdown(ctx) }()
		wait.For(t, "standby's announcement", func() bool { return !voter.membership.isStaying(standby.ID()) })
		resume()
		if <-active || ctx.Err() != nil {
			t.Errorf("the standby was not removed (%v)", ctx.Err())
		}
		wait.For(t, "newcomer to be active", func() bool { return newcomer.active() && newcomer.value("key") == "value" })
	})
}

// The voter waits in Leave for the standby to replace it. Gossip would take many seconds to notice the standby's exit.
func TestLeaveReturnsWhenLastReplacementExits(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f, standby, _ := newStoppingPair(t)
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		if err := standby.Leave(ctx); err != nil {
			t.Fatal(err)
		}
		expired, expire := context.WithCancel(ctx)
		expire()
		standby.WaitForPeerShutdown(expired)
		voter := f.active()
		f.all[1-slices.Index(f.all, voter)].stop()
		if err := voter.n.Leave(ctx); err != nil {
			t.Error(err)
		}
	})
}

// The transferee may depose the leader at any moment, and then needs its vote.
func TestWaitForPeerShutdownWaitsForLeadershipTransfer(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, withoutFailureTimeouts)
		n := f.active().n
		r := n.runningReplica.Load()
		term, _ := r.leadership()
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		wait.For(t, "wait during a transfer", func() (waited bool) { // after a stall, the transfer may already be over
			result := make(chan error, 1)
			go func() { result <- r.transferLeadership(term, "never catches up") }()
			for !r.transferring.Load() && len(result) == 0 {
				time.Sleep(time.Millisecond)
			}
			if active := n.WaitForPeerShutdown(waitObserver{ctx, func() { waited = true }}); !active || r.transferring.Load() {
				t.Fatalf("WaitForPeerShutdown returned %v, want true once the transfer has failed", active)
			}
			if err := <-result; !errors.Is(err, errTransferIncomplete) {
				t.Fatalf("the transfer returned %v", err)
			}
			return waited
		})
	})
}

// A newcomer could replace the replica, but no leader can remove it.
func TestWaitForPeerShutdownGivesUpWithoutQuorum(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, nil)
		f.awaitRoles(1, 1, 0)
		at := slices.Index(f.all, f.active())
		standby := f.all[1-at].n
		f.stopped(f.all[at], false)
		newcomer := f.add(t.TempDir(), nil).n
		wait.For(t, "newcomer, and no active sidecar", func() bool {
			return standby.membership.isStaying(newcomer.ID()) && !standby.HasActive()
		})
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		if active := standby.WaitForPeerShutdown(ctx); active || ctx.Err() != nil {
			t.Errorf("WaitForPeerShutdown returned %v with context error %v, want false and none", active, ctx.Err())
		}
	})
}

// The winner of a late election needs this voter for its quorum. Raft repeats a split vote after up to two timeouts.
func TestWaitForPeerShutdownRestartsAtNewTerm(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		const stopWait = 2 * time.Second
		f := newFleet(t, 3, func(_ int, c *Config) { c.RaftTimeout = stopWait / 2 })
		f.awaitRoles(3, 0, 0)
		survivor := f.all[0].n
		f.stopped(f.all[1], false)
		f.stopped(f.all[2], false)
		r := survivor.runningReplica.Load()
		wait.For(t, "no active sidecar", func() bool { return r.raft.State() == raft.Candidate && !survivor.HasActive() })
		var votedAt time.Time
		survivor.WaitForPeerShutdown(waitObserver{t.Context(), sync.OnceFunc(func() {
			time.Sleep(stopWait / 2)
			votedAt = time.Now()
			response := make(chan raft.RPCResponse, 1)
			r.transport.consumer <- raft.RPC{RespChan: response, Command: &raft.RequestVoteRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raftProtocol}, Term: r.raft.CurrentTerm() + 1, LeadershipTransfer: true,
			}}
			<-response
		})})
		if waited := time.Since(votedAt); votedAt.IsZero() || waited < stopWait {
			t.Errorf("WaitForPeerShutdown returned %v after the new term, want at least %v", waited, stopWait)
		}
	})
}

func TestClusterMemberStartedStandaloneLogsError(t *testing.T) {
	t.Parallel()
	dir, _ := survivorDir(t)
	var log syncbuf.Buffer
	c := testConfig(dir)
	c.Logger = logTo(&log)
	h := openHarness(t, c)
	defer h.close()
	if strings.Count(log.String(), "was started standalone") != 1 || strings.Count(log.String(), "voters=3") != 1 {
		t.Fatal(log.String())
	}
}

func TestADamagedMemberComesBackAsANewNode(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("key", "value")
		old := f.all[1]
		f.stopped(old, false)
		if err := os.WriteFile(filepath.Join(old.dir, "db", "MANIFEST"), []byte("rubbish"), 0o600); err != nil {
			t.Fatal(err)
		}
		fresh := f.add(old.dir, nil)
		wait.For(t, "new voter in the old one's place", func() bool {
			c := f.configuration()
			return fresh.n.ID() != old.n.ID() && c[fresh.n.ID()] == RoleVoter && c[old.n.ID()] == "" && len(c) == 3
		})
		wait.For(t, "copy", func() bool { return fresh.value("key") == "value" })
	})
}

// All nodes have the same command line, so each is in its own --join. The bootstrap node is killed right after
// bootstrapping.
func TestIdenticalCommandLinesFormOneCluster(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		seeds := []string{"127.0.0.1:7946", "127.0.0.2:7946", "127.0.0.3:7946"}
		f := &fleet{T: t}
		start := func(i int, dir string) *sidecar {
			return f.add(dir, func(_ int, c *Config) {
				c.Cluster.Gossip, c.Cluster.Join, c.Cluster.BootstrapExpect = seeds[i], seeds, 3
			})
		}
		dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
		for i, dir := range dirs {
			start(i, dir)
		}
		bootstrapNode := f.active()
		at := slices.Index(f.all, bootstrapNode)
		f.stopped(bootstrapNode, false)
		f.all[at] = start(at, dirs[at])
		f.all = f.all[:3]
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 && len(f.configuration()) == 3 })
		f.put("key", "value")
		id := f.active().n.Status().ClusterID
		for _, s := range f.all {
			wait.For(t, "copy", func() bool { return s.value("key") == "value" && s.n.Status().ClusterID == id })
		}
	})
}

func TestOpenReportsWhichPortIsInUse(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	addr := taken.Addr().String()
	for flag, cluster := range map[string]*ClusterConfig{
		"--peer":   {Name: "test", Peer: addr, Gossip: "127.0.0.1:0"},
		"--gossip": {Name: "test", Peer: "127.0.0.1:0", Gossip: addr},
	} {
		c := DefaultConfig("")
		c.Cluster = cluster
		n, err := Open(c)
		if err == nil {
			_ = n.Close()
		}
		var port *PortError
		if !errors.As(err, &port) || port.Flag != flag || port.Addr != addr {
			t.Errorf("%s %s is in use, but Open returned %v", flag, addr, err)
		}
	}
}

// Otherwise two voters that cannot load their state would pass the leadership back and forth.
func TestResigningLeaderSkipsLoadingVoter(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("key", "value")
		leader := f.active()
		r := leader.n.runningReplica.Load()
		wait.For(t, "voters in sync", func() bool {
			_, infos := r.transport.insync.replicaInfos()
			return !slices.ContainsFunc(infos, func(i replicaInfo) bool { return i.Match < r.raft.LastIndex() })
		})
		transferees := r.transport.transferees()
		for _, s := range f.all {
			if s.n.ID() == string(transferees[0]) {
				wait.For(t, "a failed load", func() bool { return s.n.Latest(func(Record) error { return errClosing }) != nil })
			}
		}
		wait.For(t, "the other voter to lead", func() bool {
			if term, leading := r.leadership(); leading {
				leader.n.Resign(term)
			}
			return f.active().n.ID() == string(transferees[1])
		})
	})
}

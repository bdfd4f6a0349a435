package replicate

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// fakeBarriers is a readBarriers with a fake raft.
type fakeBarriers struct {
	readBarriers
	now             atomic.Uint64
	deposed         atomic.Bool
	hanging         atomic.Bool
	servers         []raft.Server
	heartbeatRounds int
}

func newFakeBarriers(voters ...raft.ServerID) *fakeBarriers {
	f := &fakeBarriers{}
	f.now.Store(5)
	f.checkScheduled = true // check is not called
	for _, id := range voters {
		f.servers = append(f.servers, raft.Server{ID: id})
	}
	f.readBarriers.id = "a"
	f.readBarriers.leadership = func() (uint64, bool) { return f.now.Load(), !f.deposed.Load() }
	f.readBarriers.configuration = func() raft.Configuration { return raft.Configuration{Servers: f.servers} }
	f.readBarriers.writeHung = f.hanging.Load
	f.readBarriers.sendHeartbeats = func(uint64) { f.heartbeatRounds++ }
	return f
}

// startedBarrier is a read barrier whose result the test checks.
type startedBarrier struct {
	*testing.T
	outcomes []error
}

func (f *fakeBarriers) begin(t *testing.T, term uint64) *startedBarrier {
	b := &startedBarrier{T: t}
	f.start(term, func(err error) {
		if !f.mu.TryLock() {
			t.Error("called with a lock held")
		} else {
			f.mu.Unlock()
		}
		b.outcomes = append(b.outcomes, err)
	})
	return b
}

func (b *startedBarrier) is(want ...error) {
	b.Helper()
	if len(b.outcomes) != len(want) {
		b.Fatalf("outcomes %v, want %v", b.outcomes, want)
	}
	for i := range want {
		if !errors.Is(b.outcomes[i], want[i]) {
			b.Fatalf("outcomes %v, want %v", b.outcomes, want)
		}
	}
}

func TestReadBarrierOfSoleVoterCompletesImmediately(t *testing.T) {
	f := newFakeBarriers("a")
	f.servers = append(f.servers, raft.Server{ID: "s", Suffrage: raft.Nonvoter})
	f.begin(t, 5).is(nil)
	f.begin(t, 4).is(ErrNotLeader)
	f.begin(t, 6).is(ErrNotLeader)
	f.deposed.Store(true)
	f.begin(t, 5).is(ErrNotLeader)
	if f.heartbeatRounds != 0 {
		t.Error("a request was sent")
	}
}

func TestReadBarrierCountsOnlyNewerRequestsToVoters(t *testing.T) {
	f := newFakeBarriers("a", "b", "c")
	f.servers = append(f.servers, raft.Server{ID: "s1", Suffrage: raft.Nonvoter}, raft.Server{ID: "s2", Suffrage: raft.Nonvoter})
	old := f.lastStamp.Load()
	one := f.begin(t, 5)
	f.acked("b", 5, old)
	f.acked("c", 5, old)
	one.is()
	now := f.lastStamp.Load()
	f.acked("s1", 5, now)
	f.acked("s2", 5, now)
	f.acked("unknown", 5, now)
	one.is()
	f.acked("b", 4, now) // from an older term
	one.is()
	two := f.begin(t, 5)
	f.acked("c", 5, now) // sent after the first barrier and before the second
	one.is(nil)
	two.is()
	f.acked("b", 5, f.lastStamp.Load())
	one.is(nil)
	two.is(nil)
	if f.heartbeatRounds != 2 || f.waitingCount.Load() != 0 || len(f.waiting) != 0 {
		t.Errorf("%d heartbeat rounds, %d barriers waiting", f.heartbeatRounds, f.waitingCount.Load())
	}
}

func TestReadBarrierNeedsQuorumOfLatestConfiguration(t *testing.T) {
	f := newFakeBarriers("a", "b", "c")
	one := f.begin(t, 5)
	f.servers = append(f.servers, raft.Server{ID: "d"}, raft.Server{ID: "e"}) // the configuration grows in the meantime
	now := f.lastStamp.Load()
	f.acked("b", 5, now)
	one.is()
	f.acked("d", 5, now)
	one.is(nil)

	// A leader that is being removed does not count itself.
	f = newFakeBarriers("b", "c")
	two := f.begin(t, 5)
	f.acked("b", 5, f.lastStamp.Load())
	two.is()
	f.acked("c", 5, f.lastStamp.Load())
	two.is(nil)
}

// If the voters that a barrier waits for are removed, no response will arrive to complete it.
func TestReadBarrierCompletesAfterVotersAreRemoved(t *testing.T) {
	for name, c := range map[string]struct {
		voters, answering []raft.ServerID
		stay              int
	}{
		"the leader is left alone": {[]raft.ServerID{"a", "b"}, nil, 1},
		"an answer becomes enough": {[]raft.ServerID{"a", "b", "c", "d"}, []raft.ServerID{"b"}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFakeBarriers(c.voters...)
			one := f.begin(t, 5)
			for _, id := range c.answering {
				f.acked(id, 5, f.lastStamp.Load())
			}
			one.is()
			f.servers = f.servers[:c.stay]
			f.checkStalled()
			one.is(nil)
		})
	}
}

func TestReadBarrierFailsWhenTermEnds(t *testing.T) {
	f := newFakeBarriers("a", "b", "c")
	one := f.begin(t, 5)
	f.now.Store(6)
	f.acked("b", 5, f.lastStamp.Load()) // a majority, but the term is over
	one.is(ErrNotLeader)
	f.now.Store(5)
	two := f.begin(t, 5)
	f.endTerm(5)
	two.is(ErrNotLeader)
	f.acked("b", 5, f.lastStamp.Load())
	two.is(ErrNotLeader)
	f.begin(t, 5).is(ErrNotLeader) // a lost term is never led again
	f.now.Store(7)
	three := f.begin(t, 7)
	f.acked("b", 7, f.lastStamp.Load())
	three.is(nil)
}

func TestPeriodicCheckFailsStuckReadBarrier(t *testing.T) {
	for name, lose := range map[string]func(*fakeBarriers){
		"not leading": func(f *fakeBarriers) { f.deposed.Store(true) },
		"hung":        func(f *fakeBarriers) { f.hanging.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeBarriers("a", "b", "c")
				f.checkScheduled = false
				one := f.begin(t, 5)
				synctest.Sleep(10 * barrierCheckInterval)
				one.is()
				lose(f)
				synctest.Sleep(2 * barrierCheckInterval)
				one.is(ErrNotLeader)
				if f.checkScheduled {
					t.Error("a timer is still armed")
				}
			})
		})
	}
}

func TestReadBarriersComplete(t *testing.T) {
	for _, voters := range []int{1, 3, 5} {
		bubble(t, voters, 0, func(c *cluster) {
			leader := c.members[0]
			start := time.Now()
			for range 100 {
				if err := c.outcome(leader.readBarrier()); err != nil {
					c.Fatal(err)
				}
			}
			// In a synctest bubble, time advances only when goroutines block.
			if took := time.Since(start); took > 0 {
				c.Errorf("%d voters: 100 read barriers took %v, so they waited for raft's own heartbeats", voters, took)
			}
			for _, m := range c.members[1:] {
				if err := c.outcome(m.readBarrier()); !errors.Is(err, ErrNotLeader) {
					c.Errorf("read barrier on a follower: %v", err)
				}
			}
		})
	}
}

// raft.VerifyLeader would succeed here, because two non-voters respond.
func TestNoReadBarrierCompletesWithoutOtherVoters(t *testing.T) {
	bubble(t, 3, 2, func(c *cluster) {
		leader := c.members[0]
		if err := c.outcome(leader.readBarrier()); err != nil {
			c.Fatal(err)
		}
		term := leader.term()
		c.net.partition(true, leader, c.members[1], c.members[2])
		var waiting []<-chan error
		for leader.leads() && leader.term() == term {
			waiting = append(waiting, leader.readBarrier())
			time.Sleep(5 * time.Millisecond)
		}
		if len(waiting) < 10 {
			c.Fatalf("only %d read barriers started", len(waiting))
		}
		for i, f := range waiting {
			if err := c.outcome(f); !errors.Is(err, ErrNotLeader) {
				c.Fatalf("read barrier %d: %v", i, err)
			}
		}
	})
}

// A new leader is elected before the old one notices. The old one's barriers fail, although a standby still responds.
func TestReadBarriersFailOnDeposedLeader(t *testing.T) {
	bubble(t, 3, 1, func(c *cluster) {
		old, b := c.members[0], c.members[1]
		c.net.partition(true, old, b, c.members[2])
		b.t.campaign(b.id)
		wait.For(c.T, "a new leader", func() bool { return b.leads() || c.members[2].leads() })
		if !old.leads() {
			c.Fatal("the old leader knows already")
		}
		late := old.readBarrier()
		if err := c.outcome(c.another(old).readBarrier()); err != nil {
			c.Fatal(err)
		}
		select {
		case err := <-late:
			c.Fatalf("answered at once: %v", err)
		default:
		}
		c.net.partition(false, old, b, c.members[2])
		if err := c.outcome(late); !errors.Is(err, ErrNotLeader) {
			c.Fatal(err)
		}
	})
}

// A failed transfer does not affect barriers, since the leader is unchanged.
func TestReadBarriersSurviveFailedTransfer(t *testing.T) {
	bubble(t, 3, 0, func(c *cluster) {
		leader, to := c.members[0], c.members[1]
		c.net.partition(true, leader, to)
		transfer := leader.raft.LeadershipTransferToServer(to.id, raft.ServerAddress(to.id))
		for range 20 {
			if err := c.outcome(leader.readBarrier()); err != nil {
				c.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		if transfer.Error() == nil {
			c.Fatal("the transfer succeeded")
		}
		if err := c.outcome(leader.readBarrier()); err != nil {
			c.Fatal(err)
		}
	})
}

// barrierLoad reads and writes as fast as possible on every voter of a cluster.
type barrierLoad struct {
	*cluster
	stop    chan struct{}
	workers sync.WaitGroup
	held    atomic.Int64

	mu     sync.Mutex
	newest uint64 // the highest term with a known leader
}

func (l *barrierLoad) until(work func() bool) {
	l.workers.Go(func() {
		for {
			select {
			case <-l.stop:
				return
			default:
			}
			if !work() {
				time.Sleep(time.Millisecond)
			}
		}
	})
}

// read runs one barrier if m is the leader. A successful barrier must not have a lower term than an earlier one.
func (l *barrierLoad) read(m *raftMember) (leading bool) {
	term, leading := m.t.leadership()
	if !leading {
		return false
	}
	l.mu.Lock()
	startedBarrier := l.newest
	l.mu.Unlock()
	outcome := make(chan error, 1)
	m.t.barriers.start(term, func(err error) { outcome <- err })
	if l.outcome(outcome) != nil {
		return true
	}
	l.held.Add(1)
	if term < startedBarrier {
		l.Errorf("barrier of term %d succeeded after term %d had a leader", term, startedBarrier)
	}
	l.mu.Lock()
	l.newest = max(l.newest, term)
	l.mu.Unlock()
	return true
}

// With concurrent reads, writes and leadership changes, each barrier completes exactly once, and never succeeds on a
// leader that had already been replaced when it started.
func TestReadBarriersUnderLoadNeverConfirmDeposedLeader(t *testing.T) {
	c := newCluster(t, 3, 1)
	defer c.close()
	load := &barrierLoad{cluster: c, stop: make(chan struct{})}
	for _, m := range c.members[:3] {
		load.until(func() bool { return load.read(m) })
		load.until(func() bool { return m.raft.Apply([]byte("x"), 0).Error() == nil })
	}
	for i := range 10 {
		to := c.members[(i+1)%3]
		before := to.term()
		to.t.campaign(to.id)
		wait.For(c.T, "a read barrier of a newer leader", func() bool {
			for _, m := range c.members[:3] { // not always the intended one: votes may be split
				if m.leads() && m.term() > before && c.outcome(m.readBarrier()) == nil {
					return true
				}
			}
			return false
		})
	}
	close(load.stop)
	load.workers.Wait()
	t.Logf("read barriers that succeeded under load: %d", load.held.Load())
	if load.held.Load() == 0 {
		t.Error("no read barrier succeeded")
	}
}

package replicate

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// fakeElector is an elector with a fake raft, for use in a synctest bubble.
type fakeElector struct {
	elector
	mu        sync.Mutex
	leads     raft.ServerID
	now       uint64
	follows   bool
	servers   []raft.Server
	dead      []string
	dials     int
	campaigns []time.Duration // when each campaign started
}

func newFakeElector(id raft.ServerID, voters ...raft.ServerID) *fakeElector {
	f := &fakeElector{leads: "a", now: 7, follows: true}
	for _, v := range voters {
		f.servers = append(f.servers, raft.Server{ID: v})
	}
	start := time.Now()
	locked := func(do func()) { f.mu.Lock(); defer f.mu.Unlock(); do() }
	f.elector = elector{
		id:            id,
		leader:        func() (l raft.ServerID) { locked(func() { l = f.leads }); return l },
		term:          func() (t uint64) { locked(func() { t = f.now }); return t },
		isFollower:    func() (is bool) { locked(func() { is = f.follows }); return is },
		configuration: func() raft.Configuration { return raft.Configuration{Servers: f.servers} },
		lastEntry:     func() (uint64, uint64) { return 100, 7 },
		campaign: func() {
			locked(func() {
				f.campaigns = append(f.campaigns, time.Since(start))
				f.follows, f.leads = false, ""
				f.now++
			})
		},
		loading: func() bool { return false },
		alive:   func(node string) bool { return !slices.Contains(f.dead, node) },
		leaderGone: func(node string) (is bool) {
			time.Sleep(time.Millisecond)
			locked(func() { f.dials++; is = slices.Contains(f.dead, node) })
			return is
		},
		logger:  testLogger(),
		probing: map[string]bool{}, stop: make(chan struct{}), spawn: func(do func()) { go do() },
	}
	return f
}

func (f *fakeElector) is(t *testing.T, dials int, campaigns ...time.Duration) {
	t.Helper()
	synctest.Sleep(time.Second)
	if f.dials != dials || !slices.Equal(f.campaigns, campaigns) {
		t.Fatalf("%d dials, campaigns at %v; want %d, %v", f.dials, f.campaigns, dials, campaigns)
	}
}

func TestVotersCampaignInIDOrder(t *testing.T) {
	for id, rank := range map[raft.ServerID]time.Duration{"b": 0, "c": 1, "d": 2} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeElector(id, "d", "c", "b", "a")
			f.servers = append(f.servers, raft.Server{ID: "0", Suffrage: raft.Nonvoter})
			f.dead = []string{"a"}
			for range 3 { // all its connections close
				f.connClosed("a")
			}
			f.is(t, 1, time.Millisecond+rank*campaignStagger) // a dial takes 1ms
		})
	}
	synctest.Test(t, func(t *testing.T) {
		f := newFakeElector("d", "a", "b", "c", "d")
		f.dead = []string{"a", "b", "c"} // missing voters are not waited for
		f.connClosed("a")
		f.is(t, 1, time.Millisecond)
	})
}

// A voter that is still loading could not serve requests, so it campaigns last.
func TestLoadingVoterCampaignsLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeElector("b", "a", "b", "c", "d")
		f.loading = func() bool { return true }
		f.dead = []string{"a"}
		f.connClosed("a")
		f.is(t, 1, time.Millisecond+3*campaignStagger)
	})
}

func TestSilentLeaderIsReplacedByLoadedVoter(t *testing.T) {
	for range 10 { // repeat, since it could pass by chance
		bubble(t, 3, 0, func(c *cluster) {
			old, loads, loaded := c.members[0], c.members[1], c.members[2]
			loads.loading.Store(true)
			c.net.partition(true, old, loads, loaded)
			if leader := c.another(old); leader != loaded {
				c.Errorf("%s became leader while loading", leader.id)
			}
		})
	}
	bubble(t, 3, 0, func(c *cluster) { // if all are loading, one is still elected
		old := c.members[0]
		for _, m := range c.members {
			m.loading.Store(true)
		}
		c.net.partition(true, old, c.members[1:]...)
		start := time.Now()
		c.another(old)
		if took := time.Since(start); took > 5*time.Second {
			c.Errorf("a new leader after %v", took)
		}
	})
}

func TestNoUnnecessaryElections(t *testing.T) {
	for name, arrange := range map[string]func(f *fakeElector) (dials int){
		"the process lives":         func(f *fakeElector) int { f.dead = nil; return 1 },
		"not the leader's":          func(f *fakeElector) int { f.leads = "b"; return 0 },
		"no leader is known":        func(f *fakeElector) int { f.leads = ""; return 0 },
		"our own":                   func(f *fakeElector) int { f.leads, f.id = "a", "a"; return 0 },
		"we do not vote":            func(f *fakeElector) int { f.servers[2].Suffrage = raft.Nonvoter; return 0 },
		"we are no member any more": func(f *fakeElector) int { f.servers = f.servers[:2]; return 0 },
		"we are a candidate":        func(f *fakeElector) int { f.follows = false; return 1 },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeElector("c", "a", "b", "c")
				f.dead = []string{"a"}
				dials := arrange(f)
				f.connClosed("a")
				f.is(t, dials)
			})
		})
	}
	for name, happens := range map[string]func(f *fakeElector){
		"a newer term was seen":   func(f *fakeElector) { f.now++ },
		"a newer leader was seen": func(f *fakeElector) { f.leads = "b" },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeElector("c", "a", "b", "c")
				f.dead = []string{"a"}
				f.connClosed("a")
				time.Sleep(20 * time.Millisecond)
				f.mu.Lock()
				happens(f)
				f.mu.Unlock()
				f.is(t, 1)
			})
		})
	}
}

// A connection is cut while the leader is alive, and the leader dies right afterwards.
func TestCloseDuringProbeTriggersAnotherProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeElector("b", "a", "b", "c")
		f.connClosed("a")
		for range 5 {
			f.connClosed("a")
		}
		time.Sleep(1500 * time.Microsecond) // the first probe has finished and the second is running
		f.mu.Lock()
		f.dead = []string{"a"}
		f.mu.Unlock()
		f.is(t, 2, 2*time.Millisecond)
	})
}

func TestVoterCampaignsAfterRefusingStaleCandidate(t *testing.T) {
	behind := func(candidate string, term uint64) *raft.RequestVoteRequest {
		return &raft.RequestVoteRequest{
			RPCHeader:          raft.RPCHeader{ID: []byte(candidate)},
			Term:               term,
			LastLogIndex:       99,
			LastLogTerm:        7,
			LeadershipTransfer: true,
		}
	}
	for name, c := range map[string]struct {
		arrange func(*fakeElector, *raft.RequestVoteRequest)
		tries   []time.Duration
	}{
		"its log lacks what ours has": {nil, []time.Duration{campaignStagger}},
		"a stale one is told by term": {func(_ *fakeElector, v *raft.RequestVoteRequest) { v.LastLogIndex, v.LastLogTerm = 200, 6 }, []time.Duration{campaignStagger}},
		"we had voted for another":    {func(_ *fakeElector, v *raft.RequestVoteRequest) { v.LastLogIndex = 100 }, nil},
		"its log is longer":           {func(_ *fakeElector, v *raft.RequestVoteRequest) { v.LastLogTerm = 8 }, nil},
		"election after a timeout":    {func(_ *fakeElector, v *raft.RequestVoteRequest) { v.LeadershipTransfer = false }, nil},
		"it has won":                  {func(f *fakeElector, _ *raft.RequestVoteRequest) { f.leads = "b" }, nil},
		"an older term":               {func(_ *fakeElector, v *raft.RequestVoteRequest) { v.Term = 6 }, nil},
		"we do not vote":              {func(f *fakeElector, _ *raft.RequestVoteRequest) { f.servers[2].Suffrage = raft.Nonvoter }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeElector("c", "a", "b", "c")
				f.leads, f.dead = "", []string{"zzz"}
				v := behind("b", 7)
				if c.arrange != nil {
					c.arrange(f, v)
				}
				f.voteRefused(v)
				f.voteRefused(v) // a duplicate
				f.is(t, 0, c.tries...)
			})
		})
	}
}

func TestNoCampaignIfRefusedCandidateWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeElector("c", "a", "b", "c")
		f.leads = ""
		f.voteRefused(&raft.RequestVoteRequest{
			RPCHeader:          raft.RPCHeader{ID: []byte("b")},
			Term:               7,
			LastLogIndex:       99,
			LastLogTerm:        7,
			LeadershipTransfer: true,
		})
		time.Sleep(campaignStagger / 2)
		f.mu.Lock()
		f.leads = "b"
		f.mu.Unlock()
		f.is(t, 0)
	})
}

func TestSoleVoterCampaignsImmediately(t *testing.T) {
	bubble(t, 1, 2, func(c *cluster) {
		start := time.Now()
		m := c.members[0]
		before := m.term()
		m.t.newElector(nil, nil, testLogger()).campaignIfSoleVoter()
		wait.For(c.T, "the next term", func() bool { return m.leads() && m.term() > before })
		if took := time.Since(start); took > 10*time.Millisecond {
			c.Errorf("it took %v", took)
		}
	})
	bubble(t, 2, 0, func(c *cluster) {
		m := c.members[1]
		before := m.term()
		m.t.newElector(nil, nil, testLogger()).campaignIfSoleVoter()
		time.Sleep(time.Second)
		if m.term() != before {
			c.Error("it campaigned, though it is not alone")
		}
	})
}

// kill stops a member like a killed process and notifies the others that its connections have closed.
func (c *cluster) kill(m *raftMember) {
	var others []*elector
	for _, o := range c.members {
		if o != m {
			c.net.partition(true, m, o)
			others = append(others, o.t.newElector(nil, func(node string) bool { return node == string(m.id) }, testLogger().With("at", o.id)))
		}
	}
	for _, e := range others {
		e.connClosed(string(m.id))
		e.connClosed(string(m.id))
	}
}

func TestKilledLeaderIsReplacedImmediately(t *testing.T) {
	for voters := 3; voters <= 5; voters++ {
		bubble(t, voters, 2, func(c *cluster) {
			old := c.members[0]
			term := old.term()
			start := time.Now()
			c.kill(old)
			leader := c.another(old)
			took := time.Since(start)
			c.apply(leader)
			if took > 50*time.Millisecond {
				c.Errorf("%d voters: a new leader after %v", voters, took)
			}
			if leader.term() > term+2 {
				c.Errorf("%d voters: from term %d to %d", voters, term, leader.term())
			}
		})
	}
}

// Only the last voter in campaign order has the leader's final entries, so the first cannot win.
func TestKilledLeaderIsReplacedImmediatelyAfterPartialReplication(t *testing.T) {
	for i := range 10 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			bubble(t, 3, 0, func(c *cluster) {
				old, first, last := c.members[0], c.members[1], c.members[2]
				c.net.set(c.net.cut, true, link{old.id, first.id})
				time.Sleep(lostAfter) // pending messages
				index := c.apply(old)
				if first.log.last() >= index || last.log.last() < index {
					c.Fatalf("the logs end at %d and %d", first.log.last(), last.log.last())
				}
				start := time.Now()
				c.kill(old)
				leader := c.another(old)
				if took := time.Since(start); took > 5*campaignStagger {
					c.Errorf("a new leader after %v", took)
				}
				if leader != last {
					c.Errorf("%s leads, and lacks what was committed", leader.id)
				}
				c.apply(leader)
			})
		})
	}
}

// A false alarm about a healthy leader causes an election and nothing worse.
func TestAFalseAlarmIsSafe(t *testing.T) {
	bubble(t, 3, 0, func(c *cluster) {
		start := time.Now()
		for range 20 {
			var leader *raftMember
			wait.For(c.T, "a leader that all know", func() bool {
				for _, m := range c.members {
					if m.leads() {
						leader = m
					}
				}
				for _, m := range c.members {
					if _, id := m.raft.LeaderWithID(); leader == nil || id != leader.id {
						return false
					}
				}
				return true
			})
			index := c.apply(leader)
			for _, o := range c.members {
				if o != leader {
					o.t.newElector(nil, func(string) bool { return true }, testLogger()).connClosed(string(leader.id))
				}
			}
			wait.For(c.T, "the next leader", func() bool {
				for _, m := range c.members {
					if m.leads() && m.term() > leader.term()-1 && m != leader && m.log.last() > index {
						return true
					}
				}
				return leader.leads() && leader.log.last() > index
			})
		}
		t.Logf("20 false alarms cost %v", time.Since(start))
	})
}

// The leader and the promoted server commit the promotion without the third voter, which then must vote for a server
// that is a standby in its own configuration, or is missing from it.
func TestVoterThatMissedPromotionElectsPromotedServer(t *testing.T) {
	for _, known := range []bool{true, false} {
		for _, killed := range []bool{true, false} { // only a leader that falls silent is replaced after a pre-vote
			bubble(t, 2, 1, func(c *cluster) {
				old, lagging, promoted := c.members[0], c.members[1], c.members[2]
				if !known {
					c.change(old.raft.RemoveServer(promoted.id, 0, 0))
				}
				c.net.partition(true, old, lagging)
				c.change(promotingRaft{old.raft}.AddVoter(promoted.id, raft.ServerAddress(promoted.id), 0, 0))
				if killed {
					c.kill(old)
				} else {
					c.net.partition(true, old, promoted)
				}
				if leader := c.another(old); leader != promoted {
					c.Fatalf("%s leads without the committed promotion", leader.id)
				}
				c.apply(promoted)
			})
		}
	}
}

// slowDispatch is a metrics sink that delays the leader after it has started to replicate an entry.
type slowDispatch struct {
	metrics.BlackholeSink
	delayed atomic.Bool
}

func (s *slowDispatch) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Contains(key, "dispatchLog") {
		s.delayed.Store(true)
		time.Sleep(10 * time.Millisecond)
	}
}

// The promoted server acknowledges its promotion before the leader counts it as a voter, and the other voter is gone.
func TestPromotionIsCommittedInIdleCluster(t *testing.T) {
	config, sink := &metrics.Config{FilterDefault: true}, &slowDispatch{}
	if _, err := metrics.NewGlobal(config, sink); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = metrics.NewGlobal(config, &metrics.BlackholeSink{}) })
	bubble(t, 2, 1, func(c *cluster) {
		leader, gone, promoted := c.members[0], c.members[1], c.members[2]
		index := c.apply(leader)
		wait.For(c.T, "the standby catches up", func() bool { return promoted.log.last() == index })
		c.net.partition(true, leader, gone)
		promotingRaft{leader.raft}.AddVoter(promoted.id, raft.ServerAddress(promoted.id), 0, 0)
		wait.For(c.T, "the promotion is committed", func() bool { return leader.raft.CommitIndex() > index })
	})
	if !sink.delayed.Load() {
		t.Error("raft no longer reports the dispatchLog metric, so the leader was not delayed")
	}
}

// The old configuration needs three of four votes. If only the demoted voter had its demotion, it would neither campaign
// nor vote for the others, whose logs are shorter.
func TestLeaderIsReplacedAfterUncommittedDemotion(t *testing.T) {
	for _, remove := range []bool{false, true} {
		bubble(t, 4, 0, func(c *cluster) {
			old, demoted := c.members[0], c.members[1]
			c.apply(old)
			time.Sleep(time.Second) // all logs are equal
			c.net.partition(true, old, c.members[2])
			c.net.partition(true, old, c.members[3])
			change := old.raft.DemoteVoter
			if remove {
				change = old.raft.RemoveServer
			}
			if change(demoted.id, 0, 0).Error() == nil {
				c.Fatal("the change was committed without a majority")
			}
			c.kill(old)
			c.apply(c.another(old))
		})
	}
}

// The new leader needs the lagging server to commit anything, so that server must get the entries that it has missed.
func TestVoterThatWasDemotedAndPromotedCatchesUp(t *testing.T) {
	bubble(t, 4, 0, func(c *cluster) {
		old, lagging := c.members[0], c.members[1]
		c.net.partition(true, old, lagging)
		c.change(old.raft.DemoteVoter(lagging.id, 0, 0))
		c.change(promotingRaft{old.raft}.AddVoter(lagging.id, raft.ServerAddress(lagging.id), 0, 0))
		c.kill(old)
		c.apply(c.another(old))
	})
}

func TestRemovedVoterWithOldLogCannotDisturbLeader(t *testing.T) {
	bubble(t, 3, 0, func(c *cluster) {
		leader, other, removed := c.members[0], c.members[1], c.members[2]
		term := leader.term()
		c.net.set(c.net.cut, true, link{leader.id, removed.id})
		c.change(leader.raft.RemoveServer(removed.id, 0, 0))
		removed.t.campaign(removed.id)
		time.Sleep(10 * time.Second)
		if !leader.leads() || leader.term() != term || other.term() != term {
			c.Errorf("from term %d to %d and %d", term, leader.term(), other.term())
		}
	})
}

// TimeoutNow reaches a slow voter when its election timeout has already passed, and then the leader fails. The third
// voter has the longer log, so it needs the slow voter's vote.
func TestLateTimeoutNowDoesNotBlockElections(t *testing.T) {
	bubble(t, 3, 0, func(c *cluster) {
		old, slow, third := c.members[0], c.members[1], c.members[2]
		c.net.partition(true, slow, old, third)
		c.apply(old)
		wait.For(c.T, "a pre-vote", func() bool { return slow.raft.State() == raft.Candidate })
		slow.t.campaign(slow.id)
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: old.t.header(), Term: old.term()}
		slow.t.consumer <- raft.RPC{Command: heartbeat, RespChan: make(chan raft.RPCResponse, 1)}
		wait.For(c.T, "a candidate with a leader", func() bool { return slow.raft.State() == raft.Candidate && slow.raft.Leader() != "" })
		c.net.partition(true, old, third)
		c.net.partition(false, slow, third)
		c.apply(c.another(old))
	})
}

// TimeoutNow reaches a former voter after its demotion, and only that server has the leader's last entry. As the leader,
// it would not manage roles.
func TestStandbyDoesNotWinElection(t *testing.T) {
	bubble(t, 3, 1, func(c *cluster) {
		old, standby := c.members[0], c.members[3]
		c.net.partition(true, old, c.members[1], c.members[2])
		index := old.raft.LastIndex() + 1
		old.raft.Apply([]byte("entry"), 0)
		wait.For(c.T, "the standby has the entry", func() bool { return standby.log.last() == index })
		c.net.partition(true, old, standby)
		standby.t.campaign(standby.id)
		leader := c.another(old)
		if leader == standby {
			c.Fatal("the standby is the leader")
		}
		wait.For(c.T, "the standby follows", func() bool { return standby.raft.State() == raft.Follower })
	})
}

// change waits until a configuration change is committed.
func (c *cluster) change(f raft.IndexFuture) {
	c.Helper()
	if err := f.Error(); err != nil {
		c.Fatalf("changing the configuration: %v", err)
	}
}

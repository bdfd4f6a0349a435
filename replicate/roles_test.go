package replicate

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// roleCluster is an in-memory cluster of bare raft nodes in a synctest bubble, whose leader runs a roleManager. The
// test supplies the gossip member list.
type roleCluster struct {
	t       *testing.T
	mu      sync.Mutex
	nodes   map[string]*roleClusterNode
	changed chan struct{}
	workers sync.WaitGroup
}

type roleClusterNode struct {
	id        string
	raft      *raft.Raft
	transport *raft.InmemTransport
	store     *raft.InmemStore
	member    gossip.Member
	up        bool
	mute      bool // it does not respond on its peer port
	asked     int  // number of verification attempts
	silent    bool // the leader sees no raft responses from it
	late      bool // it responds to raft too slowly for a voter
	cancel    context.CancelFunc

	mu            sync.Mutex
	configuration raft.Configuration
	index         uint64
}

// Apply, Snapshot and Restore do nothing: the configuration is the only state.
func (n *roleClusterNode) Apply(*raft.Log) any { return nil }
func (n *roleClusterNode) StoreConfiguration(index uint64, c raft.Configuration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.index, n.configuration = index, c
}
func (n *roleClusterNode) Snapshot() (raft.FSMSnapshot, error) { return n, nil }
func (n *roleClusterNode) Persist(s raft.SnapshotSink) error   { return s.Close() }
func (n *roleClusterNode) Release()                            {}
func (n *roleClusterNode) Restore(r io.ReadCloser) error       { return r.Close() }

func (n *roleClusterNode) configured() (uint64, raft.Configuration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.index, n.configuration
}

func newRoleCluster(t *testing.T) *roleCluster {
	return &roleCluster{t: t, nodes: map[string]*roleClusterNode{}, changed: make(chan struct{})}
}

// start runs a node. The first bootstraps, and the others wait to be added.
func (k *roleCluster) start(id string) {
	k.t.Helper()
	_, transport := raft.NewInmemTransportWithTimeout(raft.ServerAddress(id), 200*time.Millisecond)
	n := &roleClusterNode{id: id, transport: transport, store: raft.NewInmemStore(), up: true}
	c := raft.DefaultConfig()
	c.LocalID, c.LogOutput, c.LogLevel = raft.ServerID(id), io.Discard, "off"
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = 500*time.Millisecond, 500*time.Millisecond, 250*time.Millisecond
	snapshots := raft.NewInmemSnapshotStore()
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.nodes) == 0 {
		one := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(id), Address: raft.ServerAddress(id)}}}
		if err := raft.BootstrapCluster(c, n.store, n.store, snapshots, transport, one); err != nil {
			k.t.Fatal(err)
		}
	}
	var err error
	if n.raft, err = raft.NewRaft(c, n, n.store, n.store, snapshots, transport); err != nil {
		k.t.Fatal(err)
	}
	for _, o := range k.nodes {
		if o.up {
			o.transport.Connect(raft.ServerAddress(id), transport)
			transport.Connect(raft.ServerAddress(o.id), o.transport)
		}
	}
	k.nodes[id] = n
	n.member = gossip.Member{ID: id, State: gossip.Alive, Since: time.Now(), Tags: map[string]string{}}
	k.tell()
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	k.workers.Go(func() { k.lead(ctx, n) })
}

// lead runs a roleManager while n is the leader.
func (k *roleCluster) lead(ctx context.Context, n *roleClusterNode) {
	r := newRoleManager(roleManagerConfig{
		node: n.id, maxVoters: 3, raft: promotingRaft{n.raft}, configuration: n.configured, members: k.members,
		membersChanged: func() <-chan struct{} {
			k.mu.Lock()
			defer k.mu.Unlock()
			return k.changed
		},
		progress: k.progress, verifyPeer: k.answers, log: slog.New(slog.DiscardHandler), timing: defaultRoleTiming,
	})
	var leading sync.WaitGroup
	stop := func() {}
	for {
		select {
		case is := <-n.raft.LeaderCh():
			stop()
			leading.Wait()
			if is {
				var term context.Context
				term, stop = context.WithCancel(ctx)
				leading.Go(func() { r.reconcileRoles(term) })
			}
		case <-ctx.Done():
			stop()
			leading.Wait()
			return
		}
	}
}

func (k *roleCluster) tell() {
	close(k.changed)
	k.changed = make(chan struct{})
}

func (k *roleCluster) members() (all []gossip.Member) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(k.nodes)) {
		all = append(all, k.nodes[id].member)
	}
	return all
}

// progress reports running nodes as in contact.
func (k *roleCluster) progress() map[string]peerProgress {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := map[string]peerProgress{}
	for id, n := range k.nodes {
		if n.up && !n.silent {
			p := peerProgress{match: n.raft.LastIndex(), lastContact: time.Now(), steadyFor: time.Hour}
			if n.late {
				p.steadyFor = 0
			}
			all[id] = p
		}
	}
	return all
}

// answers implements verifyPeer. Running nodes respond immediately unless muted.
func (k *roleCluster) answers(ctx context.Context, id string) error {
	k.mu.Lock()
	n := k.nodes[id]
	n.asked++
	answers := n.up && !n.mute
	k.mu.Unlock()
	if !answers {
		<-ctx.Done()
	}
	return ctx.Err()
}

// mute sets whether a node ignores verification.
func (k *roleCluster) mute(id string, mute bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.nodes[id].mute = mute
}

func (k *roleCluster) gossip(id string, state gossip.State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.nodes[id].member.State, k.nodes[id].member.Since = state, time.Now()
	k.tell()
}

// crash disconnects a node. Gossip notices after a delay.
func (k *roleCluster) crash(id string) {
	k.stop(id)
	time.Sleep(5 * time.Second)
	k.gossip(id, gossip.Failed)
}

func (k *roleCluster) stop(id string) {
	k.mu.Lock()
	n := k.nodes[id]
	n.up = false
	n.transport.DisconnectAll()
	for _, o := range k.nodes {
		o.transport.Disconnect(raft.ServerAddress(id))
	}
	k.mu.Unlock()
	n.cancel()
	if err := n.raft.Shutdown().Error(); err != nil {
		k.t.Error(err)
	}
}

// leave stops a node gracefully.
func (k *roleCluster) leave(id string) {
	k.t.Helper()
	n := k.nodes[id]
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	err := leaver{
		node: id, members: k.members, progress: k.progress, sync: func() {},
		announce:   func() { k.gossip(id, gossip.Leaving) },
		hasReplica: func() bool { return k.inConfiguration(id) },
	}.leave(ctx)
	if err != nil {
		k.t.Error(id, err)
	}
	if n.raft.State() == raft.Leader && k.other() != "" {
		k.t.Errorf("%s is still the leader after leaving", id)
	}
	k.stop(id)
	k.gossip(id, gossip.Left)
}

// inConfiguration reports whether a node is in the leader's configuration.
func (k *roleCluster) inConfiguration(id string) bool {
	_, c := k.nodes[k.leader()].configured()
	return roleIn(c, raft.ServerID(id)) != ""
}

// leader waits for a leader and returns its ID.
func (k *roleCluster) leader() string {
	for range 1000 {
		for id, n := range k.nodes {
			if n.up && n.raft.State() == raft.Leader {
				return id
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
	k.t.Fatal("no leader")
	return ""
}

func (k *roleCluster) await(within time.Duration, want string) {
	k.t.Helper()
	got := ""
	for startTime := time.Now(); time.Since(startTime) <= within; time.Sleep(50 * time.Millisecond) {
		_, c := k.nodes[k.leader()].configured()
		roles := map[raft.ServerSuffrage][]string{}
		for _, s := range c.Servers {
			roles[s.Suffrage] = append(roles[s.Suffrage], string(s.ID))
		}
		slices.Sort(roles[raft.Voter])
		slices.Sort(roles[raft.Nonvoter])
		if got = strings.TrimSpace(strings.Join(roles[raft.Voter], " ") + " | " + strings.Join(roles[raft.Nonvoter], " ")); got == want {
			return
		}
	}
	k.t.Fatalf("%q, not %q", got, want)
}

func (k *roleCluster) end() {
	for _, n := range k.nodes {
		n.cancel()
		if n.up {
			if err := n.raft.Shutdown().Error(); err != nil {
				k.t.Error(err)
			}
		}
	}
	k.workers.Wait()
}

func withRoleCluster(t *testing.T, story func(k *roleCluster)) {
	synctest.Test(t, func(t *testing.T) {
		k := newRoleCluster(t)
		defer k.end()
		story(k)
	})
}

func TestThreeNodesBecomeVotersWithinSeconds(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		for _, id := range []string{"a", "b", "c"} {
			k.start(id)
		}
		k.leader() // a bare raft takes a while to elect itself
		k.await(3*time.Second, "a b c |")
	})
}

// A sole voter stays leader however slowly the others respond. One of three voters does not.
func TestVotersGrowOnlyWhenStandbysRespondWithinLease(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		k.start("a")
		k.start("b")
		k.mu.Lock()
		k.nodes["b"].late = true
		k.mu.Unlock()
		k.start("c")
		k.leader()
		k.await(3*time.Second, "a | b c")
		time.Sleep(20 * time.Second)
		k.await(0, "a | b c")
		k.mu.Lock()
		k.nodes["b"].late = false
		k.mu.Unlock()
		k.await(3*time.Second, "a b c |")
	})
}

// A permanently slow standby must not leave the cluster without failover forever.
func TestSlowStandbyIsEventuallyPromoted(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		k.start("a")
		k.start("b")
		k.mu.Lock()
		k.nodes["b"].late = true
		k.mu.Unlock()
		k.start("c")
		k.leader()
		k.await(3*time.Second, "a | b c")
		k.await(40*time.Second, "a b c |")
	})
}

func TestAHundredSidecarsHaveThreeVotersAndTwoStandbys(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		k.start("a")
		for i := range 6 {
			k.start("b" + string(rune('0'+i)))
		}
		k.mu.Lock()
		for i := range 93 { // these run no raft: forwarders
			id := "f" + string(rune('0'+i/10)) + string(rune('0'+i%10))
			k.nodes[id] = &roleClusterNode{
				id:     id,
				member: gossip.Member{ID: id, State: gossip.Alive, Since: time.Now().Add(time.Hour)},
				cancel: func() {},
			}
		}
		k.tell()
		k.mu.Unlock()
		k.await(20*time.Second, "a b0 b1 | b2 b3")
		index, _ := k.nodes["a"].configured()
		time.Sleep(time.Minute)
		if now, c := k.nodes["a"].configured(); now != index {
			t.Errorf("the configuration kept changing: %v", c)
		}
	})
}

func TestADeadVoterIsReplaced(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		for _, id := range []string{"a", "b", "c", "d"} {
			k.start(id)
		}
		k.await(20*time.Second, "a b c | d")
		k.crash(k.leader())
		k.await(20*time.Second, "b c d |")
		k.start("e")
		k.await(10*time.Second, "b c d | e")
	})
}

func TestCleanExitsShrinkTheClusterToOne(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		for _, id := range []string{"a", "b", "c", "d"} {
			k.start(id)
		}
		k.await(20*time.Second, "a b c | d")
		k.leave("b") // d takes its place
		k.await(5*time.Second, "a c d |")
		k.leave(k.leader())
		k.await(5*time.Second, map[string]string{"a": "a |", "c": "c |", "d": "d |"}[k.leader()]+" "+k.other())
		k.leave(k.leader()) // the only voter: the standby is promoted first
		k.await(5*time.Second, k.leader()+" |")
		k.leave(k.leader()) // the last node exits without waiting
	})
}

// A node that appears in gossip but does not respond on its peer port gets no role.
func TestUnresponsiveNodeGetsNoRole(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		k.start("a")
		k.leader()
		k.start("b")
		k.mute("b", true)
		time.Sleep(time.Minute)
		k.start("c")
		k.await(5*time.Second, "a | c")
		k.mute("b", false)
		k.await(time.Minute+5*time.Second, "a b c |")
	})
}

// For example, a zone whose sidecars would be the best choice but whose peer ports drop all packets.
func TestUnresponsiveNodesDoNotStarveOthers(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		k.start("a")
		k.leader()
		const silent = 40 // verifying them all takes longer than any one exclusion
		k.mu.Lock()
		for i := range silent {
			id := fmt.Sprintf("b%02d", i)
			k.nodes[id] = &roleClusterNode{
				id:     id,
				mute:   true,
				member: gossip.Member{ID: id, State: gossip.Alive, Since: time.Now(), Tags: map[string]string{gossip.TagZone: "dark"}},
				cancel: func() {},
			}
		}
		k.tell()
		k.mu.Unlock()
		time.Sleep(5 * time.Minute)
		k.start("c")
		k.await(2*verifyTimeout, "a | c")
		k.mu.Lock()
		defer k.mu.Unlock()
		for id, n := range k.nodes {
			if n.mute && n.asked < 3 {
				t.Errorf("%s was asked %d times in five minutes", id, n.asked)
			}
		}
	})
}

func TestUnresponsiveNodeIsRetriedWithBackoffUntilRestart(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		k.start("a")
		k.leader()
		k.start("b")
		k.mute("b", true)
		asked := func() int {
			k.mu.Lock()
			defer k.mu.Unlock()
			return k.nodes["b"].asked
		}
		time.Sleep(10 * time.Minute)
		if n := asked(); n < 10 || n > 15 {
			t.Errorf("the node was queried %d times in ten minutes", n)
		}
		k.mu.Lock()
		k.nodes["b"].mute, k.nodes["b"].member.Name = false, "another process"
		k.tell()
		k.mu.Unlock()
		k.await(verifyTimeout, "a | b")
	})
}

// Being alone in its zone would make it the best candidate.
func TestUnresponsiveNodeDisplacesNoStandby(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		for _, id := range []string{"a", "b", "c", "d", "e"} {
			k.start(id)
		}
		k.await(20*time.Second, "a b c | d e")
		index, _ := k.nodes[k.leader()].configured()
		k.start("f")
		k.mu.Lock()
		k.nodes["f"].mute = true
		k.nodes["f"].member.Tags = map[string]string{gossip.TagZone: "elsewhere"}
		k.tell()
		k.mu.Unlock()
		time.Sleep(time.Minute)
		if now, c := k.nodes[k.leader()].configured(); now != index {
			t.Errorf("the configuration has changed: %v", c)
		}
		k.mute("f", false)
		k.await(time.Minute, "a b f | c d") // the last by name is removed
	})
}

// other returns a running node that is not the leader.
func (k *roleCluster) other() string {
	var others []string
	for id, n := range k.nodes {
		if n.up && id != k.leader() {
			others = append(others, id)
		}
	}
	slices.Sort(others)
	return strings.Join(others, " ")
}

// Each failed transfer blocks commits briefly.
func TestLeavingLeaderDemotesItselfAfterFailedTransfers(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		for _, id := range []string{"a", "b", "c"} {
			k.start(id)
		}
		k.await(20*time.Second, "a b c |")
		refusing := k.refused("a", maxTransferAttempts+1, raft.ErrLeadershipTransferInProgress)
		for startTime := time.Now(); k.inConfiguration("a"); time.Sleep(50 * time.Millisecond) {
			if time.Since(startTime) > 5*time.Second {
				t.Fatal("a is still in the configuration")
			}
		}
		if len(refusing.asked) != maxTransferAttempts {
			t.Errorf("%d attempts", len(refusing.asked))
		}
	})
}

// Without the leader's vote, the remaining voter would not be a majority.
func TestLeavingLeaderNeededForQuorumRetriesTransfer(t *testing.T) {
	for _, all := range [][]string{{"a", "b"}, {"a", "b", "c"}} {
		withRoleCluster(t, func(k *roleCluster) {
			for _, id := range all {
				k.start(id)
			}
			k.await(20*time.Second, map[int]string{2: "a | b", 3: "a b c |"}[len(all)])
			if len(all) == 3 {
				k.crash("c")
			}
			const failures = 5
			refusing := k.refused("a", failures, raft.ErrLeadershipTransferInProgress)
			for startTime := time.Now(); k.leader() == "a"; time.Sleep(50 * time.Millisecond) {
				if time.Since(startTime) > 20*time.Second {
					t.Fatalf("a still leads after %d attempts", len(refusing.asked))
				}
			}
			if len(refusing.asked) != failures+1 {
				t.Errorf("%d attempts with the nodes %v", len(refusing.asked), all)
			}
			for i := 1; i < len(refusing.asked); i++ {
				want := defaultRoleTiming.transferBackoff << min(i-1, maxBackoffDoublings)
				if pause := refusing.asked[i].Sub(refusing.asked[i-1]); pause < want || pause > want+time.Second {
					t.Errorf("attempt %d comes %v after the one before", i+1, pause)
				}
			}
		})
	}
}

// Gossip declares a slow node failed until that node refutes it.
func TestLeavingLeaderWaitsForStandbyThatGossipReportsFailed(t *testing.T) {
	for _, inContact := range []bool{false, true} {
		withRoleCluster(t, func(k *roleCluster) {
			k.start("a")
			k.start("b")
			k.await(20*time.Second, "a | b")
			k.gossip("b", gossip.Failed)
			wait := refuteWindow + time.Second
			if !inContact {
				wait = refuteWindow / 2
				k.silence("b", true)
			}
			time.AfterFunc(wait, func() {
				k.silence("b", false)
				k.gossip("b", gossip.Alive)
			})
			k.leave("a")
			k.await(5*time.Second, "b |")
		})
	}
}

// silence sets whether a node is out of raft contact.
func (k *roleCluster) silence(id string, silent bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.nodes[id].silent = silent
}

func TestLeavingLeaderStopsWaitingForCrashedStandby(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		k.start("a")
		k.start("b")
		k.await(20*time.Second, "a | b")
		k.crash("b")
		k.leave("a")
	})
}

// The leader keeps its vote and its leadership until another voter has finished loading.
func TestLeavingLeaderWaitsForTransfereeToLoad(t *testing.T) {
	withRoleCluster(t, func(k *roleCluster) {
		for _, id := range []string{"a", "b", "c"} {
			k.start(id)
		}
		k.await(20*time.Second, "a b c |")
		refusing := k.refused("a", 3*maxTransferAttempts, errLoading)
		for startTime := time.Now(); k.leader() == "a"; time.Sleep(50 * time.Millisecond) {
			if time.Since(startTime) > 20*time.Second {
				t.Fatalf("a still leads after %d attempts", len(refusing.asked))
			}
		}
		if len(refusing.asked) != 3*maxTransferAttempts+1 {
			t.Errorf("%d attempts", len(refusing.asked))
		}
	})
}

// refused makes the leader leave while the given number of leadership transfers fail with err.
func (k *roleCluster) refused(id string, times int, err error) *refusingRaft {
	leader := k.nodes[id]
	leader.cancel() // stops its roleManager
	refusing := &refusingRaft{Raft: leader.raft, refusals: times, err: err}
	r := newRoleManager(roleManagerConfig{
		node: id, maxVoters: 3, raft: refusing, configuration: leader.configured, members: k.members,
		membersChanged: func() <-chan struct{} { return make(chan struct{}) }, progress: k.progress, verifyPeer: k.answers,
		log: slog.New(slog.DiscardHandler), timing: defaultRoleTiming,
	})
	var ctx context.Context
	ctx, leader.cancel = context.WithCancel(context.Background())
	k.workers.Go(func() { r.reconcileRoles(ctx) })
	k.gossip(id, gossip.Leaving)
	return refusing
}

type refusingRaft struct {
	*raft.Raft
	refusals int
	err      error // returned by each failed transfer
	asked    []time.Time
}

func (r *refusingRaft) LeadershipTransferToServer(id raft.ServerID, address raft.ServerAddress) raft.Future {
	r.asked = append(r.asked, time.Now())
	if len(r.asked) <= r.refusals {
		return doneFuture{r.err}
	}
	return r.Raft.LeadershipTransferToServer(id, address)
}

package replicate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// bootstrapNet simulates a network of bootstrapping nodes in a synctest bubble.
type bootstrapNet struct {
	t            *testing.T
	mu           sync.Mutex
	peers        map[string]*bootstrapPeer
	bootstrapped []string
	workers      sync.WaitGroup
	delay        func() time.Duration // applied to each query, response and write
}

type bootstrapPeer struct {
	bootstrapper
	n        *bootstrapNet
	cancel   context.CancelFunc
	named    bool // it has a cluster ID
	state    bool
	noted    string // the bootstrap node saved on its disk
	mute     bool
	dead     bool
	sees     map[string]gossip.Member
	changing chan struct{}
	why      string
}

func newBootstrapNet(t *testing.T) *bootstrapNet {
	return &bootstrapNet{t: t, peers: map[string]*bootstrapPeer{}, delay: func() time.Duration { return time.Millisecond / 2 }}
}

// start applies the options to a new node and runs it.
func (n *bootstrapNet) start(id string, options ...func(*bootstrapPeer)) *bootstrapPeer {
	i := &bootstrapPeer{n: n, sees: map[string]gossip.Member{}, changing: make(chan struct{})}
	i.node, i.log, i.timing = id, slog.New(slog.DiscardHandler), defaultBootstrapTiming
	i.members = func() []gossip.Member {
		n.mu.Lock()
		defer n.mu.Unlock()
		var all []gossip.Member
		for _, id := range slices.Sorted(maps.Keys(i.sees)) {
			all = append(all, i.sees[id])
		}
		return all
	}
	i.membersChanged = func() <-chan struct{} {
		n.mu.Lock()
		defer n.mu.Unlock()
		return i.changing
	}
	i.queryPeer = func(ctx context.Context, node string) (nodeInfo, error) { return n.ask(ctx, i, node) }
	i.createCluster = i.makeCluster
	i.saveBootstrapNode = func(bootstrapNode string) error {
		n.mu.Lock()
		defer n.mu.Unlock()
		i.noted = bootstrapNode
		return nil
	}
	i.setWaitReason = func(why string) {
		n.mu.Lock()
		defer n.mu.Unlock()
		i.why = why
	}
	for _, o := range options {
		o(i)
	}
	var ctx context.Context
	ctx, i.cancel = context.WithCancel(context.Background())
	n.mu.Lock()
	n.peers[id] = i
	n.mu.Unlock()
	if i.state {
		return i
	}
	n.workers.Go(func() {
		if err := i.run(ctx); err != nil {
			n.t.Error(err)
		}
	})
	return i
}

// makeCluster simulates membership.initStore.
func (i *bootstrapPeer) makeCluster(agreed func() (why string)) (created bool, why string, err error) {
	i.n.mu.Lock()
	i.named = true
	i.n.mu.Unlock()
	if why = agreed(); why == "" && i.hasSeeds {
		time.Sleep(i.n.delay())
	}
	i.n.mu.Lock()
	defer i.n.mu.Unlock()
	if created = why == "" && !i.dead; created {
		i.n.bootstrapped = append(i.n.bootstrapped, i.node)
	}
	i.named, i.state = created, created
	return created, why, nil
}

func (n *bootstrapNet) ask(ctx context.Context, asker *bootstrapPeer, node string) (nodeInfo, error) {
	n.mu.Lock()
	bootstrapNode := ""
	if asker.named || asker.state {
		bootstrapNode = asker.node
	}
	n.mu.Unlock()
	if !pause(ctx, n.delay()) {
		return nodeInfo{}, ctx.Err()
	}
	n.mu.Lock()
	i := n.peers[node]
	mute, dead, named, state := i.mute, i.dead, i.named, i.state
	n.mu.Unlock()
	if mute {
		<-ctx.Done()
		return nodeInfo{}, ctx.Err()
	}
	if dead {
		return nodeInfo{}, errors.New("connection refused")
	}
	f := nodeInfo{HasState: state, Expect: i.expectedNodes}
	if named {
		f.ClusterID = uuid.Max()
	}
	if !state {
		f.Leader = i.endorsement(bootstrapNode)
	}
	if !pause(ctx, n.delay()) {
		return nodeInfo{}, ctx.Err()
	}
	return f, nil
}

func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// meet adds b to the gossip view of a, with the given state and b's current tags.
func (n *bootstrapNet) meet(a, b *bootstrapPeer, state gossip.State) {
	n.mu.Lock()
	defer n.mu.Unlock()
	tags := map[string]string{}
	if b.expectedNodes > 0 {
		tags[gossip.TagExpect] = strconv.Itoa(b.expectedNodes)
	}
	if b.state {
		tags[gossip.TagClusterID] = "one"
	}
	next := gossip.Member{ID: b.node, State: state, Tags: tags}
	if before := a.sees[b.node]; before.State == next.State && maps.Equal(before.Tags, next.Tags) {
		return
	}
	a.sees[b.node] = next
	close(a.changing)
	a.changing = make(chan struct{})
}

// allMeet completes every node's view at once. The nodes are idle before it starts, and wake only after their debounce
// delay, so none acts on a partial view.
func (n *bootstrapNet) allMeet() {
	synctest.Wait()
	for _, a := range n.peers {
		for _, b := range n.peers {
			if a != b {
				n.meet(a, b, gossip.Alive)
			}
		}
	}
}

func (n *bootstrapNet) end() {
	for _, i := range n.peers {
		i.cancel()
	}
	n.workers.Wait()
}

func (n *bootstrapNet) expect(want ...string) {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Equal(n.bootstrapped, want) {
		n.t.Errorf("bootstrapped by %v, not %v", n.bootstrapped, want)
	}
}

func (n *bootstrapNet) waits(i *bootstrapPeer, want string) {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !strings.Contains(i.why, want) {
		n.t.Errorf("%s: wait reason is %q, want %q", i.node, i.why, want)
	}
}

func expecting(count int) func(*bootstrapPeer) {
	return func(i *bootstrapPeer) { i.expectedNodes, i.hasSeeds = count, true }
}
func joining(i *bootstrapPeer) { i.hasSeeds = true }

func withBootstrapNet(t *testing.T, story func(t *testing.T, n *bootstrapNet)) {
	synctest.Test(t, func(t *testing.T) {
		n := newBootstrapNet(t)
		story(t, n)
		n.end()
	})
}

func TestNodeWithoutPeersBootstrapsImmediately(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		startTime := time.Now()
		n.start("a")
		synctest.Wait()
		n.expect("a")
		if time.Since(startTime) != 0 {
			t.Error("bootstrap was not immediate")
		}
	})
}

func TestJoinAloneNeverBootstraps(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		a := n.start("a", joining)
		time.Sleep(time.Hour)
		n.waits(a, "no other sidecar was found")
		b := n.start("b", joining)
		n.allMeet()
		time.Sleep(time.Hour)
		n.expect()
		n.waits(b, "this one may not bootstrap")
	})
}

func TestSoleNodeBootstrapsOnlyAfterItsFirstJoinAttempt(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		resolvedAt := time.Now().Add(20 * time.Second)
		n.start("a", expecting(1), func(p *bootstrapPeer) {
			p.isJoinPending = func() bool { return time.Now().Before(resolvedAt) }
		})
		time.Sleep(19 * time.Second)
		n.expect()
		time.Sleep(5 * time.Second)
		n.expect("a")
	})
}

func TestLowestExpectedNodeBootstraps(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		for _, id := range []string{"c", "b"} {
			n.start(id, expecting(3))
		}
		n.allMeet()
		time.Sleep(time.Minute)
		n.expect()
		n.waits(n.peers["b"], "2 of the 3 sidecars")
		n.waits(n.peers["c"], "2 of the 3 sidecars")
		n.start("d", expecting(3))
		n.start("e", joining) // does not count toward --bootstrap-expect
		n.allMeet()
		time.Sleep(2 * time.Second)
		n.expect("b")
		n.allMeet() // b's tags now show the cluster
		a := n.start("a", expecting(3))
		n.allMeet()
		time.Sleep(time.Hour)
		n.expect("b")
		if a.why != "" { // it belongs to the cluster
			t.Errorf("waits for %q", a.why)
		}
	})
}

func TestUnresponsiveMemberBlocksBootstrap(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		a := n.start("a", expecting(2))
		b := n.start("b", expecting(2))
		silent := n.start("x", joining, func(i *bootstrapPeer) { i.mute = true })
		n.allMeet()
		time.Sleep(time.Minute)
		n.expect()
		n.waits(a, "x is unreachable")
		n.waits(b, "a will bootstrap the cluster")
		n.mu.Lock()
		silent.mute, silent.state = false, true
		n.mu.Unlock()
		time.Sleep(time.Minute)
		n.expect()
		n.waits(a, "x belongs to a cluster")
	})
}

func TestFailedBootstrapIsRetried(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		a := n.start("a", expecting(2), func(i *bootstrapPeer) {
			full, found := time.Now().Add(time.Minute), i.createCluster
			i.createCluster = func(agreed func() string) (bool, string, error) {
				if time.Now().Before(full) {
					return false, "", errors.New("the disk is full")
				}
				return found(agreed)
			}
		})
		b := n.start("b", expecting(2))
		n.allMeet()
		time.Sleep(50 * time.Second)
		n.waits(a, "the disk is full")
		n.meet(b, a, gossip.Failed) // it bootstraps regardless
		time.Sleep(5 * time.Second)
		n.start("c", expecting(2))
		n.allMeet()
		time.Sleep(50 * time.Second)
		n.expect("a")
	})
}

// The node's data was corrupted or lost, but other nodes may still have the cluster's state.
func TestFormerMemberEndorsesNoNode(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		a := n.start("a", expecting(2))
		n.start("b", expecting(2), func(i *bootstrapPeer) { i.wasMember = true })
		n.allMeet()
		time.Sleep(time.Minute)
		n.expect()
		n.waits(a, "1 of them agree")
	})
}

func TestMismatchedBootstrapExpectBlocksBootstrap(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		a := n.start("a", expecting(2))
		n.start("b", expecting(2))
		n.start("c", expecting(3))
		n.allMeet()
		time.Sleep(time.Minute)
		n.expect()
		n.waits(a, "they must be the same")
	})
}

func TestNoSecondBootstrapWhileFirstClusterIsKnown(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		gone := &bootstrapPeer{state: true}
		gone.node = "z"
		a := n.start("a", expecting(2))
		b := n.start("b", expecting(2))
		n.meet(b, gone, gossip.Failed)
		n.meet(a, gone, gossip.Failed)
		n.allMeet()
		time.Sleep(time.Hour)
		n.expect()
		n.waits(a, "all of the cluster's sidecars are down; restart z")
	})
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		a := n.start("a", func(i *bootstrapPeer) { i.wasMember = true })
		time.Sleep(time.Hour)
		n.expect()
		n.waits(a, "has no replica")
	})
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		a := n.start("a", expecting(1), func(i *bootstrapPeer) {
			i.queryPeer = func(context.Context, string) (nodeInfo, error) {
				return nodeInfo{ClusterID: uuid.NewV4(), Expect: 1}, nil
			}
		})
		n.start("b", joining)
		n.allMeet()
		time.Sleep(time.Hour)
		n.expect()
		n.waits(a, "b belongs to a cluster")
	})
}

// Gossip spreads in random order, so each node has a partial view for a while. Fewer than 2N nodes start.
func TestBootstrapCreatesOneClusterInAnyGossipOrder(t *testing.T) {
	for seed := range testseed.Each(t, 0, tier.Size(30, 100, 200)) {
		withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
			random := rand.New(rand.NewPCG(seed, 7))
			count := 2 + random.IntN(3)
			total := count + random.IntN(count)
			for _, id := range random.Perm(total) {
				n.start(fmt.Sprint("n", id), expecting(count))
				time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
				for range random.IntN(2 * total) {
					ids := slices.Sorted(maps.Keys(n.peers))
					a, b := n.peers[ids[random.IntN(len(ids))]], n.peers[ids[random.IntN(len(ids))]]
					if a != b {
						n.meet(a, b, gossip.Alive)
						time.Sleep(time.Duration(random.IntN(200)) * time.Millisecond)
					}
				}
			}
			n.allMeet()
			time.Sleep(time.Minute)
			if n.mu.Lock(); len(n.bootstrapped) != 1 {
				t.Errorf("seed %d: %d of %d expected, bootstrapped by %v", seed, total, count, n.bootstrapped)
			}
			n.mu.Unlock()
		})
	}
}

// Gossip, queries, responses and disks are randomly slow, and nodes are killed at any point and restart with their
// data. Fewer than 2N nodes start.
func TestBootstrapCreatesOneClusterDespiteDelaysAndRestarts(t *testing.T) {
	for seed := range testseed.Each(t, 0, tier.Size(20, 60, 300)) {
		withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
			w := &churnNet{bootstrapNet: n, random: rand.New(rand.NewPCG(seed, 11)), died: map[string]time.Time{}}
			count := 2 + w.below(3)
			total := count + w.below(count)
			var slow atomic.Int64
			slow.Store(int64([]time.Duration{time.Millisecond, 100 * time.Millisecond, 1900 * time.Millisecond}[w.below(3)]))
			n.delay = func() time.Duration { return w.within(time.Duration(slow.Load())) }
			var lives sync.WaitGroup
			for id := range total {
				lives.Go(func() { w.live(fmt.Sprint("n", id), count) })
			}
			for range 2 * 600 {
				time.Sleep(100 * time.Millisecond)
				w.gossip()
			}
			lives.Wait()
			slow.Store(int64(100 * time.Millisecond))
			time.Sleep(30 * time.Second)
			n.mu.Lock()
			defer n.mu.Unlock()
			if len(n.bootstrapped) != 1 {
				t.Errorf("seed %d: %d of %d expected, bootstrapped by %v", seed, total, count, n.bootstrapped)
			}
		})
	}
}

// churnNet is a bootstrapNet whose nodes crash and restart.
type churnNet struct {
	*bootstrapNet
	chance sync.Mutex
	random *rand.Rand
	died   map[string]time.Time // guarded by mu
}

func (w *churnNet) below(n int) int {
	w.chance.Lock()
	defer w.chance.Unlock()
	return w.random.IntN(n)
}

func (w *churnNet) within(d time.Duration) time.Duration { return time.Duration(w.below(int(d))) }

// gossip updates some nodes' views of others. A crash is detected after four seconds.
func (w *churnNet) gossip() {
	w.mu.Lock()
	peers := slices.Collect(maps.Values(w.peers))
	w.mu.Unlock()
	for _, a := range peers {
		for _, b := range peers {
			if a == b || w.below(5) > 0 {
				continue
			}
			w.mu.Lock()
			dead, since := b.dead, time.Since(w.died[b.node])
			w.mu.Unlock()
			if !dead {
				w.meet(a, b, gossip.Alive)
			} else if since > 4*time.Second {
				w.meet(a, b, gossip.Failed)
			}
		}
	}
}

// live starts a node and may kill and restart it several times.
func (w *churnNet) live(id string, count int) {
	time.Sleep(w.within(3 * time.Second))
	i := w.start(id, expecting(count))
	for range w.below(4) {
		time.Sleep(w.within(6 * time.Second))
		w.kill(i)
		time.Sleep(w.within([]time.Duration{time.Second, 15 * time.Second}[w.below(2)]))
		i = w.start(id, expecting(count), func(next *bootstrapPeer) {
			w.mu.Lock()
			defer w.mu.Unlock()
			next.state, next.noted, next.bootstrapNode = i.state, i.noted, i.noted
			for _, other := range i.sees { // simulates that node's leader adding it
				next.wasMember = next.wasMember || other.Tags[gossip.TagClusterID] != ""
			}
		})
	}
}

func (w *churnNet) kill(i *bootstrapPeer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	i.dead, w.died[i.node] = true, time.Now()
	i.cancel()
}

// lose removes a node and its disk permanently. The others learn only that it is gone.
func (n *bootstrapNet) lose(i *bootstrapPeer) {
	n.mu.Lock()
	i.dead, i.state = true, false
	n.mu.Unlock()
	i.cancel()
	for _, other := range n.peers {
		if other != i {
			n.meet(other, i, gossip.Failed)
		}
	}
}

// Gossip eventually forgets dead members.
func TestClusterForgottenByGossipIsNotReplaced(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		voter := n.start("v", func(i *bootstrapPeer) { i.state = true })
		a, b := n.start("a", expecting(2)), n.start("b", expecting(2))
		n.allMeet()
		time.Sleep(time.Minute)
		n.lose(voter)
		n.mu.Lock()
		for _, i := range []*bootstrapPeer{a, b} {
			delete(i.sees, "v")
			close(i.changing)
			i.changing = make(chan struct{})
		}
		n.mu.Unlock()
		time.Sleep(time.Hour)
		n.expect()
		n.waits(a, "v bootstrapped or joined a cluster but is unreachable")
	})
}

// A forwarder has no state either, which is normal.
func TestForwarderIsNotReportedAsWaiting(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		var log strings.Builder
		bootstrapNode := n.start("a")
		synctest.Wait()
		b := n.start("b", joining, func(i *bootstrapPeer) { i.log = slog.New(slog.NewTextHandler(&log, nil)) })
		n.meet(b, bootstrapNode, gossip.Alive)
		synctest.Sleep(time.Hour)
		if log.Len() > 0 || b.why != "" {
			t.Errorf("wait reason is %q; log: %s", b.why, &log)
		}
		n.meet(b, bootstrapNode, gossip.Failed)
		synctest.Sleep(time.Minute)
		n.waits(b, "restart a with")
		if !strings.Contains(log.String(), "has not joined a cluster") {
			t.Errorf("logs %s", &log)
		}
	})
}

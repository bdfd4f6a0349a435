package replicate

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// A node announces a bootstrap before performing it, and its peers save the announcement to disk.

// The lost node may already have served clients.
func TestBootstrapNodeLostBeforeGossipIsNotReplaced(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		a, b := n.start("a", expecting(2)), n.start("b", expecting(2))
		n.start("c", expecting(2))
		n.allMeet()
		for range 1000 {
			if time.Sleep(time.Millisecond); n.hasBootstrapped() {
				break
			}
		}
		n.lose(a)
		time.Sleep(time.Hour)
		n.expect("a")
		n.waits(b, "a bootstrapped or joined a cluster but is unreachable")
	})
}

func (n *bootstrapNet) hasBootstrapped() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.bootstrapped) > 0
}

func TestNodeWithFullDiskLetsOthersBootstrap(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		full := true // guarded by n.mu
		a := n.start("a", expecting(2), func(i *bootstrapPeer) {
			found := i.createCluster
			i.createCluster = func(agreed func() string) (bool, string, error) {
				n.mu.Lock()
				full := full
				n.mu.Unlock()
				if full {
					agreed()
					return false, "", errors.New("the disk is full")
				}
				return found(agreed)
			}
		})
		b, c := n.start("b", expecting(2)), n.start("c", expecting(2))
		n.allMeet()
		time.Sleep(10 * time.Second)
		n.waits(a, "the disk is full")
		for _, other := range []*bootstrapPeer{b, c} { // gossip is cut off
			n.meet(other, a, gossip.Failed)
			n.meet(a, other, gossip.Failed)
		}
		time.Sleep(10 * time.Second)
		n.expect("b")
		n.mu.Lock()
		full = false
		n.mu.Unlock()
		time.Sleep(10 * time.Second)
		n.expect("b")
	})
}

// By then, the peers' disks are the only record of the bootstrap node.
func TestRestartedNodeRemembersBootstrapNode(t *testing.T) {
	withBootstrapNet(t, func(t *testing.T, n *bootstrapNet) {
		old := map[string]*bootstrapPeer{}
		for _, id := range []string{"a", "b", "c"} {
			old[id] = n.start(id, expecting(2))
		}
		n.allMeet()
		for !n.hasBootstrapped() {
			time.Sleep(time.Millisecond)
		}
		for _, i := range old {
			i.cancel()
		}
		n.mu.Lock()
		old["a"].dead = true
		n.mu.Unlock()
		again := func(id string) *bootstrapPeer {
			return n.start(id, expecting(2), func(i *bootstrapPeer) {
				i.state, i.noted, i.bootstrapNode = old[id].state, old[id].noted, old[id].noted
			})
		}
		b, c := again("b"), again("c")
		n.meet(b, c, gossip.Alive)
		n.meet(c, b, gossip.Alive)
		time.Sleep(time.Hour)
		n.expect("a")
		again("a")
		n.allMeet()
		time.Sleep(time.Minute)
		n.expect("a")
		if b.why+c.why != "" {
			t.Errorf("%q, %q", b.why, c.why)
		}
	})
}

// The node announces a new attempt while it is being queried about the previous one.
func TestRepeatedBootstrapAnnouncementIsKept(t *testing.T) {
	noted := "a"
	b := &bootstrapper{node: "b", expectedNodes: 2, bootstrapNode: "a", timing: defaultBootstrapTiming, members: func() []gossip.Member { return nil }}
	b.saveBootstrapNode = func(bootstrapNode string) error { noted = bootstrapNode; return nil }
	b.queryPeer = func(context.Context, string) (nodeInfo, error) { // this response predates the announcement
		if b.endorsement("a") != "a" {
			t.Error("it endorses another")
		}
		return nodeInfo{}, nil
	}
	b.checkBootstrapNode(t.Context())
	if b.bootstrapNode != "a" || noted != "a" {
		t.Errorf("endorsed node is %q, recorded bootstrap node is %q", b.bootstrapNode, noted)
	}
}

func TestPeersPersistBootstrapNode(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, func(i int, c *Config) { c.Cluster.BootstrapExpect = 3 })
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		bootstrapNode := min(f.all[0].n.ID(), f.all[1].n.ID(), f.all[2].n.ID())
		for _, s := range f.all {
			if s.n.ID() == bootstrapNode {
				continue
			}
			f.stopped(s, false)
			again := f.add(s.dir, nil)
			if got := again.n.membership.bootstrap.bootstrapNode; got != bootstrapNode {
				t.Errorf("%s saved the bootstrap node %q, want %q", s.n.ID(), got, bootstrapNode)
			}
		}
	})
}

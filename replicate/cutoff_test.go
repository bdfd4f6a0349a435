package replicate

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

const stableRaftTimeout = 2 * time.Second // so that a busy machine causes no election

// fakeUpstream is a node's view of the upstream cluster.
type fakeUpstream struct {
	down   atomic.Bool
	checks atomic.Int32 // calls of CheckReachable
	// refreshesLeft, if positive, is the number of calls of RequestRefresh until the node notices that an outage is over.
	refreshesLeft atomic.Int32
}

func (u *fakeUpstream) IsCutOff() bool { return u.down.Load() }

func (u *fakeUpstream) RequestRefresh() {
	if u.refreshesLeft.Add(-1) == 0 {
		u.down.Store(false)
	}
}

func (u *fakeUpstream) CheckReachable() bool {
	u.checks.Add(1)
	return !u.down.Load()
}

// newFleetWithUpstreams starts three voters. It returns them and their views, starting with the leader.
func newFleetWithUpstreams(t *testing.T) (f *fleet, nodes []*sidecar, views []*fakeUpstream) {
	f = newFleet(t, 3, func(_ int, c *Config) {
		views = append(views, new(fakeUpstream))
		c.Cluster.Upstream = views[len(views)-1]
		c.RaftTimeout = stableRaftTimeout
	})
	wait.For(f.T, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
	f.put("a", "1")
	nodes = slices.Clone(f.all)
	i := slices.Index(nodes, f.active())
	nodes[0], nodes[i], views[0], views[i] = nodes[i], nodes[0], views[i], views[0]
	return f, nodes, views
}

func TestLeaderThatIsCutOffTransfersLeadershipToAVoterThatIsNot(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f, nodes, views := newFleetWithUpstreams(t)
		views[1].down.Store(true)
		views[0].down.Store(true)
		wait.For(t, "the voter that reaches the upstream cluster", nodes[2].active)
		f.put("a", "2")
	})
}

func TestLeadershipIsNotTransferredWhenAllNodesAreCutOff(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f, nodes, views := newFleetWithUpstreams(t)
		for _, view := range slices.Backward(views) {
			view.down.Store(true)
		}
		wait.For(t, "several checks", func() bool { return views[1].checks.Load() >= 2 })
		views[0].refreshesLeft.Store(cutOffChecks - 1) // the leader is the last to notice the end
		views[1].down.Store(false)
		views[2].down.Store(false)
		r := nodes[0].n.runningReplica.Load()
		wait.For(t, "the end of the checks", func() bool { return !views[0].IsCutOff() && !r.fitnessCheckRunning.Load() })
		if f.put("a", "2"); f.active() != nodes[0] {
			t.Error("leadership was transferred")
		}
	})
}

func TestVoterWithAnotherUpstreamDoesNotReplaceALeaderThatIsCutOff(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, func(i int, c *Config) {
			c.Cluster.Upstream, c.Cluster.UpstreamSeeds = new(fakeUpstream), []string{"production:9092"}
			c.RaftTimeout = stableRaftTimeout
			if i == 2 {
				c.Cluster.UpstreamSeeds = []string{"staging:9092"}
			}
		})
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		first := f.all[0].n.membership // the check is the same whether or not it leads
		wait.For(t, "the voter with the same seeds", func() bool { return first.canReplaceCutOffLeader(f.all[1].n.id) })
		if first.canReplaceCutOffLeader(f.all[2].n.id) {
			t.Error("the staging sidecar could become active")
		}
	})
}

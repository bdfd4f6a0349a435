package replicate

import (
	"math"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

func TestLevelIsMinimumOfRunningNodesAndReplicas(t *testing.T) {
	for _, c := range []struct {
		what        string
		level, role string
		state       gossip.State
		replicaIn   string // where its replica is recorded
		want        int
	}{
		{"a newer one", "3", "", gossip.Alive, "raft", 2},
		{"an older one", "1", "", gossip.Alive, "raft", 1},
		{"one from before levels", "", "", gossip.Alive, "raft", 0},
		{"one that may get a copy", "1", "", gossip.Alive, "", 1},
		{"a client", "1", RoleClient, gossip.Alive, "", 1},
		{"one that is away with its copy", "1", "", gossip.Failed, "raft", 1},
		{"as a forwarder is told", "1", "", gossip.Failed, "status", 1},
		{"one that is away without", "1", "", gossip.Failed, "", 2},
	} {
		members := []gossip.Member{
			{ID: "other", State: c.state, Tags: map[string]string{gossip.TagLevel: c.level, gossip.TagRequestedRole: c.role}},
			{ID: "own", State: gossip.Alive, Tags: map[string]string{gossip.TagLevel: "2"}},
		}
		var servers []raft.Server
		var pushed []string
		switch c.replicaIn {
		case "raft":
			servers = []raft.Server{{ID: "own"}, {ID: "other"}}
		case "status":
			pushed = []string{"other"}
		}
		if got := lowestLevel(members, servers, pushed); got != c.want {
			t.Errorf("with %s the level is %d, want %d", c.what, got, c.want)
		}
	}
	if got := new(Node).Level(); got != math.MaxInt {
		t.Errorf("without peers the level is %d", got)
	}
}

func TestTheLevelRisesWhenTheLastOlderSidecarHasLeft(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, func(i int, c *Config) { c.Cluster.Level = 3 + min(i, 1) })
		all := func(level int) func() bool {
			return func() bool {
				return !slices.ContainsFunc(f.all, func(s *sidecar) bool { return !s.ended() && s.n.Level() != level })
			}
		}
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		wait.For(t, "level 3", all(3))
		f.add(t.TempDir(), func(_ int, c *Config) { c.Cluster.Level = 4 })
		f.stopped(f.all[0], true)
		wait.For(t, "level 4", all(4))
	})
}

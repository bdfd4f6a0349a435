package replicate

import (
	"math"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

func TestLevelIsMinimumOfNodesThatCanBecomeActive(t *testing.T) {
	for _, c := range []struct {
		what        string
		level, wish string
		state       gossipState
		copies      string // where its replica is recorded
		want        int
	}{
		{"a newer one", "3", "", gossipAlive, "raft", 2},
		{"an older one", "1", "", gossipAlive, "raft", 1},
		{"one from before levels", "", "", gossipAlive, "raft", 0},
		{"one that may get a copy", "1", "", gossipAlive, "", 1},
		{"a client", "1", RoleClient, gossipAlive, "", 2},
		{"one that is away with its copy", "1", "", gossipFailed, "raft", 1},
		{"as a forwarder is told", "1", "", gossipFailed, "status", 1},
		{"one that is away without", "1", "", gossipFailed, "", 2},
	} {
		m := &membership{gossip: new(gossip), status: new(statusService)}
		m.gossip.view.Store(&gossipView{members: []gossipMember{
			{ID: "other", State: c.state, Tags: map[string]string{tagLevel: c.level, tagRequestedRole: c.wish}},
			{ID: "own", State: gossipAlive, Tags: map[string]string{tagLevel: "2"}},
		}})
		switch c.copies {
		case "raft":
			m.configuration.Servers = []raft.Server{{ID: "own"}, {ID: "other"}}
		case "status":
			m.status.members.members = []string{"other"}
		}
		if got := (&Node{membership: m}).Level(); got != c.want {
			t.Errorf("with %s it is %d, want %d", c.what, got, c.want)
		}
	}
	if got := new(Node).Level(); got != math.MaxInt {
		t.Errorf("without peers it is %d", got)
	}
}

func TestTheLevelRisesWhenTheLastOlderSidecarHasLeft(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3, func(i int, c *Config) { c.Cluster.Level = min(i, 1) })
	all := func(level int) func() bool {
		return func() bool {
			return !slices.ContainsFunc(f.all, func(s *sidecar) bool { return !s.ended() && s.n.Level() != level })
		}
	}
	f.await("three voters", func() bool { return f.roles()[RoleVoter] == 3 })
	f.await("level 0", all(0))
	f.add(t.TempDir(), func(_ int, c *Config) { c.Cluster.Level = 1 })
	f.stopped(f.all[0], true)
	f.await("level 1", all(1))
}

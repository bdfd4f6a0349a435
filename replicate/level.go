package replicate

import (
	"math"
	"slices"
	"strconv"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// Level returns the lowest ClusterConfig.Level among the running sidecars, and the replicas that are down.
// A standalone node returns math.MaxInt.
func (n *Node) Level() int {
	m := n.membership
	if m == nil {
		return math.MaxInt
	}
	m.mu.Lock()
	servers := m.configuration.Servers
	m.mu.Unlock()
	_, _, pushed, _ := m.status.configuration()
	return lowestLevel(m.gossip.Members(), servers, pushed)
}

// levelOf returns a member's level, which is 0 for versions without the tag.
func levelOf(g gossip.Member) int {
	level, _ := strconv.Atoi(g.Tags[gossip.TagLevel])
	return level
}

// lowestLevel implements Level. servers is the local raft configuration, and pushed is the one pushed by the leader.
func lowestLevel(members []gossip.Member, servers []raft.Server, pushed []string) int {
	hasReplica := func(id string) bool {
		if len(servers) == 0 {
			return slices.Contains(pushed, id)
		}
		return slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.ID) == id })
	}

	level := math.MaxInt
	for _, g := range members {
		if g.Alive() || hasReplica(g.ID) {
			level = min(level, levelOf(g))
		}
	}
	return level
}

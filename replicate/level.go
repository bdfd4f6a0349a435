package replicate

import (
	"math"
	"slices"
	"strconv"

	"github.com/hashicorp/raft"
)

// Level returns the lowest ClusterConfig.Level among the sidecars that could become active: running sidecars that may
// hold a replica, and replicas that are down. A standalone node returns math.MaxInt.
func (n *Node) Level() int {
	level, m := math.MaxInt, n.membership
	if m == nil {
		return level
	}
	m.mu.Lock()
	servers := m.configuration.Servers
	m.mu.Unlock()
	_, _, pushed, _ := m.status.configuration()
	for _, g := range m.gossip.members() {
		hasReplica := slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.ID) == g.ID }) || len(servers) == 0 && slices.Contains(pushed, g.ID)
		if g.Tags[tagRequestedRole] != RoleClient && (g.alive() || hasReplica) {
			own, _ := strconv.Atoi(g.Tags[tagLevel]) // 0 for versions without the tag
			level = min(level, own)
		}
	}
	return level
}

package replicate

import (
	"math"
	"slices"
	"strconv"

	"github.com/hashicorp/raft"
)

// Level is the lowest ClusterConfig.Level of the sidecars that can become active: those that run and may keep a copy, and those
// with a copy that are away. A node without peers has the highest.
func (n *Node) Level() int {
	level, m := math.MaxInt, n.membership
	if m == nil {
		return level
	}
	m.mu.Lock()
	servers := m.configuration.Servers
	m.mu.Unlock()
	_, _, told, _ := m.status.configuration()
	for _, g := range m.gossip.members() {
		hasCopy := slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.ID) == g.ID }) || len(servers) == 0 && slices.Contains(told, g.ID)
		if g.Tags[tagRequestedRole] != WishClient && (g.alive() || hasCopy) {
			own, _ := strconv.Atoi(g.Tags[tagLevel]) // versions without the tag have 0
			level = min(level, own)
		}
	}
	return level
}

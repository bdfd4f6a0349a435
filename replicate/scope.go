package replicate

import (
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"uuid"
)

// A cluster is known upstream by its scope and its ID. Its members may be configured with different scopes, for example
// after the CA of a Kubernetes cluster was rotated. Each member therefore adopts and republishes the scope of the oldest
// one, so the scope outlives the members that were configured with it.

// adoptIdentity updates the scope and the gossiped cluster ID from the member list.
func (m *membership) adoptIdentity(members []gossip.Member) {
	var oldest gossip.Member
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, other := range members {
		if !other.Alive() {
			continue
		}
		if id := other.Tags[gossip.TagClusterID]; id != "" {
			m.gossipedID = id
		}
		if other.Tags[gossip.TagScope] != "" && (oldest.ID == "" || other.Started() < oldest.Started()) {
			oldest = other
		}
	}
	if oldest.ID != "" && oldest.ID != string(m.node.id) && oldest.Tags[gossip.TagScope] != m.scope {
		m.scope = oldest.Tags[gossip.TagScope]
		m.tagsChanged()
	}
}

// isOtherNamespace reports whether gossip has rejected a node for its namespace. An older version does not reject us in
// turn, and so tries to add this node to its cluster.
func (m *membership) isOtherNamespace(node string) bool {
	<-m.opened
	return m.gossip != nil && m.gossip.IsOtherNamespace(node)
}

// Scope returns the ClusterConfig.Scope on which the members agree. It is "" for a standalone node.
func (n *Node) Scope() string {
	m := n.membership
	if m == nil {
		return ""
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.scope
}

// KnownClusterID returns the ID of this node's cluster, or "" if it is unknown. Unlike NodeStatus.ClusterID, it is also
// set on a node that has never had a replica.
func (n *Node) KnownClusterID() string {
	m := n.membership
	if m == nil {
		return ""
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.clusterID != uuid.Nil() {
		return m.clusterID.String()
	}
	return m.gossipedID
}

// JoinPeer makes one attempt, in the background, to join the sidecar at a gossip address.
func (n *Node) JoinPeer(address string) {
	m := n.membership
	m.workers.Go(func() {
		if err := m.gossip.Join(address); err != nil {
			n.log.Debug("failed to join the sidecar that the arbiter chose", "gossip", address, "err", err)
		}
	})
}

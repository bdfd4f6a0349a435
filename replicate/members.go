package replicate

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/google/uuid"
)

// Roles of a sidecar in its cluster.
const (
	RoleVoter     = "voter"     // its vote counts, and its copy is one of the majority that commits need
	RoleStandby   = "standby"   // has a copy, and can replace a voter
	RoleForwarder = "forwarder" // has no copy
)

// Wishes of a sidecar. Without one it becomes what the leader needs.
const (
	WishClient = "client" // always a forwarder: it needs no disk, runs no raft, and founds no cluster
	WishAnchor = "anchor" // a voter: others only stand in while there are too few anchors
)

// MemberInfo is one sidecar of the cluster, as another sees it.
type MemberInfo struct {
	ID     string // node id
	State  string // gossip's view: alive, leaving, left, failed; "" when gossip does not know it
	Role   string // RoleVoter, RoleStandby, RoleForwarder; "" if unknown
	Wish   string // WishClient, WishAnchor or ""
	Active bool   // its coordinator answers, and it is heard
	// Tracked says that the next three hold: only the active sidecar has them, of voters and standbys. See TrackedMembers.
	Tracked     bool
	Lag         uint64        // entries that it lacks
	InSync      bool          // commits wait for it
	LastContact time.Duration // since it last answered the active sidecar; negative: never in its term
	// Reported by itself; "" where gossip has not told it yet.
	Zone, Machine, Version, GossipAddr, PeerAddr string
	Upstream                                     string // see upstreamOf
}

// NodeStatus is a node's report on itself and its cluster.
type NodeStatus struct {
	ClusterID            string // UUID; "" until known
	Role                 string // RoleVoter, RoleStandby, RoleForwarder
	Term                 uint64 // of the known activation
	Active               string // node id of the active sidecar; "" if unknown
	GossipAddr, PeerAddr string // bound; "" without peers
	// Waiting says why a node belongs to no cluster yet; "" for a member.
	Waiting string
}

// Active returns the active node as far as known, perhaps this one, and its term; node is "" if unknown. changed is closed
// at the next change. A node that is alone never has one.
func (n *Node) Active() (term uint64, node string, changed <-chan struct{}) {
	if n.membership == nil {
		return 0, "", nil
	}
	return n.membership.status.active()
}

// Announce tells the other sidecars that this one's coordinator answers in term, or no longer does.
func (n *Node) Announce(active bool, term uint64) {
	if n.membership != nil {
		n.membership.status.publish(active, term)
	}
}

// Dial connects to another sidecar for forwarded requests, unless that one replicates for another upstream: its offsets mean
// other records. If this becomes known later, the connection is closed.
func (n *Node) Dial(ctx context.Context, node string) (net.Conn, error) {
	m := n.membership
	if m == nil {
		return nil, errUnknownNode
	}
	conn, _, err := m.port.dial(ctx, node, peerForward)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.forward = forwardConn{conn, node}
	m.mu.Unlock()
	if m.closeMismatchedForward() {
		return nil, errOtherUpstream
	}
	return conn, nil
}

// Leave has this node taken out of raft's configuration before it exits: it hands over its leadership, and its vote if
// another can take it. It continues to forward. Alone, or when all leave at once, there is nothing to do.
func (n *Node) Leave(ctx context.Context) error {
	if n.membership == nil {
		return nil
	}
	return n.membership.leave(ctx)
}

// GossipAddr is where others find this node, "" without peers.
func (n *Node) GossipAddr() string {
	if n.membership == nil {
		return ""
	}
	return n.membership.gossip.addr()
}

// PeerAddr is the peer port's address for others, "" without peers.
func (n *Node) PeerAddr() string {
	if n.membership == nil {
		return ""
	}
	return n.membership.peerAddr()
}

// Status says what this node is.
func (n *Node) Status() NodeStatus {
	m := n.membership
	if m == nil {
		s := NodeStatus{Role: RoleVoter}
		if r := n.running.Load(); r != nil {
			if term, leading := r.leadership(); leading {
				s.Term, s.Active = term, string(n.id)
			}
		}
		return s
	}
	s := NodeStatus{GossipAddr: n.GossipAddr(), PeerAddr: n.PeerAddr()}
	s.Term, s.Active, _ = n.Active()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.clusterID != (uuid.UUID{}) {
		s.ClusterID = m.clusterID.String()
	}
	s.Role = m.roleLocked()
	if s.Role == RoleForwarder {
		s.Waiting = m.waitReason
	}
	return s
}

// queryActiveTimeout limits how long TrackedMembers waits for the active sidecar.
const queryActiveTimeout = time.Second

// TrackedMembers are Members with what only the active sidecar knows: if that is another, it is asked. If it does not answer
// within a second, the result is that of Members.
func (n *Node) TrackedMembers() []MemberInfo {
	members := n.Members()
	_, active, _ := n.Active()
	if active == "" || active == n.ID() {
		return members
	}
	ctx, cancel := context.WithTimeout(n.membership.ctx, queryActiveTimeout)
	defer cancel()
	if f, err := n.membership.status.query(ctx, active); err == nil {
		addReplicaInfo(members, f.Replicas)
	}
	return members
}

// Members are the sidecars of the cluster, by id: those that gossip knows and those of raft's configuration.
func (n *Node) Members() []MemberInfo {
	m := n.membership
	if m == nil {
		s := n.Status()
		return []MemberInfo{{ID: n.ID(), State: gossipAlive.String(), Role: s.Role, Active: s.Active != "", Tracked: true, InSync: true}}
	}
	_, active, _ := n.Active()
	if !n.Led() { // Active keeps the last one until there is another
		active = ""
	}
	m.mu.Lock()
	configuration := m.configuration
	m.mu.Unlock()
	// A forwarder has the members from the leader; tags of the dead are from their lifetime.
	_, _, told, _ := m.status.configuration()
	infos, own := map[string]*MemberInfo{}, m.tags()
	for _, g := range m.gossip.members() {
		infos[g.ID] = &MemberInfo{
			ID: g.ID, State: g.State.String(), Role: g.Tags[tagRole], Wish: g.Tags[tagRequestedRole], Zone: g.Tags[tagZone], Machine: g.Tags[tagMachine],
			Version: g.Tags[tagVersion], GossipAddr: g.GossipAddr, PeerAddr: g.PeerAddr, Upstream: upstreamOf(g.Tags, own),
		}
		if len(configuration.Servers) > 0 || len(told) > 0 && !slices.Contains(told, g.ID) { // newer than tags
			infos[g.ID].Role = RoleForwarder
		}
	}
	for _, s := range configuration.Servers {
		if infos[string(s.ID)] == nil {
			infos[string(s.ID)] = &MemberInfo{ID: string(s.ID)}
		}
		infos[string(s.ID)].Role = roleIn(configuration, s.ID)
	}
	all := make([]MemberInfo, 0, len(infos))
	for _, id := range slices.Sorted(maps.Keys(infos)) {
		infos[id].Active = id == active
		all = append(all, *infos[id])
	}
	addReplicaInfo(all, m.replicas())
	return all
}

// addReplicaInfo adds what the leader knows.
func addReplicaInfo(members []MemberInfo, replicas []replicaStatus) {
	for _, r := range replicas {
		if i := slices.IndexFunc(members, func(m MemberInfo) bool { return m.ID == r.Node }); i >= 0 {
			m := &members[i]
			m.Tracked, m.Lag, m.InSync, m.LastContact = true, r.Lag, r.InSync, time.Duration(r.Contact)*time.Millisecond
		}
	}
}

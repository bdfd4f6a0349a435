package replicate

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

// Roles of a sidecar in its cluster.
const (
	RoleVoter     = "voter"     // votes, and counts toward the commit quorum
	RoleStandby   = "standby"   // has a replica, and can replace a voter
	RoleForwarder = "forwarder" // has no replica
)

// Roles that a sidecar can request with --role. By default the leader assigns whichever role is needed.
const (
	RoleClient = "client" // always a forwarder: needs no disk, runs no raft and never bootstraps
	RoleAnchor = "anchor" // preferred as a voter: other nodes vote only while there are too few anchors
)

// MemberInfo describes one sidecar in the cluster, as seen by this node.
type MemberInfo struct {
	ID            string // node id
	State         string // alive, leaving, left or failed; "" if unknown to gossip
	Role          string // RoleVoter, RoleStandby, RoleForwarder; "" if unknown
	RequestedRole string // the value of --role; "" for auto
	Active        bool   // it runs the coordinator and is reachable
	// Tracked reports whether Lag, InSync and LastContact are set. Only the active sidecar knows them, and only for
	// voters and standbys. See TrackedMembers.
	Tracked     bool
	Lag         uint64        // number of entries behind the leader
	InSync      bool          // commits wait for it
	LastContact time.Duration // time since its last response to the active sidecar; negative if none in this term
	// These come from the member's gossip, and are "" until it has arrived.
	Zone, Machine, Version, GossipAddr, PeerAddr string
	Upstream                                     string    // see upstreamOf
	Pod                                          string    // "" outside Kubernetes
	OtherSeeds                                   bool      // its --upstream is not known to be the same as ours
	ClientACLs                                   bool      // it runs with --client-acls upstream
	Started                                      time.Time // of its process, by its own clock
}

// NodeStatus describes this node and its view of the cluster.
type NodeStatus struct {
	ClusterID            string // UUID; "" until known
	Role                 string // RoleVoter, RoleStandby, RoleForwarder
	Term                 uint64 // term of the latest known activation
	Active               string // node id of the active sidecar; "" if unknown
	GossipAddr, PeerAddr string // "" on a standalone node
	// Waiting is the reason why the node has not joined a cluster yet, or "" if it has.
	Waiting string
}

// Active returns the last known active node, which may be this one, and its term. node is "" if unknown. changed is
// closed when either changes. A standalone node always returns zero values.
func (n *Node) Active() (term uint64, node string, changed <-chan struct{}) {
	if n.membership == nil {
		return 0, "", nil
	}
	return n.membership.status.active()
}

// Announce notifies the other sidecars that the local coordinator has become active or inactive in term.
func (n *Node) Announce(active bool, term uint64) {
	if n.membership != nil {
		n.membership.status.publishActive(active, term)
	}
}

var errOtherUpstream = errors.New("peer is connected to a different upstream cluster")

// Dial opens a connection for forwarding requests to another sidecar. It fails if that sidecar uses a different
// upstream cluster, because its offsets refer to other records. If the mismatch is discovered later, the connection is
// closed.
func (n *Node) Dial(ctx context.Context, node string) (net.Conn, error) {
	m := n.membership
	if m == nil {
		return nil, peer.ErrUnknownNode
	}
	conn, _, err := m.port.Dial(ctx, node, peer.KindForward)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.lastForward = forwardConn{conn, node}
	m.mu.Unlock()
	if m.closeMismatchedForward() {
		return nil, errOtherUpstream
	}
	return conn, nil
}

// Leave removes this node from the raft configuration before it exits, transferring its leadership and, if possible,
// its vote. The node keeps forwarding requests. If no other node is staying, Leave returns without changing the
// configuration. A node that gossip has declared failed counts as staying until it has been silent for a few seconds.
func (n *Node) Leave(ctx context.Context) error {
	if n.membership == nil {
		return nil
	}
	return n.membership.leaver().leave(ctx)
}

// GossipAddr returns the advertised gossip address, or "" on a standalone node.
func (n *Node) GossipAddr() string {
	if n.membership == nil {
		return ""
	}
	return n.membership.gossip.Addr()
}

type (
	// JoinResult is the result of an attempt to reach the --join addresses.
	JoinResult = gossip.JoinResult
	// JoinOutcome classifies such an attempt.
	JoinOutcome = gossip.JoinOutcome
)

// Outcomes of an attempt to join. Package gossip describes them.
const (
	JoinPending        = gossip.Pending
	JoinSucceeded      = gossip.Joined
	JoinUnresolved     = gossip.Unresolved
	JoinRefused        = gossip.Refused
	JoinNoResponse     = gossip.NoResponse
	JoinRejected       = gossip.Rejected
	JoinOtherNamespace = gossip.OtherNamespace
)

// LastJoin returns the result of the last attempt to reach the --join addresses.
func (n *Node) LastJoin() JoinResult {
	if n.membership == nil {
		return JoinResult{Outcome: JoinSucceeded}
	}
	return n.membership.gossip.LastJoin()
}

// PeerAddr returns the advertised address of the peer port, or "" on a standalone node.
func (n *Node) PeerAddr() string {
	if n.membership == nil {
		return ""
	}
	return n.membership.peerAddr()
}

// Status returns the node's role and its view of the cluster.
func (n *Node) Status() NodeStatus {
	m := n.membership
	if m == nil {
		s := NodeStatus{Role: RoleVoter}
		if r := n.runningReplica.Load(); r != nil {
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
	if m.clusterID != uuid.Nil() {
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

// TrackedMembers is like Members, but also fetches replication progress from the active sidecar. If that does not
// respond within a second, the result is the same as that of Members.
func (n *Node) TrackedMembers() []MemberInfo {
	members := n.Members()
	_, active, _ := n.Active()
	if active == "" || active == n.ID() {
		return members
	}
	ctx, cancel := context.WithTimeout(n.membership.ctx, queryActiveTimeout)
	defer cancel()
	if info, err := n.membership.status.query(ctx, active); err == nil {
		addReplicaInfo(members, info.Replicas)
	}
	return members
}

// Members returns all sidecars known to gossip or in the raft configuration, ordered by ID.
func (n *Node) Members() []MemberInfo {
	m := n.membership
	if m == nil {
		s := n.Status()
		return []MemberInfo{{
			ID:      n.ID(),
			State:   gossip.Alive.String(),
			Role:    s.Role,
			Active:  s.Active != "",
			Tracked: true,
			InSync:  true,
		}}
	}

	_, active, _ := n.Active()
	if !n.HasActive() { // Active keeps returning the last active node until there is a new one
		active = ""
	}

	m.mu.Lock()
	configuration := m.configuration
	m.mu.Unlock()
	// A forwarder relies on the configuration pushed by the leader, because the tags of dead members are stale.
	_, _, pushed, _ := m.status.configuration()

	infos := map[string]*MemberInfo{}
	ownTags := m.tags()
	ownSeeds := m.config.seedsHash()
	for _, g := range m.gossip.Members() {
		infos[g.ID] = &MemberInfo{
			ID:            g.ID,
			State:         g.State.String(),
			Role:          g.Tags[gossip.TagRole],
			RequestedRole: g.Tags[gossip.TagRequestedRole],
			Zone:          g.Tags[gossip.TagZone],
			Machine:       g.Tags[gossip.TagMachine],
			Version:       g.Tags[gossip.TagVersion],
			GossipAddr:    g.GossipAddr,
			PeerAddr:      g.PeerAddr,
			Upstream:      upstreamOf(g.Tags, ownTags),
			Started:       time.UnixMicro(g.Started()),
			Pod:           g.Tags[gossip.TagPod],
			OtherSeeds:    g.Tags[gossip.TagSeeds] != ownSeeds,
			ClientACLs:    g.Tags[gossip.TagClientACLs] == "1",
		}
		// The configuration is more recent than the tags. The next loop sets the roles of the nodes that are in it.
		missingFromPushed := len(pushed) > 0 && !slices.Contains(pushed, g.ID)
		if len(configuration.Servers) > 0 || missingFromPushed {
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

// RevisionOf returns the --revision of a peer, or false if gossip has not reported that peer.
func (n *Node) RevisionOf(node string) (revision string, isKnown bool) {
	if n.membership == nil {
		return "", false
	}
	member, isKnown := n.membership.gossip.Member(node)
	return member.Tags[gossip.TagRevision], isKnown
}

// PodOf returns the name of a peer's pod, or "" if that is unknown.
func (n *Node) PodOf(node string) string {
	if n.membership == nil {
		return ""
	}
	member, _ := n.membership.gossip.Member(node)
	return member.Tags[gossip.TagPod]
}

// addReplicaInfo merges the leader's replication progress into members.
func addReplicaInfo(members []MemberInfo, replicas []replicaStatus) {
	for _, r := range replicas {
		if i := slices.IndexFunc(members, func(m MemberInfo) bool { return m.ID == r.Node }); i >= 0 {
			m := &members[i]
			m.Tracked = true
			m.Lag = r.Lag
			m.InSync = r.InSync
			m.LastContact = time.Duration(r.Contact) * time.Millisecond
		}
	}
}

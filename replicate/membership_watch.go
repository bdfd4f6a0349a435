package replicate

import (
	"context"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"time"
	"uuid"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

// This file keeps a node's view of the cluster up to date and publishes its own state. It uses gossip, and the status
// streams where gossip is too slow.

// followGossip maintains status streams to all voters. A node counts as a voter if its gossip tags or our configuration
// say so, or if it is in the latest configuration pushed by a leader. Gossip alone can take 30 seconds (the next
// push/pull) to deliver a change, during which we would miss a new voter becoming active.
func (m *membership) followGossip() {
	for {
		changed := m.gossip.Changed()
		if err := m.outdatedClusterError(m.gossip.Members()); err != nil {
			go m.node.fatal(err) // it waits for this goroutine
			return
		}

		_, _, pushed, pushedChanged := m.status.configuration()
		m.mu.Lock()
		configuration := m.configuration
		m.mu.Unlock()

		var voters []string
		r := m.node.runningReplica.Load()
		for _, other := range m.gossip.Members() {
			if other.State == gossip.Leaving && r != nil {
				r.transport.insync.removeLeaving(raft.ServerID(other.ID), time.Now())
			}
			if other.ID == string(m.node.id) || !other.Alive() {
				continue
			}
			voterByTag := other.Tags[gossip.TagRole] == RoleVoter
			voterByConfiguration := roleIn(configuration, raft.ServerID(other.ID)) == RoleVoter
			if voterByTag || voterByConfiguration || slices.Contains(pushed, other.ID) {
				voters = append(voters, other.ID)
			}
		}
		m.status.setVoters(voters)
		m.adoptIdentity(m.gossip.Members())
		m.closeMismatchedForward()

		select {
		case <-changed:
		case <-pushedChanged:
		case <-m.reconfigured:
		case <-m.ctx.Done():
			return
		}
	}
}

// followConfiguration stops the replica when a leader pushes a configuration without this node. The configuration must
// be newer than the last local one that includes the node. If none ever did and the grace period has expired, any
// configuration counts: the leader that was adding the node did not finish.
//
// If the node has been added again in the meantime, the leader's next connection restarts the replica. A late raft
// connection after a removal restarts it too. No new configuration arrives in that case, so the end of the grace period
// triggers another check.
func (m *membership) followConfiguration() {
	var pastGrace *replica
	for {
		_, index, ids, changed := m.status.configuration()
		excluded := len(ids) > 0 && !slices.Contains(ids, string(m.node.id))
		if r := m.node.runningReplica.Load(); r != nil && excluded {
			memberIndex := m.lastIndexAsMember()
			wasRemoved := memberIndex > 0 && index > memberIndex
			wasNeverAdded := memberIndex == 0 && r == pastGrace
			if wasRemoved || wasNeverAdded {
				m.stopReplica(r)
			}
		}

		select {
		case <-changed:
		case pastGrace = <-m.graceExpired:
		case <-m.ctx.Done():
			return
		}
	}
}

// lastIndexAsMember returns the index of the latest local configuration, committed or not, that includes this node, or
// 0 if there is none. A replica that has just started replays old configurations, including some without it. Raft
// itself does not expose the index.
func (m *membership) lastIndexAsMember() uint64 {
	newest, index, err := m.node.store.Membership()
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil && roleIn(newest, m.node.id) != "" {
		return max(m.memberIndex, index)
	}
	return m.memberIndex
}

// onConfiguration is called on the fsm goroutine for each committed configuration. A configuration without this node is
// no reason to stop: a node that was added again replays old ones while it catches up.
func (m *membership) onConfiguration(index uint64, c raft.Configuration) {
	m.mu.Lock()
	m.configuration, m.configIndex = c, index
	if roleIn(c, m.node.id) != "" {
		m.memberIndex = index
	}
	m.mu.Unlock()
	select {
	case m.reconfigured <- struct{}{}:
	default:
	}
	m.tagsChanged()
	if r := m.node.runningReplica.Load(); r != nil {
		if term, leading := r.leadership(); leading {
			m.pushConfiguration(term)
		}
	}
}

// committedConfiguration returns the latest committed configuration and its index.
func (m *membership) committedConfiguration() (index uint64, c raft.Configuration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.configIndex, m.configuration
}

// roleIn returns the role of id in c, or "" if it is not a member.
func roleIn(c raft.Configuration, id raft.ServerID) string {
	for _, s := range c.Servers {
		switch {
		case s.ID != id:
		case s.Suffrage == raft.Voter:
			return RoleVoter
		default:
			return RoleStandby
		}
	}
	return ""
}

// memberMatches reports whether gossip knows node and its entry satisfies the predicate.
func (m *membership) memberMatches(node string, matches func(gossip.Member) bool) bool {
	return slices.ContainsFunc(m.gossip.Members(), func(other gossip.Member) bool {
		return other.ID == node && matches(other)
	})
}

// alive reports whether gossip considers node to be running.
func (m *membership) alive(node string) bool { return m.memberMatches(node, gossip.Member.Alive) }

// hasMemberAt reports whether gossip knows another member whose peer port is on host.
func (m *membership) hasMemberAt(host string) bool {
	<-m.opened
	return m.gossip != nil && slices.ContainsFunc(m.gossip.Members(), func(other gossip.Member) bool {
		theirs, _, _ := net.SplitHostPort(other.PeerAddr)
		return other.ID != m.node.ID() && theirs == host
	})
}

// isStaying reports whether node is running and has not announced that it is leaving.
func (m *membership) isStaying(node string) bool {
	return m.memberMatches(node, func(other gossip.Member) bool { return other.State == gossip.Alive })
}

// leaderGone reports whether node is certainly no longer the leader: either it is down, or it has restarted and does
// not name itself as leader.
func (m *membership) leaderGone(node string) bool {
	if m.port.IsDown(node) {
		return true
	}
	ctx, cancel := context.WithTimeout(m.ctx, peer.ProbeTimeout)
	defer cancel()
	info, err := m.status.query(ctx, node)
	return err == nil && info.Leader != node
}

// verifyPeer returns an error unless node responds on its peer port and belongs to this cluster or to none yet.
func (m *membership) verifyPeer(ctx context.Context, node string) error {
	info, err := m.status.query(ctx, node)
	if own := uuid.UUID(m.identity().ClusterID); err == nil && info.ClusterID != own && info.ClusterID != uuid.Nil() {
		return errOtherCluster
	}
	return err
}

// peerHasSpace reports whether node has free disk space. It returns false if the node does not respond.
func (m *membership) peerHasSpace(node string) bool {
	ctx, cancel := context.WithTimeout(m.ctx, verifyTimeout)
	defer cancel()
	info, err := m.status.query(ctx, node)
	return err == nil && info.HasSpace
}

// progress returns the replication progress of the other servers. It is meaningful only on the leader.
func (m *membership) progress() map[string]peerProgress {
	r := m.node.runningReplica.Load()
	if r == nil {
		return nil
	}
	_, infos := r.transport.insync.replicaInfos()
	progress := make(map[string]peerProgress, len(infos))
	for _, i := range infos {
		progress[string(i.ID)] = peerProgress{match: i.Match, lastContact: i.Contact, steadyFor: i.Steady}
	}
	return progress
}

// pushConfiguration sends the configuration to all sidecars, because a removed node no longer receives it through raft.
func (m *membership) pushConfiguration(term uint64) {
	m.mu.Lock()
	index, ids := m.configIndex, make([]string, 0, len(m.configuration.Servers))
	for _, s := range m.configuration.Servers {
		ids = append(ids, string(s.ID))
	}
	m.mu.Unlock()
	m.status.pushConfiguration(term, index, ids)
}

// tagsChanged wakes publishTagsLoop.
func (m *membership) tagsChanged() {
	select {
	case m.tagsStale <- struct{}{}:
	default:
	}
}

const (
	// upstreamPrefixLen is how much of the upstream cluster ID is gossiped, since space for tags is tight.
	// Redpanda's IDs all start with "redpanda.", so a hash of the whole ID is sent too.
	upstreamPrefixLen = 12
	// initializingPrefix is that of "redpanda.initializing", the id of a new Redpanda cluster until it has chosen one.
	initializingPrefix = "redpanda.ini"
)

// upstreamTags returns the values of gossip.TagUpstream and gossip.TagUpstreamHash for a cluster id.
func upstreamTags(id string) (prefix, hash string) {
	prefix = id[:min(len(id), upstreamPrefixLen)]
	if prefix == "" || prefix == initializingPrefix {
		return "", ""
	}
	return prefix, fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(id)))
}

// upstreamOf returns a name for a member's upstream, or "" if it is unknown. The name equals our own unless the member
// is known to have another upstream. It is the prefix of the id, followed by the hash if only that differs.
func upstreamOf(tags, own map[string]string) string {
	prefix, hash := tags[gossip.TagUpstream], tags[gossip.TagUpstreamHash]
	if prefix == own[gossip.TagUpstream] && hash != own[gossip.TagUpstreamHash] {
		return prefix + "#" + hash
	}
	return prefix
}

// SetUpstreamID publishes the ID of this sidecar's upstream cluster. All sidecars in a cluster should have the same
// one.
func (n *Node) SetUpstreamID(upstream string) {
	m := n.membership
	if m == nil {
		return
	}
	m.mu.Lock()
	changed := m.upstreamID != upstream
	m.upstreamID = upstream
	m.mu.Unlock()
	if changed {
		m.tagsChanged()
	}
}

// forwardConn is a connection that forwards our clients' requests to another sidecar.
type forwardConn struct {
	conn net.Conn
	to   string
}

// closeMismatchedForward closes the forwarding connection if the peer is known to use a different upstream cluster, and
// reports whether it did.
func (m *membership) closeMismatchedForward() bool {
	m.mu.Lock()
	forward := m.lastForward
	m.mu.Unlock()
	own := m.tags()
	differs := func(other gossip.Member) bool {
		theirs := upstreamOf(other.Tags, own)
		return theirs != "" && theirs != own[gossip.TagUpstream]
	}
	if own[gossip.TagUpstream] == "" || forward.conn == nil || !m.memberMatches(forward.to, differs) {
		return false
	}
	_ = forward.conn.Close()
	return true
}

// publishTagsLoop gossips the tags whenever they change. It has its own goroutine because serf blocks until another
// member has received them.
func (m *membership) publishTagsLoop() {
	for {
		select {
		case <-m.tagsStale:
		case <-m.ctx.Done():
			return
		}
		if err := m.gossip.SetTags(m.tags()); err != nil && m.ctx.Err() == nil {
			m.node.log.Debug("failed to publish gossip tags", "err", err)
		}
	}
}

// tags returns this node's dynamic gossip tags.
func (m *membership) tags() map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	tags := map[string]string{gossip.TagRole: m.roleLocked(), gossip.TagScope: m.scope}
	if m.clusterID != uuid.Nil() {
		tags[gossip.TagClusterID] = m.clusterID.String()
	}
	tags[gossip.TagUpstream], tags[gossip.TagUpstreamHash] = upstreamTags(m.upstreamID)
	if m.leaving {
		tags[gossip.TagLeaving] = "1"
	}
	return tags
}

// roleLocked returns this node's role in the latest committed configuration. The caller must hold mu.
func (m *membership) roleLocked() string {
	if m.node.runningReplica.Load() == nil {
		return RoleForwarder
	}
	if role := roleIn(m.configuration, m.node.id); role != "" {
		return role
	}
	return RoleForwarder
}

// info returns this node's response to a query from asker.
func (m *membership) info(asker peer.Identity) nodeInfo {
	<-m.opened
	m.mu.Lock()
	info := nodeInfo{
		ClusterID: m.clusterID,
		Role:      m.roleLocked(),
		Expect:    m.config.BootstrapExpect,
		Version:   m.config.Version,
	}
	m.mu.Unlock()
	fresh, err := m.node.store.Fresh()
	info.HasState = err != nil || !fresh
	info.HasSpace = m.node.store.HasHeadroom()
	info.Replicas = m.replicas()
	if r := m.node.runningReplica.Load(); r != nil {
		info.Term = r.raft.CurrentTerm()
		info.LastIndex, info.LastTerm = lastEntry(r.raft)
		_, id := r.raft.LeaderWithID()
		info.Leader = string(id)
		info.ReachesUpstream = m.config.Upstream != nil && asker.Node == info.Leader && m.config.Upstream.CheckReachable()
	} else if !info.HasState && m.bootstrap != nil {
		bootstrapNode := ""
		if asker.ClusterID != uuid.Nil() {
			bootstrapNode = asker.Node
		}
		info.Leader = m.bootstrap.endorsement(bootstrapNode)
	}
	return info
}

// replicas returns the status of every replica, or nil if this node is not the leader.
func (m *membership) replicas() []replicaStatus {
	r := m.node.runningReplica.Load()
	if r == nil {
		return nil
	}
	if _, leading := r.leadership(); !leading {
		return nil
	}
	replicas := []replicaStatus{{Node: string(m.node.id), InSync: true}}
	last, infos := r.transport.insync.replicaInfos()
	for _, i := range infos {
		contact := int64(-1)
		if !i.Contact.IsZero() {
			contact = time.Since(i.Contact).Milliseconds()
		}
		replicas = append(replicas, replicaStatus{
			Node: string(i.ID), Lag: i.lag(last), InSync: i.InSync, Contact: contact,
		})
	}
	return replicas
}

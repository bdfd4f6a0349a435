package replicate

import (
	"context"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
)

// This file is what a node learns of the others, and tells them about itself: through gossip, and through the status streams
// where gossip is too slow.

// followGossip keeps status streams to all voters: by their own word in gossip, by our configuration, and by the newest that
// a leader has sent. Gossip alone may need half a minute, until the next full exchange, to bring a change: meanwhile we
// would not hear that a voter has become active.
func (m *membership) followGossip() {
	for {
		changed := m.gossip.changed()
		_, _, told, pushedChanged := m.status.configuration()
		m.mu.Lock()
		configuration := m.configuration
		m.mu.Unlock()
		var voters []string
		r := m.node.running.Load()
		for _, other := range m.gossip.members() {
			if other.State == gossipLeaving && r != nil {
				r.transport.insync.leaving(raft.ServerID(other.ID), time.Now())
			}
			if other.ID != string(m.node.id) && other.alive() && (other.Tags[tagRole] == RoleVoter ||
				roleIn(configuration, raft.ServerID(other.ID)) == RoleVoter || slices.Contains(told, other.ID)) {
				voters = append(voters, other.ID)
			}
		}
		m.status.setVoters(voters)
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

// followConfiguration ends our replica when a leader says that we are out, in a configuration newer than any here that has
// us, or in any if none has had us for a while: the node that was adding us did not finish. If we learn so late that we are
// in again, the leader's next connection restarts it. So does a late connection of raft's after our removal: then no more
// news comes, and we look again ourselves.
func (m *membership) followConfiguration() {
	var settled *replica
	for {
		_, index, ids, changed := m.status.configuration()
		if r := m.node.running.Load(); r != nil && len(ids) > 0 && !slices.Contains(ids, string(m.node.id)) {
			if in := m.lastIndexAsMember(); in > 0 && index > in || in == 0 && r == settled {
				m.stopReplica(r)
			}
		}
		select {
		case <-changed:
		case settled = <-m.graceExpired:
		case <-m.ctx.Done():
			return
		}
	}
}

// lastIndexAsMember is the index of the newest configuration here that has us, committed or not; 0: none yet. A replica that has just
// started meets the old ones in its log again, also those without it. (Raft itself does not tell the index.)
func (m *membership) lastIndexAsMember() uint64 {
	newest, index, err := m.node.store.Membership()
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil && roleIn(newest, m.node.id) != "" {
		return max(m.memberIndex, index)
	}
	return m.memberIndex
}

// onConfiguration receives each configuration that raft has committed, on the fsm's goroutine. If one lacks us that is no reason
// to go: it may be an old one that a node added again is catching up with.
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
	if r := m.node.running.Load(); r != nil {
		if term, leading := r.leadership(); leading {
			m.pushConfiguration(term)
		}
	}
}

// committedConfiguration is the newest configuration that raft has committed.
func (m *membership) committedConfiguration() (index uint64, c raft.Configuration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.configIndex, m.configuration
}

// roleIn gives the role that a configuration gives to a node, "" for none.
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

// memberMatches says whether gossip knows a node, and this of it.
func (m *membership) memberMatches(node string, is func(gossipMember) bool) bool {
	return slices.ContainsFunc(m.gossip.members(), func(other gossipMember) bool { return other.ID == node && is(other) })
}

// alive says whether gossip knows of no failure of a node.
func (m *membership) alive(node string) bool { return m.memberMatches(node, gossipMember.alive) }

// isStaying says whether it also has not heard that the node will leave.
func (m *membership) isStaying(node string) bool {
	return m.memberMatches(node, func(other gossipMember) bool { return other.State == gossipAlive })
}

// leaderGone says whether it is certain that a node which led us no longer does: it does not run, or says so itself after a
// restart.
func (m *membership) leaderGone(node string) bool {
	if m.port.isDown(node) {
		return true
	}
	ctx, cancel := context.WithTimeout(m.ctx, probeTimeout)
	defer cancel()
	f, err := m.status.query(ctx, node)
	return err == nil && f.Leader != node
}

// verifyPeer asks a node whether it is in our cluster. One that knows no cluster yet joins ours.
func (m *membership) verifyPeer(ctx context.Context, node string) error {
	f, err := m.status.query(ctx, node)
	if own := uuid.UUID(m.identity().clusterID); err == nil && f.ClusterID != own && f.ClusterID != uuid.Nil {
		return errOtherCluster
	}
	return err
}

// peerHasSpace asks a node whether its disk has room; no answer means no.
func (m *membership) peerHasSpace(node string) bool {
	ctx, cancel := context.WithTimeout(m.ctx, verifyTimeout)
	defer cancel()
	f, err := m.status.query(ctx, node)
	return err == nil && f.Room
}

// progress is how far the configuration's servers have come, if this node leads.
func (m *membership) progress() map[string]peerProgress {
	r := m.node.running.Load()
	if r == nil {
		return nil
	}
	_, infos := r.transport.insync.infos()
	progress := make(map[string]peerProgress, len(infos))
	for _, i := range infos {
		progress[string(i.ID)] = peerProgress{match: i.Match, contact: i.Contact, steady: i.Steady}
	}
	return progress
}

// pushConfiguration tells all sidecars the configuration. A removed node no longer learns it through raft.
func (m *membership) pushConfiguration(term uint64) {
	m.mu.Lock()
	index, ids := m.configIndex, make([]string, 0, len(m.configuration.Servers))
	for _, s := range m.configuration.Servers {
		ids = append(ids, string(s.ID))
	}
	m.mu.Unlock()
	m.status.pushConfiguration(term, index, ids)
}

// tagsChanged has the tags sent.
func (m *membership) tagsChanged() {
	select {
	case m.retag <- struct{}{}:
	default:
	}
}

const (
	// upstreamPrefixLen is how much of the upstream's id is sent: there is little room for tags. Earlier versions
	// compare only this prefix. Redpanda's ids all start with "redpanda.", so a hash of the whole id is sent too.
	upstreamPrefixLen = 12
	// initializingPrefix is that of "redpanda.initializing", the id of a new Redpanda cluster until it has chosen one.
	initializingPrefix = "redpanda.ini"
)

// upstreamTags returns the values of tagUpstream and tagUpstreamHash for a cluster id.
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
	prefix, hash := tags[tagUpstream], tags[tagUpstreamHash]
	switch {
	case prefix == initializingPrefix: // from an earlier version
		return ""
	case prefix == own[tagUpstream] && hash != "" && own[tagUpstreamHash] != "" && hash != own[tagUpstreamHash]:
		return prefix + "#" + hash
	}
	return prefix
}

// Serves tells the other sidecars what this one replicates for: the id of its upstream, which should be theirs too.
func (n *Node) Serves(upstream string) {
	m := n.membership
	if m == nil {
		return
	}
	m.mu.Lock()
	changed := m.upstream != upstream
	m.upstream = upstream
	m.mu.Unlock()
	if changed {
		m.tagsChanged()
	}
}

// forwardConn is a connection that carries our clients' requests to another sidecar.
type forwardConn struct {
	conn net.Conn
	to   string
}

// closeMismatchedForward closes it if the other has another upstream, as far as both are known.
func (m *membership) closeMismatchedForward() (stray bool) {
	m.mu.Lock()
	f := m.forward
	m.mu.Unlock()
	own := m.tags()
	differs := func(other gossipMember) bool {
		theirs := upstreamOf(other.Tags, own)
		return theirs != "" && theirs != own[tagUpstream]
	}
	if own[tagUpstream] == "" || f.conn == nil || !m.memberMatches(f.to, differs) {
		return false
	}
	_ = f.conn.Close()
	return true
}

// publishTagsLoop sends the tags after changes: serf waits until another member has them.
func (m *membership) publishTagsLoop() {
	for {
		select {
		case <-m.retag:
		case <-m.ctx.Done():
			return
		}
		if err := m.gossip.setTags(m.tags()); err != nil && m.ctx.Err() == nil {
			m.node.log.Debug("telling the others our tags", "err", err)
		}
	}
}

// tags are what others see of us through gossip.
func (m *membership) tags() map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	tags := map[string]string{tagRole: m.roleLocked()}
	if m.clusterID != (uuid.UUID{}) {
		tags[tagClusterID] = m.clusterID.String()
	}
	tags[tagUpstream], tags[tagUpstreamHash] = upstreamTags(m.upstream)
	if m.leaving {
		tags[tagLeaving] = "1"
	}
	return tags
}

// roleLocked is our role in the newest committed configuration; the caller holds mu.
func (m *membership) roleLocked() string {
	if m.node.running.Load() == nil {
		return RoleForwarder
	}
	if role := roleIn(m.configuration, m.node.id); role != "" {
		return role
	}
	return RoleForwarder
}

// info are what this node answers about itself.
func (m *membership) info(asker peerIdentity) nodeInfo {
	<-m.opened
	m.mu.Lock()
	f := nodeInfo{ClusterID: m.clusterID, Role: m.roleLocked(), Expect: m.config.BootstrapExpect, Version: m.config.Version}
	m.mu.Unlock()
	fresh, err := m.node.store.Fresh()
	f.HasState = err != nil || !fresh
	f.Room = m.node.store.Roomy()
	f.Replicas = m.replicas()
	if r := m.node.running.Load(); r != nil {
		f.Term = r.raft.CurrentTerm()
		f.LastIndex, f.LastTerm = lastEntry(r.raft)
		_, id := r.raft.LeaderWithID()
		f.Leader = string(id)
	} else if !f.HasState && m.bootstrap != nil {
		bootstrapNode := ""
		if asker.clusterID != uuid.Nil {
			bootstrapNode = asker.node
		}
		f.Leader = m.bootstrap.endorsement(bootstrapNode)
	}
	return f
}

// replicas is what only the leader knows; nil if we do not lead.
func (m *membership) replicas() []replicaStatus {
	r := m.node.running.Load()
	if r == nil {
		return nil
	}
	if _, leading := r.leadership(); !leading {
		return nil
	}
	replicas := []replicaStatus{{Node: string(m.node.id), InSync: true}}
	last, infos := r.transport.insync.infos()
	for _, i := range infos {
		contact := int64(-1)
		if !i.Contact.IsZero() {
			contact = time.Since(i.Contact).Milliseconds()
		}
		replicas = append(replicas, replicaStatus{Node: string(i.ID), Lag: i.lag(last), InSync: i.InSync, Contact: contact})
	}
	return replicas
}

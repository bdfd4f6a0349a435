package replicate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// leaver gets a node removed from the raft configuration before it exits. It only sets a gossip tag. The leader removes
// leaving nodes one at a time, replaces them if it can, and transfers leadership first if it is leaving itself. See
// roleView.plan.
type leaver struct {
	node       string
	members    func() []gossip.Member
	progress   func() map[string]peerProgress
	announce   func()      // sets the leaving tag
	sync       func()      // repairs a lost announcement, of this node or another
	hasReplica func() bool // false once this node has learned of its removal
}

const (
	leavePoll = 10 * time.Millisecond
	leaveSync = time.Second
	// refuteWindow is how long a node that gossip has declared failed is given to refute that.
	refuteWindow = 5 * time.Second
	// departureWindow is how long a departure explains lost connections. It covers Kubernetes' default grace period.
	departureWindow = 30 * time.Second
	// slowElectionFactor is how many times longer than usual an election may take on an overloaded machine.
	slowElectionFactor = 4
)

// leaver returns the leaver of this node. The node leaves gossip later, in close, so that its exit is not seen as a
// failure.
func (m *membership) leaver() leaver {
	return leaver{
		node: string(m.node.id), members: m.gossip.Members, progress: m.progress, sync: m.gossip.Sync,
		announce: func() {
			m.mu.Lock()
			m.leaving = true
			m.mu.Unlock()
			m.tagsChanged()
		},
		// The local configuration can lag behind the leader's, so wait until followConfiguration stops the replica.
		hasReplica: func() bool { return m.node.runningReplica.Load() != nil },
	}
}

// leave blocks until the node has been removed or no node remains that could replace it. If ctx is done first, the
// cluster is one voter short until the others detect the exit. A node outside the configuration only sets the leaving
// tag, so that it is not made a standby. If all its peers are already leaving, a replica does not set the tag. It then
// replaces them, and serves its clients until they disconnect.
func (l leaver) leave(ctx context.Context) error {
	if l.hasReplica() && !l.hasReplacement(refuteWindow) {
		return nil
	}
	l.announce()
	poll := time.NewTicker(leavePoll)
	defer poll.Stop()
	sync := time.NewTicker(leaveSync)
	defer sync.Stop()
	for l.hasReplica() && l.hasReplacement(refuteWindow) {
		select {
		case <-poll.C:
		case <-sync.C:
			l.sync()
		case <-ctx.Done():
			return fmt.Errorf("leave the cluster: no raft leader has removed this sidecar: %w", context.Cause(ctx))
		}
	}
	return nil
}

// WaitForPeerShutdown keeps this replica available if Leave did not get it removed: the active sidecar needs the
// voters for its quorum, and may be promoting a standby. If a replacement appears, this node asks to be removed.
//
// It returns when this node is active or has been removed, after 2.5 election timeouts with neither an active sidecar
// nor a new term (10 while the stopping voters have a quorum), or when ctx is done. It reports whether this node is
// active. Before it returns, it sets the leaving tag if a peer may be waiting for this node to replace it, so call it
// only while shutting down.
func (n *Node) WaitForPeerShutdown(ctx context.Context) (active bool) {
	if n.membership == nil {
		return false
	}
	l := n.membership.leaver()
	defer func() {
		if n.membership.hasLeavingReplica() {
			l.announce() // also makes close leave gossip, in case the tag is not sent in time
		}
	}()
	wait := cmp.Or(n.membership.config.hooks.peerStopWait, n.config.RaftTimeout*5/2) // a split vote takes up to two
	poll := time.NewTicker(leavePoll)
	defer poll.Stop()
	sync := time.NewTicker(leaveSync)
	defer sync.Stop()
	var lastTerm uint64
	for progressAt := time.Now(); ; {
		r := n.runningReplica.Load()
		if r == nil {
			return false
		}
		if term, node, _ := n.Active(); node == n.ID() && n.keepsLeadership(term) {
			return true
		}
		if term := r.raft.CurrentTerm(); term != lastTerm || n.HasActive() {
			lastTerm, progressAt = term, time.Now()
		}
		_, configuration := n.membership.committedConfiguration()
		if time.Since(progressAt) > l.electionWait(configuration, wait) {
			return false
		}
		if l.hasReplacement(0) { // count only running nodes: the leaving tag cannot be withdrawn
			l.announce()
		}
		select {
		case <-poll.C:
		case <-sync.C:
			l.sync()
		case <-ctx.Done():
			return false
		}
	}
}

// electionWait returns how long a stopping node waits for an election. While it and the peers that are stopping too
// have a quorum, the election is merely slow, and its winner will need them to release the groups.
func (l leaver) electionWait(c raft.Configuration, usual time.Duration) time.Duration {
	stoppingPeers := 0
	for _, m := range l.members() {
		if m.ID != l.node && m.State == gossip.Leaving && roleIn(c, raft.ServerID(m.ID)) == RoleVoter {
			stoppingPeers++
		}
	}

	voters, isVoter := countVoters(c, raft.ServerID(l.node))
	haveQuorum := isVoter && stoppingPeers+1 > voters/2
	if stoppingPeers > 0 && haveQuorum {
		return slowElectionFactor * usual
	}
	return usual
}

// keepsLeadership reports whether this node is the leader in term and is not transferring leadership.
func (n *Node) keepsLeadership(term uint64) bool {
	r := n.runningReplica.Load()
	return r != nil && !r.transferring.Load() && r.isLeaderIn(term)
}

// hasLeavingReplica reports whether any node in the committed configuration, including this one, has announced that it
// leaves and is still running.
func (m *membership) hasLeavingReplica() bool {
	_, c := m.committedConfiguration()
	return slices.ContainsFunc(m.gossip.Members(), func(member gossip.Member) bool {
		return member.State == gossip.Leaving && roleIn(c, raft.ServerID(member.ID)) != ""
	})
}

// departing reports whether node or this node has recently announced that it leaves, so that a lost connection between
// them is no failure.
func (m *membership) departing(node string) bool {
	return slices.ContainsFunc(m.gossip.Members(), func(other gossip.Member) bool {
		announced := other.State == gossip.Leaving || other.State == gossip.Left || other.Tags[gossip.TagLeaving] != ""
		return (other.ID == node || other.ID == m.node.ID()) &&
			announced && time.Since(other.Since) < departureWindow
	})
}

func (m *membership) isLeaving() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leaving
}

// hasReplacement reports whether another node that can hold a replica is staying. If all nodes leave at once, the
// configuration is left unchanged. A failed node still counts if gossip declared it failed, or it responded to raft,
// less than grace ago: it may merely be slow, and would be left without a quorum. With no grace, only running nodes count.
func (l leaver) hasReplacement(grace time.Duration) bool {
	for _, m := range l.members() {
		mayBeSlow := m.State == gossip.Failed && m.Tags[gossip.TagLeaving] == "" &&
			min(time.Since(m.Since), time.Since(l.progress()[m.ID].lastContact)) < grace
		if m.ID != l.node && (m.State == gossip.Alive || mayBeSlow) && m.Tags[gossip.TagRequestedRole] != RoleClient {
			return true
		}
	}
	return false
}

package replicate

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// leaver takes a node out of raft's configuration before it exits. It only asks, with a tag in gossip: the leader queues
// leaving nodes, replaces them if it can, and hands its own leadership over first (see plan).
type leaver struct {
	node            string
	members         func() []gossipMember
	announce        func() error // sets the tag
	inConfiguration func() bool  // we are in the configuration, as far as we know
}

const (
	leavePoll        = 10 * time.Millisecond
	peerStopTimeouts = 3 // election time-outs without an active one
)

// leave returns when the node may exit: it is out, or no node is left to take its place. If ctx ends before, the others will
// notice that the node is gone, and have a voter less until then.
func (l leaver) leave(ctx context.Context) error {
	if !l.inConfiguration() || !l.hasReplacement() {
		return nil
	}
	announced := l.announce() // an error may mean that it took long: the tag is set
	poll := time.NewTicker(leavePoll)
	defer poll.Stop()
	for l.inConfiguration() && l.hasReplacement() {
		select {
		case <-poll.C:
		case <-ctx.Done():
			return fmt.Errorf("leaving: no leader has removed this sidecar from the cluster: %w", errors.Join(context.Cause(ctx), announced))
		}
	}
	return nil
}

// Outlast is for a sidecar that ends at the same time as all others with a copy: it returns once no other active one needs its
// vote, and none has become active for a while, or it has itself; at the latest with ctx. So active sidecars can end in order,
// one after the other.
func (n *Node) Outlast(ctx context.Context) {
	m := n.membership
	if m == nil || n.Status().Role != RoleVoter || (leaver{node: n.ID(), members: m.gossip.members}).hasReplacement() {
		return
	}
	poll := time.NewTicker(leavePoll)
	defer poll.Stop()
	for led := time.Now(); time.Since(led) < peerStopTimeouts*n.config.RaftTimeout; {
		if _, active, _ := n.Active(); active == n.ID() {
			return
		}
		if n.Led() {
			led = time.Now()
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return
		}
	}
}

// hasReplacement says whether a node stays that could have a copy. If all leave at once, the copies are kept as they are.
func (l leaver) hasReplacement() bool {
	for _, m := range l.members() {
		if m.ID != l.node && m.State == gossipAlive && m.Tags[tagRequestedRole] != WishClient {
			return true
		}
	}
	return false
}

package replicate

import (
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

// A sidecar from before oldestPeerVersion is outdated: it speaks the peer protocol, but would serve groups by other
// rules. It gets no replica, no vote and no service. Where half of a cluster is outdated, this node stops instead, so
// that a rollout stalls while that cluster still runs.
//
// Outdated sidecars stay in gossip, and may ask for the status. Each side therefore knows that the other's cluster
// exists, and neither bootstraps or recovers a second one.

const (
	oldestPeerVersion = "0.9.0"
	oldestPeerLevel   = 3

	upgradeStep = "upgrade all sidecars to " + oldestPeerVersion + " first, " +
		"or stop them all and start the new version on the same data directories"
)

// ErrOutdatedCluster stops a Node whose cluster it cannot be part of. The process should exit.
var ErrOutdatedCluster = errors.New("this version cannot join sidecars older than " + oldestPeerVersion)

// isOutdated reports whether a member runs an older version than this one, from before oldestPeerVersion. It goes by the
// level, because a build can be given any name.
func (m *membership) isOutdated(other gossip.Member) bool {
	return levelOf(other) < min(oldestPeerLevel, m.config.Level)
}

// supportedMembers returns the members that are not outdated.
func (m *membership) supportedMembers() []gossip.Member {
	return slices.DeleteFunc(slices.Clone(m.gossip.Members()), m.isOutdated)
}

// outdatedError returns why a node must not replicate or forward requests, or nil. The node logs the text too.
func (m *membership) outdatedError(node string) error {
	<-m.opened
	if m.gossip == nil || !m.memberMatches(node, m.isOutdated) {
		return nil
	}
	return fmt.Errorf("a sidecar older than %s cannot share a cluster with version %s; %s",
		oldestPeerVersion, m.config.Version, upgradeStep)
}

// closeIfOutdated waits until gossip knows the node that has opened conn, and closes conn if that node is outdated. A node
// that joins through a third one can connect before its version is known. Its next handshake is then refused.
func (m *membership) closeIfOutdated(conn net.Conn, node string) {
	<-m.opened
	if m.gossip == nil {
		return
	}

	for {
		changed := m.gossip.Changed()
		if other, isKnown := m.gossip.Member(node); isKnown {
			if m.isOutdated(other) {
				_ = conn.Close()
			}
			return
		}

		select {
		case <-changed:
		case <-peer.Closed(conn):
			return
		case <-m.ctx.Done():
			return
		}
	}
}

// outdatedClusterError returns an error if at least half of the cluster's running members are outdated.
func (m *membership) outdatedClusterError(members []gossip.Member) error {
	var outdated []gossip.Member
	running := 0
	for _, other := range members {
		if !other.Alive() || other.Tags[gossip.TagClusterID] == "" {
			continue
		}
		running++
		if m.isOutdated(other) {
			outdated = append(outdated, other)
		}
	}

	if len(outdated) == 0 || 2*len(outdated) < running {
		return nil
	}
	return fmt.Errorf("%w, such as version %s at %s; %s",
		ErrOutdatedCluster, outdated[0].Tags[gossip.TagVersion], outdated[0].PeerAddr, upgradeStep)
}

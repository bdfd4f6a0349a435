package replicate

import (
	"context"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// The active sidecar imports, mirrors and relays for all sidecars. If it cannot reach the upstream cluster and a voter
// can, it transfers leadership to that voter. Sidecars notice the start and end of a full outage at different times, so
// this condition must last longer than the upstream request timeout (5 s).
const (
	cutOffChecks        = 7
	cutOffCheckInterval = time.Second
)

// Upstream reports on this node's connection to the upstream cluster (upstream.Client). Its methods must not block.
type Upstream interface {
	// IsCutOff reports whether the upstream cluster has stopped responding.
	IsCutOff() bool
	// RequestRefresh requests an early refresh of the broker list.
	RequestRefresh()
	// CheckReachable reports whether the upstream cluster has just responded. If it is called repeatedly, it becomes true
	// unless there is an outage.
	CheckReachable() bool
}

// isCutOff reports whether this node's requests to the upstream cluster are failing.
func (m *membership) isCutOff() bool {
	return m.config.Upstream != nil && m.config.Upstream.IsCutOff()
}

// transferIfCutOff transfers leadership to a voter that reaches the upstream cluster in cutOffChecks consecutive checks
// while this node does not.
func (m *membership) transferIfCutOff(r *replica, term uint64) {
	transferees := r.transport.transferees()
	// Shuffle, because a voter that wants to be replaced transfers leadership back (planRebalance).
	rand.Shuffle(len(transferees), reflect.Swapper(transferees))
	i := slices.IndexFunc(transferees, m.canReplaceCutOffLeader)
	if i < 0 {
		r.sleep(cutOffCheckInterval)
		return
	}
	to := transferees[i]
	for range cutOffChecks {
		m.config.Upstream.RequestRefresh()
		if !r.sleep(cutOffCheckInterval) || !m.isCutOff() || !r.isLeaderIn(term) || !m.canReplaceCutOffLeader(to) {
			return
		}
	}
	r.log.Warn("upstream cluster is unreachable; transferring leadership to a voter that can reach it",
		"term", term, "node", to)
	if err := r.transferLeadership(term, to); err != nil {
		r.log.Warn("leadership transfer failed", "term", term, "err", err)
	}
}

// canReplaceCutOffLeader reports whether a voter can reach the same upstream cluster, has free disk space, and is not
// leaving.
func (m *membership) canReplaceCutOffLeader(voter raft.ServerID) bool {
	node, own := string(voter), m.tags()
	sameUpstream := func(other gossip.Member) bool {
		if own[gossip.TagUpstream] == "" { // this node has never reached it
			return other.Tags[gossip.TagSeeds] == m.config.seedsHash()
		}
		return upstreamOf(other.Tags, own) == own[gossip.TagUpstream]
	}
	if !m.isStaying(node) || !m.memberMatches(node, sameUpstream) {
		return false
	}
	ctx, cancel := context.WithTimeout(m.ctx, verifyTimeout)
	defer cancel()
	info, err := m.status.query(ctx, node)
	return err == nil && info.ReachesUpstream && info.HasSpace
}

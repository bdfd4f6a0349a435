package daemon

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/upstream"
)

// upstreamCompareInterval is how often the peers' upstream cluster ids are compared. Sidecars notice a recreated
// upstream cluster at different times.
const upstreamCompareInterval = 5 * time.Second

// upstreamIDKey is the local store's key for the id of the upstream cluster that its offsets belong to.
const upstreamIDKey = "upstream cluster id"

// moveHint is the fix for a sidecar whose upstream cluster differs from its peers' on purpose.
const moveHint = "sidecars for another Kafka cluster need a new --cluster and --join, and empty data directories"

// recordUpstreamID stores the upstream cluster id and warns if it has changed, for example after a Docker Compose stack
// was recreated. Offsets from the old cluster are then hidden, and those of the new one are imported
// (group.State.Unimported). It writes to disk, so it runs in its own goroutine.
func (s *Sidecar) recordUpstreamID(metadata upstream.Brokers) {
	id := metadata.ClusterID
	if id != "" {
		s.node().SetUpstreamID(id)
	}
	before, err := s.node().Local().Get(upstreamIDKey)
	if err != nil || id == "" || id == upstream.InitializingClusterID || id == string(before) {
		return
	}
	if before != nil && string(before) != upstream.InitializingClusterID { // earlier versions stored that too
		s.logger.Warn("upstream cluster id changed",
			"upstream", s.config.Upstream.Seeds, "was", string(before), "is", id,
			"hint", "groups resume from their offsets in the new cluster, or from auto.offset.reset "+
				"if they have none; if this is unintended, correct --upstream")
	}
	if err := s.node().Local().Put(upstreamIDKey, []byte(id)); err != nil {
		s.logger.Warn("cannot store the upstream cluster id", "err", err)
	}
}

// watchPeerUpstreams logs an error when a peer is connected to a different upstream cluster, such as staging. Offsets
// are valid in only one cluster, so a sidecar serves groups only if its upstream matches the active sidecar's
// (replicate.Node.Dial).
func (s *Sidecar) watchPeerUpstreams(ctx context.Context) {
	ticker := time.NewTicker(upstreamCompareInterval)
	defer ticker.Stop()
	lastLogged := ""
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		own, other := findUpstreamMismatch(s.node().ID(), s.node().Members())
		if other.Upstream != "" {
			s.upstream.RequestRefresh() // our own id may be the outdated one
		}
		if other.Upstream != lastLogged && other.Upstream != "" {
			s.logger.Error("peer is connected to a different upstream cluster",
				"upstream", own, "other_upstream", other.Upstream, "other", other.ID, "gossip", other.GossipAddr,
				"hint", "group requests wait on every sidecar whose upstream differs from the active sidecar's; "+
					moveHint)
		}
		lastLogged = other.Upstream
	}
}

// findUpstreamMismatch returns this sidecar's upstream cluster id and the first live peer that reports a different one.
func findUpstreamMismatch(self string, members []replicate.MemberInfo) (own string, other replicate.MemberInfo) {
	own = upstreamIDOf(self, members)
	for _, m := range members {
		if m.State == "alive" && own != "" && m.Upstream != "" && m.Upstream != own {
			return own, m
		}
	}
	return own, other
}

// upstreamIDOf returns the upstream cluster id that a sidecar gossips, or "".
func upstreamIDOf(node string, members []replicate.MemberInfo) string {
	for _, m := range members {
		if m.ID == node {
			return m.Upstream
		}
	}
	return ""
}

// clusterUpstreamID returns the id of the upstream cluster whose groups the sidecars serve: that of the active peer. If
// there is none or it has no id, it is that of most voting peers, and own in a tie.
func clusterUpstreamID(own string, peers []replicate.MemberInfo) string {
	id := own
	votes := map[string]int{}
	for _, m := range peers {
		switch {
		case m.Upstream == "":
		case m.Active:
			return m.Upstream
		case m.Role == replicate.RoleVoter:
			votes[m.Upstream]++
		}
	}

	for candidate, n := range votes {
		if n > votes[id] {
			id = candidate
		}
	}
	return id
}

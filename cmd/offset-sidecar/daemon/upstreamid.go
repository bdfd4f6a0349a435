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

// recordUpstreamID stores the upstream cluster id and warns if it has changed, for example after a Docker Compose stack
// was recreated. Offsets from the old cluster are then hidden, and those of the new one are imported
// (group.State.Unimported). It writes to disk, so it runs in its own goroutine.
func (s *Sidecar) recordUpstreamID(now upstream.Brokers) {
	if now.ClusterID != "" {
		s.node.SetUpstreamID(now.ClusterID)
	}
	before, err := s.node.Local().Get(upstreamIDKey)
	if err != nil || now.ClusterID == "" || now.ClusterID == upstream.InitializingClusterID || now.ClusterID == string(before) {
		return
	}
	if before != nil && string(before) != upstream.InitializingClusterID { // earlier versions stored that too
		s.logger.Warn("the upstream is another Kafka cluster than before: groups go on from their offsets there, and without any begin anew, at auto.offset.reset; if that is a mistake, correct --upstream",
			"upstream", s.config.Upstream.Seeds, "was", string(before), "is", now.ClusterID)
	}
	if err := s.node.Local().Put(upstreamIDKey, []byte(now.ClusterID)); err != nil {
		s.logger.Warn("noting the upstream's cluster id", "err", err)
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
		own, other := findUpstreamMismatch(s.node.ID(), s.node.Members())
		if other.Upstream != "" {
			s.upstream.Nudge() // our own id may be the outdated one
		}
		if other.Upstream != lastLogged && other.Upstream != "" {
			s.logger.Error("a sidecar of this cluster is before another Kafka: group calls wait at each sidecar whose Kafka is not that of the active one; stop one of the two, "+
				"and start it with another --cluster and --join, and an empty data directory", "upstream", own, "other_upstream", other.Upstream, "other", other.ID, "gossip", other.GossipAddr)
		}
		lastLogged = other.Upstream
	}
}

// findUpstreamMismatch returns this sidecar's upstream cluster id and the first live peer that reports a different one.
func findUpstreamMismatch(self string, members []replicate.MemberInfo) (own string, other replicate.MemberInfo) {
	for _, m := range members {
		if m.ID == self {
			own = m.Upstream
		}
	}
	for _, m := range members {
		if m.State == "alive" && own != "" && m.Upstream != "" && m.Upstream != own {
			return own, m
		}
	}
	return own, other
}

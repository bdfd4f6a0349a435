package daemon

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/upstream"
)

// compareEvery is how often the sidecars of a cluster are looked at for one before another Kafka. Where that was made anew they
// notice it one after the other.
const compareEvery = 5 * time.Second

// upstreamIDKey is where the data directory keeps the cluster id of the Kafka that its offsets are for.
const upstreamIDKey = "upstream cluster id"

// recognize says so when the upstream is not the Kafka cluster it was, as after a docker-compose stack was made anew: the
// offsets committed in the old cluster are hidden, and those in the new one are imported (group.State.Unimported). It writes to
// disk, and is called on a goroutine of its own.
func (s *Sidecar) recognize(now upstream.Brokers) {
	if now.ClusterID != "" {
		s.node.Serves(now.ClusterID)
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

// compareKafkas says so when a sidecar of this cluster is before another Kafka, perhaps that of staging: offsets stand for
// records of one, so groups are served only behind those that have the Kafka of the active one (replicate.Node.Dial).
func (s *Sidecar) compareKafkas(ctx context.Context) {
	look := time.NewTicker(compareEvery)
	defer look.Stop()
	said := ""
	for {
		select {
		case <-look.C:
		case <-ctx.Done():
			return
		}
		own, other := beforeAnother(s.node.ID(), s.node.Members())
		if other.Upstream != "" {
			s.upstream.Nudge() // it may be ours that was made anew, or moved
		}
		if other.Upstream != said && other.Upstream != "" {
			s.logger.Error("a sidecar of this cluster is before another Kafka: group calls wait at each sidecar whose Kafka is not that of the active one; stop one of the two, "+
				"and start it with another --cluster and --join, and an empty data directory", "upstream", own, "other_upstream", other.Upstream, "other", other.ID, "gossip", other.GossipAddr)
		}
		said = other.Upstream
	}
}

// beforeAnother gives our Kafka's id, and the first living sidecar that has told another.
func beforeAnother(self string, members []replicate.MemberInfo) (own string, other replicate.MemberInfo) {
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

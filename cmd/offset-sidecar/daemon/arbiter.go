package daemon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
)

// This file implements --bootstrap-arbiter upstream.

const (
	// bootstrapElectionTTL is how long an election result keeps other sidecars from bootstrapping. The winner starts
	// immediately.
	bootstrapElectionTTL = 6 * time.Second
	// winnerAddressTTL is how long after an election the losers join the winner at the address in its proposal. This
	// bypasses DNS, which may cache an empty answer for --join that long. Later, another pod may have the address.
	winnerAddressTTL = 30 * time.Second
	// unmarkedGrace is how long the lease must be free if there is no marker. The winner may be the first to use a
	// group in the upstream cluster, which then has to create __consumer_offsets.
	unmarkedGrace = 5 * time.Second
)

// scope returns the suffix of the cluster's upstream group and topic. See [mirror.Identity.Scope].
func (s *Sidecar) scope() string {
	if !s.hasPeers {
		return s.identity.Scope()
	}
	return s.node.Scope()
}

// unscopedTopic returns the upstream topic that records which sidecar bootstraps or recovers a cluster without a scope.
func (s *Sidecar) unscopedTopic() string { return settings.InternalGroupPrefix + s.config.Cluster }

// arbitrate implements replicate.Arbiter. A sidecar stands for election only while no sidecar holds the lease, and
// only if the previous winner, if any, is missing.
func (s *Sidecar) arbitrate(ctx context.Context, proposal, missing string) (winner string, err error) {
	select {
	case <-s.serving: // s.node and s.mirror are set by then
	case <-ctx.Done():
		return "", ctx.Err()
	}
	topic, scope := s.unscopedTopic(), s.scope()
	if scope != "" {
		topic += "." + scope
		if err := s.checkUnscopedCluster(ctx); err != nil {
			return "", err
		}
	}
	if missing != "" {
		if err := s.checkNoneActive(ctx); err != nil {
			return "", err
		}
	}
	var started time.Time
	decision, err := s.decide(ctx, topic, bootstrapElectionTTL, missing != "", func(expired bool) error {
		defer func() { started = time.Now() }()
		switch {
		case missing != "": // checked above
			return nil
		case expired:
			return s.checkNoneActive(ctx)
		}
		return s.checkNoneKnownActive(ctx)
	})
	switch other := mirror.ParseIdentity(decision.Note, ""); {
	case err != nil:
	case decision.Winner == proposal && (!decision.New || time.Since(started) > bootstrapElectionTTL*2/3):
		return "", errors.New("this sidecar won the bootstrap election too long ago; a new election is needed")
	case decision.Winner != proposal && scope != "" && other.Scope() == scope && time.Since(decision.At) < winnerAddressTTL:
		s.node.JoinPeer(other.Address)
	}
	return decision.Winner, err
}

// decide proposes this sidecar in an election topic. If that is a scoped topic which the sidecar may not create or use,
// it uses the unscoped one. check is [upstream.Proposal.Check].
func (s *Sidecar) decide(
	ctx context.Context, topic string, ttl time.Duration, replace bool, check func(expired bool) error,
) (upstream.Decision, error) {
	self := s.identity
	self.Address = s.node.GossipAddr()
	proposal := upstream.Proposal{Value: s.node.ID(), Note: self.ClientID(), Check: check}
	decision, err := s.upstream.Decide(ctx, topic, proposal, ttl, replace)
	if upstream.IsTopicRefused(err) && topic != s.unscopedTopic() {
		s.logger.Debug("cannot use the namespace's election topic, using the shared one", "err", err)
		return s.upstream.Decide(ctx, s.unscopedTopic(), proposal, ttl, replace)
	}
	return decision, err
}

// foundAllPeers reports whether --join has resolved, and every address is a peer or has no sidecar.
func (s *Sidecar) foundAllPeers() bool {
	outcome := s.node.LastJoin().Outcome
	return outcome == replicate.JoinSucceeded || outcome == replicate.JoinRefused
}

// checkUnscopedCluster returns an error if this sidecar may belong to a cluster that runs without a scope, as during an
// upgrade. The upstream cluster cannot tell such a cluster from one in another namespace, but --join can.
func (s *Sidecar) checkUnscopedCluster(ctx context.Context) error {
	var lease mirror.Marker
	var err error = kerr.GroupAuthorizationFailed // without a mirror, the lease is unknown too
	if s.mirror != nil {
		lease, err = s.mirror.UnscopedLease(ctx)
	}
	switch {
	case lease.Active && (lease.Holder.Scope() != "" || !s.foundAllPeers()):
		s.unscopedSeenAt = time.Now()
		return replicate.WaitReason(s.mirror.ConflictWith(lease).Error())
	case time.Since(s.unscopedSeenAt) < leaseGrace && !s.foundAllPeers():
		return errLeaseGrace
	case err == nil || s.foundAllPeers():
		return nil
	case ownership.IsDenied(err):
		return replicate.WaitReason("waiting until all --join addresses respond, because the upstream cluster " +
			"cannot show whether other sidecars are running")
	}
	return fmt.Errorf("the check for an active sidecar failed: %w", err)
}

// checkNoneActive returns a replicate.WaitReason unless the upstream cluster shows that no sidecar is active. It is for
// a cluster that was bootstrapped before, by a sidecar that cannot be found.
func (s *Sidecar) checkNoneActive(ctx context.Context) error {
	const unknown = "the sidecar that bootstrapped the cluster cannot be found, and may still be running: "
	if s.mirror == nil {
		return replicate.WaitReason(unknown + "with --upstream-offsets off, the upstream cluster cannot show that; " +
			"if all sidecars are lost, use --bootstrap-expect instead of --bootstrap-arbiter")
	}
	last, err := s.mirror.ConfirmedMarker(ctx)
	unmarked := errors.Is(err, mirror.ErrNoMarker) && !last.Active
	switch {
	case unmarked && s.scope() != "" && s.foundAllPeers():
		return nil // a Kubernetes Service lists all running pods
	case unmarked:
		select {
		case <-time.After(unmarkedGrace):
		case <-ctx.Done():
		}
		fallthrough
	case ownership.IsDenied(err): // for an error that names the ACLs
		last, err = s.mirror.Lease(ctx)
	}
	switch {
	case last.Active:
		return replicate.WaitReason(s.mirror.ConflictWith(last).Error())
	case err != nil:
		return replicate.WaitReason(unknown + err.Error())
	}
	return nil
}

// checkNoneKnownActive returns a replicate.WaitReason if a sidecar holds the lease although the topic names no other
// winner: it was deleted, or the cluster bootstrapped without it. A first start needs neither a group coordinator nor
// group ACLs, so a lease that cannot be read is no obstacle.
func (s *Sidecar) checkNoneKnownActive(ctx context.Context) error {
	if s.mirror == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	if last, _ := s.mirror.Marker(ctx); last.Active {
		return replicate.WaitReason(s.mirror.ConflictWith(last).Error())
	}
	return nil
}

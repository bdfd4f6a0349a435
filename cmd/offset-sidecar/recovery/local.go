package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/upstream"
)

const (
	upstreamTimeout = 5 * time.Second
	electionTimeout = 30 * time.Second // the first one creates the topic
	searchInterval  = 3 * time.Second
	// winnerAddressTTL is how long after an election the losers join the winner at the address in its proposal. This
	// bypasses DNS, which may cache an empty answer for --join that long. Later, another pod may have the address.
	winnerAddressTTL = 30 * time.Second

	maxDenialChecks = 64 // groups whose ACLs are checked at the same time
)

var (
	errNoMirror = errors.New("with --upstream-offsets off, the upstream cluster cannot show that; " +
		"if all sidecars are lost, use --bootstrap-expect instead of --bootstrap-arbiter")
	errNotStanding = errors.New("this sidecar does not stand for election")
)

// Local is the Environment of a real sidecar.
type Local struct {
	*replicate.Node
	Coordinator *coordinator.Coordinator
	Mirror      *mirror.Mirror // nil with --upstream-offsets off
	Upstream    *upstream.Client
	Identity    mirror.Identity

	searchedAt time.Time
	followed   string // the Lease.HeldBy for which Search has read the election
}

// State implements Environment.
func (l *Local) State() State {
	own := l.Status().ClusterID
	return State{
		Cluster: own, Met: l.ClustersMet(), WasMember: l.WasMember(), Active: l.HasActive(),
		Contested:   own != "" && (l.SeesOtherCluster() || l.Mirror != nil && l.Mirror.Contested()),
		PeersListed: l.Scope() != "" && l.LastJoin().Outcome != replicate.JoinPending,
	}
}

// Offsets implements Environment. The replica does not record missing ACLs, so it asks Kafka.
func (l *Local) Offsets(ctx context.Context) (Offsets, ownership.Denials) {
	if !l.HasReplica() {
		return NoOffsets, nil
	}
	unapplied, err := l.Unapplied()
	if err != nil {
		return Private, nil
	}
	held, err := l.Coordinator.Inventory(unapplied)
	if err != nil {
		return Private, nil
	}
	if !held.AnyOffsets {
		return NoOffsets, nil
	}

	found := Mirrored
	for id := range held.Unmirrored {
		if l.Mirror.Config.Modes.Of(id) < ownership.MirrorOffsets {
			found = Private
			delete(held.Unmirrored, id)
		}
	}

	denials, complete := findDenials(ctx, l.Upstream, held.Unmirrored)
	if !complete || len(denials) > 0 {
		found = Private
	}
	return found, denials
}

// findDenials checks the topics of each group, and reports whether all checks have succeeded.
//
// It stops after a batch with a failure, so that timeouts do not add up. The order is random, so the next call reaches
// other groups.
func findDenials(ctx context.Context, kafka api.Requester, topics map[string][]string) (ownership.Denials, bool) {
	denials := ownership.Denials{}
	for ids := range slices.Chunk(slices.Collect(maps.Keys(topics)), maxDenialChecks) {
		denied := make([][]string, len(ids))
		errs := make([]error, len(ids))

		ctx, cancel := context.WithTimeout(ctx, upstreamTimeout)
		var checks sync.WaitGroup
		for i, id := range ids {
			checks.Go(func() { denied[i], errs[i] = mirror.DeniedTopics(ctx, kafka, id, topics[id]...) })
		}
		checks.Wait()
		cancel()

		for i, id := range ids {
			if len(denied[i]) > 0 {
				denials[id] = denied[i]
			}
		}
		if errors.Join(errs...) != nil {
			return denials, false
		}
	}
	return denials, true
}

// Lease implements Environment.
func (l *Local) Lease(ctx context.Context) Lease {
	ctx, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	if l.Scope() != "" && l.KnownClusterID() == "" {
		if holder := l.unscopedHolder(ctx); holder != "" {
			return Lease{HeldBy: holder}
		}
	}
	if l.Mirror == nil {
		return Lease{Err: errNoMirror}
	}
	m, err := l.Mirror.Lease(ctx)
	if err != nil {
		return Lease{Err: err}
	}
	lease := Lease{Marker: m.ClusterID, Stopped: m.Stopped, Changed: m.Changed, Group: m.Group}
	if m.Active {
		lease.Holder, lease.Session, lease.HeldBy = m.Holder.ClusterID, m.LeaseSession(), l.Mirror.ConflictWith(m).Error()
		if own := l.KnownClusterID(); own != "" && own == lease.named() {
			lease.HeldBy = m.Holder.String()
		}
	}
	return lease
}

// unscopedHolder returns a reason to wait if this sidecar may belong to a cluster that runs without a scope, as during
// an upgrade. Kafka cannot tell such a cluster from one in another namespace, but --join can.
func (l *Local) unscopedHolder(ctx context.Context) string {
	outcome := l.LastJoin().Outcome
	foundAllPeers := outcome == replicate.JoinSucceeded || outcome == replicate.JoinRefused
	lease, err := mirror.Marker{}, errNoMirror
	if l.Mirror != nil {
		lease, err = l.Mirror.UnscopedLease(ctx)
	}
	switch {
	case lease.Active && (lease.Holder.Scope() != "" || !foundAllPeers):
		return l.Mirror.ConflictWith(lease).Error()
	case err == nil || foundAllPeers:
		return ""
	case l.Mirror == nil || api.IsDenied(err):
		return "waiting until all --join addresses respond, because the upstream cluster cannot show whether other " +
			"sidecars are running"
	}
	return fmt.Sprintf("the check for an active sidecar failed: %v", err)
}

// TryLease implements Environment.
func (l *Local) TryLease(ctx context.Context, lease Lease) error {
	ctx, cancel := context.WithTimeout(ctx, electionTimeout)
	defer cancel()
	return l.Mirror.TryLease(ctx, lease.Group)
}

// Search implements Environment.
func (l *Local) Search(ctx context.Context, lease Lease) {
	if time.Since(l.searchedAt) >= searchInterval {
		l.searchedAt = time.Now()
		l.JoinSoon()
	}
	if lease.Holder != "" && lease.HeldBy != l.followed && l.Scope() != "" && l.KnownClusterID() == "" {
		l.followed = lease.HeldBy
		ctx, cancel := context.WithTimeout(ctx, upstreamTimeout)
		defer cancel()
		_, _ = l.Elect(ctx, Wait, lease) // only to join the winner, which --join also finds, but later
	}
}

// Elect implements Environment. A sidecar that loses joins the winner. With the action Wait, it does not stand.
func (l *Local) Elect(ctx context.Context, action Action, lease Lease) (stoodAt time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, electionTimeout)
	defer cancel()
	unscoped, scope := settings.InternalGroupPrefix+l.Identity.Cluster, l.Scope()
	topic := unscoped
	if action.recovers() {
		topic = lease.Group
	} else if scope != "" {
		topic += "." + scope
	}
	self := l.Identity
	self.Address = l.GossipAddr()
	proposal := upstream.Proposal{Value: l.ID(), Note: self.ClientID(), Check: func(expired bool) error {
		if stoodAt = time.Now(); action == Wait || action == BootstrapFirst && expired {
			return errNotStanding
		}
		return nil
	}}
	replace := action == Bootstrap || action.recovers()
	decision, err := l.Upstream.Decide(ctx, topic, proposal, tenure, replace)
	if upstream.IsTopicRefused(err) && topic != unscoped {
		decision, err = l.Upstream.Decide(ctx, unscoped, proposal, tenure, replace)
	}
	switch winner := mirror.ParseIdentity(decision.Note, ""); {
	case decision.New:
		return stoodAt, nil
	case errors.Is(err, errNotStanding):
		err = nil
	case decision.Winner != l.ID() && scope != "" && winner.Scope() == scope && time.Since(decision.At) < winnerAddressTTL:
		l.JoinPeer(winner.Address)
	}
	return time.Time{}, err
}

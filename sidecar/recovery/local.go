package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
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
	state := State{
		Cluster:     own,
		Met:         l.ClustersMet(),
		WasMember:   l.WasMember(),
		Active:      l.HasActive(),
		Contested:   own != "" && l.seesRival(),
		PeersListed: l.Scope() != "" && l.LastJoin().Outcome != replicate.JoinPending,
	}
	if !l.Upstream.Unreachable() {
		state.OutageEndedAt = l.Upstream.LastOutage()
	}
	return state
}

// seesRival reports whether the peers or the lease show another cluster with the same name.
func (l *Local) seesRival() bool {
	if l.SeesOtherCluster() {
		return true
	}
	return l.Mirror != nil && l.Mirror.Contested()
}

// isScopedNewcomer reports whether this sidecar has a scope, such as a Kubernetes namespace, and knows no cluster yet.
func (l *Local) isScopedNewcomer() bool { return l.Scope() != "" && l.KnownClusterID() == "" }

// Offsets implements Environment. The replica does not record missing ACLs, so it asks Kafka.
func (l *Local) Offsets(ctx context.Context) (Offsets, ownership.Denials) {
	// A sidecar that was removed from the raft configuration still has its old data, which must not count.
	if !l.HasReplica() {
		return NoOffsets, nil
	}

	// Whatever cannot be checked counts as private, so that it is not given up lightly.
	unapplied, err := l.Unapplied()
	if err != nil {
		return Private, nil
	}
	inventory, err := l.Coordinator.Inventory(unapplied)
	if err != nil {
		return Private, nil
	}
	if !inventory.AnyOffsets {
		return NoOffsets, nil
	}

	// An offset that Kafka lacks is private if its group's mode, or else an ACL, keeps it from ever getting there.
	found := Mirrored
	for id := range inventory.Unmirrored {
		if l.Mirror.Config.Modes.Of(id) < ownership.MirrorOffsets {
			found = Private
			delete(inventory.Unmirrored, id)
		}
	}

	denials, complete := findDenials(ctx, l.Upstream, inventory.Unmirrored)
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

	// A newcomer would otherwise find its scoped lease free, and bootstrap beside its own cluster, which has no scope
	// or another.
	if l.isScopedNewcomer() {
		if why := l.LastJoin().OtherNamespaceError(); why != "" {
			return Lease{HeldBy: why}
		}
		if holder := l.unscopedHolder(ctx); holder != "" {
			return Lease{HeldBy: holder}
		}
	}

	if l.Mirror == nil {
		return Lease{Err: errNoMirror}
	}
	marker, err := l.Mirror.Lease(ctx)
	if err != nil {
		return Lease{Err: err}
	}
	lease := Lease{Marker: marker.ClusterID, Stopped: marker.Stopped, Changed: marker.Changed, Group: marker.Group}
	if !marker.Active {
		return lease
	}

	lease.Holder = marker.Holder.ClusterID
	lease.Session = marker.LeaseSession()

	own := l.KnownClusterID()
	isHeldByPeer := own != "" && own == lease.named()
	if isHeldByPeer {
		lease.HeldBy = marker.Holder.String()
	} else {
		lease.HeldBy = l.Mirror.ConflictWith(marker).Error()
	}
	return lease
}

// unscopedHolder returns a reason to wait if this sidecar may belong to a cluster that runs without a scope, as during
// an upgrade. Kafka cannot tell such a cluster from one in another namespace, but --join can.
func (l *Local) unscopedHolder(ctx context.Context) string {
	// An address that refuses connections has no running sidecar.
	outcome := l.LastJoin().Outcome
	foundAllPeers := outcome == replicate.JoinSucceeded || outcome == replicate.JoinRefused

	var lease mirror.Marker
	err := errNoMirror
	if l.Mirror != nil {
		lease, err = l.Mirror.UnscopedLease(ctx)
	}

	// UnscopedLease ignores holders in other scopes, so a holder that has a scope has ours.
	holderMayBePeer := lease.Holder.Scope() != "" || !foundAllPeers
	switch {
	case lease.Active && holderMayBePeer:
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

	isNewHolder := lease.Holder != "" && lease.HeldBy != l.followed
	if !isNewHolder || !l.isScopedNewcomer() {
		return
	}
	l.followed = lease.HeldBy

	// The election is read only to join its winner. If that fails, --join finds it too, but later.
	ctx, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	_, _ = l.Elect(ctx, Wait, lease)
}

// Elect implements Environment. A sidecar that loses joins the winner. With the action Wait, it does not stand.
func (l *Local) Elect(ctx context.Context, action Action, lease Lease) (stoodAt time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, electionTimeout)
	defer cancel()

	self := l.Identity
	self.Address = l.GossipAddr()
	proposal := upstream.Proposal{Value: l.ID(), Note: self.ClientID()}
	proposal.Check = func(recordsExpired bool) error {
		stoodAt = time.Now()

		// A topic whose records have expired looks unused, but there has been an election.
		isTooLateForFirst := action == BootstrapFirst && recordsExpired
		if action == Wait || isTooLateForFirst {
			return errNotStanding
		}
		return nil
	}

	// Gossip can change the scope during the election, so it is read only once.
	scope := l.Scope()
	decision, err := l.propose(ctx, action, scope, lease, proposal)
	if decision.New {
		return stoodAt, nil
	}
	if errors.Is(err, errNotStanding) {
		return time.Time{}, nil
	}
	l.joinWinner(decision, scope)
	return time.Time{}, err
}

// propose takes part in the election for an action, in the topic that all its candidates use.
func (l *Local) propose(ctx context.Context, action Action, scope string, lease Lease,
	proposal upstream.Proposal) (upstream.Decision, error) {
	unscoped := settings.InternalGroupPrefix + l.Identity.Cluster
	topic := unscoped
	if action.recovers() {
		topic = lease.Group
	} else if scope != "" {
		topic = unscoped + "." + scope
	}

	// These actions have made sure that the cluster of the last winner is gone.
	mayReplaceWinner := action == Bootstrap || action.recovers()
	decision, err := l.Upstream.Decide(ctx, topic, proposal, tenure, mayReplaceWinner)

	// ACLs or a policy may allow only the unscoped name.
	if upstream.IsTopicRefused(err) && topic != unscoped {
		return l.Upstream.Decide(ctx, unscoped, proposal, tenure, mayReplaceWinner)
	}
	return decision, err
}

// joinWinner joins another sidecar that has just won an election, without waiting for DNS to list it.
func (l *Local) joinWinner(decision upstream.Decision, scope string) {
	addressIsFresh := time.Since(decision.At) < winnerAddressTTL
	if decision.Winner == l.ID() || !addressIsFresh {
		return
	}

	// Without a common scope, the winner may belong to another application with the same name.
	winner := mirror.ParseIdentity(decision.Note, "")
	if scope != "" && winner.Scope() == scope {
		l.JoinPeer(winner.Address)
	}
}

package mirror

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A sidecar cluster has an upstream group of its own. Its offset, the marker, names the cluster and the time of its
// last change, so new sidecars can tell that they continue from earlier ones. Its only member, a placeholder, is the
// lease: it shows that a sidecar is active, so sidecars that are cut off can tell whether they are the last.

// MinLeaseSession is the lease's session timeout, unless Kafka demands more. It is the default of
// group.min.session.timeout.ms.
const MinLeaseSession = 6 * time.Second

const (
	// leaseDelay is how long an activation without groups waits before it takes the lease.
	leaseDelay = time.Second
	// failoverGap is enough for a new active sidecar to replace the previous one's placeholder.
	failoverGap = time.Second
	// initialRebalanceDelay is how long Kafka makes the first member of an empty group wait, by default.
	initialRebalanceDelay = 3 * time.Second
)

// standing is whether a newer cluster has superseded this one.
type standing int32

const (
	unchecked  standing = iota
	current             // none has, or it cannot be known; only this standing allows writes upstream
	superseded          // until the marker shows otherwise
)

// lease keeps the sidecars' own group during one activation. Apart from its atomic fields, it belongs to the goroutine
// that calls run, until that returns.
type lease struct {
	*Mirror
	term      uint64
	startedAt time.Time

	standing atomic.Int32 // a value of type standing
	stopping atomic.Bool  // the last sidecar is releasing its groups

	group   string          // the id of the sidecars' own group, once checkMarker has run
	claim   ownership.Claim // the placeholder in that group; zero unless the lease is held
	session time.Duration   // the placeholder's session timeout
	fenced  bool            // another sidecar has taken the placeholder over

	writer       markerWriter
	health       leaseHealth
	others       otherClusters
	ungrantedFor stopwatch // runs while a new cluster fails to get a free lease
}

func newLease(m *Mirror, term uint64) *lease {
	return &lease{
		Mirror:    m,
		term:      term,
		startedAt: time.Now(),
		session:   MinLeaseSession,
	}
}

func (l *lease) isHeld() bool { return l.claim.MemberID != "" }

func (l *lease) is(s standing) bool { return standing(l.standing.Load()) == s }

func (l *lease) swapStanding(s standing) (old standing) { return standing(l.standing.Swap(int32(s))) }

// allowWrites makes the standing current, and starts the Machine if it was not.
func (l *lease) allowWrites() {
	l.findings.recordCheck(l.hasRival())

	old := l.swapStanding(current)
	if old == current {
		return
	}

	// A stopping sidecar only releases its groups, and a new cluster starts the Machine when it starts to serve.
	if l.stopping.Load() || l.AwaitsLease() {
		return
	}
	l.loop.Call(l.term, func(now time.Time, machine *ownership.Machine) { machine.Start(now) })
}

// becomeSuperseded suspends the Machine, which would otherwise overwrite the offsets of the newer cluster.
func (l *lease) becomeSuperseded() {
	old := l.swapStanding(superseded)
	if old != superseded {
		l.loop.Call(l.term, func(_ time.Time, machine *ownership.Machine) { machine.Suspend() })
	}
	l.Config.Superseded()
}

// run takes the lease and renews it, until ctx is done.
func (l *lease) run(ctx context.Context) {
	if !l.AwaitsLease() {
		if needed := l.waitUntilNeeded(ctx); !needed {
			return
		}
	}

	for {
		err := l.step(ctx)
		if ctx.Err() != nil {
			return
		}

		pause := l.finishStep(err)
		l.contested.Store(errors.Is(err, errLeaseHeld) || l.is(superseded))
		if l.AwaitsLease() {
			l.serveIfDue(err)
		}

		if !sleep.For(ctx, pause) {
			return
		}
	}
}

// waitUntilNeeded delays the lease so that a single sidecar without groups does not make Kafka create
// __consumer_offsets. It reports false if ctx is done first.
func (l *lease) waitUntilNeeded(ctx context.Context) bool {
	wait := leaseDelay
	for l.Status().Tracked == 0 {
		select {
		case <-ctx.Done():
			return false
		case <-l.hasWork:
			return true
		case <-time.After(wait):
		}

		// Until the upstream cluster has responded, a failed lookup would pass for an existing topic.
		if l.Config.KafkaID() == "" {
			continue
		}
		if l.Config.Peers || !l.lacksOffsetsTopic(ctx) {
			return true
		}
		wait = ownership.RefreshEvery
	}
	return true
}

// step takes or renews the lease, and writes the marker if that is due.
func (l *lease) step(ctx context.Context) error {
	var err error
	if l.isHeld() {
		err = l.heartbeat(ctx, l.group, l.claim)
	} else {
		if err := l.checkMarker(ctx); err != nil {
			return err
		}
		if err := l.chooseTopic(ctx); err != nil {
			return err
		}
		l.allowWrites()

		// To release its groups, a stopping sidecar needs only the check.
		if l.stopping.Load() {
			return nil
		}
		err = l.take(ctx)
		l.writer.invalidate()
	}

	if err == nil && l.writer.isDue() {
		err = l.writeMarker(ctx, epochAt(l.lastChange()))
	}
	l.updateMembership(err)
	return err
}

// updateMembership applies the outcome of a request that was sent as the placeholder.
func (l *lease) updateMembership(err error) {
	// The brokers' group.min.session.timeout.ms may be above its default.
	if errors.Is(err, kerr.InvalidSessionTimeout) {
		l.session = ownership.ClaimSession
	}
	l.fenced = errors.Is(err, kerr.FencedInstanceID)

	// After a rejection the next step starts from scratch. Without a response, the placeholder may still be a member.
	if api.IsRejection(err) {
		l.claim = ownership.Claim{}
	}
}

// take joins the sidecars' own group. The lease must not be held, and is held afterwards only if take returns nil.
func (l *lease) take(ctx context.Context) error {
	// Taking the previous placeholder over would keep its client id, so it is removed first.
	err := l.leave(ctx, l.group, ownership.Claim{})
	if err != nil && !api.IsRejection(err) {
		return err
	}

	// Kafka does not expire the offsets in a subscribed topic.
	var offer ownership.Offer
	if l.writer.topic != "" {
		offer.Topics = []string{l.writer.topic}
	}
	req := l.firstJoinRequest(l.group, offer)
	req.SessionTimeoutMillis = int32(l.session.Milliseconds())
	req.RebalanceTimeoutMillis = req.SessionTimeoutMillis
	joined, err := l.join(ctx, req)
	if err != nil {
		return err
	}
	claim, err := l.sync(ctx, l.group, joined, offer)
	if err != nil {
		return err
	}

	// A join evicts any holder, and another cluster may have got the lease since checkMarker.
	marker, err := l.readMarker(ctx, l.group)
	if err != nil {
		return err
	}
	markerChanged := marker.ClusterID != l.others.lastRead.ClusterID
	if markerChanged && marker.ClusterID != l.Config.ClusterID() {
		// If this fails, the placeholder expires.
		_ = l.leave(ctx, l.group, claim)
		return errOvertaken
	}

	l.claim = claim
	return nil
}

// giveUp records an orderly stop in the marker and frees the lease, so that others need not wait for it to expire. If
// that fails, they take this cluster for lost. It must not be called until run has returned.
func (l *lease) giveUp() {
	ctx, cancel := context.WithTimeout(context.Background(), releaseStall)
	defer cancel()

	// When all sidecars stop at once, the last one may have only just become active. The lease is then its peer's.
	if !l.is(current) && l.Config.Peers && !l.health.unreachable.Load() {
		if err := l.checkMarker(ctx); err == nil {
			l.allowWrites()
		}
	}

	// The marker and the lease may be another cluster's, or out of reach.
	if !l.is(current) || l.hasRival() || l.health.isRejected() {
		return
	}

	if !l.isHeld() {
		l.giveUpAsNonMember(ctx)
		return
	}
	_ = l.writeMarker(ctx, stoppedEpoch)
	_ = l.leave(ctx, l.group, l.claim)
}

// giveUpAsNonMember is giveUp for a placeholder whose member id is unknown: a peer's, or one whose join was cut short.
func (l *lease) giveUpAsNonMember(ctx context.Context) {
	// Without a fresh check, leaving by instance id could remove another cluster's member.
	if err := l.checkMarker(ctx); err != nil {
		return
	}
	if err := l.leave(ctx, l.group, ownership.Claim{}); err != nil {
		return
	}

	// A cluster that has done nothing leaves the marker as it was.
	mayHaveChanges := l.Config.Peers || !l.Status().ChangedAt.IsZero()
	if l.AwaitsLease() || !mayHaveChanges {
		return
	}

	// Kafka accepts a commit without a member once it has noticed that the group is empty.
	for {
		err := l.writeMarker(ctx, stoppedEpoch)
		if !errors.Is(err, kerr.UnknownMemberID) {
			return
		}
		if !sleep.For(ctx, ownership.UrgentRetry) {
			return
		}
	}
}

package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// MinLeaseSession is the lease's session timeout, unless Kafka demands more. It is the default of
// group.min.session.timeout.ms.
const MinLeaseSession = 6 * time.Second

// A sidecar cluster has an upstream group of its own. Its offset, the marker, names the cluster and the time of its
// last change, so new sidecars can tell that they continue from earlier ones. Its only member, a placeholder, is the
// lease: it shows that a sidecar is active, so sidecars that are cut off can tell whether they are the last.
const (
	leaseDelay    = time.Second // after an activation without groups
	leaseRetry    = time.Second
	leaseHandover = time.Second // is enough for a new active sidecar to replace the placeholder
	// initialRebalanceDelay is how long Kafka makes the first member of an empty group wait, by default.
	initialRebalanceDelay = 3 * time.Second

	markEvery     = 10 * time.Second // which bounds the lag of the group
	rejectedRetry = time.Minute      // after the upstream cluster has rejected the group
	markTries     = 3                // before the marker is written as an offset of another topic

	leaseHint = "offsets are still mirrored, but the upstream cluster cannot show that these sidecars are running: " +
		"--auto-recover does nothing, and sidecars that return after being replaced do not notice"
)

var (
	errLeaseHeld = errors.New("other sidecars hold the lease")
	errOvertaken = fmt.Errorf("%w: they took it at the same time", errLeaseHeld)
)

// standing is whether a newer cluster has replaced this one.
type standing int32

const (
	unchecked  standing = iota
	current             // none has, or it cannot be known; only this standing allows writes upstream
	superseded          // until the marker shows otherwise
)

// lease keeps the sidecars' own group during one activation.
type lease struct {
	*Mirror
	term      uint64
	startedAt time.Time
	group     string // the id of the sidecars' own group, once checkMarker has run

	standing    atomic.Int32 // a value of type standing
	stopping    atomic.Bool  // the last sidecar is releasing its groups
	unreachable atomic.Bool  // the last attempt got no response

	claim       ownership.Claim
	session     time.Duration
	fenced      bool         // another sidecar has taken the placeholder over
	hasRival    bool         // another cluster holds the lease
	rivalAt     time.Time    // when that was first seen
	topic       string       // the topic whose offset is the marker
	unknown     int          // how often the upstream cluster did not know that topic
	marked      group.Offset // the marker, if it was written under this claim
	markedAt    time.Time
	markAt      time.Time     // when to check whether it has changed
	logEnd      int64         // of its partition, as last seen
	failing     bool          // the upstream cluster has returned an error for the last step
	failingAt   time.Time     // since when it has returned errors of the same class
	deadline    time.Duration // how long that class may last; see ownership.ErrorDeadline
	denial      error         // the error that was logged
	found       Marker        // what checkMarker read last
	ungrantedAt time.Time     // since when a new cluster has failed to get a free lease
	previous    Marker        // the last marker of another cluster that was found without a lease
}

func (l *lease) is(s standing) bool { return standing(l.standing.Load()) == s }

func (l *lease) setStanding(s standing) (old standing) { return standing(l.standing.Swap(int32(s))) }

func newLease(m *Mirror, term uint64) *lease {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.checked, m.activeAt = false, time.Now()
	return &lease{Mirror: m, term: term, startedAt: time.Now(), session: MinLeaseSession, topic: group.OffsetsTopic}
}

func (l *lease) run(ctx context.Context) {
	if !l.AwaitsLease() && !l.waitUntilNeeded(ctx) {
		return
	}
	for {
		err := l.step(ctx)
		if ctx.Err() != nil {
			return
		}
		pause := l.pauseAfter(err)
		l.contested.Store(errors.Is(err, errLeaseHeld) || l.is(superseded))
		if l.AwaitsLease() && l.mayServe(err) {
			l.serve(err)
		}
		if !sleep(ctx, pause) {
			return
		}
	}
}

// waitUntilNeeded delays the lease so that a single sidecar without groups does not make Kafka create
// __consumer_offsets. It reports false if ctx is done first.
func (l *lease) waitUntilNeeded(ctx context.Context) bool {
	for wait := leaseDelay; l.Status().Tracked == 0; {
		select {
		case <-ctx.Done():
			return false
		case <-l.hasWork:
			return true
		case <-time.After(wait):
		}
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

// step makes or renews the lease, and writes the marker if that is due.
func (l *lease) step(ctx context.Context) (err error) {
	if l.claim.MemberID == "" {
		if err = l.checkMarker(ctx); err != nil {
			return err
		}
		l.allowWrites()
		if l.stopping.Load() {
			return nil
		}
		err = l.take(ctx)
		l.marked, l.markAt = group.Offset{}, time.Now()
	} else {
		err = l.heartbeat(ctx, l.group, l.claim)
	}
	if err == nil && !time.Now().Before(l.markAt) {
		err = l.writeMarker(ctx, epochAt(l.lastChange()))
	}
	if errors.Is(err, kerr.InvalidSessionTimeout) {
		l.session = ownership.ClaimSession
	}
	l.fenced = errors.Is(err, kerr.FencedInstanceID)
	if api.IsRejection(err) {
		l.claim = ownership.Claim{}
	}
	return err
}

// take joins the group. It leaves first, because taking the previous placeholder over would keep its client id.
func (l *lease) take(ctx context.Context) error {
	if err := l.leave(ctx, l.group, l.claim); err != nil && !api.IsRejection(err) {
		return err
	}
	offer, millis := ownership.Offer{Topics: []string{group.OffsetsTopic}}, int32(l.session.Milliseconds())
	req := l.firstJoinRequest(l.group, offer)
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = millis, millis
	joined, err := l.join(ctx, req)
	if err == nil {
		l.claim, err = l.sync(ctx, l.group, joined, offer)
	}
	if err != nil {
		return err
	}
	// A join evicts any holder, so another cluster may have got the lease since checkMarker.
	marker, err := l.readMarker(ctx, l.group)
	if err == nil && marker.ClusterID != l.found.ClusterID && marker.ClusterID != l.Config.ClusterID() {
		_ = l.leave(ctx, l.group, l.claim) // otherwise it expires
		err = errOvertaken
	}
	if err != nil {
		l.claim = ownership.Claim{}
	}
	return err
}

// pauseAfter logs a lasting error of a step, and returns the time until the next one.
func (l *lease) pauseAfter(err error) time.Duration {
	deadline, responded := ownership.ErrorDeadline(err)
	unreachable := err != nil && !api.IsRejection(err) && !errors.Is(err, errLeaseHeld)
	if l.unreachable.Swap(unreachable) && !unreachable {
		l.loop.Call(l.term, func(now time.Time, m *ownership.Machine) { m.RetryNow(now) })
	}
	if !l.failing || deadline != l.deadline {
		l.failingAt, l.deadline = time.Now(), deadline
	}
	l.failing = responded
	denied := api.IsDenied(err) || errors.Is(err, kerr.TopicAuthorizationFailed)
	transient := !denied && (!responded || time.Since(l.failingAt) < deadline)
	switch {
	case err == nil:
		if l.denial != nil {
			l.logger.Info("upstream access to the group restored", "group", l.group)
		}
		l.denial = nil
		return l.session / 3
	case errors.Is(err, errOvertaken):
		return l.session // for them to take it back
	case errors.Is(err, errLeaseHeld) && l.Conflict() == nil, transient && l.stopping.Load():
		return leaseRetry / 4 // groups may be waiting
	case transient:
		l.logger.Debug("failed to renew the upstream lease", "err", err)
		return leaseRetry
	case l.denial != nil && api.IsDenied(l.denial) == api.IsDenied(err), api.NeedsLogin(err):
		// Do not repeat a warning, and do not blame ACLs for a missing login.
	case api.IsDenied(err):
		l.logger.Warn("missing upstream ACLs for the sidecars' own group", "group", l.group,
			"hint", "grant READ on the group and on the topic "+group.OffsetsTopic+"; until then "+leaseHint)
	default:
		l.logger.Warn("upstream rejects the sidecars' own group", "group", l.group, "err", err, "hint", leaseHint)
	}
	l.denial = err
	// Without the marker no other cluster can replace this one automatically. After 'recover', abandoned sidecars might
	// return with their data, and then only the claims keep the two apart.
	if !l.is(superseded) {
		l.allowWrites()
	}
	return rejectedRetry
}

// allowWrites starts the Machine, unless it has been started or the cluster does not serve groups yet.
func (l *lease) allowWrites() {
	l.setRival(l.hasRival, "")
	if l.setStanding(current) != current && !l.stopping.Load() && !l.AwaitsLease() {
		l.loop.Call(l.term, func(now time.Time, m *ownership.Machine) { m.Start(now) })
	}
}

// setRival publishes the result of a check for isOurs. predecessor is the id of a lost cluster, or "".
func (l *lease) setRival(rival bool, predecessor string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.checked, l.rival = true, rival
	if predecessor != "" {
		l.predecessor, l.predecessorAt = predecessor, time.Now()
	}
}

// checkMarker returns nil if this sidecar may take the lease. It logs a warning if another cluster of this name
// is running, or was lost.
func (l *lease) checkMarker(ctx context.Context) error {
	read, rivalWasRunning := l.findMarker, l.Conflict() != nil
	if rivalWasRunning {
		read = func(ctx context.Context) (Marker, error) { return confirmed(ctx, l.findMarker) }
	}
	marker, err := read(ctx)
	if marker.deniedGroup != "" && l.group == "" {
		l.logger.Info("missing upstream ACLs for the namespace's own group, using the shared one",
			"group", marker.deniedGroup, "using", marker.Group,
			"hint", "grant READ on the group if another namespace uses the same --cluster")
	}
	if l.group = marker.Group; err != nil {
		return err
	}
	own := l.Config.ClusterID()
	l.found = marker
	l.topic = cmp.Or(marker.topic, l.topic) // overwrite it: with two markers, only clocks could tell which is newer
	l.mu.Lock()
	l.scoped = l.group != l.OwnGroup()
	l.mu.Unlock()
	isOther := func(id string) bool { return id != "" && id != own && !replicate.Supersedes(own, id) }
	// A new holder writes the marker only once it has joined, so the marker may still name its predecessor.
	holder, expiresWithin := cmp.Or(marker.Holder.ClusterID, marker.ClusterID), marker.LeaseSession()+leaseHandover
	if holder != marker.ClusterID {
		expiresWithin += initialRebalanceDelay
	}
	isSibling := replicate.Supersedes(holder, own) // it was recovered from the same cluster, and came first
	switch {
	// Use the marker's id, not the holder's: clusters that recovered equally often supersede each other, so both
	// could step down.
	case replicate.Supersedes(marker.ClusterID, own):
		if l.setStanding(superseded) != superseded {
			l.loop.Call(l.term, func(_ time.Time, m *ownership.Machine) { m.Suspend() })
		}
		l.Config.Superseded()
		return errors.New("the sidecar cluster has recovered without this sidecar")
	case marker.Active && (isOther(holder) || isSibling || l.fenced):
		if !l.hasRival {
			l.hasRival, l.rivalAt = true, time.Now()
		}
		// The groups that it has claimed are left alone.
		l.allowWrites()
		if time.Since(l.rivalAt) <= expiresWithin {
			return errLeaseHeld
		}
		if conflict := l.ConflictWith(marker); l.conflict.Swap(conflict) == nil {
			l.logger.Warn("another sidecar cluster with the same name uses this upstream cluster",
				"cluster", l.Config.Cluster, "others", conflict.Holder,
				"hint", "each group is served only by the cluster that claims it first; "+conflict.Hint)
		}
		return errLeaseHeld
	case isOther(marker.ClusterID):
		if l.previous.ClusterID == marker.ClusterID && l.previous.Stopped == marker.Stopped { // a join is being retried
			break
		}
		// A rival that was just running may only be slow, so its claims are left to expire.
		if !rivalWasRunning || marker.Stopped {
			l.setRival(false, marker.ClusterID)
		}
		l.previous = marker
		logger := l.logger.With("cluster", l.Config.Cluster, "cluster_id", marker.ClusterID)
		if marker.Stopped {
			logger.Info("previous sidecar cluster was stopped, groups resume from its final offsets")
		} else {
			logger.Warn("previous sidecar cluster was lost, groups resume from its mirrored offsets",
				"last_change", marker.Changed.Format(time.RFC3339))
		}
	}
	l.hasRival = false
	l.conflict.Store(nil)
	return nil
}

// lastChange returns the time for the marker. A replica of the log that does not reach this time is out of date.
func (l *lease) lastChange() time.Time {
	if at := l.Status().ChangedAt; at.After(l.startedAt) {
		return at
	}
	return l.startedAt
}

// writeMarker commits the marker. Where the upstream cluster hides __consumer_offsets, any topic of a group will do.
func (l *lease) writeMarker(ctx context.Context, epoch int32) error {
	l.updateLogEnd(ctx)
	partition := group.Partition{Topic: l.topic}
	marker := group.Offset{Partition: partition, Offset: l.logEnd, LeaderEpoch: epoch, Metadata: l.Config.ClusterID()}
	if marker == l.marked && time.Since(l.markedAt) < ownership.RefreshEvery { // after that it might expire
		l.markAt = time.Now().Add(markEvery)
		return nil
	}
	codes, err := l.commit(ctx, l.group, l.claim, []group.Offset{marker})
	switch code := codes[partition]; {
	case err != nil:
		return err
	case code == 0:
		l.marked, l.markedAt, l.markAt = marker, time.Now(), time.Now().Add(markEvery)
	case code != kerr.UnknownTopicOrPartition.Code:
		return kerr.ErrorForCode(code)
	case l.unknown+1 < markTries: // a new cluster may have just created it
		l.unknown++
	default:
		l.loop.Call(l.term, func(_ time.Time, m *ownership.Machine) { l.topic = cmp.Or(m.AnyTopic(l.topic), l.topic) })
	}
	return nil
}

// updateLogEnd ignores errors, and gives up soon: another broker may lead that partition, and the lease must not lapse.
func (l *lease) updateLogEnd(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	req, partition := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	req.ReplicaID, partition.Timestamp = -1, -1
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: l.topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{partition}}}
	response, err := l.upstream.Request(ctx, req)
	if err != nil {
		return
	}
	for _, t := range response.(*kmsg.ListOffsetsResponse).Topics {
		if len(t.Partitions) == 1 && t.Partitions[0].ErrorCode == 0 {
			l.logEnd = max(t.Partitions[0].Offset, 0)
		}
	}
}

// resign writes the last marker and gives up the lease, so that others need not wait for it to expire.
func (l *lease) resign() {
	ctx, cancel := context.WithTimeout(context.Background(), releaseStall)
	defer cancel()
	// When all sidecars stop at once, the last one may have only just become active. The lease is then its peer's.
	if !l.is(current) && l.Config.Peers && !l.unreachable.Load() && l.checkMarker(ctx) == nil {
		l.allowWrites()
	}
	if !l.is(current) || l.denial != nil || l.hasRival {
		return
	}
	if l.claim.MemberID != "" {
		_ = l.writeMarker(ctx, stoppedEpoch)
	} else if l.checkMarker(ctx) != nil { // leaving by instance id could remove another cluster's member
		return
	}
	err := l.leave(ctx, l.group, l.claim)
	if err != nil || l.claim.MemberID != "" || l.AwaitsLease() || l.Status().ChangedAt.IsZero() && !l.Config.Peers {
		return
	}
	// If its join was cut short, Kafka accepts a commit without a member once it has noticed that the group is empty.
	for errors.Is(l.writeMarker(ctx, stoppedEpoch), kerr.UnknownMemberID) && sleep(ctx, ownership.UrgentRetry) {
	}
}

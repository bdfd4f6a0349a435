package ownership

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// obstacleKind is what keeps the sidecars from using a group in the upstream cluster.
type obstacleKind uint8

const (
	noObstacle    obstacleKind = iota
	unreachable                // requests for it get no response
	rejecting                  // they get an error code, which may pass
	denied                     // access is denied; see isDenied
	otherMembers               // it has consumers that bypass the sidecars
	otherSidecars              // another sidecar cluster has claimed it
	otherType                  // classic consumers cannot join it
)

// denialPhase is how far a denied group has come in regaining access.
type denialPhase uint8

const (
	// standing means that nothing is sent upstream.
	standing denialPhase = iota
	// rechecking means that the group is still denied, and is being read.
	rechecking
	// probation means that a Read has succeeded. That needs only the Describe ACL, so a Join or Write must follow.
	probation
)

// obstacle is what keeps the sidecars from using one group upstream. A change of kind resets all fields except askedAt
// and trouble. The kinds that block always have a group, and the other kinds of obstacle always have an error.
type obstacle struct {
	kind     obstacleKind
	since    time.Time // when it was first seen
	last     time.Time // when it was last seen
	reported bool      // it was logged, and is shown in the status

	// err is the last error. If others have the group, it is what prevents checking whether they have left.
	err error
	// group is the description that has shown the others.
	group *UpstreamGroup

	// These apply to the kind denied.
	denial   denialPhase
	deniedAt uint64 // the sequence number of the last denial

	// askedAt is when a client last asked for the group.
	askedAt time.Time
	// trouble is why the offsets of a local group do not reach the upstream cluster. Like askedAt, it outlasts a change
	// of kind.
	trouble string
}

// blocks reports whether others have the group, so that the sidecars must not serve it.
//
// Obstacles are not replicated. After a failover or forgetAfter, a group that cannot be read because access is denied
// can be served again, even if the others are still reading it.
func (o *obstacle) blocks() bool { return o.kind >= otherMembers }

// isLasting reports whether the obstacle is more than a series of failed requests.
func (o *obstacle) isLasting() bool { return o.kind == denied || o.blocks() }

// isReportedAsBlocked reports whether others have the group, and it counts as blocked in the status. It does not if its
// requests have only been relayed.
func (o *obstacle) isReportedAsBlocked() bool { return o.blocks() && (o.reported || o.err != nil) }

// hasClassicReaders reports whether others read the group's partitions, and it is a classic group upstream.
func (o *obstacle) hasClassicReaders() bool { return o.kind == otherMembers || o.kind == otherSidecars }

// hasReaders reports whether others read the group's partitions, with either protocol.
func (o *obstacle) hasReaders() bool {
	if o.kind == otherType {
		return o.group.Type == api.ConsumerGroup && len(o.group.Members) > 0
	}
	return o.hasClassicReaders()
}

// lacksAccess reports whether the upstream cluster has refused the sidecars' access to the group.
func (o *obstacle) lacksAccess() bool { return o.kind == denied && api.IsDenied(o.err) }

// isDeniedLike reports whether the group is already denied for the same cause as err: a login, an ACL, or neither.
func (o *obstacle) isDeniedLike(err error) bool {
	return o.kind == denied && api.IsDenied(o.err) == api.IsDenied(err) && api.NeedsLogin(o.err) == api.NeedsLogin(err)
}

// endsMembership reports whether req must fail at once, so that its sender gives up its partitions. A commit that
// waited would hold up the heartbeat behind it. If the others are direct consumers, it is relayed, and Kafka decides.
func (o *obstacle) endsMembership(req kmsg.Request) bool {
	if commit, ok := req.(*kmsg.OffsetCommitRequest); ok {
		return o.kind == otherSidecars && commit.MemberID != ""
	}
	return o.hasClassicReaders() && isMemberHeartbeat(req)
}

// keepUntil returns until when the obstacle must be remembered for the status, or the zero time.
func (o *obstacle) keepUntil() time.Time {
	switch {
	case o.kind == noObstacle, o.blocks() && !o.isReportedAsBlocked():
		return time.Time{}
	case !o.isLasting():
		return o.last.Add(ErrorGap)
	case o.kind == otherType:
		return o.askedAt.Add(forgetTypeAfter)
	}
	return later(o.askedAt, o.since).Add(forgetAfter)
}

// observe is the common part of the transitions. It starts a new obstacle, or extends one of the same kind.
func (o *obstacle) observe(kind obstacleKind, now time.Time) {
	next := obstacle{kind: kind, since: now, last: now, askedAt: o.askedAt, trouble: o.trouble}
	switch {
	case o.kind != kind:
		*o = next
	case !o.isLasting() && now.Sub(o.last) > ErrorGap:
		// Two failures that are far apart do not show that the time between them was an outage.
		next.reported = o.reported
		*o = next
	default:
		o.last = now
	}
}

// clear ends the obstacle, but not the trouble.
func (o *obstacle) clear(now time.Time) { o.observe(noObstacle, now) }

// reset forgets everything, when the group changes its owner.
func (o *obstacle) reset() { *o = obstacle{} }

// becomeFailing records an error that may pass.
func (o *obstacle) becomeFailing(err error, now time.Time) {
	if isResponse(err) {
		o.observe(rejecting, now)
	} else {
		o.observe(unreachable, now)
	}
	o.err = err
}

// becomeDenied starts or confirms a denial, which is reported instead of any trouble.
func (o *obstacle) becomeDenied(err error, now time.Time, sequence uint64) {
	o.observe(denied, now)
	o.err = err
	o.denial = standing
	o.deniedAt = sequence
	o.trouble = ""
}

// becomeBlocked records that others have the group. The kind must be one that blocks.
func (o *obstacle) becomeBlocked(kind obstacleKind, g *UpstreamGroup, now time.Time) {
	o.observe(kind, now)
	o.group = g
}

package router

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// KIP-848 members leave the old coordinator of a migrating group in three steps. Their heartbeats still reach it, but
// get an empty assignment, so they commit and revoke their partitions. A member that reports no partitions is removed
// and fenced. It rejoins, and waits until the migration has finished. If the migration is cancelled, the coordinator
// repeats the real assignment (group.Delivery, heartbeats.go).

var errNoConsumerProtocol = &group.Problem{
	Cause: "its members use group.protocol=consumer, which the upstream cluster does not support",
	Hint:  "set group.protocol=classic on them",
}

// staysUpstream reports whether r is the first join through the sidecars of a KIP-848 group that should remain owned by
// the upstream cluster. A placeholder member is fatal to Java consumers that still bypass the sidecars, so only 'adopt'
// claims such a group.
func (rt *Router) staysUpstream(r *queue.Request, id string, found mirror.Occupants) bool {
	s := rt.state()
	return found.Type == mirror.ConsumerGroup && joins(r.Body) && !r.Internal && rt.upstream != nil &&
		rt.mirror.Mode(id) >= mirror.MirrorOffsets && rt.homeOf(id) == group.Here && s.Members(id) == 0 &&
		(len(found.Members) > 0 || !s.IsAuthoritative(id))
}

// keepUpstream records that the upstream cluster owns a group for which staysUpstream is true.
func (rt *Router) keepUpstream(now time.Time, id string) {
	rt.logger.Info("group uses the consumer protocol upstream and stays there", "group", id,
		"hint", "once all its members connect through sidecars, migrate it with 'offset-sidecar adopt'")
	rt.loop.Record(now, func() group.Effects { return rt.state().MoveFor(now, id, group.Upstream, group.WasConsumer) })
}

// drainConsumer is drain for a KIP-848 heartbeat.
func (rt *Router) drainConsumer(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from group.Home) {
	key := keyOf(req.Group, req.MemberID)
	switch m := rt.members[key]; {
	case req.MemberEpoch < 0: // it is leaving; even a static member is removed
		rt.removeConsumer(r, req, from)
		r.Done(&kmsg.ConsumerGroupHeartbeatResponse{
			Version: req.Version, MemberID: &req.MemberID, MemberEpoch: req.MemberEpoch,
		}, nil)
	case req.MemberEpoch == 0:
		if firstAttempt := r.WaitingSince.IsZero(); firstAttempt {
			rt.removeConsumer(r, req, from)
		}
		rt.waitForMigration(r)
	case m == nil || !m.draining:
		rt.trackMember(key).draining = true
		rt.askOwner(r, req.Group, from, assignNothing)
	case req.Topics != nil && !reportsPartitions(req):
		rt.removeConsumer(r, req, from)
		rt.loop.Fail(r, kerr.FencedMemberEpoch.Code)
	case req.Topics == nil && m.delivery.DemandReport(time.Now()):
		// A member that had no partitions has nothing to acknowledge, so it would never report.
		rt.demandFullHeartbeat(r)
	default:
		if req.Topics != nil {
			m.delivery.Reported(false)
		}
		rt.askOwner(r, req.Group, from, assignNothing)
	}
}

// removeConsumer removes the sender of a heartbeat from its group's old coordinator.
func (rt *Router) removeConsumer(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from group.Home) {
	delete(rt.members, keyOf(req.Group, req.MemberID))
	member := req.MemberID
	if req.MemberEpoch == 0 && req.InstanceID != nil {
		member = "" // match by instance id only: a restarted process has a new member id
	}
	rt.removeMember(r, req.Group, member, req.InstanceID, from, func(error) {})
}

func reportsPartitions(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	for _, t := range req.Topics {
		if len(t.Partitions) > 0 {
			return true
		}
	}
	return false
}

// drainingIntervalMillis is the longest heartbeat interval during a migration. librdkafka also uses it as its timeout.
const drainingIntervalMillis = 2000

// assignNothing rewrites a heartbeat response so that the member revokes all its partitions.
func assignNothing(response kmsg.Response) {
	beat := response.(*kmsg.ConsumerGroupHeartbeatResponse)
	if rejoinIfGroupMissing(beat); beat.ErrorCode == 0 {
		beat.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
		beat.HeartbeatIntervalMillis = min(beat.HeartbeatIntervalMillis, drainingIntervalMillis)
	}
}

// rejoinIfGroupMissing makes a member that missed a migration rejoin if the upstream does not know its group. Java
// consumers treat GROUP_ID_NOT_FOUND as fatal.
func rejoinIfGroupMissing(response kmsg.Response) {
	if beat := response.(*kmsg.ConsumerGroupHeartbeatResponse); beat.ErrorCode == kerr.GroupIDNotFound.Code {
		beat.ErrorCode = kerr.UnknownMemberID.Code
	}
}

// checkConsumerProtocol returns errNoConsumerProtocol if the upstream does not support KIP-848. It sends a request,
// because Kafka 3.7 to 3.9 advertise the APIs but reject them.
func (rt *Router) checkConsumerProtocol(ctx context.Context, id string) error {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{id}
	response, err := rt.upstream.Request(ctx, req)
	if errors.Is(err, kerr.UnsupportedVersion) || err == nil && api.HasError(response, kerr.UnsupportedVersion.Code) {
		return errNoConsumerProtocol
	}
	return err
}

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

// staysThere says whether a group of the consumer protocol at the upstream is left there by its first join here. A placeholder
// would end Java consumers that still bypass the sidecars, so only 'adopt' claims it.
func (rt *Router) staysThere(r *queue.Request, id string, who mirror.Occupants) bool {
	s := rt.state()
	return who.Type == mirror.ConsumerGroup && joins(r.Body) && !r.Internal && rt.upstream != nil && rt.mirror.Mode(id) >= mirror.MirrorOffsets &&
		rt.homeOf(id) == group.Here && s.Members(id) == 0 && (len(who.Members) > 0 || !s.IsAuthoritative(id))
}

// leaveThere notes that.
func (rt *Router) leaveThere(now time.Time, id string) {
	rt.logger.Info("group uses the consumer protocol upstream and stays there", "group", id,
		"hint", "once all its members connect through sidecars, migrate it with 'offset-sidecar adopt'")
	rt.loop.Record(now, func() group.Effects { return rt.state().MoveFor(now, id, group.Upstream, group.WasConsumer) })
}

// drainConsumer is sendAway for a KIP-848 heartbeat.
func (rt *Router) drainConsumer(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from group.Home) {
	key := keyOf(req.Group, req.MemberID)
	switch m := rt.members[key]; {
	case req.MemberEpoch < 0: // a static member's place is not kept either
		rt.removeConsumer(r, req, from)
		r.Done(&kmsg.ConsumerGroupHeartbeatResponse{Version: req.Version, MemberID: &req.MemberID, MemberEpoch: req.MemberEpoch}, nil)
	case req.MemberEpoch == 0:
		if firstAttempt := r.WaitingSince.IsZero(); firstAttempt {
			rt.removeConsumer(r, req, from)
		}
		rt.keep(r)
	case m == nil || !m.draining:
		rt.trackMember(key).draining = true
		rt.atHome(r, req.Group, from, assignNothing)
	case req.Topics != nil && !ownsAny(req):
		rt.removeConsumer(r, req, from)
		rt.loop.Fail(r, kerr.FencedMemberEpoch.Code)
	case req.Topics == nil && m.delivery.DemandReport(time.Now()): // one that had no partitions has nothing to acknowledge
		rt.demandFullHeartbeat(r)
	default:
		if req.Topics != nil {
			m.delivery.Reported(false)
		}
		rt.atHome(r, req.Group, from, assignNothing)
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

func ownsAny(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	for _, t := range req.Topics {
		if len(t.Partitions) > 0 {
			return true
		}
	}
	return false
}

// drainingIntervalMillis is the longest heartbeat interval during a migration. librdkafka also uses it as its timeout.
const drainingIntervalMillis = 2000

func assignNothing(response kmsg.Response) {
	beat := response.(*kmsg.ConsumerGroupHeartbeatResponse)
	if joinIfGone(beat); beat.ErrorCode == 0 {
		beat.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
		beat.HeartbeatIntervalMillis = min(beat.HeartbeatIntervalMillis, drainingIntervalMillis)
	}
}

// joinIfGone makes a member join again whose group the upstream does not know: it has missed a move. Java consumers end at Kafka's error.
func joinIfGone(response kmsg.Response) {
	if beat := response.(*kmsg.ConsumerGroupHeartbeatResponse); beat.ErrorCode == kerr.GroupIDNotFound.Code {
		beat.ErrorCode = kerr.UnknownMemberID.Code
	}
}

// servesConsumers gives errNoConsumerProtocol if the upstream lacks that protocol. Kafka 3.7 to 3.9 know its requests, and refuse them.
func (rt *Router) servesConsumers(ctx context.Context, id string) error {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{id}
	response, err := rt.upstream.Request(ctx, req)
	if errors.Is(err, kerr.UnsupportedVersion) || err == nil && api.HasError(response, kerr.UnsupportedVersion.Code) {
		return errNoConsumerProtocol
	}
	return err
}

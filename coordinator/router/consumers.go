package router

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/line"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Members of the consumer protocol (KIP-848) leave the old home of a moving group in three steps. Their heartbeats go on there, but
// are answered with an empty assignment, so they commit and give up their partitions in order. One that reports none is taken out
// and fenced. It joins again, and waits until the group has arrived.

// askAfter is the time after which a member that has not reported its partitions is asked for them. One that had none has nothing to
// acknowledge.
const askAfter = time.Second

var errNoConsumerProtocol = errors.New("its members have group.protocol=consumer, which your Kafka does not serve; give them group.protocol=classic")

// staysThere says whether a group of the consumer protocol at the upstream is left there by its first join here. A placeholder
// would end Java consumers that still bypass the sidecars, so only 'adopt' claims it.
func (rt *Router) staysThere(r *line.Request, id string, who mirror.Occupants) bool {
	s := rt.state()
	return who.Type == mirror.ConsumerGroup && joins(r.Body) && !r.Own && rt.upstream != nil && rt.mirror.Mode(id) >= mirror.MirrorOffsets &&
		rt.homeOf(id) == group.Here && s.Members(id) == 0 && (len(who.Members) > 0 || !s.KnowsBest(id))
}

// leaveThere notes that.
func (rt *Router) leaveThere(now time.Time, id string) {
	rt.logger.Info("the group has the consumer protocol at the upstream, and stays at home there: once all its members connect to sidecars, 'offset-sidecar adopt' takes it over", "group", id)
	rt.loop.Record(now, func() group.Effects { return rt.state().MoveFor(now, id, group.Upstream, group.WasConsumer) })
}

// sendConsumerAway is sendAway for a heartbeat of the consumer protocol.
func (rt *Router) sendConsumerAway(r *line.Request, behind []*line.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from group.Home) {
	told, isTold := rt.emptied[req.MemberID]
	switch now := time.Now(); {
	case req.MemberEpoch < 0: // a static member's place is not kept either
		rt.consumerLeaves(r, behind, req, from, func(behind []*line.Request) {
			r.Done(&kmsg.ConsumerGroupHeartbeatResponse{Version: req.Version, MemberID: &req.MemberID, MemberEpoch: req.MemberEpoch}, nil)
			rt.loop.Resume(behind)
		})
	case req.MemberEpoch == 0 && r.Kept.IsZero():
		r.Kept = now
		rt.consumerLeaves(r, behind, req, from, func(behind []*line.Request) { rt.keep(r, behind) })
	case req.MemberEpoch == 0:
		rt.keep(r, behind)
	case isTold && req.Topics != nil && !ownsAny(req):
		rt.consumerLeaves(r, behind, req, from, func(behind []*line.Request) {
			rt.loop.Fail(r, kerr.FencedMemberEpoch.Code)
			rt.loop.Resume(behind)
		})
	case isTold && req.Topics == nil && now.Sub(told) >= askAfter:
		rt.emptied[req.MemberID] = now
		rt.loop.Fail(r, kerr.CoordinatorLoadInProgress.Code) // after an error clients send all fields
		rt.loop.Resume(behind)
	default:
		if !isTold {
			if rt.emptied == nil {
				rt.emptied = map[string]time.Time{}
			}
			rt.emptied[req.MemberID] = now
			rt.tell(req.MemberID, req.MemberEpoch)
		}
		rt.atHome(r, behind, req.Group, from, assignNothing)
	}
}

func ownsAny(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	for _, t := range req.Topics {
		if len(t.Partitions) > 0 {
			return true
		}
	}
	return false
}

// movingInterval is the longest heartbeat interval of a member that is sent away.
const movingInterval = 500

func assignNothing(response kmsg.Response) {
	beat := response.(*kmsg.ConsumerGroupHeartbeatResponse)
	if joinIfGone(beat); beat.ErrorCode == 0 {
		beat.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
		beat.HeartbeatIntervalMillis = min(beat.HeartbeatIntervalMillis, movingInterval)
	}
}

// joinIfGone makes a member join again whose group the upstream does not know: it has missed a move. Java consumers end at Kafka's error.
func joinIfGone(response kmsg.Response) {
	if beat := response.(*kmsg.ConsumerGroupHeartbeatResponse); beat.ErrorCode == kerr.GroupIDNotFound.Code {
		beat.ErrorCode = kerr.UnknownMemberID.Code
	}
}

// consumerLeaves takes a member that has no partitions out of its group's old home, and only then goes on. The member joins again with
// the same id: if the move is called off, a late LeaveGroup would give away the partitions that it has got since.
func (rt *Router) consumerLeaves(r *line.Request, behind []*line.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from group.Home, goOn func(behind []*line.Request)) {
	delete(rt.emptied, req.MemberID)
	delete(rt.told, req.MemberID)
	member := req.MemberID
	if req.InstanceID != nil && req.MemberEpoch == 0 { // it was restarted: its old member is gone
		member = ""
	}
	if from == group.Returning {
		rt.leaveFor(r, req.Group, member, req.InstanceID, from, func(error) {})
		goOn(behind)
		return
	}
	leave := leaveOf(req.Group, member, req.InstanceID)
	rt.lines.Aside(r, behind, func(ctx context.Context) { rt.relayLeave(ctx, r.Client.ID, leave) }, func(queue []*line.Request) { goOn(queue[1:]) })
}

// refill handles the heartbeat of a member that was sent away from a group that then stayed, and says whether it did. The member may have
// less than its home believes, and gets it all again by joining.
func (rt *Router) refill(r *line.Request, behind []*line.Request, req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	_, told := rt.emptied[req.MemberID]
	if home := rt.homeOf(req.Group); !told || home != group.Here && home != group.Upstream {
		return false
	}
	delete(rt.emptied, req.MemberID)
	delete(rt.told, req.MemberID)
	if req.MemberEpoch <= 0 {
		return false
	}
	rt.loop.Fail(r, kerr.FencedMemberEpoch.Code)
	rt.loop.Resume(behind)
	return true
}

// Limits of mayBeEmptied.
const (
	revokesWithin = 10 * time.Minute // twice the default of max.poll.interval.ms
	maxShown      = 1 << 16
)

// mayBeEmptied says, once for a member, that an earlier activation may have sent it away from a group that then stayed at the upstream.
// It reports that it has no partitions, and the upstream would not tell it again of those that it has there.
func (rt *Router) mayBeEmptied(body kmsg.Request) bool {
	req, ok := body.(*kmsg.ConsumerGroupHeartbeatRequest)
	if !ok || req.Topics == nil || req.MemberEpoch < 0 {
		return false
	}
	if time.Since(rt.began) >= revokesWithin {
		rt.shown = nil
		return false
	}
	full := req.RebalanceTimeoutMillis != -1 && (req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil)
	if !full && ownsAny(req) || rt.shown[req.MemberID] || len(rt.shown) >= maxShown || len(req.MemberID) > math.MaxUint8 {
		return false
	}
	if rt.shown == nil {
		rt.shown = map[string]bool{}
	}
	rt.shown[req.MemberID] = true
	return !full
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

package router

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group moves for all sidecars at once (homes.go, mirror/move.go). Until its old home has no members left, they are
// sent away: a heartbeat tells a member to join again. If it still owns partitions, it gets none and gives them up as in any
// rebalance. If it owns none, it leaves the old home and waits here as a new member until the group has arrived. So no partition
// is assigned before its owner has let go of it, however the client treats errors: franz-go keeps its partitions when a JoinGroup
// is answered UNKNOWN_MEMBER_ID.

const awaitsEvery = 100 * time.Millisecond // between two checks whether a group has arrived

// maxHeartbeatWait limits how long a KIP-848 heartbeat is queued: librdkafka drops its connection after one interval.
const maxHeartbeatWait = time.Second

// keep queues a request until its group has migrated, at most for the commit timeout.
func (rt *Router) keep(r *queue.Request) {
	now := time.Now()
	if r.WaitingSince.IsZero() {
		r.WaitingSince = now
	}
	limit, code := rt.timeout, api.TimeoutCode(r.Body)
	if _, ok := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest); ok {
		// After COORDINATOR_LOAD_IN_PROGRESS librdkafka would retry within the first attempt's timeout.
		limit, code = min(limit, maxHeartbeatWait), kerr.CoordinatorNotAvailable.Code
	}
	if now.Sub(r.WaitingSince) >= limit {
		rt.loop.Fail(r, code)
		return
	}
	rt.sessions.Delay(r, awaitsEvery, func() { rt.sessions.Submit(r) })
}

// sendAway handles a request for a group that is about to leave its old home. It leaves the rest to that home.
func (rt *Router) sendAway(r *queue.Request, id string, from group.Home) bool {
	switch req := r.Body.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		rt.drainConsumer(r, req, from)
		return true
	case *kmsg.HeartbeatRequest:
		rt.tell(req.MemberID, toldMember{generation: req.Generation})
		rt.atHome(r, id, from, joinAgain)
		return true
	case *kmsg.SyncGroupRequest:
		// Only a member that rejoined with partitions gets an empty assignment: after revoking them it rejoins by itself.
		// Any other would stay idle if the migration were cancelled and the next active sidecar knew nothing of it.
		revokes := rt.told[req.MemberID].revokes
		if rt.tell(req.MemberID, toldMember{generation: req.Generation}); !revokes {
			rt.loop.Fail(r, kerr.RebalanceInProgress.Code)
			break
		}
		r.Done(emptyHanded(req), nil)
	case *kmsg.JoinGroupRequest:
		switch {
		case req.MemberID != "" && owns(req):
			joined := rt.sameGeneration(req, from)
			rt.tell(req.MemberID, toldMember{generation: joined.Generation, revokes: true})
			r.Done(joined, nil)
		case req.MemberID != "" && req.InstanceID == nil: // it waits as a new member
			rt.removeMember(r, id, req.MemberID, req.InstanceID, from, func(error) {})
			anew := *req
			anew.MemberID, r.Body = "", &anew
			rt.keep(r)
			return true
		case req.MemberID != "": // a static one would be fenced if it came back after its replacement
			rt.removeMember(r, id, req.MemberID, req.InstanceID, from, func(err error) {
				if err != nil { // it is still a member
					r.Done(nil, err)
					return
				}
				rt.loop.Fail(r, kerr.UnknownMemberID.Code)
			})
		default:
			if req.InstanceID != nil && r.WaitingSince.IsZero() { // it was restarted: its old member is gone
				rt.removeMember(r, id, req.MemberID, req.InstanceID, from, func(error) {})
			}
			rt.keep(r)
			return true
		}
	default:
		_, commits := r.Body.(*kmsg.OffsetCommitRequest)
		_, asks := r.Body.(*kmsg.OffsetFetchRequest)
		_, deletes := r.Body.(*kmsg.OffsetDeleteRequest)
		switch {
		case from == group.Returning && deletes && rt.mirror.IsAhead(id): // the upstream could not tell it from an offset that only a transaction has committed
			rt.keep(r)
		case from == group.Returning && !(asks && rt.state().IsEntrustedWhole(time.Now(), id)): // otherwise a transaction may have committed there since
			return false
		case commits && from == group.Claiming: // the upstream would refuse it: the placeholder is in the group, or about to join
			rt.keep(r)
		default:
			rt.relay(r, id, func(kmsg.Response) {})
		}
		return true
	}
	return true
}

// atHome lets the group's current home answer a request.
func (rt *Router) atHome(r *queue.Request, id string, from group.Home, change func(kmsg.Response)) {
	if from != group.Returning {
		rt.relay(r, id, change)
		return
	}
	rt.loop.Step(&queue.Request{Body: r.Body, Client: r.Client, Term: r.Term, Done: func(response kmsg.Response, err error) {
		if err == nil {
			change(response)
		}
		r.Done(response, err)
	}})
}

// toldMember is a classic member that was told to rejoin, for a migration.
type toldMember struct {
	generation int32 // the last one that it knows
	revokes    bool  // it has rejoined with partitions, which its SyncGroup is to take away
}

func (rt *Router) tell(member string, told toldMember) {
	if rt.told == nil {
		rt.told = map[string]toldMember{}
	}
	rt.told[member] = told
}

// rejoin returns the change to a response for a member that has missed a migration, or whose migration was cancelled.
// The latter may own less than its coordinator believes, so every heartbeat tells it to rejoin until it has.
func (rt *Router) rejoin(req kmsg.Request) func(kmsg.Response) {
	if beat, ok := req.(*kmsg.HeartbeatRequest); ok {
		if _, told := rt.told[beat.MemberID]; told {
			return joinAgain
		}
	}
	if beat, ok := req.(*kmsg.ConsumerGroupHeartbeatRequest); ok && beat.MemberEpoch > 0 {
		return joinIfGone
	}
	if join, ok := req.(*kmsg.JoinGroupRequest); ok && join.MemberID != "" && owns(join) {
		return rt.letGo(join)
	}
	return func(kmsg.Response) {}
}

// letGo makes a member that the upstream does not know give up its partitions: the group moved there while it was away. After the
// error franz-go would claim them anew, with a generation from here that may be higher than the new owner's. So the member may
// join, and learns of its loss when it asks for its partitions.
func (rt *Router) letGo(join *kmsg.JoinGroupRequest) func(kmsg.Response) {
	again := rt.sameGeneration(join, group.Upstream)
	return func(response kmsg.Response) {
		if joined := response.(*kmsg.JoinGroupResponse); joined.ErrorCode == kerr.UnknownMemberID.Code {
			*joined = *again
		}
	}
}

// joinAgain turns a heartbeat's success into the request to join again.
func joinAgain(response kmsg.Response) {
	if beat := response.(*kmsg.HeartbeatResponse); beat.ErrorCode == 0 {
		beat.ErrorCode = kerr.RebalanceInProgress.Code
	}
}

// emptyHanded is the answer to a SyncGroup that assigns nothing.
func emptyHanded(req *kmsg.SyncGroupRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.SyncGroupResponse)
	resp.ProtocolType, resp.Protocol = req.ProtocolType, req.Protocol
	resp.MemberAssignment = (&kmsg.ConsumerMemberAssignment{}).AppendTo(nil)
	return resp
}

// sameGeneration lets a member with partitions join, so that a SyncGroup can take them from it. It gets the
// generation that it knows: its commits until then still belong to that one.
func (rt *Router) sameGeneration(req *kmsg.JoinGroupRequest, from group.Home) *kmsg.JoinGroupResponse {
	resp := req.ResponseKind().(*kmsg.JoinGroupResponse)
	known, told := rt.told[req.MemberID]
	if !told && from == group.Returning { // another sidecar has told it to join again
		known.generation = rt.state().Generation(req.Group)
	}
	resp.Generation = max(1, known.generation)
	resp.MemberID, resp.ProtocolType, resp.Protocol = req.MemberID, &req.ProtocolType, &req.Protocols[0].Name
	return resp
}

// owns says whether a member has partitions while it joins, as with the cooperative protocol (KIP-429).
func owns(req *kmsg.JoinGroupRequest) bool {
	if req.ProtocolType != "consumer" {
		return false
	}
	for _, p := range req.Protocols {
		subscription := kmsg.NewConsumerMemberMetadata()
		if subscription.ReadFrom(p.Metadata) == nil && len(subscription.OwnedPartitions) > 0 {
			return true
		}
	}
	return false
}

package router

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// KIP-848 members leave the old coordinator of a migrating group in three steps. Their heartbeats still reach it, but
// get an empty assignment, so they commit and revoke their partitions. A member that reports no partitions is removed
// and fenced. It rejoins, and waits until the migration has finished. If the migration is cancelled, the coordinator
// repeats the real assignment (group.Delivery, heartbeats.go).

// evictConsumer is evict for a KIP-848 heartbeat.
func (rt *Router) evictConsumer(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from side) {
	switch {
	case isLeave(req):
		// Even a static member is removed, or the migration would wait for its session to expire.
		rt.removeConsumer(r, req, from, func() {
			r.Done(&kmsg.ConsumerGroupHeartbeatResponse{
				Version: req.Version, MemberID: &req.MemberID, MemberEpoch: req.MemberEpoch,
			}, nil)
		})

	case isJoin(req):
		// The old coordinator may still list the member. If the join has waited before, that has been dealt with.
		if !r.Wait.Waited {
			rt.removeConsumer(r, req, from, nil)
		}
		rt.wait(r, req.Group)

	default:
		rt.advanceEviction(r, req, from)
	}
}

// advanceEviction handles the heartbeat of a current member. It removes the member only once that has reported having
// no partitions, because the new coordinator may then assign them to others.
func (rt *Router) advanceEviction(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from side) {
	key := keyOf(req.Group, req.MemberID)
	member := rt.consumers[key]
	if member == nil {
		member = rt.trackConsumer(key, consuming)
	}

	if from == upstreamSide && member.risksFencing(req) {
		// The demand is made only once for each epoch, so a member that ignores it keeps its session.
		member.expectEpoch(req.MemberEpoch)
		rt.demandFullHeartbeat(r)
		return
	}

	// What the member reports counts only after an empty assignment. It may be about to apply an earlier one.
	if !member.isBeingEvicted() {
		member = rt.trackConsumer(key, revoking)
		rt.askToRevoke(r, req.Group, member, from)
		return
	}

	member.recordRevocation(req)
	if member.stage == revoked && !rt.waitsForOthers(req) {
		rt.removeConsumer(r, req, from, nil)
		rt.loop.Fail(r, kerr.FencedMemberEpoch.Code)
		return
	}

	// A member that had no partitions has nothing to acknowledge, so it would never report by itself.
	if member.stage == revoking && omitsPartitions(req) {
		isDue := member.delivery.DemandReport(time.Now())
		if isDue {
			rt.demandFullHeartbeat(r)
			return
		}
	}
	rt.askToRevoke(r, req.Group, member, from)
}

// waitsForOthers reports whether a member that has revoked its partitions stays in its group for now. An automatic
// handover removes no member until all have revoked theirs. Otherwise a hung member would be assigned the partitions of
// those that have left, and keep them when the handover is cancelled.
func (rt *Router) waitsForOthers(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	if !rt.loop.Machine().Owner(req.Group).IsAutomaticHandover() {
		return false
	}
	for reader := range rt.state().Readers(req.Group) {
		if reader.ID != req.MemberID {
			return true
		}
	}
	return false
}

// askToRevoke responds to a heartbeat with an empty assignment. The old coordinator still handles the heartbeat, so
// that the member keeps its session and can commit.
func (rt *Router) askToRevoke(r *queue.Request, id string, member *consumerMember, from side) {
	if from == localSide {
		rt.serveAndRewrite(r, id, from, assignNothing)
		return
	}

	member.expectEpoch(unknownEpoch)
	noteEpoch := func(response kmsg.Response, err error) {
		if resp, succeeded := successfulHeartbeat(response, err); succeeded {
			member.expectEpoch(resp.MemberEpoch)
		}
	}
	rt.relayAs(r, id, relaying{verdict: ownership.Relay, rewrite: assignNothing, then: noteEpoch})
}

// removeConsumer is removeMember for the sender of a heartbeat.
func (rt *Router) removeConsumer(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from side, respond func()) {
	delete(rt.consumers, keyOf(req.Group, req.MemberID))

	// A restarted process has a new member id, so a static member that joins is matched by its instance id alone.
	memberID := req.MemberID
	if isJoin(req) && req.InstanceID != nil {
		memberID = ""
	}
	rt.removeMember(r, req.Group, memberID, req.InstanceID, from, respond)
}

// assignNothing rewrites a heartbeat response so that the member revokes all its partitions, and reports that soon.
func assignNothing(response kmsg.Response) {
	beat := response.(*kmsg.ConsumerGroupHeartbeatResponse)
	if beat.ErrorCode != 0 {
		rejoinIfGroupMissing(beat)
		return
	}
	beat.Assignment = &assignment{}
	beat.HeartbeatIntervalMillis = min(beat.HeartbeatIntervalMillis, quirks.MigrationIntervalMillis)
}

// rejoinIfGroupMissing makes a member that missed a migration rejoin if the upstream does not know its group. Java
// consumers treat GROUP_ID_NOT_FOUND as fatal.
func rejoinIfGroupMissing(response kmsg.Response) {
	if beat := response.(*kmsg.ConsumerGroupHeartbeatResponse); beat.ErrorCode == kerr.GroupIDNotFound.Code {
		beat.ErrorCode = kerr.UnknownMemberID.Code
	}
}

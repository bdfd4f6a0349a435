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
func (rt *Router) evictConsumer(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from ownership.Phase) {
	key := keyOf(req.Group, req.MemberID)
	switch m := rt.members[key]; {
	case req.MemberEpoch < 0: // it is leaving; even a static member is removed
		rt.removeConsumer(r, req, from, func() {
			r.Done(&kmsg.ConsumerGroupHeartbeatResponse{
				Version: req.Version, MemberID: &req.MemberID, MemberEpoch: req.MemberEpoch,
			}, nil)
		})
	case req.MemberEpoch == 0:
		if firstAttempt := !r.Wait.Waited; firstAttempt {
			rt.removeConsumer(r, req, from, nil)
		}
		rt.wait(r, req.Group)
	case req.Topics == nil && from != ownership.Returning && (m == nil || m.epoch != req.MemberEpoch):
		// It may have missed a response, and upstream accepts the previous epoch only together with its partitions.
		if m == nil {
			m = rt.trackMember(key)
		}
		m.epoch = req.MemberEpoch // demand it only once
		rt.demandFullHeartbeat(r)
	case m == nil || !m.evicting:
		m = rt.trackMember(key)
		m.evicting = true
		rt.askToRevoke(r, req.Group, m, from)
	case (m.revoked || req.Topics != nil) && !ownership.ReportsPartitions(req):
		if m.revoked = true; rt.waitsForOthers(req) {
			rt.askToRevoke(r, req.Group, m, from)
			break
		}
		rt.removeConsumer(r, req, from, nil)
		rt.loop.Fail(r, kerr.FencedMemberEpoch.Code)
	case req.Topics == nil && m.delivery.DemandReport(time.Now()):
		// A member that had no partitions has nothing to acknowledge, so it would never report.
		rt.demandFullHeartbeat(r)
	default:
		if req.Topics != nil {
			m.revoked = false
			m.delivery.Reported(false)
		}
		rt.askToRevoke(r, req.Group, m, from)
	}
}

// waitsForOthers reports whether a member that has revoked its partitions stays in its group for now. An automatic
// handover removes no member until all have revoked theirs. Otherwise a hung member would be assigned the partitions of
// those that have left, and keep them when the handover is cancelled.
func (rt *Router) waitsForOthers(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	if rt.loop.Machine().Owner(req.Group).IsAutomaticHandover() {
		for reader := range rt.state().Readers(req.Group) {
			if reader.ID != req.MemberID {
				return true
			}
		}
	}
	return false
}

// askToRevoke has the old coordinator handle a member's heartbeat, and responds with an empty assignment.
func (rt *Router) askToRevoke(r *queue.Request, id string, m *consumerMember, from ownership.Phase) {
	if from == ownership.Returning {
		rt.askOwner(r, id, from, assignNothing)
		return
	}
	m.epoch = 0 // unknown until the upstream has responded
	noteEpoch := func(response kmsg.Response, err error) {
		if beat, ok := response.(*kmsg.ConsumerGroupHeartbeatResponse); ok && err == nil && beat.ErrorCode == 0 {
			m.epoch = beat.MemberEpoch
		}
	}
	rt.relayAs(r, id, relaying{verdict: ownership.Relay, rewrite: assignNothing, then: noteEpoch})
}

// removeConsumer is removeMember for the sender of a heartbeat.
func (rt *Router) removeConsumer(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest, from ownership.Phase,
	respond func()) {
	delete(rt.members, keyOf(req.Group, req.MemberID))
	member := req.MemberID
	if req.MemberEpoch == 0 && req.InstanceID != nil {
		member = "" // match by instance id only: a restarted process has a new member id
	}
	rt.removeMember(r, req.Group, member, req.InstanceID, from, respond)
}

// assignNothing rewrites a heartbeat response so that the member revokes all its partitions.
func assignNothing(response kmsg.Response) {
	beat := response.(*kmsg.ConsumerGroupHeartbeatResponse)
	if rejoinIfGroupMissing(beat); beat.ErrorCode == 0 {
		beat.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
		beat.HeartbeatIntervalMillis = min(beat.HeartbeatIntervalMillis, quirks.MigrationIntervalMillis)
	}
}

// rejoinIfGroupMissing makes a member that missed a migration rejoin if the upstream does not know its group. Java
// consumers treat GROUP_ID_NOT_FOUND as fatal.
func rejoinIfGroupMissing(response kmsg.Response) {
	if beat := response.(*kmsg.ConsumerGroupHeartbeatResponse); beat.ErrorCode == kerr.GroupIDNotFound.Code {
		beat.ErrorCode = kerr.UnknownMemberID.Code
	}
}

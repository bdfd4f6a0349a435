package router

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The upstream coordinator sends a KIP-848 assignment only once, and relaying adds ways to lose it: a timeout, a
// failover, a cancelled migration. So the router repeats a member's last assignment until the member has reported it.
// When the router does not know that assignment it demands a full heartbeat, which makes the upstream send it again.

// isJoin and isLeave tell the purpose of a heartbeat from its epoch (KIP-848).
func isJoin(req *kmsg.ConsumerGroupHeartbeatRequest) bool  { return req.MemberEpoch == 0 }
func isLeave(req *kmsg.ConsumerGroupHeartbeatRequest) bool { return req.MemberEpoch < 0 }

// relayHeartbeat relays the heartbeat of a group that the upstream cluster owns.
func (rt *Router) relayHeartbeat(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest) {
	how := relaying{verdict: ownership.Relay}

	// There is nothing to track for a member that leaves, or has yet to get its id from the coordinator.
	key := keyOf(req.Group, req.MemberID)
	if isLeave(req) || req.MemberID == "" {
		delete(rt.consumers, key)
		rt.relayAs(r, req.Group, how)
		return
	}

	// A member whose eviction is over has had empty assignments, and needs the real one again.
	member := rt.consumers[key]
	if member == nil || member.isBeingEvicted() {
		member = rt.trackConsumer(key, consuming)
	}
	if !isJoin(req) && !group.IsFullHeartbeat(req) {
		admitted := member.admit(req)
		if !admitted {
			rt.demandFullHeartbeat(r)
			return
		}
	}

	member.startHeartbeat()
	how.then = func(response kmsg.Response, err error) { member.finishHeartbeat(req, response, err) }
	if !isJoin(req) {
		how.rewrite = rejoinIfGroupMissing
	}
	rt.relayAs(r, req.Group, how)
}

// repeatStaticJoin handles a join that the upstream cluster has rejected with UNRELEASED_INSTANCE_ID, which is fatal to
// clients. Kafka returns it even if the instance id belongs to the same member, as when a failover resends the join.
// So this sends a temporary leave, which succeeds only for that member, and joins again.
func repeatStaticJoin(send func(kmsg.Request) (kmsg.Response, error), join *kmsg.ConsumerGroupHeartbeatRequest,
	rejection kmsg.Response) (kmsg.Response, error) {
	leave := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	leave.Version = join.Version
	leave.Group = join.Group
	leave.MemberID = join.MemberID
	leave.InstanceID = join.InstanceID
	leave.MemberEpoch = group.StaticLeaveEpoch
	left, err := send(leave)
	if err != nil {
		return nil, err
	}

	leaveErr := kerr.ErrorForCode(api.FirstError(left))
	switch {
	case leaveErr == nil:
		return send(join)
	case kerr.IsRetriable(leaveErr):
		// The client gets this error in place of the fatal one, and joins again.
		return left, nil
	default:
		// The instance id really is another member's.
		return rejection, nil
	}
}

// demandFullHeartbeat fails a heartbeat with a retriable error, after which clients send all fields again.
func (rt *Router) demandFullHeartbeat(r *queue.Request) {
	rt.loop.Fail(r, kerr.NotCoordinator.Code)
}

package router

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A migration first evicts the members: they all leave the old coordinator before the new one serves any. A classic
// member's heartbeat tells it to rejoin. If it rejoins with partitions, it gets an empty assignment and revokes them as
// in any rebalance. If it rejoins with none, it is removed from the old coordinator and waits as a new member until the
// migration has finished. So no partition is assigned before its owner has revoked it, however the client handles
// errors: franz-go keeps its partitions when a JoinGroup fails with UNKNOWN_MEMBER_ID.

// evict handles a request for a group whose members are leaving its old coordinator.
func (rt *Router) evict(r *queue.Request, id string) {
	// A postponed handover leaves the group Local, and continues only for its late members.
	from := rt.phaseOf(id)
	if from == ownership.Local {
		from = ownership.Returning
	}

	switch req := r.Body.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		rt.evictConsumer(r, req, from)
	case *kmsg.HeartbeatRequest:
		putBounded(&rt.evicting, keyOf(id, req.MemberID), evictingMember{generation: req.Generation})
		rt.askOwner(r, id, from, demandRejoin)
	case *kmsg.SyncGroupRequest:
		// Only a member that rejoined with partitions gets an empty assignment: it rejoins after revoking them.
		// Any other would stay idle if the migration were cancelled and the next active sidecar did not know of it.
		key := keyOf(id, req.MemberID)
		member := rt.evicting[key]
		if putBounded(&rt.evicting, key, evictingMember{generation: req.Generation}); !member.revokes {
			rt.loop.Fail(r, kerr.RebalanceInProgress.Code)
			break
		}
		r.Done(emptyAssignment(req, member.protocol), nil)
	case *kmsg.JoinGroupRequest:
		switch {
		case req.MemberID != "" && ownsPartitions(req):
			joined := rt.joinSameGeneration(req, from)
			putBounded(&rt.evicting, keyOf(id, req.MemberID), evictingMember{
				generation: joined.Generation, revokes: true, protocol: *joined.Protocol,
			})
			r.Done(joined, nil)
		case req.MemberID != "" && req.InstanceID == nil: // it waits as a new member
			rt.removeMember(r, id, req.MemberID, req.InstanceID, from, nil)
			fresh := *req
			fresh.MemberID, r.Body = "", &fresh
			rt.wait(r, id)
		case req.MemberID != "": // a static member would be fenced if it came back after its replacement
			rt.removeMember(r, id, req.MemberID, req.InstanceID, from, func() { rt.loop.Fail(r, kerr.UnknownMemberID.Code) })
		default:
			if req.InstanceID != nil && !r.Wait.Waited { // it was restarted: its old member is gone
				rt.removeMember(r, id, req.MemberID, req.InstanceID, from, nil)
			}
			rt.wait(r, id)
		}
	}
}

// undoEviction is called for a request that is served locally. A member that was being evicted when its migration was
// cancelled must still rejoin. undoEviction reports false if it has taken the request.
func (rt *Router) undoEviction(r *queue.Request, id string) (serve bool) {
	switch req := r.Body.(type) {
	case *kmsg.HeartbeatRequest:
		if rt.isEvicting(id, req.MemberID) {
			rt.askOwner(r, id, ownership.Returning, demandRejoin)
			return false
		}
	case *kmsg.JoinGroupRequest:
		delete(rt.evicting, keyOf(id, req.MemberID))
	case *kmsg.ConsumerGroupHeartbeatRequest:
		if len(rt.members) > 0 {
			delete(rt.members, keyOf(id, req.MemberID))
		}
	}
	return true
}

// askOwner has the group's current coordinator handle r, and applies rewrite to the response. That coordinator is the
// local one if from is ownership.Returning, and the upstream one otherwise.
func (rt *Router) askOwner(r *queue.Request, id string, from ownership.Phase, rewrite func(kmsg.Response)) {
	if from != ownership.Returning {
		rt.relayAs(r, id, relaying{verdict: ownership.Relay, rewrite: rewrite})
		return
	}
	rt.executeFor(r, r.Body, func(response kmsg.Response, err error) {
		if err == nil {
			rewrite(response)
		}
		r.Done(response, err)
	})
}

// evictingMember is a classic member that was told to rejoin, for a migration.
type evictingMember struct {
	generation int32  // the last one that it knows
	revokes    bool   // it has rejoined with partitions, which its SyncGroup must revoke
	protocol   string // of that join
}

// isEvicting reports whether a classic member was told to rejoin, and has not. It is on the path of every heartbeat.
func (rt *Router) isEvicting(id, member string) bool {
	if len(rt.evicting) == 0 {
		return false
	}
	_, evicting := rt.evicting[keyOf(id, member)]
	return evicting
}

// revokeIfUnknown returns a rewrite for the join of a member that still owns partitions and may have missed a
// migration. After UNKNOWN_MEMBER_ID, franz-go would claim them again, with a local generation that may be higher than
// their new owner's. So the join succeeds instead, and the member learns from its SyncGroup that it has lost them.
func (rt *Router) revokeIfUnknown(join *kmsg.JoinGroupRequest) func(kmsg.Response) {
	success := rt.joinSameGeneration(join, ownership.Upstream)
	return func(response kmsg.Response) {
		if joined := response.(*kmsg.JoinGroupResponse); joined.ErrorCode == kerr.UnknownMemberID.Code {
			*joined = *success
		}
	}
}

// demandRejoin turns a successful heartbeat response into REBALANCE_IN_PROGRESS.
func demandRejoin(response kmsg.Response) {
	if beat := response.(*kmsg.HeartbeatResponse); beat.ErrorCode == 0 {
		beat.ErrorCode = kerr.RebalanceInProgress.Code
	}
}

// emptyAssignment returns a SyncGroup response that assigns no partitions.
func emptyAssignment(req *kmsg.SyncGroupRequest, protocol string) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.SyncGroupResponse)
	resp.ProtocolType, resp.Protocol = req.ProtocolType, req.Protocol
	resp.MemberAssignment = quirks.EmptyAssignment(protocol)
	return resp
}

// joinSameGeneration returns a successful join for a member with partitions, so that its SyncGroup can revoke them. The
// member keeps its generation, so its commits remain valid until then.
func (rt *Router) joinSameGeneration(req *kmsg.JoinGroupRequest, from ownership.Phase) *kmsg.JoinGroupResponse {
	resp := req.ResponseKind().(*kmsg.JoinGroupResponse)
	known, evicting := rt.evicting[keyOf(req.Group, req.MemberID)]
	switch {
	case !evicting && from == ownership.Returning: // another sidecar has told it to rejoin
		known.generation = rt.state().GenerationOf(req.Group, req.MemberID)
	case !evicting && from != ownership.Upstream: // this is its first request since the adoption began
		known.generation = max(subscriptionWithPartitions(req).Generation,
			rt.generations[keyOf(req.Group, req.MemberID)])
	}
	resp.Generation = max(1, known.generation)
	resp.MemberID, resp.ProtocolType, resp.Protocol = req.MemberID, &req.ProtocolType, &req.Protocols[0].Name
	return resp
}

// ownsPartitions reports whether a member joins while it owns partitions, as in cooperative rebalancing (KIP-429).
func ownsPartitions(req *kmsg.JoinGroupRequest) bool { return subscriptionWithPartitions(req) != nil }

// subscriptionWithPartitions returns a consumer's first subscription that lists owned partitions, or nil. Its
// generation is -1 before version 2 (KIP-792).
func subscriptionWithPartitions(req *kmsg.JoinGroupRequest) *kmsg.ConsumerMemberMetadata {
	if req.ProtocolType != "consumer" {
		return nil
	}
	for _, p := range req.Protocols {
		subscription := kmsg.NewConsumerMemberMetadata()
		if subscription.ReadFrom(p.Metadata) == nil && len(subscription.OwnedPartitions) > 0 {
			return &subscription
		}
	}
	return nil
}

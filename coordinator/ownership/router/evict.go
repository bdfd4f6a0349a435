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

// side names one of a group's two coordinators.
type side uint8

const (
	localSide side = iota
	upstreamSide
)

// oldSide returns the coordinator that the members of a migrating group must leave.
func (rt *Router) oldSide(id string) side {
	// A postponed handover leaves the group Local, and continues only for its late members.
	if phase := rt.phaseOf(id); phase == ownership.Returning || phase == ownership.Local {
		return localSide
	}
	return upstreamSide
}

// evictingMember is a classic member that was told to rejoin, for a migration. Each of its requests replaces the value.
type evictingMember struct {
	generation int32  // the last one that it knows
	revokes    bool   // it has rejoined with partitions, which its SyncGroup must revoke
	protocol   string // of that join
}

// evict handles a request for a group whose members are leaving its old coordinator.
func (rt *Router) evict(r *queue.Request, id string) {
	from := rt.oldSide(id)
	switch req := r.Body.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		rt.evictConsumer(r, req, from)
	case *kmsg.HeartbeatRequest:
		putBounded(&rt.evicting, keyOf(id, req.MemberID), evictingMember{generation: req.Generation})
		rt.serveAndRewrite(r, id, from, demandRejoin)
	case *kmsg.JoinGroupRequest:
		rt.evictOnJoin(r, req, from)
	case *kmsg.SyncGroupRequest:
		rt.evictOnSync(r, req)
	}
}

// evictOnJoin is evict for a JoinGroup, which never reaches the old coordinator.
func (rt *Router) evictOnJoin(r *queue.Request, req *kmsg.JoinGroupRequest, from side) {
	isNew := req.MemberID == ""
	isStatic := req.InstanceID != nil
	switch {
	case isNew:
		// A static member may have been restarted, and its old self would hold up the migration until it expires.
		if isStatic && !r.Wait.Waited {
			rt.removeMember(r, req.Group, req.MemberID, req.InstanceID, from, nil)
		}
		rt.wait(r, req.Group)

	case ownsPartitions(req):
		// Its SyncGroup will revoke them. It keeps its generation, so its commits remain valid until then.
		joined := successfulJoin(req, rt.generationOf(req, from))
		putBounded(&rt.evicting, keyOf(req.Group, req.MemberID), evictingMember{
			generation: joined.Generation, revokes: true, protocol: *joined.Protocol,
		})
		r.Done(joined, nil)

	case isStatic:
		// It must forget its member id. It would be fenced if it came back with that after its replacement.
		forgetID := func() { rt.loop.Fail(r, kerr.UnknownMemberID.Code) }
		rt.removeMember(r, req.Group, req.MemberID, req.InstanceID, from, forgetID)

	default:
		// It waits as a new member, because neither coordinator will know its id.
		rt.removeMember(r, req.Group, req.MemberID, req.InstanceID, from, nil)
		asNew := *req
		asNew.MemberID = ""
		r.Body = &asNew
		rt.wait(r, req.Group)
	}
}

// evictOnSync is evict for a SyncGroup, which never reaches the old coordinator.
func (rt *Router) evictOnSync(r *queue.Request, req *kmsg.SyncGroupRequest) {
	key := keyOf(req.Group, req.MemberID)
	member := rt.evicting[key]
	putBounded(&rt.evicting, key, evictingMember{generation: req.Generation})

	// Only a member that rejoined with partitions gets an empty assignment: it rejoins after revoking them. Any other
	// would stay idle if the migration were cancelled and the next active sidecar did not know of it.
	if !member.revokes {
		rt.loop.Fail(r, kerr.RebalanceInProgress.Code)
		return
	}
	r.Done(emptyAssignment(req, member.protocol), nil)
}

// undoEviction is called for a request that is served locally. A member that was being evicted when its migration was
// cancelled must still rejoin. undoEviction reports false if it has taken the request.
func (rt *Router) undoEviction(r *queue.Request, id string) (serve bool) {
	switch req := r.Body.(type) {
	case *kmsg.HeartbeatRequest:
		if rt.isEvicting(id, req.MemberID) {
			rt.serveAndRewrite(r, id, localSide, demandRejoin)
			return false
		}
	case *kmsg.JoinGroupRequest:
		delete(rt.evicting, keyOf(id, req.MemberID))
	case *kmsg.ConsumerGroupHeartbeatRequest:
		// The check saves hashing the key on every heartbeat.
		if len(rt.consumers) > 0 {
			delete(rt.consumers, keyOf(id, req.MemberID))
		}
	}
	return true
}

// serveAndRewrite has one of the group's coordinators handle r, and applies rewrite to the response.
func (rt *Router) serveAndRewrite(r *queue.Request, id string, by side, rewrite func(kmsg.Response)) {
	if by == upstreamSide {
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
	member := rt.evicting[keyOf(join.Group, join.MemberID)]
	success := successfulJoin(join, member.generation)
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
	resp.ProtocolType = req.ProtocolType
	resp.Protocol = req.Protocol
	resp.MemberAssignment = quirks.EmptyAssignment(protocol)
	return resp
}

// generationOf returns the generation in which a member that rejoins with partitions is known to the old coordinator.
func (rt *Router) generationOf(req *kmsg.JoinGroupRequest, from side) int32 {
	key := keyOf(req.Group, req.MemberID)
	if member, evicting := rt.evicting[key]; evicting {
		return member.generation
	}

	// Another sidecar has told it to rejoin, or this is its first request since the migration began.
	if from == localSide {
		return rt.state().GenerationOf(req.Group, req.MemberID)
	}

	// Clients without KIP-792 omit the generation when they rejoin, but their last relayed request had it.
	return max(subscriptionWithPartitions(req).Generation, rt.generations[key])
}

// successfulJoin returns a response after which a member sends its SyncGroup. An unknown generation becomes the first.
func successfulJoin(req *kmsg.JoinGroupRequest, generation int32) *kmsg.JoinGroupResponse {
	resp := req.ResponseKind().(*kmsg.JoinGroupResponse)
	resp.Generation = max(1, generation)
	resp.MemberID = req.MemberID
	resp.ProtocolType = &req.ProtocolType
	resp.Protocol = &req.Protocols[0].Name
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
		err := subscription.ReadFrom(p.Metadata)
		if err == nil && len(subscription.OwnedPartitions) > 0 {
			return &subscription
		}
	}
	return nil
}

package coordinator

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group may be at home at the upstream: then the active sidecar relays its requests to the coordinator there. So consumers can
// be moved behind the sidecars one by one while the others stay in the same group.
//
// The group later moves, for all sidecars at once (homes.go, mirror/move.go). Until its old home has no members left, they are
// sent away: a heartbeat tells a member to join again. If it still owns partitions, it gets none and gives them up as in any
// rebalance. If it owns none, it leaves the old home and waits here as a new member until the group has arrived. So no partition
// is assigned before its owner has let go of it, however the client treats errors: franz-go keeps its partitions when a JoinGroup
// is answered UNKNOWN_MEMBER_ID.

// Limits of relayed requests.
const (
	maxRelayed  = 4096                   // at a time; more are refused
	relayJoins  = 10 * time.Minute       // for a JoinGroup or SyncGroup, which wait for other members
	awaitsEvery = 100 * time.Millisecond // between two checks whether a group has arrived
)

// passthrough is the coordinator's state for groups that are not at home here, in one activation.
type passthrough struct {
	relayed int
	told    map[string]int32     // members that were told to join again, with the generation that they know
	commits map[int64][]*Request // unanswered ones in transactions, by producer; the oldest first
	aborted map[int64]bool       // producers that were told to abort, as their group moves
}

// homeOf says where a group is coordinated.
func (c *Coordinator) homeOf(id string) group.Home { return c.mirror.Home(c.state, id) }

// moves says whether any group may be at home at the upstream.
func (c *Coordinator) moves() bool { return c.mirror.Moves(c.state) }

// passThrough handles a request whose group is at home at the upstream, or moving, and says whether it did.
func (c *Coordinator) passThrough(r *Request, behind []*Request) bool {
	if c.upstream == nil || r.Own {
		return false
	}
	if beat, ok := r.Body.(*kmsg.HeartbeatRequest); ok && len(c.passthrough.told) > 0 && c.homeOf(beat.Group) == group.Here {
		c.atHome(r, behind, beat.Group, group.Returning, c.rejoin(beat))
		return true
	}
	if !c.moves() {
		return false
	}
	ids := api.GroupsOf(r.Body)
	for _, id := range ids {
		home := c.homeOf(id)
		switch {
		case home == group.Here:
			continue
		case len(ids) > 1:
			c.resume(append(c.split(r, ids), behind...))
		case home == group.Upstream && c.isOther(id) && usesAsClassic(r.Body):
			c.askKind(r, behind, id)
		case home == group.Upstream:
			c.relay(r, behind, id, c.rejoin(r.Body))
		case home == group.Writing || home == group.Vacating:
			c.keep(r, behind)
		default:
			return c.sendAway(r, behind, id, home)
		}
		return true
	}
	return false
}

// relay lets the upstream's coordinator answer a request. Later requests of its session wait, as they would there.
func (c *Coordinator) relay(r *Request, behind []*Request, id string, change func(kmsg.Response)) {
	a := &c.passthrough
	if a.relayed >= maxRelayed {
		c.fail(r, api.TimeoutCode(r.Body))
		c.resume(behind)
		return
	}
	a.relayed++
	c.metrics.Add(tracing.RelayedRequests, 1)
	term, timeout := c.activation.term, c.config.CommitTimeout
	if !r.Kept.IsZero() { // its client waits no longer than that in total
		timeout -= time.Since(r.Kept)
	}
	if api.Is(r.Body).Waits {
		timeout = relayJoins
	}
	var response kmsg.Response
	var err error
	c.lines.Aside(r, behind, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		response, err = c.askThere(ctx, term, r, id)
		if err == nil {
			change(response)
		}
		if joined, ok := response.(*kmsg.JoinGroupResponse); ok && (joined.ErrorCode == 0 || joined.ErrorCode == kerr.InconsistentGroupProtocol.Code) {
			err = c.mirror.Joined(ctx, id, joined.ErrorCode)
		}
	}, func(queue []*Request) { c.handleRelayed(queue, id, response, err) })
}

// askThere lets the upstream's coordinator answer a request while only this sidecar can be active. Changes of offsets must not
// arrive late: another sidecar may have answered the client meanwhile, and it may be in its next transaction.
func (c *Coordinator) askThere(ctx context.Context, term uint64, r *Request, id string) (kmsg.Response, error) {
	for moved := false; ; {
		var by time.Time
		if api.Is(r.Body).Offsets {
			var err error
			if by, err = c.leadsUntil(ctx, term); err != nil {
				return nil, err
			}
		}
		response, err := c.upstream.Relay(ctx, r.Client.ID, id, r.Body, by)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil: // the process was paused
		case err == nil && !moved && api.HasError(response, kerr.NotCoordinator.Code):
			moved = true
			c.upstream.Forget(id)
		default:
			return response, err
		}
	}
}

// leadsUntil makes certain that this sidecar is active, and says until when no other can be.
func (c *Coordinator) leadsUntil(ctx context.Context, term uint64) (time.Time, error) {
	for {
		began, done := time.Now(), make(chan error, 1)
		c.leader.Fence(term, func(err error) { done <- err })
		select {
		case err := <-done:
			if err == nil && c.config.ElectionTimeout > 0 {
				return began.Add(c.config.ElectionTimeout), nil
			}
			if err == nil || errors.Is(err, replicate.ErrNotLeader) {
				return time.Time{}, err
			}
		case <-ctx.Done():
		}
		select {
		case <-time.After(fenceRetry):
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
}

// handleRelayed answers the first of the queue as the upstream did, once it is certain that this sidecar was allowed to ask.
func (c *Coordinator) handleRelayed(queue []*Request, id string, response kmsg.Response, err error) {
	c.passthrough.relayed--
	r, now := queue[0], time.Now()
	joined, _ := response.(*kmsg.JoinGroupResponse)
	txn, transacts := r.Body.(*kmsg.TxnOffsetCommitRequest) // its group may have moved here just after the upstream answered
	if transacts {
		c.mirror.Transacts(c.state, id)
	}
	switch home := c.homeOf(id); {
	case home == group.Here && !r.Aside && !transacts, transacts && !c.transactsThere(txn), home != group.Upstream && joined != nil && joined.ErrorCode != 0:
		c.resume(queue) // it has moved meanwhile: the placeholder was in the way, or the answer is old
		return
	case errors.Is(err, kerr.UnsupportedVersion):
		c.fail(r, kerr.UnsupportedVersion.Code)
	case errors.Is(err, mirror.ErrOccupied):
		c.turnAwayHeld(r, id)
	case err != nil:
		c.logger.Debug("a request could not be relayed", "group", id, "err", err)
		c.fail(r, api.TimeoutCode(r.Body))
	default:
		if c.learnFrom(now, r, id, response); c.activation == nil { // that has ended the activation
			r.Done(nil, ErrInactive)
			break
		}
		c.refusedThere(r, response)
		_, beat := r.Body.(*kmsg.HeartbeatRequest)
		c.confirm(now, r, group.Reply{Response: response, Fence: !api.Is(r.Body).Offsets, Recent: beat})
	}
	c.resume(queue[1:])
}

// keep holds a request until its group has arrived, at most for the commit time-out.
func (c *Coordinator) keep(r *Request, behind []*Request) {
	now := time.Now()
	if r.Kept.IsZero() {
		r.Kept = now
	}
	if now.Sub(r.Kept) >= c.config.CommitTimeout {
		c.fail(r, api.TimeoutCode(r.Body))
		c.resume(behind)
		return
	}
	c.lines.Later(r, behind, awaitsEvery, c.resume)
}

// sendAway handles a request for a group that is about to leave its old home. It leaves the rest to that home.
func (c *Coordinator) sendAway(r *Request, behind []*Request, id string, from group.Home) bool {
	switch req := r.Body.(type) {
	case *kmsg.HeartbeatRequest:
		c.tell(req.MemberID, req.Generation)
		c.atHome(r, behind, id, from, joinAgain)
		return true
	case *kmsg.SyncGroupRequest:
		c.tell(req.MemberID, req.Generation)
		if req.ProtocolType != nil && *req.ProtocolType != "consumer" { // its assignments have another format
			c.fail(r, kerr.RebalanceInProgress.Code)
			break
		}
		r.Done(emptyHanded(req), nil)
	case *kmsg.JoinGroupRequest:
		switch {
		case req.MemberID != "" && owns(req):
			r.Done(c.sameGeneration(req, from), nil)
		case req.MemberID != "" && req.InstanceID == nil: // it waits as a new member
			c.leaveFor(r, req, from, func(error) {})
			anew := *req
			anew.MemberID, r.Body = "", &anew
			c.keep(r, behind)
			return true
		case req.MemberID != "": // a static one would be fenced if it came back after its replacement
			c.leaveFor(r, req, from, func(err error) {
				if err != nil { // it is still a member
					r.Done(nil, err)
					return
				}
				c.fail(r, kerr.UnknownMemberID.Code)
			})
		default:
			if req.InstanceID != nil && r.Kept.IsZero() { // it was restarted: its old member is gone
				c.leaveFor(r, req, from, func(error) {})
			}
			c.keep(r, behind)
			return true
		}
	default:
		_, commits := r.Body.(*kmsg.OffsetCommitRequest)
		_, asks := r.Body.(*kmsg.OffsetFetchRequest)
		_, deletes := r.Body.(*kmsg.OffsetDeleteRequest)
		switch {
		case from == group.Returning && deletes && c.mirror.IsAhead(id): // the upstream could not tell it from an offset that only a transaction has committed
			c.keep(r, behind)
		case from == group.Returning && !(asks && c.state.IsEntrustedWhole(time.Now(), id)): // otherwise a transaction may have committed there since
			return false
		case commits && from == group.Claiming: // the upstream would refuse it: the placeholder is in the group, or about to join
			c.keep(r, behind)
		default:
			c.relay(r, behind, id, func(kmsg.Response) {})
		}
		return true
	}
	c.resume(behind)
	return true
}

// atHome lets the group's current home answer a request.
func (c *Coordinator) atHome(r *Request, behind []*Request, id string, from group.Home, change func(kmsg.Response)) {
	if from != group.Returning {
		c.relay(r, behind, id, change)
		return
	}
	c.step(&Request{Body: r.Body, Client: r.Client, Term: r.Term, Done: func(response kmsg.Response, err error) {
		if err == nil {
			change(response)
		}
		r.Done(response, err)
	}}, c.blind())
	c.resume(behind)
}

// leaveFor takes a member that has come here and owns nothing out of its group's old home, and calls done. If the upstream fails
// to do so, the member's session expires.
func (c *Coordinator) leaveFor(r *Request, join *kmsg.JoinGroupRequest, from group.Home, done func(error)) {
	delete(c.passthrough.told, join.MemberID)
	leave, moves := kmsg.NewPtrLeaveGroupRequest(), "the group moves to another home"
	leave.Version, leave.Group, leave.MemberID = 3, join.Group, join.MemberID
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: join.MemberID, InstanceID: join.InstanceID, Reason: &moves}}
	if from == group.Returning {
		c.step(&Request{Body: leave, Client: r.Client, Term: r.Term, Done: func(_ kmsg.Response, err error) { done(err) }}, true)
		return
	}
	defer done(nil)
	relaying := c.lines.Context()
	go func() {
		ctx, cancel := context.WithTimeout(relaying, c.config.CommitTimeout)
		defer cancel()
		if _, err := c.upstream.Relay(ctx, r.Client.ID, join.Group, leave, time.Time{}); err != nil {
			c.logger.Debug("a member could not be taken out of its group at the upstream", "group", join.Group, "member", join.MemberID, "err", err)
		}
	}()
}

func (c *Coordinator) tell(member string, generation int32) {
	if c.passthrough.told == nil {
		c.passthrough.told = map[string]int32{}
	}
	c.passthrough.told[member] = generation
}

// rejoin changes nothing, except for the heartbeat of a member that was sent away from a group that then stayed: the
// member may own less than its home believes.
func (c *Coordinator) rejoin(req kmsg.Request) func(kmsg.Response) {
	if beat, ok := req.(*kmsg.HeartbeatRequest); ok {
		if _, told := c.passthrough.told[beat.MemberID]; told {
			delete(c.passthrough.told, beat.MemberID)
			return joinAgain
		}
	}
	if join, ok := req.(*kmsg.JoinGroupRequest); ok && join.MemberID != "" && owns(join) {
		return c.letGo(join)
	}
	return func(kmsg.Response) {}
}

// letGo makes a member that the upstream does not know give up its partitions: the group moved there while it was away. After the
// error franz-go would claim them anew, with a generation from here that may be higher than the new owner's. So the member may
// join, and learns of its loss when it asks for its partitions.
func (c *Coordinator) letGo(join *kmsg.JoinGroupRequest) func(kmsg.Response) {
	again := c.sameGeneration(join, group.Upstream).(*kmsg.JoinGroupResponse)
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
func (c *Coordinator) sameGeneration(req *kmsg.JoinGroupRequest, from group.Home) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.JoinGroupResponse)
	known, told := c.passthrough.told[req.MemberID]
	if !told && from == group.Returning { // another sidecar has told it to join again
		known = c.state.Generation(req.Group)
	}
	resp.Generation = max(1, known)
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

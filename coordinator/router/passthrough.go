package router

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group may be at home at the upstream: then the active sidecar relays its requests to the coordinator there. So consumers can
// be moved behind the sidecars one by one while the others stay in the same group.

// Limits of relayed requests.
const (
	maxRelayed = 4096             // at a time; more are refused
	relayJoins = 10 * time.Minute // for a JoinGroup or SyncGroup, which wait for other members
)

var errTooManyRelayed = errors.New("too many relayed requests")

// passThrough handles a request whose group is at home at the upstream, or moving, and says whether it did.
func (rt *Router) passThrough(r *queue.Request) bool {
	switch req := r.Body.(type) { // local groups whose migration was cancelled or has finished
	case *kmsg.HeartbeatRequest:
		if len(rt.told) > 0 && rt.homeOf(req.Group) == group.Here {
			rt.atHome(r, req.Group, group.Returning, rt.rejoin(req))
			return true
		}
	case *kmsg.JoinGroupRequest:
		if len(rt.told) > 0 && rt.homeOf(req.Group) == group.Here {
			delete(rt.told, req.MemberID)
		}
	case *kmsg.ConsumerGroupHeartbeatRequest:
		if len(rt.members) > 0 && rt.homeOf(req.Group) == group.Here {
			delete(rt.members, keyOf(req.Group, req.MemberID))
		}
	}
	if !rt.mirror.Moves(rt.state()) {
		return false
	}
	ids := api.GroupsOf(r.Body)
	for _, id := range ids {
		home := rt.homeOf(id)
		switch {
		case home == group.Here:
			continue
		case len(ids) > 1:
			rt.submitAll(rt.split(r, ids))
		case home == group.Upstream && rt.isOther(id) && usesAsClassic(r.Body):
			rt.askKind(r, id)
		case rt.isLeaving(r.Body, home):
			rt.holdBack(r)
		case home == group.Upstream:
			rt.relayForOwner(r, id)
		case home == group.Writing || home == group.Vacating:
			rt.keep(r)
		default:
			return rt.sendAway(r, id, home)
		}
		return true
	}
	return false
}

// relayForOwner relays a request for a group that the upstream cluster owns.
func (rt *Router) relayForOwner(r *queue.Request, id string) {
	if beat, ok := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest); ok {
		rt.relayHeartbeat(r, beat)
		return
	}
	change := rt.rejoin(r.Body)
	if join, ok := r.Body.(*kmsg.JoinGroupRequest); ok {
		delete(rt.told, join.MemberID)
	}
	rt.relay(r, id, change)
}

// relay lets the upstream's coordinator answer a request. Later requests of its session wait, as they would there.
func (rt *Router) relay(r *queue.Request, id string, change func(kmsg.Response)) {
	rt.relayThen(r, id, change, func(kmsg.Response, error) {})
}

// relayThen is relay with a second hook. Change runs outside the loop, and only for a response. Then runs in the loop,
// for every outcome, before the client gets it.
func (rt *Router) relayThen(r *queue.Request, id string, change func(kmsg.Response), then func(kmsg.Response, error)) {
	if rt.relayed >= maxRelayed {
		then(nil, errTooManyRelayed)
		rt.loop.Fail(r, api.TimeoutCode(r.Body))
		return
	}
	rt.relayed++
	rt.metrics.Add(tracing.RelayedRequests, 1)
	term, timeout := rt.loop.Term(), rt.timeout
	if !r.WaitingSince.IsZero() { // its client waits no longer than that in total
		timeout -= time.Since(r.WaitingSince)
	}
	if api.TraitsOf(r.Body).Waits {
		timeout = relayJoins
	}
	response, err := r.Body.ResponseKind(), error(nil)
	own, rest := rt.state().SplitLocal(r.Body, rt.topics)
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		if rest == nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		response, err = rt.askThere(ctx, term, r.Client.ID, id, rest)
		if err == nil {
			change(response)
		}
		// With these errors a placeholder keeps members of the two protocols out.
		if code := api.FirstError(response); err == nil && joins(rest) && (code == 0 || code == kerr.InconsistentGroupProtocol.Code || code == kerr.GroupIDNotFound.Code) {
			err = rt.mirror.Joined(ctx, id, code)
		}
	}, func() {
		then(response, err)
		rt.handleRelayed(r, id, own, response, err)
	})
}

// askThere lets the upstream's coordinator answer a request while only this sidecar can be active. Changes of offsets must not
// arrive late: another sidecar may have answered the client meanwhile, and it may be in its next transaction.
func (rt *Router) askThere(ctx context.Context, term uint64, clientID, id string, req kmsg.Request) (kmsg.Response, error) {
	for moved := false; ; {
		var by time.Time
		if api.TraitsOf(req).WritesOffsets {
			var err error
			if by, err = rt.loop.LeadsUntil(ctx, term); err != nil {
				return nil, err
			}
		}
		response, err := rt.upstream.Relay(ctx, clientID, id, req, by)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil: // the process was paused
		case err == nil && !moved && api.HasError(response, kerr.NotCoordinator.Code):
			moved = true
			rt.upstream.Forget(id)
		default:
			return response, err
		}
	}
}

// handleRelayed answers the first of the queue as the upstream did, once it is certain that this sidecar was allowed to ask. Own is
// its part for the sidecars' own topic, or nil.
func (rt *Router) handleRelayed(r *queue.Request, id string, own kmsg.Request, response kmsg.Response, err error) {
	rt.relayed--
	now := time.Now()
	unjoined := joins(r.Body) && api.FirstError(response) != 0
	txn, transacts := r.Body.(*kmsg.TxnOffsetCommitRequest) // its group may have moved here just after the upstream answered
	if transacts {
		rt.mirror.Transacts(rt.state(), id)
	}
	switch home := rt.homeOf(id); {
	case home == group.Here && !r.ForUpstream && !transacts, transacts && !rt.transactsThere(txn), home != group.Upstream && unjoined:
		rt.sessions.Submit(r) // it has moved meanwhile: the placeholder was in the way, or the answer is old
	case errors.Is(err, kerr.UnsupportedVersion):
		rt.loop.Fail(r, kerr.UnsupportedVersion.Code)
	case errors.Is(err, mirror.ErrOccupied):
		rt.turnAwayHeld(r, id)
	case err != nil:
		rt.logger.Debug("failed to relay request", "group", id, "err", err)
		rt.loop.Fail(r, api.TimeoutCode(r.Body))
	default:
		if rt.learnFrom(now, r, id, response); rt.loop.Term() == 0 { // that has ended the activation
			r.Done(nil, queue.ErrInactive)
			break
		}
		rt.refusedThere(r, response)
		if own != nil {
			rt.addOwn(r, id, own, response)
			break
		}
		_, beat := r.Body.(*kmsg.HeartbeatRequest)
		rt.loop.Confirm(now, r, group.Reply{Response: response, ReadBarrier: !api.TraitsOf(r.Body).WritesOffsets, Recent: beat})
	}
}

// refusedThere notes a refusal by the upstream for a group that is at home there.
func (rt *Router) refusedThere(r *queue.Request, response kmsg.Response) {
	if refusal, refused := group.RejectionOf(r.Body, &r.Client, response); refused {
		refusal.Why = "the upstream cluster, which owns the group, reports: " + refusal.Why
		rt.loop.Refused(refusal)
	}
}

// addOwn executes the part of a relayed request that is for the sidecars' own topic, and answers the whole.
func (rt *Router) addOwn(r *queue.Request, id string, own kmsg.Request, relayed kmsg.Response) {
	if code := group.FencingError(relayed); code != 0 {
		rt.loop.Fail(r, code)
		return
	}
	if now := time.Now(); api.TraitsOf(own).Commits && rt.homeOf(id) != rt.state().Home(id) && rt.homeOf(id) == group.Upstream {
		if rt.loop.DiskIsFull(now) {
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		}
		// Its mode alone keeps a group there only while it has no offsets here.
		rt.loop.Record(now, func() group.Effects { return rt.state().Move(now, id, group.Upstream) })
	}
	rt.loop.Step(&queue.Request{Body: own, Client: r.Client, Term: r.Term, Done: func(response kmsg.Response, err error) {
		if err == nil {
			response = group.MergeLocal(relayed, response)
		}
		r.Done(response, err)
	}})
}

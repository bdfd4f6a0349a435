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

// The active sidecar relays the requests of a group that the upstream cluster owns to its coordinator. This lets
// consumers switch to the sidecars one at a time while staying in the same group as the others.

// Limits of relayed requests.
const (
	maxRelayed       = 4096             // in flight; further ones fail with a retriable error
	relayJoinTimeout = 10 * time.Minute // for a JoinGroup or SyncGroup, which wait for other members
)

var errTooManyRelayed = errors.New("too many relayed requests")

// passThrough handles a request whose group is at home at the upstream, or moving, and says whether it did.
func (rt *Router) passThrough(r *queue.Request) bool {
	switch req := r.Body.(type) { // local groups whose migration was cancelled or has finished
	case *kmsg.HeartbeatRequest:
		if len(rt.draining) > 0 && rt.homeOf(req.Group) == group.Here {
			rt.askOwner(r, req.Group, group.Returning, rt.rejoinRewrite(req))
			return true
		}
	case *kmsg.JoinGroupRequest:
		if len(rt.draining) > 0 && rt.homeOf(req.Group) == group.Here {
			delete(rt.draining, req.MemberID)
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
			rt.submitAll(rt.splitByOwner(r, ids))
		case home == group.Upstream && rt.isOther(id) && usesAsClassic(r.Body):
			rt.askKind(r, id)
		case rt.isLeaving(r.Body, home):
			rt.waitForLeave(r)
		case home == group.Upstream:
			rt.relayForOwner(r, id)
		case home == group.Writing || home == group.Vacating:
			rt.waitForMigration(r)
		default:
			return rt.drain(r, id, home)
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
	rewrite := rt.rejoinRewrite(r.Body)
	if join, ok := r.Body.(*kmsg.JoinGroupRequest); ok {
		delete(rt.draining, join.MemberID)
	}
	rt.relay(r, id, rewrite)
}

// relay sends r to the upstream coordinator of group id and responds with the result. As in Kafka, the session's later
// requests wait. rewrite may modify the response; it runs off the event loop.
func (rt *Router) relay(r *queue.Request, id string, rewrite func(kmsg.Response)) {
	rt.relayThen(r, id, rewrite, func(kmsg.Response, error) {})
}

// relayThen is like relay, but also calls then on the event loop, whatever the outcome, before responding.
func (rt *Router) relayThen(r *queue.Request, id string, rewrite func(kmsg.Response),
	then func(kmsg.Response, error)) {
	if rt.relayed >= maxRelayed {
		then(nil, errTooManyRelayed)
		rt.loop.Fail(r, api.TimeoutCode(r.Body))
		return
	}
	rt.relayed++
	rt.metrics.Add(tracing.RelayedRequests, 1)
	term, timeout := rt.loop.Term(), rt.timeout
	if !r.WaitingSince.IsZero() { // the timeout covers the earlier wait too
		timeout -= time.Since(r.WaitingSince)
	}
	if api.TraitsOf(r.Body).Waits {
		timeout = relayJoinTimeout
	}
	response, err := r.Body.ResponseKind(), error(nil)
	local, remote := rt.state().SplitLocal(r.Body, rt.topics)
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		if remote == nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		response, err = rt.sendUpstream(ctx, term, r.Client.ID, id, remote)
		if err == nil {
			rewrite(response)
		}
		// A placeholder member makes classic and KIP-848 joins fail with these errors.
		code := api.FirstError(response)
		blocked := code == kerr.InconsistentGroupProtocol.Code || code == kerr.GroupIDNotFound.Code
		if err == nil && joins(remote) && (code == 0 || blocked) {
			err = rt.mirror.Joined(ctx, id, code)
		}
	}, func() {
		then(response, err)
		rt.handleRelayed(r, id, local, response, err)
	})
}

// sendUpstream sends req to the group's upstream coordinator. A request that writes offsets is sent only while no other
// sidecar can be active. Otherwise that sidecar could have answered the client's retry, and the write could land in the
// client's next transaction.
func (rt *Router) sendUpstream(ctx context.Context, term uint64, clientID, id string,
	req kmsg.Request) (kmsg.Response, error) {
	for retried := false; ; {
		var sendBy time.Time
		if api.TraitsOf(req).WritesOffsets {
			var err error
			if sendBy, err = rt.loop.LeadsUntil(ctx, term); err != nil {
				return nil, err
			}
		}
		response, err := rt.upstream.Relay(ctx, clientID, id, req, sendBy)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil: // the process was paused
		case err == nil && !retried && api.HasError(response, kerr.NotCoordinator.Code):
			retried = true
			rt.upstream.Forget(id)
		default:
			return response, err
		}
	}
}

// handleRelayed responds to a relayed request, or submits it again if the group's owner has changed. local is the part
// of the request that covers the sidecars' own topic, or nil.
func (rt *Router) handleRelayed(r *queue.Request, id string, local kmsg.Request, response kmsg.Response,
	err error) {
	rt.relayed--
	now := time.Now()
	joinFailed := joins(r.Body) && api.FirstError(response) != 0
	txn, transactional := r.Body.(*kmsg.TxnOffsetCommitRequest)
	if transactional { // the group may have been adopted just after the upstream responded
		rt.mirror.Transacts(rt.state(), id)
	}
	switch home := rt.homeOf(id); {
	case home == group.Here && !r.ForUpstream && !transactional,
		transactional && !rt.transactsThere(txn),
		home != group.Upstream && joinFailed:
		rt.sessions.Submit(r) // the group has migrated: the placeholder blocked the join, or the response is stale
	case errors.Is(err, kerr.UnsupportedVersion):
		rt.loop.Fail(r, kerr.UnsupportedVersion.Code)
	case errors.Is(err, mirror.ErrOccupied):
		rt.turnAwayHeld(r, id)
	case err != nil:
		rt.logger.Debug("failed to relay request", "group", id, "err", err)
		rt.loop.Fail(r, api.TimeoutCode(r.Body))
	default:
		if rt.learnFrom(now, r, id, response); rt.loop.Term() == 0 { // recording it ended the activation
			r.Done(nil, queue.ErrInactive)
			break
		}
		rt.recordUpstreamRejection(r, response)
		if local != nil {
			rt.executeLocalPart(r, id, local, response)
			break
		}
		_, beat := r.Body.(*kmsg.HeartbeatRequest)
		barrier := !api.TraitsOf(r.Body).WritesOffsets // sendUpstream has already confirmed leadership for a write
		rt.loop.Confirm(now, r, group.Reply{Response: response, ReadBarrier: barrier, Recent: beat})
	}
}

// recordUpstreamRejection records a rejection in the upstream's response, if any, for the log and reports.
func (rt *Router) recordUpstreamRejection(r *queue.Request, response kmsg.Response) {
	if rejection, rejected := group.RejectionOf(r.Body, &r.Client, response); rejected {
		rejection.Why = "the upstream cluster, which owns the group, reports: " + rejection.Why
		rt.loop.Refused(rejection)
	}
}

// executeLocalPart executes the part of a relayed request that covers the sidecars' own topic, and responds with the
// merged result.
func (rt *Router) executeLocalPart(r *queue.Request, id string, local kmsg.Request, relayed kmsg.Response) {
	if code := group.FencingError(relayed); code != 0 {
		rt.loop.Fail(r, code)
		return
	}
	if api.TraitsOf(local).Commits && rt.homeOf(id) == group.Upstream && rt.state().Home(id) != group.Upstream {
		now := time.Now()
		if rt.loop.DiskIsFull(now) {
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		}
		// Record the owner: passthrough mode keeps a group upstream only while it has no local offsets.
		rt.loop.Record(now, func() group.Effects { return rt.state().Move(now, id, group.Upstream) })
	}
	rt.executeFor(r, local, func(response kmsg.Response, err error) {
		if err == nil {
			response = group.MergeLocal(relayed, response)
		}
		r.Done(response, err)
	})
}

// executeFor executes body locally on behalf of r's client, and passes the result to done.
func (rt *Router) executeFor(r *queue.Request, body kmsg.Request, done func(kmsg.Response, error)) {
	rt.loop.Step(&queue.Request{Body: body, Client: r.Client, Term: r.Term, Done: done})
}

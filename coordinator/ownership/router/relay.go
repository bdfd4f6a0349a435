package router

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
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

// relaying describes how a request is relayed. Only verdict is required.
type relaying struct {
	verdict ownership.Verdict
	body    kmsg.Request               // sent in place of the request
	claim   ownership.Claim            // the member that body names
	rewrite func(kmsg.Response)        // may modify the response; it runs off the event loop
	then    func(kmsg.Response, error) // runs on the event loop, whatever the outcome, before the client gets it
}

// relayForOwner relays a request for a group that the upstream cluster owns.
func (rt *Router) relayForOwner(r *queue.Request, id string) {
	how := relaying{verdict: ownership.Relay}
	switch req := r.Body.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		rt.relayHeartbeat(r, req)
		return
	case *kmsg.HeartbeatRequest:
		putBounded(&rt.generations, keyOf(id, req.MemberID), req.Generation)

		// If its migration was cancelled, the member may own less than Kafka believes.
		if rt.isEvicting(id, req.MemberID) {
			how.rewrite = demandRejoin
		}
	case *kmsg.SyncGroupRequest:
		putBounded(&rt.generations, keyOf(id, req.MemberID), req.Generation)
	case *kmsg.JoinGroupRequest:
		if req.MemberID != "" && ownsPartitions(req) {
			how.rewrite = rt.revokeIfUnknown(req)
		}
		delete(rt.evicting, keyOf(id, req.MemberID))
	}
	rt.relayAs(r, id, how)
}

// relayAs sends r to the upstream coordinator of a group and responds with the result. As in Kafka, the session's later
// requests wait.
func (rt *Router) relayAs(r *queue.Request, id string, how relaying) {
	rt.noteHost(r, id)
	timeout, err := rt.relayTimeout(r)
	if err != nil {
		if how.then != nil {
			how.then(nil, err)
		}
		rt.loop.Fail(r, api.TimeoutCode(r.Body))
		return
	}

	e := rt.newExchange(r, id, how)
	e.keepLocalPart(r.Body)

	rt.relaysInFlight++
	rt.metrics.Add(tracing.RelayedRequests, 1)
	hasWaited := r.Wait.Waited
	work := func(ctx context.Context) {
		if hasWaited {
			ctx = api.WithUrgency(ctx)
		}
		e.run(ctx, timeout)
	}
	rt.sessions.RunAsync(r, work, func() {
		rt.relaysInFlight--
		if e.then != nil {
			e.then(e.response, e.err)
		}
		rt.finishRelay(r, e)
	})
}

// relayTimeout returns how long relaying r may take, or an error if it must not start.
func (rt *Router) relayTimeout(r *queue.Request) (time.Duration, error) {
	if rt.relaysInFlight >= maxRelayed {
		return 0, errTooManyRelayed
	}

	traits := api.TraitsOf(r.Body)
	timeout := rt.loop.Machine().WaitLimit()
	if traits.Waits {
		timeout = relayJoinTimeout
	} else if r.Wait.Waited {
		// The timeout also covers the time that the request has waited in the sidecars.
		timeout -= time.Since(r.Wait.Since)
	}

	// After the deadline the client is told of a timeout, and may move on to its next transaction.
	if traits.WritesOffsets && !r.Deadline.IsZero() {
		timeout = min(timeout, time.Until(r.Deadline))
	}

	if timeout <= 0 {
		return 0, context.DeadlineExceeded
	}
	return timeout, nil
}

// commitsAsPlaceholder reports whether r is a local member's transactional commit, relayed in the placeholder's name.
func commitsAsPlaceholder(r *queue.Request, e *exchange) bool {
	return e.verdict == ownership.RelayOffsets && api.TraitsOf(r.Body).Commits
}

// finishRelay responds to a relayed request, or routes it again if the Machine says so.
func (rt *Router) finishRelay(r *queue.Request, e *exchange) {
	response := e.response
	switch {
	case errors.Is(e.err, queue.ErrInactive):
		// The proxy resends the request to the next active sidecar.
		r.Done(nil, queue.ErrInactive)
		return

	case errors.Is(e.err, kerr.UnsupportedVersion):
		if r.Body.Key() != int16(kmsg.ConsumerGroupHeartbeat) {
			rt.loop.Fail(r, kerr.UnsupportedVersion.Code)
			return
		}
		// The Machine learns that the upstream lacks KIP-848 from the response that Kafka 3.7 to 3.9 would send.
		response = api.ErrorResponse(r.Body, kerr.UnsupportedVersion.Code)

	case e.err != nil:
		rt.logger.Debug("failed to relay request", "group", e.group, "err", e.err)
		rt.recordDenial(r, e.err)
		if !commitsAsPlaceholder(r, e) {
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		}
		// The Machine must learn of such a commit even without a response, because it may still arrive.
		response = nil
	}

	decision, active := rt.reportRelay(r, e, response)
	if !active {
		return
	}
	if decision.Verdict != ownership.Serve {
		rt.carryOut(r, e.group, decision)
		return
	}
	rt.deliverRelayed(r, e, response)
}

// reportRelay shows the Machine the upstream's response, or nil if there was none. The verdict Serve means that the
// client may have it. If the activation has ended, r has been failed.
func (rt *Router) reportRelay(r *queue.Request, e *exchange,
	response kmsg.Response) (decision ownership.Decision, active bool) {
	active = rt.updateFor(r, func(now time.Time, machine *ownership.Machine) {
		if commitsAsPlaceholder(r, e) {
			committed, _ := response.(*kmsg.TxnOffsetCommitResponse)
			decision = machine.Committed(now, rt.requestFor(r, e.group), e.claim, committed)
		} else {
			decision = machine.Relayed(now, rt.requestFor(r, e.group), e.verdict, response, e.claimedGroup)
		}

		// Local offsets could make the group count as local, so its owner must be on record first.
		commitsLocally := e.localPart != nil && api.TraitsOf(e.localPart).Commits
		if decision.Verdict == ownership.Serve && commitsLocally {
			pinned := machine.PinUpstream(now, e.group)
			if !pinned {
				decision = ownership.Decision{Verdict: ownership.Reject, Code: api.TimeoutCode(r.Body)}
			}
		}
	})
	return decision, active
}

// deliverRelayed passes the upstream's response on to the client.
func (rt *Router) deliverRelayed(r *queue.Request, e *exchange, response kmsg.Response) {
	rt.recordUpstreamRejection(r, response)
	rt.CorrectHosts(HostsIn(response))
	if e.localPart != nil {
		rt.executeLocalPart(r, e.localPart, response)
		return
	}

	// A member id grants nothing, so it needs no read barrier. If a failover discarded it, Kafka would wait for its
	// member.
	if asksForMemberID(r.Body) && api.HasError(response, kerr.MemberIDRequired.Code) {
		r.Done(response, nil)
		return
	}

	// A write in the client's own name has passed a read barrier just before it was sent.
	passedBarrier := api.TraitsOf(r.Body).WritesOffsets && !commitsAsPlaceholder(r, e)
	rt.loop.Confirm(time.Now(), r, group.Reply{
		Response:    response,
		ReadBarrier: !passedBarrier,
		Recent:      r.Body.Key() == int16(kmsg.Heartbeat),
	})
}

// executeLocalPart executes the part of a relayed request that covers the sidecars' own topic, and responds with the
// merged result.
func (rt *Router) executeLocalPart(r *queue.Request, local kmsg.Request, relayed kmsg.Response) {
	// Only the upstream knows the members, so its rejection of the sender applies to the local part too.
	if code := group.FencingError(relayed); code != 0 {
		rt.loop.Fail(r, code)
		return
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

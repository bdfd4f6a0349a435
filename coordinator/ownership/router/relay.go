package router

import (
	"context"
	"errors"
	"os"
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

const missingACL = "the sidecars' principal lacks an ACL in the upstream cluster"

var errTooManyRelayed = errors.New("too many relayed requests")

// relaying describes how a request is relayed. Only verdict is required.
type relaying struct {
	verdict        ownership.Verdict
	body           kmsg.Request               // sent in place of the request
	claim          ownership.Claim            // the member that body names
	rewrite        func(kmsg.Response)        // may modify the response; it runs off the event loop
	then           func(kmsg.Response, error) // runs on the event loop, whatever the outcome, before the client gets it
	mayBeAbandoned bool                       // set by relayAs for a first JoinGroup whose client may be gone
}

// relayed is the outcome of relaying a request.
type relayed struct {
	response kmsg.Response
	err      error
	local    kmsg.Request             // the part of the request that covers the sidecars' own topic, or nil
	group    *ownership.UpstreamGroup // if a join was refused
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
		if rt.isEvicting(id, req.MemberID) { // its migration was cancelled, and it may own less than Kafka believes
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
	if how.body == nil {
		how.body = r.Body
	}
	rt.noteHost(r, id)
	timeout, err := rt.relayTimeout(r)
	if err != nil {
		if how.then != nil {
			how.then(nil, err)
		}
		rt.loop.Fail(r, api.TimeoutCode(r.Body))
		return
	}
	rt.relaysInFlight++
	rt.metrics.Add(tracing.RelayedRequests, 1)
	term := rt.loop.Term()
	how.mayBeAbandoned = asksForMemberID(r.Body) && r.HasWaited()
	out := relayed{response: r.Body.ResponseKind()}
	out.local, how.body = rt.state().SplitLocal(how.body, rt.config.Topics)
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		if how.body != nil {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			rt.exchange(ctx, term, r.Client.ID, id, &how, &out)
		}
	}, func() {
		rt.relaysInFlight--
		if how.then != nil {
			how.then(out.response, out.err)
		}
		rt.finishRelay(r, id, &how, &out)
	})
}

// relayTimeout returns how long relaying r may take, or an error if it must not start.
func (rt *Router) relayTimeout(r *queue.Request) (time.Duration, error) {
	timeout, traits := rt.config.RequestTimeout, api.TraitsOf(r.Body)
	if traits.Waits {
		timeout = relayJoinTimeout
	} else if r.Wait.Waited { // the timeout covers the earlier wait too
		timeout -= time.Since(r.Wait.Since)
	}
	if traits.WritesOffsets && !r.Deadline.IsZero() {
		timeout = min(timeout, time.Until(r.Deadline))
	}
	switch {
	case rt.relaysInFlight >= maxRelayed:
		return 0, errTooManyRelayed
	case timeout <= 0:
		return 0, context.DeadlineExceeded
	}
	return timeout, nil
}

// exchange does the part of relaying that must not block the event loop.
func (rt *Router) exchange(ctx context.Context, term uint64, clientID, id string, how *relaying, out *relayed) {
	// A write without the placeholder cannot be fenced, so it is not sent after a pause. Another sidecar could
	// have answered the client's retry, and the write could land in the client's next transaction. A late KIP-848
	// heartbeat could likewise fetch an assignment that the other sidecar never sees.
	beat, isHeartbeat := how.body.(*kmsg.ConsumerGroupHeartbeatRequest)
	onlyIfActive := isHeartbeat || api.TraitsOf(how.body).WritesOffsets && how.claim == ownership.Claim{}
	send := func(req kmsg.Request) (kmsg.Response, error) {
		return rt.send(ctx, term, clientID, id, req, onlyIfActive)
	}
	attempt := func() (resp kmsg.Response, err error) {
		if how.mayBeAbandoned {
			return joinWithShortSession(send, how.body.(*kmsg.JoinGroupRequest))
		}
		if resp, err = send(how.body); isHeartbeat && err == nil && api.HasError(resp, kerr.UnreleasedInstanceID.Code) {
			return repeatStaticJoin(send, beat, resp)
		}
		return resp, err
	}
	out.response, out.err = attempt()
	if out.err == nil && mayBeClaimed(how.body, out.response) {
		g, err := rt.mirror.Describe(ctx, id)
		switch {
		case err == nil && g.Holder == "" && g.OtherClaims == 0: // a placeholder may just have expired
			out.response, out.err = attempt()
		case err == nil:
			out.group = &g
		case !api.IsRejection(err):
			out.err = err
		}
	}
	if how.rewrite != nil && out.err == nil {
		how.rewrite(out.response)
	}
}

// mayBeClaimed reports whether a classic, KIP-848 or streams join has failed with the error that a placeholder causes.
// Clients treat those errors as fatal.
func mayBeClaimed(req kmsg.Request, response kmsg.Response) bool {
	joins, _ := api.Joins(req)
	if !joins && !isStreamsJoin(req) {
		return false
	}
	code := api.FirstError(response)
	return code == kerr.InconsistentGroupProtocol.Code || code == kerr.GroupIDNotFound.Code
}

// send relays one request. With onlyIfActive, it first confirms that this sidecar is still active.
func (rt *Router) send(ctx context.Context, term uint64, clientID, id string, req kmsg.Request,
	onlyIfActive bool) (resp kmsg.Response, err error) {
	for retried := false; ; {
		var sendBy time.Time
		if onlyIfActive {
			if sendBy, err = rt.loop.SendDeadline(ctx, term); err != nil {
				return nil, err
			}
		}
		resp, err = rt.upstream.Relay(ctx, clientID, id, req, sendBy)
		if err == nil && !retried && api.HasError(resp, kerr.NotCoordinator.Code) && !api.IsIncrementalHeartbeat(req) {
			retried = true
			continue
		}
		// If sendBy passed first, as after a pause, nothing was sent. Confirm leadership again.
		missedSendBy := onlyIfActive && errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil
		if !missedSendBy {
			return resp, err
		}
	}
}

// finishRelay responds to a relayed request, or routes it again if the Machine says so.
func (rt *Router) finishRelay(r *queue.Request, id string, how *relaying, out *relayed) {
	commitsAsMember := how.verdict == ownership.RelayOffsets && api.TraitsOf(r.Body).Commits
	switch {
	case errors.Is(out.err, queue.ErrInactive): // the proxy resends it to the next active sidecar
		r.Done(nil, queue.ErrInactive)
		return
	case errors.Is(out.err, kerr.UnsupportedVersion) && r.Body.Key() == int16(kmsg.ConsumerGroupHeartbeat):
		out.response = api.ErrorResponse(r.Body, kerr.UnsupportedVersion.Code) // as from Kafka 3.7 to 3.9
	case errors.Is(out.err, kerr.UnsupportedVersion):
		rt.loop.Fail(r, kerr.UnsupportedVersion.Code)
		return
	case out.err != nil:
		rt.logger.Debug("failed to relay request", "group", id, "err", out.err)
		rt.recordDenial(r, out.err)
		out.response = nil
		if !commitsAsMember {
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		}
	}
	var d ownership.Decision
	active := rt.updateFor(r, func(now time.Time, m *ownership.Machine) {
		if commitsAsMember {
			txn, _ := out.response.(*kmsg.TxnOffsetCommitResponse) // nil if there was no response
			d = m.Committed(now, rt.requestFor(r, id), how.claim, txn)
		} else {
			d = m.Relayed(now, rt.requestFor(r, id), how.verdict, out.response, out.group)
		}
		commitsLocally := out.local != nil && api.TraitsOf(out.local).Commits
		if d.Verdict == ownership.Serve && commitsLocally && !m.PinUpstream(now, id) {
			d = ownership.Decision{Verdict: ownership.Reject, Code: api.TimeoutCode(r.Body)}
		}
	})
	if !active {
		return
	}
	if d.Verdict != ownership.Serve {
		rt.carryOut(r, id, d)
		return
	}
	rt.recordUpstreamRejection(r, out.response)
	rt.CorrectHosts(HostsIn(out.response))
	if out.local != nil {
		rt.executeLocalPart(r, out.local, out.response)
		return
	}
	if asksForMemberID(r.Body) && api.HasError(out.response, kerr.MemberIDRequired.Code) {
		r.Done(out.response, nil) // an id grants nothing, and Kafka would wait for it if a failover discarded this
		return
	}
	traits := api.TraitsOf(r.Body)
	rt.loop.Confirm(time.Now(), r, group.Reply{
		Response:    out.response,
		ReadBarrier: commitsAsMember || !traits.WritesOffsets, // exchange has confirmed leadership for other writes
		Recent:      r.Body.Key() == int16(kmsg.Heartbeat),
	})
}

// recordUpstreamRejection records a rejection in the upstream's response, if any, for the log and reports.
func (rt *Router) recordUpstreamRejection(r *queue.Request, response kmsg.Response) {
	if txn, ok := r.Body.(*kmsg.TxnOffsetCommitRequest); ok {
		rt.TransactionDenied(txn.Group, r.Client, txn.TransactionalID, api.FirstError(response))
		rt.recordDeniedTopic(txn.Group, r.Client, response.(*kmsg.TxnOffsetCommitResponse))
	}
	if rejection, rejected := group.RejectionOf(r.Body, &r.Client, response); rejected {
		rejection.Why = "the upstream cluster reports: " + rejection.Why
		switch join, _ := r.Body.(*kmsg.JoinGroupRequest); {
		case api.HasError(response, kerr.GroupAuthorizationFailed.Code):
			rejection.Hint = ownership.ACLHint
		case rejection.Reason == group.RejectInstanceID && join != nil && join.MemberID == "":
			rejection.Hint = "this is harmless if the client has only repeated its join after losing its connection; " +
				"otherwise give each process a unique group.instance.id"
		}
		rt.loop.Refused(rejection)
	}
}

// recordDenial records why a request could not be relayed, if the sidecar lacks an ACL or a login.
func (rt *Router) recordDenial(r *queue.Request, err error) {
	if !api.IsDenied(err) || api.TraitsOf(r.Body).Intent == "" {
		return
	}
	p := group.Problem{Cause: missingACL, Hint: ownership.HintFor(err)}
	if api.NeedsLogin(err) {
		p.Cause = "the sidecar cannot log in to the upstream cluster"
	}
	rt.recordRejection(r.Body, &r.Client,
		ownership.Decision{Code: api.TimeoutCode(r.Body), Reason: group.RejectOther, Problem: p})
}

// executeLocalPart executes the part of a relayed request that covers the sidecars' own topic, and responds with the
// merged result.
func (rt *Router) executeLocalPart(r *queue.Request, local kmsg.Request, relayed kmsg.Response) {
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

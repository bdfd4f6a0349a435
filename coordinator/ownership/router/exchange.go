package router

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// exchange is one request to the upstream coordinator, with its outcome. The event loop fills in the request, and reads
// the outcome only after the goroutine that sends it has finished.
type exchange struct {
	relaying
	router   *Router
	term     uint64
	clientID string
	group    string

	localPart      kmsg.Request // what was taken out of body because it covers the sidecars' own topic, or nil
	mayBeAbandoned bool         // body is a first JoinGroup whose client may be gone

	response     kmsg.Response
	err          error
	claimedGroup *ownership.UpstreamGroup // set if a join was refused while the group had a placeholder
}

// newExchange prepares to relay r. It must be called on the event loop.
func (rt *Router) newExchange(r *queue.Request, id string, how relaying) *exchange {
	if how.body == nil {
		how.body = r.Body
	}
	return &exchange{
		relaying:       how,
		router:         rt,
		term:           rt.loop.Term(),
		clientID:       r.Client.ID,
		group:          id,
		mayBeAbandoned: asksForMemberID(r.Body) && r.HasWaited(),
	}
}

// keepLocalPart takes the sidecars' own topic out of the request. If nothing is left, the response is empty.
func (e *exchange) keepLocalPart(original kmsg.Request) {
	e.localPart, e.body = e.router.state().SplitLocal(e.body, e.router.config.Topics)
	if e.body == nil {
		e.response = original.ResponseKind()
	}
}

// run sends the request and stores the outcome. It blocks, so it must not be called on the event loop.
func (e *exchange) run(ctx context.Context, timeout time.Duration) {
	if e.body == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	e.response, e.err = e.attempt(ctx)
	if e.err == nil && mayBeClaimed(e.body, e.response) {
		e.checkRefusedJoin(ctx)
	}
	if e.err == nil && e.rewrite != nil {
		e.rewrite(e.response)
	}
}

// attempt sends the request, together with any further ones that a join needs.
func (e *exchange) attempt(ctx context.Context) (kmsg.Response, error) {
	send := func(req kmsg.Request) (kmsg.Response, error) { return e.send(ctx, req) }
	if e.mayBeAbandoned {
		return joinWithShortSession(send, e.body.(*kmsg.JoinGroupRequest))
	}

	response, err := send(e.body)
	if err != nil {
		return response, err
	}
	beat, isHeartbeat := e.body.(*kmsg.ConsumerGroupHeartbeatRequest)
	if isHeartbeat && api.HasError(response, kerr.UnreleasedInstanceID.Code) {
		return repeatStaticJoin(send, beat, response)
	}
	return response, nil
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

func isStreamsJoin(req kmsg.Request) bool {
	beat, ok := req.(*kmsg.StreamsGroupHeartbeatRequest)
	return ok && beat.MemberEpoch == 0
}

// checkRefusedJoin finds out whether a placeholder has caused the fatal error of a join, so that the client need not
// get that error.
func (e *exchange) checkRefusedJoin(ctx context.Context) {
	described, err := e.router.mirror.Describe(ctx, e.group)
	if err != nil {
		// Without a response the client retries. If the upstream refuses to describe the group, the join's error
		// stands.
		if !api.IsRejection(err) {
			e.err = err
		}
		return
	}

	if described.HasAnyPlaceholder() {
		e.claimedGroup = &described
		return
	}

	// A placeholder may just have expired.
	e.response, e.err = e.attempt(ctx)
}

// isHarmfulIfLate reports whether the request must not be sent once another sidecar may be active, as after a pause.
func (e *exchange) isHarmfulIfLate() bool {
	// A late KIP-848 heartbeat could fetch an assignment that the other sidecar never sees.
	if _, isHeartbeat := e.body.(*kmsg.ConsumerGroupHeartbeatRequest); isHeartbeat {
		return true
	}

	// Kafka cannot fence a write that does not name the placeholder. The other sidecar could have responded to the
	// client's retry, and the write could land in the client's next transaction.
	return api.TraitsOf(e.body).WritesOffsets && e.claim == ownership.Claim{}
}

// send relays one request, and repeats it once if the upstream coordinator has moved.
func (e *exchange) send(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	response, err := e.sendOnce(ctx, req)
	coordinatorMoved := err == nil && api.HasError(response, kerr.NotCoordinator.Code)

	// Repeating an incremental heartbeat would hide from its client that it may have missed an assignment.
	if coordinatorMoved && !api.IsIncrementalHeartbeat(req) {
		return e.sendOnce(ctx, req)
	}
	return response, err
}

// sendOnce relays one request. If that is harmful when late, it first confirms that this sidecar is still active.
func (e *exchange) sendOnce(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if !e.isHarmfulIfLate() {
		var noDeadline time.Time
		return e.router.upstream.Relay(ctx, e.clientID, e.group, req, noDeadline)
	}

	for {
		sendBy, err := e.router.loop.SendDeadline(ctx, e.term)
		if err != nil {
			return nil, err
		}
		response, err := e.router.upstream.Relay(ctx, e.clientID, e.group, req, sendBy)

		// If sendBy passed first, as after a pause, nothing was sent, and it is safe to start again.
		missedSendBy := errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil
		if !missedSendBy {
			return response, err
		}
	}
}

package upstream

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka accepts a deletion, and a commit without a member id, however late it gets to them. On the shared connection,
// such a write could wait at the broker for seconds, and then undo a newer one of the next active sidecar. So it waits
// in the sidecar instead, until it has a connection to itself, and only then asks for Config.WriteDeadline.

// maxUnfencedWrites limits how many are in flight to one broker, apart from urgent ones. At a round trip of 80 ms,
// that allows 200 a second.
const maxUnfencedWrites = 16

// isUnfenced reports whether a request changes offsets without naming a member.
func isUnfenced(req kmsg.Request) bool {
	switch req := req.(type) {
	case *kmsg.OffsetCommitRequest:
		return req.MemberID == ""
	case *kmsg.OffsetDeleteRequest, *kmsg.DeleteGroupsRequest:
		return true
	}
	return false
}

// sendDeadline returns until when a request may be sent, or the zero time if there is no limit. The caller holds a
// connection and a slot meanwhile, so Config.WriteDeadline gets at most dialTimeout.
func (c *Client) sendDeadline(ctx context.Context, req kmsg.Request) (time.Time, error) {
	if c.config.WriteDeadline == nil || !isUnfenced(req) {
		return time.Time{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return c.config.WriteDeadline(ctx)
}

// writeQueue is where the unfenced writes for one broker wait.
type writeQueue struct {
	slots       chan struct{}         // one token for each write in flight
	lastTimeout atomic.Pointer[error] // nil until a write has timed out
}

// sendUnfenced sends an unfenced write for one group, and again while its coordinator is moving or restarting.
func (c *Client) sendUnfenced(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	for tries := 1; ; tries++ {
		response, err := c.tryUnfenced(ctx, req)
		cause := err
		if err == nil {
			cause = kerr.ErrorForCode(api.FirstError(response))
		}

		isMoving := api.IsCoordinatorMoving(cause) || errors.Is(cause, syscall.ECONNREFUSED)
		if !isMoving || tries == requestRetries || !sleep.For(ctx, retryBackoff(tries)) {
			return response, err
		}
	}
}

func (c *Client) tryUnfenced(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	group := api.GroupsOf(req)[0]
	addr, err := c.lastCoordinatorOf(ctx, group)
	if err != nil {
		return nil, err
	}

	queue, _ := c.writeQueues.LoadOrStore(addr, &writeQueue{slots: make(chan struct{}, maxUnfencedWrites)})
	response, err := queue.(*writeQueue).inTurn(ctx, func() (kmsg.Response, error) {
		return c.exchangeAlone(ctx, addr, req)
	})
	c.relays.noteOutcome(group, addr, req, response)
	return response, err
}

// inTurn calls exchange once a slot is free. If another exchange has timed out meanwhile, it returns that error instead,
// or each write for a broker that hangs would add a timeout of its own.
func (q *writeQueue) inTurn(ctx context.Context, exchange func() (kmsg.Response, error)) (kmsg.Response, error) {
	earlierTimeout := q.lastTimeout.Load()
	select {
	case q.slots <- struct{}{}:
		defer func() { <-q.slots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if timeout := q.lastTimeout.Load(); timeout != earlierTimeout {
		return nil, *timeout
	}

	response, err := exchange()
	isTimeout := errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
	if isTimeout && ctx.Err() == nil {
		q.lastTimeout.Store(&err)
	}
	return response, err
}

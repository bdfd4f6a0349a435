package coordinator

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// restart handles a panic of the event loop: it discards the state, ends the activation and answers every request. The
// next activation or snapshot loads the state again.
func (c *Coordinator) restart(cause error) {
	for cause != nil { // answering a request may panic too, but only once
		c.logger.Error("internal error; restarting the coordinator from the store", "err", cause)
		cause = panics.Catch(func() {
			c.resetState()
			c.discarded = true
			c.verifier.busy = false
			if r := c.sessions.Interrupted(); r != nil {
				c.failAfterPanic(r)
			}
			if a := c.activation; a != nil {
				a.inflight = nil // there is nothing left to undo
				c.endActivation("internal error")
			}
			for _, r := range c.unanswered.list() { // the panic may have left some in no queue
				c.unanswered.answer(r, nil, ErrInactive)
			}
		})
	}
}

// abort passes the panic of another goroutine to the event loop, and waits until the activation has ended.
func (c *Coordinator) abort(cause error) {
	c.post(func() { panic(cause) })
	c.onLoop(func() {})
}

// failAfterPanic fails the request that caused a panic. If it were requeued, it would cause the next one.
func (c *Coordinator) failAfterPanic(r *Request) {
	c.metrics.Error(kerr.UnknownServerError.Code)
	c.unanswered.answer(r.Origin, api.ErrorResponse(r.Origin.Body, kerr.UnknownServerError.Code), nil)
}

// failOnPanic returns the panic handler for a goroutine on which only r depends.
func (c *Coordinator) failOnPanic(r *Request) func(error) {
	return func(cause error) {
		c.logger.Error("internal error; failing the request", "request", kmsg.NameForKey(r.Body.Key()), "err", cause)
		c.failAfterPanic(r)
	}
}

// resetState replaces the state with an empty one.
func (c *Coordinator) resetState() {
	s := group.NewState(c.config.Group)
	s.UseBrokerLimits(c.brokerLimits)
	c.state = s
	c.ownership = ownership.New(c.ownershipConfig, s)
	if snapshots, ok := c.topics.(group.Snapshots); ok {
		s.UseSnapshots(snapshots)
	}
}

// rebuild reloads the state from the newest record of each key. The log may deliver some of those records again later;
// they arrive in order, so the result is the same.
func (c *Coordinator) rebuild() error {
	c.resetState() // drop the old one first: there may not be memory for both
	err := c.log.Latest(func(r replicate.Record) error {
		c.state.Apply(group.Record(r))
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the compacted log: %w", err)
	}
	c.discarded = false
	return nil
}

// unansweredRequests holds the submitted requests, so that each is answered exactly once even after a panic. It is safe
// for concurrent use.
type unansweredRequests struct {
	mu   sync.Mutex
	done map[*Request]func(kmsg.Response, error) // the submitters' own callbacks
}

func (u *unansweredRequests) add(r *Request) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.done[r] = r.Done
	r.Origin = r
	r.Done = func(response kmsg.Response, err error) { u.answer(r, response, err) }
}

// answer responds to r, unless that has already happened.
func (u *unansweredRequests) answer(r *Request, response kmsg.Response, err error) {
	u.mu.Lock()
	done := u.done[r]
	delete(u.done, r)
	u.mu.Unlock()
	if done != nil {
		done(response, err)
	}
}

func (u *unansweredRequests) list() []*Request {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Collect(maps.Keys(u.done))
}

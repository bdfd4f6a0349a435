package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// upstreamSide is all that the loop knows of groups at the upstream (router.Router). No call waits.
type upstreamSide interface {
	// Each says whether it has taken the request, to answer it or to have it wait.
	Diverts(r *Request, behind []*Request) bool
	Imports(r *Request, behind []*Request) bool
	// A request is executed here; commits wait for the log.
	Withhold(r *Request)
	CommitsWait(now time.Time)
	// The life of an activation.
	Began(now time.Time) (doubtful bool)
	Replicated(records []replicate.Record)
	Ended(guarded bool)
}

// RelayTo lets groups be at home at the upstream, also without a mirror. It is called before Run.
func (c *Coordinator) RelayTo(u Upstream) { c.connect(mirror.None(), u) }

// connect gives the loop its upstream side.
func (c *Coordinator) connect(m *mirror.Mirror, u Upstream) *router.Router {
	rt := router.New(router.Config{
		Loop: routersLoop{c}, Lines: c.lines, Mirror: m, Upstream: u, Topics: c.topics, CommitTimeout: c.config.CommitTimeout,
		Logger: c.logger, Metrics: c.metrics,
	})
	c.router, c.producers, c.there, c.upstream = rt, rt, m, u
	return rt
}

// producers is the router for the proxy, which sees a transaction before the loop does. Any goroutine may call it.
type producers interface {
	Transacts(id string, by group.Client) bool
	TransactionDenied(id string, by group.Client, transactionalID string, code int16)
}

// routersLoop is the loop for the router, which knows no more of the coordinator.
type routersLoop struct{ *Coordinator }

func (c routersLoop) State() *group.State                                  { return c.state }
func (c routersLoop) Record(now time.Time, f func() group.Effects) bool    { return c.record(now, f) }
func (c routersLoop) DiskIsFull(now time.Time) bool                        { return c.diskIsFull(now) }
func (c routersLoop) Step(r *Request)                                      { c.step(r, c.blind()) }
func (c routersLoop) Resume(queue []*Request)                              { c.resume(queue) }
func (c routersLoop) Confirm(now time.Time, r *Request, reply group.Reply) { c.confirm(now, r, reply) }
func (c routersLoop) Fail(r *Request, code int16)                          { c.fail(r, code) }
func (c routersLoop) Refused(r group.Refusal)                              { c.refused(r) }

func (c routersLoop) TurnAway(r *Request, code int16, reason group.Ground, why, wayOut string) {
	c.turnAway(r, code, reason, why, wayOut)
}

func (c routersLoop) Term() uint64 {
	if c.activation == nil {
		return 0
	}
	return c.activation.term
}

func (c routersLoop) LeadsUntil(ctx context.Context, term uint64) (time.Time, error) {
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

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

// upstreamRouter is the event loop's view of router.Router. None of its methods block.
type upstreamRouter interface {
	// These report whether the router took the request, to respond to it or to queue it.
	Diverts(r *Request) bool
	Imports(r *Request) bool
	// Withhold is called before a request is executed locally, and CommitsWait when a write is postponed.
	Withhold(r *Request)
	CommitsWait(now time.Time)
	// These follow the lifecycle of an activation.
	Began(now time.Time) (stale bool)
	Replicated(records []replicate.Record)
	Ended(guarded bool)
}

// RelayTo allows groups to be owned by the upstream cluster without a mirror. It must be called before Run.
func (c *Coordinator) RelayTo(u Upstream) { c.connectRouter(mirror.None(), u) }

// connectRouter creates the router and attaches it to the event loop.
func (c *Coordinator) connectRouter(m *mirror.Mirror, u Upstream) *router.Router {
	rt := router.New(router.Config{
		Loop:          routerLoop{c},
		Sessions:      c.sessions,
		Mirror:        m,
		Upstream:      u,
		Topics:        c.topics,
		CommitTimeout: c.config.CommitTimeout,
		Logger:        c.logger,
		Metrics:       c.metrics,
	})
	c.router, c.producerHooks, c.mirrorView, c.upstream = rt, rt, m, u
	return rt
}

// producerHooks is the part of the router that the proxy calls, because it sees a transaction before the event loop
// does. It is safe for concurrent use.
type producerHooks interface {
	Transacts(id string, by group.Client) bool
	TransactionDenied(id string, by group.Client, transactionalID string, code int16)
}

// routerLoop adapts the Coordinator to the interface that package router needs.
type routerLoop struct{ *Coordinator }

func (c routerLoop) State() *group.State                               { return c.state }
func (c routerLoop) Record(now time.Time, f func() group.Effects) bool { return c.emitRecords(now, f) }
func (c routerLoop) DiskIsFull(now time.Time) bool                     { return c.diskIsFull(now) }
func (c routerLoop) Step(r *Request)                                   { c.step(r, c.upstreamUnreachable()) }
func (c routerLoop) Confirm(now time.Time, r *Request, reply group.Reply) {
	c.confirmAndReply(now, r, reply)
}
func (c routerLoop) Fail(r *Request, code int16) { c.fail(r, code) }
func (c routerLoop) Refused(r group.Rejection)   { c.recordRejection(r) }

func (c routerLoop) TurnAway(r *Request, code int16, reason group.RejectReason, why, hint string) {
	c.reject(r, code, reason, why, hint)
}

func (c routerLoop) Change(term uint64, f func(now time.Time, s *group.State) group.Effects) error {
	return c.changeState(term, f)
}

func (c routerLoop) Term() uint64 {
	if c.activation == nil {
		return 0
	}
	return c.activation.term
}

func (c routerLoop) LeadsUntil(ctx context.Context, term uint64) (time.Time, error) {
	for {
		began, done := time.Now(), make(chan error, 1)
		c.leadership.ReadBarrier(term, func(err error) { done <- err })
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
		case <-time.After(barrierRetryDelay):
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
}

package queue

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Sessions tracks the sessions whose first request is waiting.
type Sessions struct {
	onLoop    func(func())
	bySession map[group.Session]*waitingSession
	queues    []*Queue

	ctx    context.Context // for background work; created on first use in each activation
	cancel context.CancelFunc
}

// waitingSession is a session's waiting request, followed by its later requests.
type waitingSession struct {
	id       group.Session
	requests []*Request
}

// New returns an empty set of Sessions. Other goroutines call onLoop to run a function on the event loop.
func New(onLoop func(func())) *Sessions {
	return &Sessions{onLoop: onLoop, bySession: map[group.Session]*waitingSession{}}
}

// Len returns the number of waiting sessions.
func (s *Sessions) Len() int { return len(s.bySession) }

// AppendIfWaiting queues r behind its session's waiting requests, if it has any, and reports whether it did.
func (s *Sessions) AppendIfWaiting(r *Request) bool {
	w := s.bySession[r.Client.Session]
	if w != nil {
		r.queuedAt = time.Now()
		w.requests = append(w.requests, r)
	}
	return w != nil
}

// open marks r's session as waiting.
func (s *Sessions) open(r *Request, behind []*Request) *waitingSession {
	w := &waitingSession{r.Client.Session, append([]*Request{r}, behind...)}
	s.bySession[w.id] = w
	return w
}

// close removes w and returns its requests, or nil if it was already closed.
func (s *Sessions) close(w *waitingSession) (requests []*Request) {
	if s.bySession[w.id] != w {
		return nil
	}
	delete(s.bySession, w.id)
	requests, w.requests = w.requests, nil
	return requests
}

// Await makes r wait for the upstream cluster. Another goroutine calls the returned function to run a continuation on
// the event loop. Only the first call has an effect.
func (s *Sessions) Await(r *Request, behind []*Request) (resume func(then func(requests []*Request))) {
	r.Span.Event(tracing.EventUpstream, time.Now())
	w := s.open(r, behind)
	return func(then func(requests []*Request)) {
		s.onLoop(func() {
			if requests := s.close(w); requests != nil {
				then(requests)
			}
		})
	}
}

// RunAsync makes r wait while work runs in a new goroutine, and afterwards calls then on the event loop.
func (s *Sessions) RunAsync(r *Request, behind []*Request, work func(context.Context), then func(requests []*Request)) {
	resume, ctx := s.Await(r, behind), s.Context()
	go func() {
		work(ctx)
		resume(then)
	}()
}

// Delay makes r wait for the given duration, and afterwards calls then on the event loop.
func (s *Sessions) Delay(r *Request, behind []*Request, wait time.Duration, then func(requests []*Request)) {
	resume := s.Await(r, behind)
	time.AfterFunc(wait, func() { resume(then) })
}

// Context returns a context for background work that is canceled when the activation ends.
func (s *Sessions) Context() context.Context {
	if s.ctx == nil {
		s.ctx, s.cancel = context.WithCancel(context.Background())
	}
	return s.ctx
}

// RequeueAll cancels all background work and fails all waiting requests with ErrInactive.
func (s *Sessions) RequeueAll() {
	if s.cancel != nil {
		s.cancel()
	}
	sessions := s.bySession
	s.bySession, s.ctx, s.cancel = map[group.Session]*waitingSession{}, nil, nil
	for _, q := range s.queues {
		q.waiting = nil
	}
	for _, w := range sessions {
		for _, r := range w.requests {
			r.Done(nil, ErrInactive)
		}
	}
}

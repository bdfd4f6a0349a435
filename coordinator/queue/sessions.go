package queue

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Sessions tracks the sessions whose first request is waiting.
type Sessions struct {
	onLoop    func(func())
	handle    func(*Request)
	bySession map[group.Session]*waitingSession
	queues    []*Queue
	current   *Request // see OnBehalfOf

	parked  parking
	woken   []*waitingSession // parked sessions that the next Expire resumes
	wokenAt time.Time

	ctx    context.Context // for background work; created on first use in each activation
	cancel context.CancelFunc
}

// waitingSession is one wait of a request, with the later requests of its session.
type waitingSession struct {
	id    group.Session
	first *Request
	later []*Request
}

// New returns an empty set of Sessions. Other goroutines call onLoop to run a function on the event loop. handle is
// called with each request whose turn has come. It must fail requests once the activation has ended.
func New(onLoop func(func()), handle func(*Request)) *Sessions {
	return &Sessions{onLoop: onLoop, handle: handle, parked: newParking(), bySession: map[group.Session]*waitingSession{}}
}

// Len returns the number of waiting sessions.
func (s *Sessions) Len() int { return len(s.bySession) }

// Submit handles r now, unless its session is waiting, in which case r is queued. Requests that a handler or a
// continuation submits come before the later requests of the session.
func (s *Sessions) Submit(r *Request) {
	w := s.bySession[r.Client.Session]
	if w == nil {
		s.OnBehalfOf(r, s.handle)
		return
	}
	if r.queuedAt.IsZero() {
		r.queuedAt = time.Now()
	}
	w.later = append(w.later, r)
}

// OnBehalfOf calls f with r. If f panics, Interrupted returns r. Handlers and continuations are called this way.
func (s *Sessions) OnBehalfOf(r *Request, f func(*Request)) {
	outer := s.current
	s.current = r
	f(r)
	s.current = outer
}

// Interrupted returns, once, the request that was being served when the event loop panicked, or nil.
func (s *Sessions) Interrupted() (r *Request) {
	r = s.current
	s.current = nil
	return r
}

// open marks r's session as waiting. It must not be waiting already.
func (s *Sessions) open(r *Request) *waitingSession {
	w := &waitingSession{id: r.Client.Session, first: r}
	s.bySession[w.id] = w
	return w
}

// resume ends the wait w, passes its request to then, and handles the session's later requests. It does nothing if the
// wait has already ended.
func (s *Sessions) resume(w *waitingSession, then func(*Request)) {
	if s.bySession[w.id] != w {
		return
	}
	delete(s.bySession, w.id)
	s.OnBehalfOf(w.first, then)

	later := w.later
	w.first = nil
	w.later = nil
	for i, r := range later {
		if next := s.bySession[w.id]; next != nil {
			if len(next.later) == 0 {
				next.later = later[i:] // copying would make a long session quadratic
			} else {
				next.later = append(next.later, later[i:]...)
			}
			return
		}
		later[i] = nil
		s.OnBehalfOf(r, s.handle)
	}
}

// Await makes r wait for the upstream cluster. Another goroutine calls the returned function to run a continuation on
// the event loop. Only the first call has an effect.
func (s *Sessions) Await(r *Request) (resume func(then func())) {
	r.Span.Event(tracing.EventUpstream, time.Now())
	w := s.open(r)
	return func(then func()) {
		s.onLoop(func() { s.resume(w, func(*Request) { then() }) })
	}
}

// RunAsync makes r wait while work runs in a new goroutine, and afterwards calls then on the event loop. If work
// panics, the event loop does.
func (s *Sessions) RunAsync(r *Request, work func(context.Context), then func()) {
	resume := s.Await(r)
	ctx := s.Context()
	go func() {
		if cause := panics.Catch(func() { work(ctx) }); cause != nil {
			s.onLoop(func() { s.OnBehalfOf(r, func(*Request) { panic(cause) }) })
			return
		}
		resume(then)
	}()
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
	s.bySession = map[group.Session]*waitingSession{}
	s.ctx = nil
	s.cancel = nil
	s.parked = newParking()
	s.woken = nil
	for _, q := range s.queues {
		q.waiting = nil
	}
	for _, w := range sessions {
		w.first.Done(nil, ErrInactive)
		for _, r := range w.later {
			r.Done(nil, ErrInactive)
		}
	}
}

package queue

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Lines tracks the sessions whose first request is waiting.
type Lines struct {
	onLoop    func(func())
	bySession map[group.Session]*line
	queues    []*Queue

	ctx    context.Context // for background work; created on first use in each activation
	cancel context.CancelFunc
}

// line is a session's waiting request, followed by its later requests.
type line struct {
	session  group.Session
	requests []*Request
}

// New returns an empty Lines. Other goroutines call onLoop to run a function on the event loop.
func New(onLoop func(func())) *Lines {
	return &Lines{onLoop: onLoop, bySession: map[group.Session]*line{}}
}

// Len returns the number of waiting sessions.
func (ls *Lines) Len() int { return len(ls.bySession) }

// AppendIfWaiting queues r behind its session's waiting requests and reports true. If the session has none, it reports false.
func (ls *Lines) AppendIfWaiting(r *Request) bool {
	l := ls.bySession[r.Client.Session]
	if l != nil {
		r.since = time.Now()
		l.requests = append(l.requests, r)
	}
	return l != nil
}

func (ls *Lines) open(r *Request, behind []*Request) *line {
	l := &line{r.Client.Session, append([]*Request{r}, behind...)}
	ls.bySession[l.session] = l
	return l
}

// close removes l and returns its requests, or nil if it was already closed.
func (ls *Lines) close(l *line) (requests []*Request) {
	if ls.bySession[l.session] != l {
		return nil
	}
	delete(ls.bySession, l.session)
	requests, l.requests = l.requests, nil
	return requests
}

// Await makes r wait for the upstream cluster. Another goroutine calls the returned function to run a continuation on
// the event loop. Only the first call has an effect.
func (ls *Lines) Await(r *Request, behind []*Request) (resume func(with func(requests []*Request))) {
	r.Span.Event(tracing.EventUpstream, time.Now())
	l := ls.open(r, behind)
	return func(with func(requests []*Request)) {
		ls.onLoop(func() {
			if requests := ls.close(l); requests != nil {
				with(requests)
			}
		})
	}
}

// RunAsync makes r wait while work runs in a new goroutine, and afterwards calls then on the event loop.
func (ls *Lines) RunAsync(r *Request, behind []*Request, work func(context.Context), then func(requests []*Request)) {
	resume, ctx := ls.Await(r, behind), ls.Context()
	go func() {
		work(ctx)
		resume(then)
	}()
}

// Delay makes r wait for the given duration, and afterwards calls then on the event loop.
func (ls *Lines) Delay(r *Request, behind []*Request, wait time.Duration, then func(requests []*Request)) {
	resume := ls.Await(r, behind)
	time.AfterFunc(wait, func() { resume(then) })
}

// Context returns a context for background work that is canceled when the activation ends.
func (ls *Lines) Context() context.Context {
	if ls.ctx == nil {
		ls.ctx, ls.cancel = context.WithCancel(context.Background())
	}
	return ls.ctx
}

// RequeueAll cancels all background work and fails all waiting requests with ErrInactive.
func (ls *Lines) RequeueAll() {
	if ls.cancel != nil {
		ls.cancel()
	}
	lines := ls.bySession
	ls.bySession, ls.ctx, ls.cancel = map[group.Session]*line{}, nil, nil
	for _, q := range ls.queues {
		q.waiting = nil
	}
	for _, l := range lines {
		for _, r := range l.requests {
			r.Done(nil, ErrInactive)
		}
	}
}

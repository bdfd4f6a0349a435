package line

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Lines are the sessions whose first request waits.
type Lines struct {
	onLoop func(func())
	of     map[group.Session]*line
	queues []*Queue

	ctx context.Context // of work beside the loop; nil: there was none in this activation
	end context.CancelFunc
}

// line is a session's waiting request, and those behind it.
type line struct {
	session  group.Session
	requests []*Request
}

// New makes the Lines of a loop. With onLoop another goroutine lets the loop run a function.
func New(onLoop func(func())) *Lines {
	return &Lines{onLoop: onLoop, of: map[group.Session]*line{}}
}

// Len is the number of waiting sessions.
func (all *Lines) Len() int { return len(all.of) }

// Join puts a request behind the waiting ones of its session, and says whether there are any.
func (all *Lines) Join(r *Request) bool {
	l := all.of[r.Client.Session]
	if l != nil {
		r.since = time.Now()
		l.requests = append(l.requests, r)
	}
	return l != nil
}

func (all *Lines) open(r *Request, behind []*Request) *line {
	l := &line{r.Client.Session, append([]*Request{r}, behind...)}
	all.of[l.session] = l
	return l
}

// close ends a line and gives its requests; none if it has ended before.
func (all *Lines) close(l *line) (requests []*Request) {
	if all.of[l.session] != l {
		return nil
	}
	delete(all.of, l.session)
	requests, l.requests = l.requests, nil
	return requests
}

// Await lets a request wait for the upstream. It gives the function by which another goroutine lets the loop go on; only its first
// call counts.
func (all *Lines) Await(r *Request, behind []*Request) (goOn func(with func(queue []*Request))) {
	r.Span.Event(tracing.EventUpstream, time.Now())
	l := all.open(r, behind)
	return func(with func(queue []*Request)) {
		all.onLoop(func() {
			if queue := all.close(l); queue != nil {
				with(queue)
			}
		})
	}
}

// Aside lets a request wait while work runs beside the loop.
func (all *Lines) Aside(r *Request, behind []*Request, work func(context.Context), then func(queue []*Request)) {
	goOn, ctx := all.Await(r, behind), all.Context()
	go func() {
		work(ctx)
		goOn(then)
	}()
}

// Later lets a request wait for some time.
func (all *Lines) Later(r *Request, behind []*Request, wait time.Duration, then func(queue []*Request)) {
	goOn := all.Await(r, behind)
	time.AfterFunc(wait, func() { goOn(then) })
}

// Context is for work beside the loop. It ends with the activation.
func (all *Lines) Context() context.Context {
	if all.ctx == nil {
		all.ctx, all.end = context.WithCancel(context.Background())
	}
	return all.ctx
}

// GiveBack ends all work, and answers all waiting requests with ErrInactive.
func (all *Lines) GiveBack() {
	if all.end != nil {
		all.end()
	}
	lines := all.of
	all.of, all.ctx, all.end = map[group.Session]*line{}, nil, nil
	for _, q := range all.queues {
		q.waiting = nil
	}
	for _, l := range lines {
		for _, r := range l.requests {
			r.Done(nil, ErrInactive)
		}
	}
}

package dns

import (
	"context"
	"sync"
	"time"
)

// WithTimeout is like [context.WithTimeout], but its clock stops while a caller with this context waits for the first
// lookup of a name. The context's deadline moves accordingly.
func WithTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	c := &timeoutContext{Context: parent, done: make(chan struct{}), deadline: time.Now().Add(timeout)}
	c.timer = time.AfterFunc(timeout, func() { c.end(context.DeadlineExceeded) })
	detach := context.AfterFunc(parent, func() { c.end(parent.Err()) })

	return c, func() {
		detach()
		c.end(context.Canceled)
		c.timer.Stop()
	}
}

// WithStopwatch is like [context.WithCancel]. elapsed returns the time since the call, by the clock of WithTimeout.
func WithStopwatch(parent context.Context) (_ context.Context, elapsed func() time.Duration, _ context.CancelFunc) {
	const limit = 24 * time.Hour
	ctx, cancel := WithTimeout(parent, limit)
	return ctx, func() time.Duration { return limit - time.Until(ctx.(*timeoutContext).ownDeadline()) }, cancel
}

// timeoutKey is the key of the innermost timeoutContext.
type timeoutKey struct{}

type timeoutContext struct {
	context.Context // the parent
	done            chan struct{}
	timer           *time.Timer

	mu       sync.Mutex
	err      error
	deadline time.Time
	lookups  int       // the clock stands still while there are any
	pausedAt time.Time // when the first of them started
}

func (c *timeoutContext) Done() <-chan struct{} { return c.done }

func (c *timeoutContext) Err() error {
	// The parent's end reaches this context in another goroutine, which may not have run yet.
	if err := c.Context.Err(); err != nil {
		c.end(err)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

func (c *timeoutContext) ownDeadline() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lookups > 0 {
		return c.deadline.Add(time.Since(c.pausedAt))
	}
	return c.deadline
}

func (c *timeoutContext) Deadline() (time.Time, bool) {
	deadline := c.ownDeadline()
	if outer, ok := c.Context.Deadline(); ok && outer.Before(deadline) {
		return outer, true
	}
	return deadline, true
}

func (c *timeoutContext) Value(key any) any {
	if key == (timeoutKey{}) {
		return c
	}
	return c.Context.Value(key)
}

func (c *timeoutContext) end(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = err
		close(c.done)
	}
}

func (c *timeoutContext) pause() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lookups++
	if c.lookups == 1 {
		c.pausedAt = time.Now()
		c.timer.Stop()
	}
}

func (c *timeoutContext) resume() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lookups--
	if c.lookups == 0 && c.err == nil {
		c.deadline = c.deadline.Add(time.Since(c.pausedAt))
		c.timer.Reset(time.Until(c.deadline))
	}
}

// pauseTimeouts stops the clock of every WithTimeout that ctx derives from.
func pauseTimeouts(ctx context.Context) (resume func()) {
	c, ok := ctx.Value(timeoutKey{}).(*timeoutContext)
	if !ok {
		return func() {}
	}

	c.pause()
	resumeOuter := pauseTimeouts(c.Context)
	return func() {
		c.resume()
		resumeOuter()
	}
}

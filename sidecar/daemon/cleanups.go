package daemon

import (
	"context"
	"slices"
)

// cleanups holds the functions that stop components, in opening order.
type cleanups []func()

// onClose registers a cleanup function.
func (c *cleanups) onClose(f func()) { *c = append(*c, f) }

// start calls run in a goroutine. Its cleanup, which it also returns, cancels the context and waits for it.
func (c *cleanups) start(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		run(ctx)
	}()
	stop = func() { cancel(); <-done }
	c.onClose(stop)
	return stop
}

// cleanUp runs the cleanups once, in reverse order.
func (c *cleanups) cleanUp() {
	for _, f := range slices.Backward(*c) {
		f()
	}
	*c = nil
}

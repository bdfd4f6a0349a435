package panics

import (
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// recovered is a panic with the stack of the goroutine on which it first occurred.
type recovered struct {
	value any
	stack []byte
}

func (r *recovered) Error() string { return fmt.Sprintf("broken invariant: %v\n%s", r.value, r.stack) }

// Recover stops a panic, if there is one, and passes it to handle. It must be deferred directly. A panic with that
// error, as on another goroutine, keeps the original stack.
func Recover(handle func(error)) {
	switch value := recover().(type) {
	case nil:
	case *recovered:
		handle(value)
	default:
		handle(&recovered{value, debug.Stack()})
	}
}

// Catch calls f, and returns its panic or nil.
func Catch(f func()) (err error) {
	defer Recover(func(cause error) { err = cause })
	f()
	return nil
}

// WaitGroup is a sync.WaitGroup that moves a panic to the goroutine that waits.
type WaitGroup struct {
	running sync.WaitGroup
	cause   atomic.Pointer[error]
}

// Go calls f in a new goroutine.
func (g *WaitGroup) Go(f func()) {
	g.running.Go(func() {
		defer Recover(func(cause error) { g.cause.CompareAndSwap(nil, &cause) })
		f()
	})
}

// Wait waits for all goroutines, and then panics if one of them did.
func (g *WaitGroup) Wait() {
	g.running.Wait()
	if cause := g.cause.Load(); cause != nil {
		panic(*cause)
	}
}

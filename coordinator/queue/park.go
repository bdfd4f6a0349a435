package queue

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Park makes r wait until Wake is called with key or until has passed, whichever is first. Then r is submitted again.
// The handler is not told which of the two happened, so it must check its own time limit before it parks r again.
func (s *Sessions) Park(r *Request, key string, until time.Time) {
	now := time.Now()
	r.Span.Event(tracing.EventUpstream, now)
	if until.Before(now) {
		until = now // Deadline cannot report the zero time
	}
	s.parked = insert(s.parked, waiter{session: s.open(r), deadline: until, key: key})
}

// Wake makes the requests that are now parked under key due immediately. They are submitted by the next Expire, not by
// Wake, so it is safe to call anywhere on the event loop, even in the middle of a request or a state change.
func (s *Sessions) Wake(key string) {
	s.parked = slices.DeleteFunc(s.parked, func(w waiter) bool {
		if w.key != key {
			return false
		}
		if len(s.woken) == 0 {
			s.wokenAt = time.Now()
		}
		s.woken = append(s.woken, w)
		return true
	})
}

// unpark submits the parked requests that are woken or due. One that parks again waits at least for the next call.
func (s *Sessions) unpark(now time.Time) {
	n := countDue(s.parked, now)
	due := append(s.woken, s.parked[:n]...)
	s.woken = nil
	s.parked = slices.Delete(s.parked, 0, n)
	for _, w := range due {
		s.resume(w.session, s.Submit)
	}
}

package proxy

import (
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// call is a pending group request. Its state is guarded by the session's mutex.
type call struct {
	session              *session
	request              kmsg.Request
	frame                []byte // without the size prefix; set only if there are peers
	ordinal              uint64
	epoch                uint64 // Proxy.epoch when it arrived
	timeout              time.Duration
	deadline             time.Time
	deadlineOnlyIfQueued bool // the deadline applies only while queued: a parked join may last the whole rebalance
	inFlight             bool // currently at the target
	everSent             bool // has been sent at least once
	answered             bool
	outcome              outcome
	admittedBytes        int // admission bytes, held until it is neither in flight nor queued
	span                 *tracing.Span
	forwardSpan          *tracing.Span // span of the forward to another sidecar
}

// outcome is the response to a call: decoded, or a peer's frame without the size prefix. The zero value means none yet.
type outcome struct {
	response kmsg.Response
	frame    []byte
}

func (a outcome) empty() bool { return a.response == nil && a.frame == nil }

// fixedDeadline returns the call's deadline, or zero if that can change. It does not need the session's lock.
func (c *call) fixedDeadline() time.Time {
	if c.deadlineOnlyIfQueued {
		return time.Time{}
	}
	return c.deadline
}

// onResponse receives the local coordinator's response. It runs on the coordinator's loop.
func (c *call) onResponse(response kmsg.Response, err error) {
	s := c.session
	s.mu.Lock()
	s.finishAttempt(c, outcome{response: response}, err != nil)
	resend := s.needsResend()
	s.mu.Unlock()
	if resend {
		s.park()
	}
	s.wake() // there is a response, or the deadline applies again
}

// done reports whether the waiter must call result again: the call is answered, will never be answered, or is queued
// while the waiter has no timer running (hasTimer is false).
func (c *call) done(hasTimer bool) bool {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	return c.answered || !c.inFlight && (c.session.closed || !hasTimer)
}

// result returns the call's outcome if it has one, and otherwise its deadline, which is zero if none applies. A call
// past its deadline gets Kafka's timeout error and is not resent, although it may have been executed. An error means
// that the session is closed and no response is needed.
func (c *call) result(now time.Time) (outcome, time.Time, error) {
	s := c.session
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case c.answered:
		return c.outcome, time.Time{}, nil
	case s.closed && !c.inFlight:
		return outcome{}, time.Time{}, net.ErrClosed
	case c.deadlineOnlyIfQueued && c.inFlight:
		return outcome{}, time.Time{}, nil
	case now.Before(c.deadline):
		return outcome{}, c.deadline, nil
	}
	s.failRetriable(c)
	return c.outcome, time.Time{}, nil
}

// freeAdmission frees a call's admission bytes once nothing references its request. That can be later than the
// response: a commit that has timed out is still at the coordinator. The caller holds mu.
func (s *session) freeAdmission(c *call) {
	if c.admittedBytes > 0 && !c.inFlight && (c.answered || s.closed) {
		s.proxy.admission.free(int64(c.admittedBytes))
		c.admittedBytes = 0
	}
}

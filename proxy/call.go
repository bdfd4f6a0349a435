package proxy

import (
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// call is one group request of a session. It may be sent to several coordinators in turn, and gets one outcome.
//
// Its place and its outcome are independent: a call that has timed out is answered, but may still be in flight.
type call struct {
	// These fields do not change.
	session        *session
	request        kmsg.Request
	frame          []byte // without the size prefix; set only if there are peers
	ordinal        uint64 // the same in every attempt, so that a coordinator can detect a duplicate
	clusterChanges uint64 // Proxy.clusterChanges when it arrived
	span           *tracing.Span

	// Guarded by session.mu.
	timeout       callTimeout
	place         callPlace
	answered      bool
	outcome       outcome
	admittedBytes int           // its share of Proxy.admission, until freeAdmission returns it
	forwardSpan   *tracing.Span // the latest attempt, if that went to another sidecar
}

// callPlace is where a call is. It starts as callUnsent, and then alternates between the other two places.
type callPlace uint8

const (
	callUnsent   callPlace = iota // no coordinator has seen it
	callInFlight                  // at the session's target
	callReturned                  // back from a target, with or without a response
)

func (c *call) isInFlight() bool { return c.place == callInFlight }

// beginAttempt records that the call is being sent to a coordinator. The caller holds session.mu.
func (c *call) beginAttempt(to target) {
	if c.place == callReturned {
		c.session.proxy.metrics.Add(tracing.ResentRequests, 1)
	}
	c.place = callInFlight
	c.forwardSpan = traceHop(c.span, to)
}

// endAttempt records that the call is no longer at a coordinator. The caller holds session.mu.
func (c *call) endAttempt() { c.place = callReturned }

// setOutcome stores the call's outcome. The first one counts, so a response that comes after the timeout error is
// dropped. The caller holds session.mu.
func (c *call) setOutcome(result outcome) {
	if !c.answered {
		c.answered = true
		c.outcome = result
	}
}

// freeAdmission frees the call's admission bytes once nothing references its request. That can be later than the
// response: a commit that has timed out is still at the coordinator. The caller holds session.mu.
func (c *call) freeAdmission() {
	isQueued := !c.answered && !c.session.closed
	if c.admittedBytes == 0 || c.isInFlight() || isQueued {
		return
	}
	c.session.proxy.admission.free(int64(c.admittedBytes))
	c.admittedBytes = 0
}

// onResponse receives the local coordinator's response, or an error if it is no longer active. It runs on the
// coordinator's loop.
func (c *call) onResponse(response kmsg.Response, err error) {
	s := c.session
	s.mu.Lock()
	if err != nil {
		s.requeue(c)
	} else {
		s.acceptResponse(c, outcome{response: response})
	}
	s.unlockAndNotify()
}

// shouldWakeWaiter reports whether the goroutine that waits for the call must call poll again instead of blocking.
// until is the deadline that poll last returned.
func (c *call) shouldWakeWaiter(until time.Time) bool {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()

	if c.answered {
		return true
	}
	if c.isInFlight() {
		return false
	}

	// A queued call always has a deadline. If the waiter knows of none, the call has been requeued since it looked.
	return c.session.closed || until.IsZero()
}

// poll returns the call's outcome if it has one, and otherwise its deadline, which is zero if none applies. A call
// past its deadline gets Kafka's timeout error and is not resent, although it may have been executed. An error means
// that the session is closed and no response is needed.
func (c *call) poll(now time.Time) (outcome, time.Time, error) {
	s := c.session
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case c.answered:
		return c.outcome, time.Time{}, nil
	case s.closed && !c.isInFlight():
		return outcome{}, time.Time{}, net.ErrClosed
	case c.timeout.onlyWhileQueued && c.isInFlight():
		return outcome{}, time.Time{}, nil
	case now.Before(c.timeout.deadline):
		return outcome{}, c.timeout.deadline, nil
	}

	if c.mayAwaitUpstream() {
		extended := c.timeout.deadline.Add(s.proxy.config.ExtraWait())
		if now.Before(extended) {
			return outcome{}, extended, nil
		}

		// A sidecar that is not active sends few requests, and may not have noticed that the brokers are slow.
		s.proxy.upstream.RequestRefresh()
	}

	s.failRetriable(c)
	return c.outcome, time.Time{}, nil
}

// mayAwaitUpstream reports whether a coordinator may have executed the call, and wait until the upstream cluster has
// its change. The caller holds session.mu.
func (c *call) mayAwaitUpstream() bool {
	traits := api.TraitsOf(c.request)
	isMirroredWrite := traits.WritesOffsets && traits.Strategy != api.Transaction
	return isMirroredWrite && c.isInFlight() && c.session.proxy.config.ExtraWait != nil
}

// outcome is the response to a call: decoded, or a peer's frame without the size prefix. The zero value means none yet.
type outcome struct {
	response kmsg.Response
	frame    []byte
}

func (o outcome) empty() bool { return o.response == nil && o.frame == nil }

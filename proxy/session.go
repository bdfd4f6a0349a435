package proxy

import (
	"net"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// defaultRequestTimeout is the timeout of group requests that are neither writes nor part of a rebalance.
const defaultRequestTimeout = 20 * time.Second

// maxRebalanceTimeout caps how long a client's rebalance timeout can keep a request queued.
const maxRebalanceTimeout = 10 * time.Minute

// processStart is part of every session id. It lets the coordinator recognize members whose sidecar has restarted.
var processStart = time.Now()

// target is the coordinator that is active in term, either local or behind a link. The zero value means none.
type target struct {
	term uint64
	link *link // nil for the local coordinator
}

// session is a client connection as the coordinator sees it: an ordered sequence of group requests. Requests are queued
// while no coordinator is active. Those that a coordinator returns unanswered are resent in order, ahead of newer ones.
type session struct {
	proxy        *Proxy
	wake         func()      // called when a call may have a result
	clientGone   func() bool // reports whether the client has disconnected, even with requests unread
	listenerNode int32       // the node id of the client's listener
	client       core.Client
	// rebalanceTimeout comes from the latest JoinGroup. It is owned by the reader goroutine.
	rebalanceTimeout time.Duration

	// sendMu is held while requests are submitted, to keep them in order. Responses need only mu, so the coordinator's
	// loop, which delivers them, never blocks on its own full queue.
	sendMu sync.Mutex

	mu             sync.Mutex
	ordinal        uint64
	pending        []*call // unanswered, oldest first
	inFlight       int     // calls at the target, including those that have timed out
	sentTo         target  // where they were sent
	targetInactive bool    // that target returned a call, so it is no longer active
	closed         bool
	stream         *stream // the current stream, if any
	streamsOpened  uint64  // opened so far
}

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

func (s *session) init(p *Proxy, listener int32, host string, wake func(), gone func() bool) {
	s.proxy, s.wake, s.clientGone = p, wake, gone
	s.listenerNode = listener
	s.client.Host = host
	s.client.Session = core.Session(uuid.New()).WithStart(processStart)
}

// submit queues a request and sends it if a coordinator is active. frame has no size prefix. The caller ends span.
func (s *session) submit(req kmsg.Request, frame []byte, clientID *string, admitted int, span *tracing.Span) *call {
	timeout, onlyWhileQueued := s.timeoutFor(req)
	c := &call{
		session:              s,
		request:              req,
		epoch:                s.proxy.epoch.Load(),
		admittedBytes:        admitted,
		timeout:              timeout,
		deadline:             time.Now().Add(timeout),
		deadlineOnlyIfQueued: onlyWhileQueued,
		span:                 span,
	}
	if s.proxy.backend().Peers != nil {
		c.frame = frame
	}
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	s.mu.Lock()
	if clientID == nil {
		s.client.ID = ""
	} else if s.client.ID != *clientID {
		s.client.ID = *clientID
	}
	s.ordinal++
	c.ordinal = s.ordinal
	s.pending = append(s.pending, c)
	s.mu.Unlock()
	s.sendQueued()
	return c
}

// timeoutFor returns a request's timeout, and whether it applies only while the request is queued.
func (s *session) timeoutFor(req kmsg.Request) (timeout time.Duration, onlyWhileQueued bool) {
	switch r := req.(type) {
	case *kmsg.JoinGroupRequest:
		millis := r.RebalanceTimeoutMillis
		if r.Version == 0 { // v0 has no rebalance timeout; Kafka uses the session timeout
			millis = r.SessionTimeoutMillis
		}
		s.rebalanceTimeout = min(max(time.Duration(millis)*time.Millisecond, time.Second), maxRebalanceTimeout)
		return s.rebalanceTimeout, true
	case *kmsg.SyncGroupRequest:
		return max(s.rebalanceTimeout, defaultRequestTimeout), true
	}
	if traits := api.TraitsOf(req); traits.Deduplicated || traits.WritesOffsets {
		return s.proxy.config.CommitTimeout, false
	}
	return defaultRequestTimeout, false
}

// sendQueued sends all queued requests to the current target. It does nothing while requests are in flight to a
// previous target, and parks the session if there is no target. The caller holds sendMu.
func (s *session) sendQueued() {
	to := s.proxy.target()
	if to == (target{}) {
		s.park()
		return
	}
	s.mu.Lock()
	if s.closed || s.inFlight > 0 && (s.targetInactive || s.sentTo != to) {
		s.mu.Unlock() // the last call to return triggers another attempt
		return
	}
	if s.failOutdated() {
		defer s.wake()
	}
	var stale *stream
	if s.targetInactive || s.sentTo != to { // the previous target is no longer active
		stale, s.stream = s.stream, nil
	}
	s.sentTo = to
	s.targetInactive = false
	var scratch [4]*call
	batch := scratch[:0]
	for _, c := range s.pending {
		if !c.inFlight {
			if c.everSent {
				s.proxy.metrics.Add(tracing.ResentRequests, 1)
			}
			c.inFlight, c.everSent = true, true
			s.inFlight++
			s.proxy.traceHop(c, to)
			batch = append(batch, c)
		}
	}
	if to.link != nil {
		if s.stream == nil {
			s.streamsOpened++
			s.stream = &stream{link: to.link, session: s, number: s.streamsOpened}
		}
		st := s.stream
		st.calls = append(st.calls, batch...)
		s.mu.Unlock()
		stale.close()
		to.link.send(st, batch)
		return
	}
	client := s.client
	s.mu.Unlock()
	stale.close()
	for _, c := range batch {
		client.Ordinal = c.ordinal
		s.proxy.submit(&coordinator.Request{
			Body: c.request, Client: client, Term: to.term, Deadline: c.fixedDeadline(), Span: c.span, Done: c.onResponse,
		})
	}
}

// failOutdated fails the queued requests that were meant for another cluster, and reports whether there were any. This
// one could not detect duplicates, and an old commit could undo a rewind. The caller holds mu.
func (s *session) failOutdated() (failed bool) {
	for i := len(s.pending) - 1; i >= 0; i-- {
		if c := s.pending[i]; !c.inFlight && c.epoch != s.proxy.epoch.Load() {
			s.failRetriable(c)
			failed = true
		}
	}
	return failed
}

// failRetriable completes a call with Kafka's timeout error. The caller holds mu.
func (s *session) failRetriable(c *call) {
	code := api.TimeoutCode(c.request)
	s.proxy.metrics.Error(code)
	s.complete(c, outcome{response: api.ErrorResponse(c.request, code)})
}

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

// finishAttempt records that an in-flight call was answered, or returned unanswered. The caller holds mu.
func (s *session) finishAttempt(c *call, result outcome, returned bool) {
	s.inFlight--
	c.inFlight = false
	if returned {
		c.forwardSpan.Fail("not_active")
	}
	c.forwardSpan.End()
	if !returned {
		s.complete(c, result)
		return
	}
	s.targetInactive = true
	// The next active sidecar repeats a KIP-848 assignment, but does not track those of share or streams groups.
	// Unlike Kafka: their heartbeats get COORDINATOR_LOAD_IN_PROGRESS instead of a broken connection. Clients then send
	// a full heartbeat.
	if api.TraitsOf(c.request).UpstreamOnly() && api.IsIncrementalHeartbeat(c.request) {
		s.complete(c, outcome{response: api.ErrorResponse(c.request, api.TimeoutCode(c.request))})
		return
	}
	s.freeAdmission(c)
	if c.deadlineOnlyIfQueued { // time spent at the coordinator does not count
		c.deadline = time.Now().Add(c.timeout)
	}
}

// needsResend reports whether requests are queued and none is in flight. The caller holds mu.
func (s *session) needsResend() bool { return s.inFlight == 0 && !s.closed && len(s.pending) > 0 }

// park registers the session to be resumed once a coordinator is active, unless it is closed.
func (s *session) park() {
	s.proxy.parked.add(s)
	s.mu.Lock()
	closed := s.closed
	s.mu.Unlock()
	if closed { // drop may have run before the add
		s.proxy.parked.remove(s)
	}
}

// complete stores a call's outcome, unless it already has one. The caller holds mu.
func (s *session) complete(c *call, result outcome) {
	if c.answered {
		s.freeAdmission(c)
		return
	}
	c.answered = true
	c.outcome = result
	s.freeAdmission(c)
	if i := slices.Index(s.pending, c); i >= 0 {
		s.pending = slices.Delete(s.pending, i, i+1)
	}
}

// freeAdmission frees a call's admission bytes once nothing references its request. That can be later than the
// response: a commit that has timed out is still at the coordinator. The caller holds mu.
func (s *session) freeAdmission(c *call) {
	if c.admittedBytes > 0 && !c.inFlight && (c.answered || s.closed) {
		s.proxy.admission.free(int64(c.admittedBytes))
		c.admittedBytes = 0
	}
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

// drop closes the session and discards its queued requests. Requests in flight may still be answered.
func (s *session) drop() {
	s.mu.Lock()
	s.closed = true
	for _, c := range s.pending {
		s.freeAdmission(c)
	}
	s.pending = nil
	var stale *stream
	if s.inFlight == 0 {
		stale, s.stream = s.stream, nil
	}
	s.mu.Unlock()
	s.proxy.parked.remove(s)
	stale.close()
	s.wake()
}

// end frees the session after its connection has closed. No other method may be called afterwards.
func (s *session) end() {
	s.drop()
	s.mu.Lock()
	stale := s.stream
	s.stream = nil
	if stale != nil {
		for _, c := range stale.calls { // their responses are ignored from now on
			s.inFlight--
			c.inFlight = false
			s.freeAdmission(c)
		}
		stale.calls = nil
	}
	s.mu.Unlock()
	stale.close()
}

// parkedSessions is the set of sessions that wait for an active coordinator.
type parkedSessions struct {
	mu       sync.Mutex
	sessions map[*session]struct{}
	wake     chan struct{} // capacity 1
}

func (h *parkedSessions) add(s *session) {
	h.mu.Lock()
	if h.sessions == nil {
		h.sessions = map[*session]struct{}{}
	}
	h.sessions[s] = struct{}{}
	h.mu.Unlock()
	h.notify()
}

// notify wakes resumeSessions.
func (h *parkedSessions) notify() {
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

func (h *parkedSessions) remove(s *session) {
	h.mu.Lock()
	delete(h.sessions, s)
	h.mu.Unlock()
}

func (h *parkedSessions) takeAll() map[*session]struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := h.sessions
	h.sessions = nil
	return all
}

// resumeSessions resumes the parked sessions whenever a coordinator is active, until the proxy stops.
func (p *Proxy) resumeSessions() {
	defer p.running.Done()
	for {
		b := p.backend()
		status := b.Coordinator.Status()
		if p.target() != (target{}) {
			for s := range p.parked.takeAll() {
				s.resume()
			}
		}
		select {
		case <-status.Changed:
		case <-b.replaced:
		case <-p.parked.wake:
		case <-p.ctx.Done():
			return
		}
	}
}

// resume sends the queued requests. It drops them if the client has disconnected, because the client may since have
// committed a newer offset through another connection.
func (s *session) resume() {
	if s.clientGone() {
		s.drop()
		return
	}
	s.sendMu.Lock()
	s.sendQueued()
	s.sendMu.Unlock()
}

// target returns the current destination of group requests. If the local coordinator and the peers disagree, the higher
// term wins.
func (p *Proxy) target() target {
	status := p.backend().Coordinator.Status()
	if p.backend().Peers == nil {
		if status.Active {
			return target{term: status.Term}
		}
		return target{}
	}
	return p.forwarder.target(status)
}

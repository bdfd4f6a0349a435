package proxy

import (
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// processStart is part of every session id. It lets the coordinator recognize members whose sidecar has restarted.
var processStart = time.Now()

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

// receive applies a peer's response to its call. It ignores responses on a stream that has ended.
func (s *session) receive(st *stream, m *wire.PeerMessage) error {
	s.mu.Lock()
	if s.stream != st {
		s.mu.Unlock()
		return nil
	}
	byOrdinal := func(c *call, ordinal uint64) int { return int(int64(c.ordinal - ordinal)) }
	i, found := slices.BinarySearchFunc(st.calls, m.Ordinal, byOrdinal)
	if !found {
		s.mu.Unlock()
		return errUnexpectedResponse
	}
	c := st.calls[i]
	var result outcome
	switch m.Code {
	case wire.PeerAnswered:
		if len(m.Frame) < 4 || binary.BigEndian.Uint32(m.Frame) != binary.BigEndian.Uint32(c.frame[4:]) {
			s.mu.Unlock()
			return errUnexpectedResponse
		}
		result.frame = m.Frame
	case wire.PeerRefused:
		code := m.Error
		if peerTooOld(m) {
			code = kerr.CoordinatorLoadInProgress.Code
		} else if code == kerr.CoordinatorNotAvailable.Code { // the peer has not decoded the request
			code = api.TimeoutCode(c.request)
		}
		result.response = api.ErrorResponse(c.request, code)
	}
	st.calls = slices.Delete(st.calls, i, i+1)
	s.finishAttempt(c, result, result.empty())
	resend := s.needsResend()
	s.mu.Unlock()
	if resend {
		s.park()
	}
	s.wake()
	return nil
}

// requeueStream requeues the calls of a stream whose link has closed.
func (s *session) requeueStream(st *stream) {
	s.mu.Lock()
	if s.stream != st {
		s.mu.Unlock()
		return
	}
	s.stream = nil
	for _, c := range st.calls {
		s.finishAttempt(c, outcome{}, true)
	}
	st.calls = nil
	resend := s.needsResend()
	s.mu.Unlock()
	if resend {
		s.park()
	}
	s.wake()
}

package proxy

import (
	"slices"
	"sync"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// session is a client connection as the coordinator sees it: an ordered sequence of group requests. Requests are queued
// while no coordinator is active. Those that a coordinator returns unanswered are resent in order, ahead of newer ones.
type session struct {
	proxy        *Proxy
	wake         func()      // called when a call may have an outcome or a new deadline
	clientGone   func() bool // reports whether the client has disconnected, even with requests unread
	listenerNode int32       // the node id of the client's listener
	client       core.Client // only its ID changes, under mu

	// rebalanceTimeout comes from the latest JoinGroup, since SyncGroup has none. It is owned by the reader goroutine.
	rebalanceTimeout time.Duration

	// sendMu is held while requests are submitted, to keep them in order. It is taken before mu. Responses need only
	// mu, so the coordinator's loop, which delivers them, never blocks on its own full queue.
	sendMu sync.Mutex

	mu          sync.Mutex // guards the fields below, and the state of the calls
	lastOrdinal uint64
	pending     []*call // unanswered, whether queued or in flight; oldest first
	delivery    delivery
	closed      bool // nothing more is sent
}

func (s *session) init(p *Proxy, listenerNode int32, host string, wake func(), clientGone func() bool) {
	s.proxy = p
	s.wake = wake
	s.clientGone = clientGone
	s.listenerNode = listenerNode
	s.client.Host = host
	s.client.Session = core.Session(uuid.NewV4()).WithStart(p.started)
}

// submit queues a request and sends it if a coordinator is active. frame has no size prefix. The call frees the
// admitted bytes, and the caller ends span.
func (s *session) submit(req kmsg.Request, frame []byte, clientID *string, admitted int, span *tracing.Span) *call {
	if join, ok := req.(*kmsg.JoinGroupRequest); ok {
		s.rebalanceTimeout = rebalanceTimeoutOf(join)
	}

	c := &call{
		session:        s,
		request:        req,
		clusterChanges: s.proxy.clusterChanges.Load(),
		admittedBytes:  admitted,
		timeout:        s.timeoutFor(req),
		span:           span,
	}

	if s.proxy.backend().Peers != nil {
		c.frame = frame
	}

	s.sendMu.Lock()
	defer s.sendMu.Unlock()

	s.mu.Lock()
	updateClientID(&s.client, clientID)
	s.lastOrdinal++
	c.ordinal = s.lastOrdinal
	s.pending = append(s.pending, c)
	s.mu.Unlock()

	s.sendQueued()
	return c
}

// updateClientID sets a client's id to that of its latest request header, where it may be null.
func updateClientID(client *core.Client, id *string) {
	if id == nil {
		client.ID = ""
	} else if client.ID != *id {
		client.ID = *id
	}
}

// sendQueued sends all queued calls to the active coordinator, or parks the session if there is none. It does nothing
// while they could overtake calls in flight: the last of those to return triggers another attempt. The caller holds
// sendMu.
func (s *session) sendQueued() {
	to := s.proxy.target()
	if !to.exists() {
		s.park()
		return
	}

	s.mu.Lock()
	if s.closed || !s.delivery.maySendTo(to) {
		s.mu.Unlock()
		return
	}

	anyFailed := s.failCallsForOtherCluster()
	if anyFailed {
		defer s.wake()
	}

	stale := s.delivery.switchTo(to)
	batch := make([]*call, 0, 4)
	for _, c := range s.pending {
		if !c.isInFlight() {
			s.delivery.begin(c)
			batch = append(batch, c)
		}
	}

	var toPeer *stream
	if to.link != nil {
		toPeer = s.delivery.ensureStream(s)
		toPeer.addCalls(batch)
	}
	client := s.client
	s.mu.Unlock()

	// Sending can return a call at once, which needs mu.
	stale.close()
	if toPeer != nil {
		to.link.send(toPeer, batch)
	} else {
		s.sendLocally(batch, client, to.term)
	}
}

// sendLocally submits calls to this sidecar's coordinator. The caller holds sendMu, but not mu.
func (s *session) sendLocally(batch []*call, client core.Client, term uint64) {
	for _, c := range batch {
		client.Ordinal = c.ordinal
		s.proxy.submit(&coordinator.Request{
			Body:     c.request,
			Client:   client,
			Term:     term,
			Deadline: c.timeout.deadlineAtCoordinator(),
			Span:     c.span,
			Done:     c.onResponse,
		})
	}
}

// failCallsForOtherCluster fails the queued calls that arrived before the sidecar changed clusters, and reports whether
// there were any. The new cluster could not detect duplicates, and an old commit could undo a rewind. The caller holds
// mu.
func (s *session) failCallsForOtherCluster() (anyFailed bool) {
	// The loop runs backward because failing a call removes it from pending.
	for _, c := range slices.Backward(s.pending) {

		if !c.isInFlight() && c.clusterChanges != s.proxy.clusterChanges.Load() {
			s.failRetriable(c)
			anyFailed = true
		}
	}
	return anyFailed
}

// failRetriable completes a call with Kafka's timeout error. The caller holds mu.
func (s *session) failRetriable(c *call) {
	code := api.TimeoutCode(c.request)
	s.proxy.metrics.Error(code)
	s.complete(c, outcome{response: api.ErrorResponse(c.request, code)})
}

// acceptResponse completes a call in flight with the coordinator's response. The caller holds mu.
func (s *session) acceptResponse(c *call, response outcome) {
	s.delivery.end(c)
	c.forwardSpan.End()
	s.complete(c, response)
}

// requeue takes back a call in flight whose target will not respond. If the call is still pending, it goes to the next
// coordinator. The caller holds mu.
func (s *session) requeue(c *call) {
	s.delivery.endUnanswered(c)
	c.forwardSpan.Fail("not_active")
	c.forwardSpan.End()

	// The lost response may have carried an assignment. The next active sidecar repeats a KIP-848 assignment, but does
	// not track those of share or streams groups. Unlike Kafka: their heartbeats get COORDINATOR_LOAD_IN_PROGRESS
	// instead of a broken connection. Clients then send a full heartbeat.
	if api.TraitsOf(c.request).UpstreamOnly() && api.IsIncrementalHeartbeat(c.request) {
		s.complete(c, outcome{response: api.ErrorResponse(c.request, api.TimeoutCode(c.request))})
		return
	}

	// Only the attempt may have kept the request in memory, if the call has timed out or the session has closed.
	c.freeAdmission()
	c.timeout.onRequeue()
}

// unlockAndNotify releases mu after calls have come back, and wakes their waiter. If they were the last in flight, it
// parks the session, so that resumeSessions sends those that are queued. The caller may be the coordinator's loop,
// which must not send.
func (s *session) unlockAndNotify() {
	needsResend := s.delivery.isIdle() && !s.closed && len(s.pending) > 0
	s.mu.Unlock()

	if needsResend {
		s.park()
	}
	s.wake()
}

// complete stores a call's outcome, unless it already has one. The call is never sent again. The caller holds mu.
func (s *session) complete(c *call, result outcome) {
	c.setOutcome(result)
	c.freeAdmission()
	if i := slices.Index(s.pending, c); i >= 0 {
		s.pending = slices.Delete(s.pending, i, i+1)
	}
}

// receive applies a peer's response to its call. It ignores responses on a stream that has been detached, whose calls
// were requeued or given up. An error closes the link.
func (s *session) receive(st *stream, m *wire.PeerMessage) error {
	s.mu.Lock()
	if s.delivery.stream != st {
		s.mu.Unlock()
		return nil
	}

	c, err := st.takeCall(m)
	if err != nil {
		s.mu.Unlock()
		return err
	}

	switch m.Code {
	case wire.PeerAnswered:
		s.acceptResponse(c, outcome{frame: m.Frame})
	case wire.PeerRefused:
		s.acceptResponse(c, outcome{response: api.ErrorResponse(c.request, refusalCode(m, c.request))})
	default:
		s.requeue(c)
	}
	s.unlockAndNotify()
	return nil
}

// requeueStream requeues the calls of a stream whose link has closed. Both link.close and link.send may call it for the
// same stream, and only the first call has an effect.
func (s *session) requeueStream(st *stream) {
	s.mu.Lock()
	if s.delivery.stream != st {
		s.mu.Unlock()
		return
	}

	s.delivery.detachStream()
	for _, c := range st.takeAllCalls() {
		s.requeue(c)
	}
	s.unlockAndNotify()
}

// park registers the session to be resumed once a coordinator is active, unless it is closed.
func (s *session) park() {
	s.proxy.parked.add(s)

	// The check comes second, because a concurrent drop may have tried to remove the session before it was added.
	s.mu.Lock()
	closed := s.closed
	s.mu.Unlock()
	if closed {
		s.proxy.parked.remove(s)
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

// drop closes the session and discards its queued requests, which could overwrite what the client has since committed
// through another connection. Requests in flight may still be answered.
func (s *session) drop() {
	s.mu.Lock()
	s.closed = true
	for _, c := range s.pending {
		c.freeAdmission()
	}
	s.pending = nil

	// A client that has only half-closed still reads responses, so the stream stays open while any are due.
	var stale *stream
	if s.delivery.isIdle() {
		stale = s.delivery.detachStream()
	}
	s.mu.Unlock()

	s.proxy.parked.remove(s)
	stale.close()
	s.wake()
}

// end frees the session after its connection has closed. No other method may be called afterwards.
func (s *session) end() {
	s.drop()

	// Calls at the local coordinator are freed when it responds. Those on a detached stream never come back.
	s.mu.Lock()
	stale := s.delivery.detachStream()
	if stale != nil {
		for _, c := range stale.takeAllCalls() {
			s.delivery.end(c)
			c.freeAdmission()
		}
	}
	s.mu.Unlock()

	stale.close()
}

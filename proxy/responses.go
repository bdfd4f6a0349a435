package proxy

import (
	"cmp"
	"encoding/binary"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	flushBytes       = 32 << 10 // buffered response bytes that force a write
	maxIdleBuffer    = 64 << 10 // largest write buffer that a connection keeps for reuse
	directWriteBytes = 4 << 10  // responses of this size or more bypass the write buffer

	shareScanBytes = 32 << 10 // bytes of a large ShareFetch response scanned at a time

	// A broker that takes longer than retryTimeout for an idempotent request becomes a suspect, and another is tried.
	// If no other broker is healthy, the limit is retryTimeoutAlone, or retryTimeoutDown if this one is already a
	// suspect.
	retryTimeout      = 1500 * time.Millisecond
	retryTimeoutAlone = 5 * time.Second
	retryTimeoutDown  = 500 * time.Millisecond
)

// writeResponses is the writer goroutine. It responds to the slots in order until the connection closes.
func (c *conn) writeResponses() {
	defer c.onExit("writeResponses")
	defer c.close()
	err := c.write()
	if flushErr := c.flush(); err == nil {
		err = flushErr
	}
	if err == nil {
		c.deliverUnconfirmed()
	}
	if !c.logProtocolError(err) && err != nil && c.ctx.Err() == nil {
		c.proxy.logger.Debug("client connection closed",
			"client", c.client.RemoteAddr(), "node", c.listener.node, "err", err)
	}
}

func (c *conn) write() error {
	for {
		s := c.inflight.oldest()
		if s == nil {
			if c.inflight.ended.Load() && c.inflight.oldest() == nil {
				return nil
			}
			err := c.flush()
			if l := c.upstreamToWatch(); err == nil && l != nil {
				err = c.watchUpstream(l)
			} else if err == nil {
				err = c.waitForWork(nil, nil, time.Time{})
			}
			if err != nil {
				return err
			}
			continue
		}
		if err := c.respond(s); err != nil {
			return err
		}
		c.proxy.metrics.ObserveLatency(s.apiKey, time.Since(clockBase)-s.pushedAt)
		c.inflight.pop()
		c.proxy.metrics.Add(tracing.RequestsInFlight, -1)
		if len(c.out) >= flushBytes {
			if err := c.flush(); err != nil {
				return err
			}
		}
	}
}

// flush writes the buffered responses. It also runs during upstream reads, so on failure it closes the connection
// immediately; otherwise the error would be attributed to the broker.
func (c *conn) flush() error {
	if len(c.out) == 0 {
		return nil
	}
	_, err := c.client.Write(c.out)
	c.out = c.out[:0]
	if cap(c.out) > maxIdleBuffer {
		c.out = nil
	}
	if err != nil {
		c.close()
	}
	return err
}

// waitForWork flushes, then blocks until s has a result (or, if s is nil, a slot is pushed), ready is closed, or until
// has passed. A zero until means no deadline. It may return spuriously.
func (c *conn) waitForWork(s *slot, ready <-chan struct{}, until time.Time) error {
	if err := c.flush(); err != nil {
		return err
	}
	c.inflight.writerWaiting.Store(true)
	if c.shouldWake(s, until) {
		return nil
	}
	var expired <-chan time.Time
	if !until.IsZero() {
		if c.timer == nil {
			c.timer = time.NewTimer(time.Until(until))
		} else {
			c.timer.Reset(time.Until(until))
		}
		expired = c.timer.C
	}
	select {
	case <-c.inflight.wakeWriter:
	case <-ready:
	case <-expired:
	case <-c.ctx.Done():
		return net.ErrClosed
	}
	return nil
}

// upstreamToWatch returns the upstream connection that the idle writer should read from, or nil. A connection is
// watched if its close would signal a failed Produce with acks=0, or end a share session or a login.
func (c *conn) upstreamToWatch() *upstreamConn {
	l := c.noAckConn.Load()
	if l == nil || !l.noAckMayFail() {
		l = c.boundUpstream()
	}
	if l == nil || !l.dialSucceeded.Load() || l.broken.Load() {
		return nil
	}
	return l
}

// boundUpstream returns the upstream connection without which the client must be disconnected, or nil.
func (c *conn) boundUpstream() *upstreamConn { return cmp.Or(c.shareConn.Load(), c.loginConn.Load()) }

// watchUpstream blocks reading from l while no response is outstanding. A slot for any other destination interrupts it.
func (c *conn) watchUpstream(l *upstreamConn) error {
	timeout, bound := c.proxy.config.UpstreamTimeout, l == c.boundUpstream()
	if !bound {
		timeout = noAckRejectWindow
	}
	l.setReadTimeout(timeout)
	c.inflight.watchedUpstream.Store(l)
	var err error
	if c.inflight.oldest() == nil && !c.inflight.ended.Load() {
		err = l.in.fill(8)
	}
	l.mu.Lock() // wait for an interrupt in progress
	c.inflight.watchedUpstream.Store(nil)
	l.interrupted = false
	l.mu.Unlock()
	switch {
	case c.ctx.Err() != nil:
		return net.ErrClosed
	case c.inflight.oldest() != nil:
		return nil // a read error will recur when the slot is handled
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	case err == nil && len(l.in.buffered()) == 0:
		return nil
	case err == nil && l.mayGetStrayResponse():
		if err = c.discardResponse(l, c.proxy.config.UpstreamTimeout); err == nil {
			return nil
		}
	}
	// The broker has closed the connection or sent unsolicited data.
	l.broken.Store(true)
	switch {
	case err != nil && l.noAckMayFail() && !l.isClosed():
		c.close()
		return c.diagnoseRejection(l, errUpstreamClosed, l.describeLastNoAck())
	case bound:
		return errUpstreamClosed
	}
	return nil
}

// shouldWake rechecks the wait condition after writerWaiting is set, so that no wakeup is lost.
func (c *conn) shouldWake(s *slot, until time.Time) bool {
	switch {
	case s == nil:
		return c.inflight.oldest() != nil || c.inflight.ended.Load() || c.upstreamToWatch() != nil
	case s.kind == slotCoordinator:
		return s.call.shouldWakeWaiter(until)
	}
	return false // all other events arrive on a channel
}

// respond waits for one slot's response and writes or buffers it.
func (c *conn) respond(s *slot) error {
	switch s.kind {
	case slotCoordinator:
		return c.respondFromCoordinator(s)
	case slotProbe:
		return c.receiveProbeResponse(s)
	case slotWithheld:
		return c.withhold(s)
	case slotTopic:
		return c.respondLocal(s, nil)
	case slotVersions:
		for !s.upstream.dialDone() {
			if err := c.waitForWork(s, s.upstream.ready, time.Time{}); err != nil {
				return err
			}
		}
		h, err := wire.ParseRequestHeader(s.request[4:])
		if err != nil {
			return err
		}
		response, err := apiVersions(h, s.request[4:], c.versionInfo())
		if err != nil {
			return protocolErrorf(tracing.ProtocolErrorRequest, "malformed request: %v", err)
		}
		s.response = response
	case slotRelayed:
		err := c.relay(s)
		if err == nil { // otherwise the reader could redial, and send a Produce that overtakes this one
			s.upstream.requestDone()
		}
		return err
	}
	c.out = wire.AppendResponse(c.out, s.correlation, s.response)
	return nil
}

// respondFromCoordinator waits for the coordinator's response. A peer's frame is relayed unchanged unless it needs
// translating or filtering.
func (c *conn) respondFromCoordinator(s *slot) error {
	began := time.Now()
	for now := began; ; now = time.Now() {
		result, until, err := s.call.poll(now)
		if result.empty() {
			if err == nil {
				err = c.waitForWork(s, nil, until)
			}
			if err != nil {
				return err
			}
			continue
		}
		if err := c.delayRejectedJoin(s, result, began); err != nil {
			return err
		}
		result, err = translateResponse(s, result)
		if result.response == nil && s.apiKey == keyListGroups && c.listener.node != anyNode {
			result.response, err = wire.DecodeResponse(s.apiKey, s.version, result.frame)
		}
		if err != nil {
			return protocolErrorf(tracing.ProtocolErrorUpstream, "invalid response from the active sidecar: %v", err)
		}
		c.proxy.clients.noteResponse(s.call.request)
		c.proxy.traceOutcome(s, result)
		if result.response == nil {
			c.append(result.frame)
		} else {
			c.out = wire.AppendResponse(c.out, s.correlation, c.filterListGroups(result.response))
		}
		return nil
	}
}

// filterListGroups restricts a ListGroups response on a broker listener to that node's groups. Clients query every
// broker and merge the results, and not all of them deduplicate. The bootstrap listener lists all groups.
func (c *conn) filterListGroups(response kmsg.Response) kmsg.Response {
	list, ok := response.(*kmsg.ListGroupsResponse)
	nodes := c.proxy.table.nodes()
	if !ok || c.listener.node == anyNode || len(nodes) == 0 {
		return response
	}
	list.Groups = slices.DeleteFunc(list.Groups, func(g kmsg.ListGroupsResponseGroup) bool {
		node, _ := coordinatorOf(g.Group, nodes)
		return node != c.listener.node
	})
	return list
}

func (c *conn) append(frame []byte) {
	c.out = binary.BigEndian.AppendUint32(c.out, uint32(len(frame)))
	c.out = append(c.out, frame...)
}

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

var (
	errStalled     = errors.New("the upstream made no progress within --upstream-timeout")
	errNoBrokers   = errors.New("upstream Metadata response lists no brokers")
	errCorrelation = errors.New("upstream response does not match the request")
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
	if c.shouldWake(s, !until.IsZero()) {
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
func (c *conn) shouldWake(s *slot, hasTimer bool) bool {
	switch {
	case s == nil:
		return c.inflight.oldest() != nil || c.inflight.ended.Load() || c.upstreamToWatch() != nil
	case s.kind == slotCoordinator:
		return s.call.done(hasTimer)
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
		result, until, err := s.call.result(now)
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

// relay relays the upstream's response to the client.
func (c *conn) relay(s *slot) error {
	l := s.upstream
	size, err := c.awaitResponseHeader(s)
	if err != nil {
		return c.handleNoResponse(s, err)
	}
	l.noAckConfirmed.Store(s.noAckSentBefore)
	if s.apiKey == keyFetch {
		if err := c.delayFetchAfterGap(s); err != nil {
			return err
		}
	}
	total := 4 + size
	switch {
	case s.apiKey == keyShareFetch && total >= spliceThreshold:
		return c.relayShareFetch(s, total)
	case s.split != nil && s.apiKey == keyFetch && !c.proxy.wantsRecords(s):
		return c.relayMergedFetch(s, total)
	case s.rewrite || s.split != nil || c.proxy.wantsRecords(s) || s.apiKey == keyAddOffsetsToTxn || isLogin(s.apiKey):
		return c.relayRewritten(s, total)
	}
	return c.moveResponse(l, total)
}

// moveResponse transfers n response bytes from l to the client.
func (c *conn) moveResponse(l *upstreamConn, n int) error {
	if n >= spliceThreshold {
		if err := c.flush(); err != nil {
			return err
		}
		return c.proxy.mover.move(c.client, &l.in, n, download{c, l})
	}
	err := c.fillResponse(l, n, c.proxy.config.UpstreamTimeout)
	if err != nil {
		return err
	}
	frame := l.in.buffered()[:n]
	if n < directWriteBytes {
		c.out = append(c.out, frame...)
	} else if err = c.flush(); err == nil {
		_, err = c.client.Write(frame)
	}
	l.in.take(n)
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(n))
	return err
}

// relayShareFetch streams a large ShareFetch response, and blanks out the leader addresses at its end.
func (c *conn) relayShareFetch(s *slot, total int) error {
	l := s.upstream
	const size = 4
	if err := c.moveResponse(l, size); err != nil {
		return err
	}
	scanner := wire.NewShareFetchScanner(s.version)
	for left, window := total-size, shareScanBytes; ; {
		if err := c.fillResponse(l, min(left, window), c.proxy.config.UpstreamTimeout); err != nil {
			return err
		}
		ahead := l.in.buffered()
		ahead = ahead[:min(left, len(ahead))]
		pass, err := scanner.Next(ahead)
		switch {
		case errors.Is(err, wire.ErrShort) && len(ahead) < left:
			window = 2 * len(ahead)
			continue
		case err == nil && pass == 0:
			if err = c.fillResponse(l, left, c.proxy.config.UpstreamTimeout); err != nil {
				return err
			}
			if err = wire.HideLeaders(l.in.buffered()[:left]); err == nil {
				return c.moveResponse(l, left)
			}
		case pass > left:
			err = wire.ErrShort
		}
		if err != nil {
			return protocolErrorf(tracing.ProtocolErrorUpstream, "cannot relay upstream response: %s version %d: %v",
				kmsg.NameForKey(s.apiKey), s.version, err)
		}
		if err := c.moveResponse(l, pass); err != nil {
			return err
		}
		left, window = left-pass, shareScanBytes
	}
}

// download is the transfer of a large response. The client may read arbitrarily slowly.
type download struct {
	conn     *conn
	upstream *upstreamConn
}

func (r download) begin() { r.upstream.setReadTimeout(r.conn.proxy.config.UpstreamTimeout) }

func (r download) moved(n int, err error) error {
	if n > 0 && errors.Is(err, os.ErrDeadlineExceeded) {
		return nil // the deadline passed because of a slow client, not the broker
	}
	return err
}

// awaitResponseHeader waits until the size and correlation id of the slot's response are buffered, without consuming
// them.
func (c *conn) awaitResponseHeader(s *slot) (size int, err error) {
	l := s.upstream
	timeout := c.proxy.config.UpstreamTimeout + s.maxWait
	if s.idempotent {
		timeout = c.idempotentTimeout(l)
	}
	begin := time.Now()
	for !l.dialDone() {
		var until time.Time
		if s.idempotent {
			if until = begin.Add(timeout); !time.Now().Before(until) {
				return 0, errStalled
			}
		}
		if err := c.waitForWork(s, l.ready, until); err != nil {
			return 0, err
		}
	}
	if !l.dialSucceeded.Load() {
		return 0, l.err
	}
	l.in.beforeRead = c.flush
	for {
		if err := c.fillResponse(l, 8, timeout); err != nil {
			return 0, err
		}
		head := l.in.buffered()
		size = int(int32(binary.BigEndian.Uint32(head)))
		switch got := int32(binary.BigEndian.Uint32(head[4:])); {
		case size < 4:
			return 0, protocolErrorf(tracing.ProtocolErrorUpstream, "upstream %s response has invalid size %d",
				kmsg.NameForKey(s.apiKey), size)
		case got == s.correlation && l.responsesToDiscard == 0:
			return size, nil
		case !l.mayGetStrayResponse():
			l.broken.Store(true)
			return 0, protocolErrorf(tracing.ProtocolErrorUpstream, "%v: correlation id %d instead of %d",
				errCorrelation, got, s.correlation)
		}
		if err := c.discardResponse(l, timeout); err != nil {
			return 0, err
		}
	}
}

// idempotentTimeout returns how long to wait for l's broker before trying another.
func (c *conn) idempotentTimeout(l *upstreamConn) time.Duration {
	addr := l.address()
	for _, other := range c.proxy.table.fallbackAddrs(addr, 0) {
		if !c.proxy.health.suspected(other) {
			return retryTimeout
		}
	}
	if c.proxy.health.suspected(addr) {
		return retryTimeoutDown
	}
	return retryTimeoutAlone
}

// fillResponse waits until n response bytes are buffered. The timeout restarts on any progress in receiving the
// response or sending the request.
func (c *conn) fillResponse(l *upstreamConn, n int, timeout time.Duration) error {
	if len(l.in.buffered()) >= n {
		return nil
	}
	since := time.Now()
	if l.outstanding.Load() == 1 {
		since = time.Unix(0, l.lastSend.Load())
	}
	l.setReadTimeout(timeout)
	for have := len(l.in.buffered()); ; {
		err := l.in.fill(n)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if now := len(l.in.buffered()); now > have {
			have, since = now, time.Now()
		}
		if sent := time.Unix(0, l.lastSend.Load()); sent.After(since) {
			since = sent
		}
		left := time.Until(since.Add(timeout))
		if left <= 0 {
			return errStalled
		}
		l.setReadTimeout(left)
	}
}

// relayRewritten buffers a whole response, rewrites its broker addresses and relays it. Fetch responses take this path
// only with --trace-record-links.
func (c *conn) relayRewritten(s *slot, total int) error {
	l := s.upstream
	if total-4 > int(c.proxy.config.MaxFrame) {
		return protocolErrorf(tracing.ProtocolErrorUpstream,
			"upstream %s response of %d bytes exceeds --max-frame (%d)",
			kmsg.NameForKey(s.apiKey), total-4, c.proxy.config.MaxFrame)
	}
	l.setReadTimeout(c.proxy.config.UpstreamTimeout)
	var frame []byte
	var err error
	if total <= largeBuffer {
		err = c.fillResponse(l, total, c.proxy.config.UpstreamTimeout)
		if err == nil {
			frame = l.in.buffered()[:total]
			l.in.take(total)
		}
	} else {
		frame, err = l.in.readWhole(total)
	}
	if err != nil {
		l.broken.Store(true)
		return c.handleNoResponse(s, err)
	}
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(total))
	if isLogin(s.apiKey) {
		return c.relayLogin(s, frame[4:])
	}
	if c.proxy.wantsRecords(s) {
		c.proxy.learnRecords(s, frame[4:])
	}
	if s.apiKey == keyAddOffsetsToTxn {
		c.observeAddOffsets(s, frame[4:])
	}
	rewritten, err := c.proxy.rewrite(s, frame[4:])
	if errors.Is(err, errNoBrokers) {
		if s.request == nil { // the client is logged in on this broker only
			return c.failAfterDelay(err)
		}
		return c.retryElsewhere(s, l.addr, err)
	}
	if err != nil {
		return badResponseError(err)
	}
	return c.deliver(s, rewritten)
}

func (c *conn) append(frame []byte) {
	c.out = binary.BigEndian.AppendUint32(c.out, uint32(len(frame)))
	c.out = append(c.out, frame...)
}

// rewrite replaces the broker addresses in a response with listener addresses, opening listeners for new brokers first.
func (p *Proxy) rewrite(s *slot, frame []byte) ([]byte, error) {
	if !s.rewrite {
		return frame, nil
	}
	if s.apiKey == keyMetadata {
		endpoints, err := wire.Endpoints(s.apiKey, s.version, frame)
		if err != nil {
			return nil, err
		}
		if len(endpoints) == 0 {
			return nil, errNoBrokers // librdkafka never recovers from such a response (librdkafka#5301)
		}
		p.table.learnBrokers(endpoints, true)
	}
	rewritten, err := wire.RewriteResponse(s.apiKey, s.version, frame, p.table.advertise)
	if errors.Is(err, wire.ErrUnknownNode) && s.apiKey != keyMetadata {
		endpoints, endpointsErr := wire.Endpoints(s.apiKey, s.version, frame)
		if endpointsErr != nil {
			return nil, err
		}
		p.table.learnBrokers(endpoints, false)
		rewritten, err = wire.RewriteResponse(s.apiKey, s.version, frame, p.table.advertise)
	}
	return rewritten, err
}

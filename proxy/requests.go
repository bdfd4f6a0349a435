package proxy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/proxy/acl"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	hangupPollInterval = time.Second     // how often a blocked reader checks for a disconnect
	closeGrace         = 2 * time.Second // time for outstanding responses after a half-close or protocol error
	maxHeader          = 1 << 17         // size limit of a request header; a client id has up to 32 KiB
	maxInspectBytes    = 1 << 17         // largest upstream request that is decoded for routing
	maxRetryBytes      = 1 << 20         // largest request that is kept for a retry on another broker
)

// readRequests is the reader goroutine. It runs until the client closes its side or violates the protocol. Outstanding
// requests then have closeGrace to complete.
func (c *conn) readRequests() {
	defer c.onExit("readRequests")
	defer c.in.free()
	err := c.read()
	c.logProtocolError(err)
	c.session.drop()
	c.proxy.clients.closed(&c.registration, c.session.client.Session, c.endedByClient(err), time.Now())
	if errors.Is(err, errUpstreamUnreachable) {
		c.pause(c.listener.failureDelay())
	}
	c.inflight.end()
	c.pause(closeGrace)
	if l := c.noAckConn.Load(); l != nil && l.hasUnconfirmedNoAck() && !l.failed() {
		c.pause(c.proxy.config.UpstreamTimeout) // for deliverUnconfirmed
	}
	c.close()
}

// logProtocolError logs and counts err if it is a protocolError, and reports whether it was.
func (c *conn) logProtocolError(err error) bool {
	var protoErr *protocolError
	if !errors.As(err, &protoErr) {
		return false
	}
	c.proxy.metrics.ProtocolError(protoErr.kind)
	host := c.client.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	c.proxy.warnings.WarnLimited(fmt.Sprint(protoErr.kind, host), maxErrorLogLines,
		"closing client connection after a protocol error",
		"client", host, "listener", c.client.LocalAddr(), "err", protoErr.text)
	return true
}

func (c *conn) read() error {
	for {
		if err := c.readRequest(); err != nil {
			return err
		}
	}
}

// readRequest reads as much of the next request as routing needs, and dispatches it.
func (c *conn) readRequest() error {
	if err := c.in.fill(4); err != nil {
		return c.truncatedError(err)
	}
	size := int32(binary.BigEndian.Uint32(c.in.buffered()))
	if size < 8 || size > c.proxy.config.MaxFrame {
		return c.badSizeError(size)
	}
	total := 4 + int(size)
	h, err := c.readHeader(total)
	if err != nil {
		return err
	}
	if err := c.requireLogin(h, total); err != nil {
		return err
	}
	if !c.registration.registered {
		sender := c.clientOf(h)
		c.proxy.clients.opened(&c.registration, clientKey{sender.ID, sender.Host}, time.Now())
	}
	if c.unusedBy.Load() != nil && h.APIKey != keyApiVersions && !isLogin(h.APIKey) {
		c.unusedBy.Store(nil)
	}
	r := routeByHeader(h)
	if r.dropIfGone && hungUp(c.client) {
		// The request may have sat in the socket while this process was frozen. The client has retried it since, and
		// this copy would take effect in its next transaction.
		return net.ErrClosed
	}
	c.proxy.metrics.Request(h.APIKey)
	if r.inspect != nil && r.toUpstream() {
		if r, err = c.inspect(h, r, total); err != nil {
			return err
		}
	}
	if r.toUpstream() && c.proxy.mayInvolveOffsetsTopic(h, total) {
		if handled, err := c.split(h, r, total); handled || err != nil {
			return err
		}
	}
	if r.toUpstream() {
		kept := 0
		if total <= maxRetryBytes && (!r.pinnedToBroker || r.txn) {
			kept = total
		}
		if !c.reserve(kept) {
			return net.ErrClosed
		}
		if err := c.relayRequest(h, r, total); err != nil || !isLogin(h.APIKey) {
			return err
		}
		return c.awaitLogin()
	}
	if size > c.proxy.config.MaxGroupFrame {
		return protocolErrorf(tracing.ProtocolErrorFrameSize,
			"%s request of %d bytes exceeds the limit of %d for group requests",
			kmsg.NameForKey(h.APIKey), size, c.proxy.config.MaxGroupFrame)
	}
	if !c.reserve(total) {
		return net.ErrClosed
	}
	frame, err := c.in.readWhole(total)
	if err != nil {
		return err
	}
	return c.dispatch(h, r, frame)
}

// inspect routes a request by its body, without consuming it.
func (c *conn) inspect(h wire.RequestHeader, r *route, total int) (*route, error) {
	q := request{RequestHeader: h, size: total, client: c.clientOf(h)}
	if total <= maxInspectBytes {
		if err := c.in.fill(total); err != nil {
			return r, err
		}
		q.frame = c.in.buffered()[4:total]
	}
	if c.acls != nil && h.APIKey == keyAddOffsetsToTxn {
		// An unauthorized request is left to the broker to deny. Inspecting it could record a rejection in the group.
		if req, ok := q.decode().(*kmsg.AddOffsetsToTxnRequest); ok {
			if allowed, err := runCheck(c, h, req, (*acl.Check).AddOffsetsToTxn); !allowed || err != nil {
				return r, err
			}
		}
	}
	return r.refine(c.proxy, q)
}

// clientOf returns the client id and host of a request's sender.
func (c *conn) clientOf(h wire.RequestHeader) core.Client {
	sender := core.Client{Host: c.session.client.Host}
	if h.ClientID != nil {
		sender.ID = *h.ClientID
	}
	return sender
}

// reserve waits until the queue can take a slot that retains the given bytes. It returns false if the connection
// closes.
func (c *conn) reserve(bytes int) bool {
	return c.inflight.hasCapacity(bytes) || c.awaitWriter(func() bool { return c.inflight.hasCapacity(bytes) })
}

// awaitWriter waits until the writer has freed enough slots for ready to return true, and returns false if the
// connection closes first. A disconnect is hidden behind unread requests, so it polls for one. It then drops the
// session's queued requests and allows the usual closeGrace.
func (c *conn) awaitWriter(ready func() bool) bool {
	ticker := time.NewTicker(hangupPollInterval)
	defer ticker.Stop()
	var hungUpAt time.Time
	for !ready() {
		c.inflight.readerWaiting.Store(true)
		if ready() {
			break
		}
		select {
		case <-c.inflight.wakeReader:
		case <-c.ctx.Done():
			return false
		case now := <-ticker.C:
			switch {
			case hungUpAt.IsZero() && hungUp(c.client):
				hungUpAt = now
				c.session.drop()
			case !hungUpAt.IsZero() && now.Sub(hungUpAt) >= closeGrace:
				return false
			}
		}
	}
	return true
}

func (c *conn) badSizeError(size int32) error {
	first := c.in.buffered()[:4]
	switch name := wire.Sniff(first); {
	case name != "" && first[0] < ' ':
		return protocolErrorf(tracing.ProtocolErrorTLS,
			"received %s on a plaintext port: set security.protocol to PLAINTEXT", name)
	case name != "":
		return protocolErrorf(tracing.ProtocolErrorHTTP, "received %s on a Kafka port: health checks and metrics are at --http", name)
	case size >= 0 && size < 8:
		return protocolErrorf(tracing.ProtocolErrorHeader, "request of %d bytes is too short for a header", size)
	}
	return protocolErrorf(tracing.ProtocolErrorFrameSize, "request size %d is invalid or exceeds --max-frame (%d)",
		size, c.proxy.config.MaxFrame)
}

// truncatedError converts an EOF within a request header to a protocol error. An EOF within a body is not one, since
// that happens whenever a client is killed while sending.
func (c *conn) truncatedError(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return protocolErrorf(tracing.ProtocolErrorHeader, "client disconnected %d bytes into a request header",
			len(c.in.buffered()))
	}
	return err
}

// readHeader parses the request header, reading no more of the frame than necessary.
func (c *conn) readHeader(total int) (wire.RequestHeader, error) {
	for need := 12; ; need = min(total, len(c.in.buffered())+1) {
		if err := c.in.fill(need); err != nil {
			return wire.RequestHeader{}, c.truncatedError(err)
		}
		have := c.in.buffered()
		key, version := int16(binary.BigEndian.Uint16(have[4:])), int16(binary.BigEndian.Uint16(have[6:]))
		if !isVersionAccepted(key, version) { // the rest of the header may differ in an unknown version
			return wire.RequestHeader{}, protocolErrorf(tracing.ProtocolErrorRequest, "%s version %d is not supported",
				kmsg.NameForKey(key), version)
		}
		whole := len(have) >= total
		h, err := wire.ParseRequestHeader(have[4:min(len(have), total)])
		switch {
		case err == nil:
			return h, nil
		case !errors.Is(err, wire.ErrShort):
			return h, protocolErrorf(tracing.ProtocolErrorHeader, "malformed request header: %v", err)
		case whole || len(have) > maxHeader:
			return h, protocolErrorf(tracing.ProtocolErrorHeader, "truncated request header (api key %d)", h.APIKey)
		}
	}
}

// dispatch handles a fully read request that its header did not route upstream. Its body may still do so.
func (c *conn) dispatch(h wire.RequestHeader, r *route, frame []byte) error {
	s := slot{apiKey: h.APIKey, version: h.APIVersion, correlation: h.CorrelationID, retainedBytes: len(frame)}
	if h.APIKey == keyApiVersions {
		return c.handleAPIVersions(h, s, frame)
	}
	if r.inspect != nil {
		var err error
		if r, err = r.refine(c.proxy, request{RequestHeader: h, frame: frame[4:], client: c.clientOf(h)}); err != nil {
			return err
		}
	}
	if !c.mayUse(h.APIKey) {
		r = &hiddenProtocol
		c.logHiddenProtocol(h.APIKey)
	}
	if s.turn = c.awaitTxnTurn(h, frame[4+h.Length:]); s.turn != nil && hungUp(c.client) {
		s.turn.end()
		return net.ErrClosed // as in readRequest, since the process may have been frozen during the wait
	}
	admitted, refused := 0, false
	if r.action == coordinate && !r.rebalance {
		ok, err := c.admit(len(frame))
		if err != nil {
			return err
		}
		if refused = !ok; ok {
			admitted = len(frame)
		}
	}
	req, err := wire.DecodeRequest(h, frame[4:])
	if err != nil {
		c.proxy.admission.free(int64(admitted))
		return protocolErrorf(tracing.ProtocolErrorRequest, "malformed request: %v", err)
	}
	if commit, ok := req.(*kmsg.TxnOffsetCommitRequest); ok {
		c.proxy.expectedCommits.Delete(producerKey{commit.TransactionalID, commit.ProducerID})
	}
	if r.action != refuse {
		s.span = c.proxy.trace(h, req, c.session.client.Host, nil)
	}
	if refused {
		s.response = c.overloadResponse(req)
	} else if r == &viewRoute {
		s.response, err = c.serveView(h, req.(*kmsg.IncrementalAlterConfigsRequest))
	} else if ids := c.uncheckedGroups(req); len(ids) > 0 && r.action == coordinate {
		c.proxy.admission.free(int64(admitted)) // a slow broker must not hold up the other clients
		admitted = 0
		s.response, err = c.checkGroups(h, req, ids)
	} else if r.action == local && c.checksGroups() {
		s.response, err = c.findUpstreamCoordinator(h, req.(*kmsg.FindCoordinatorRequest))
	}
	switch {
	case err != nil:
		s.span.Fail("connection_closed")
		s.span.End()
		return err
	case s.response != nil:
	case c.acls != nil && (r.action == coordinate || r.action == local):
		return c.serveChecked(h, r, s, req, frame[4:], admitted)
	case r.action == coordinate:
		s.kind, s.call = slotCoordinator, c.submit(h, req, frame[4:], admitted, s.span)
	case r.action == refuse:
		s.response = unsupported(req)
	case r.toUpstream():
		return c.sendToAny(h, r, s, frame)
	default:
		s.response = findGroupCoordinator(req.(*kmsg.FindCoordinatorRequest), c.proxy.table.coordinatorOf)
	}
	c.push(s)
	if h.APIKey == keySaslHandshake {
		return c.rejectHandshakeV0()
	}
	return nil
}

// submit sends a request to the coordinator. frame has no size prefix.
func (c *conn) submit(h wire.RequestHeader, req kmsg.Request, frame []byte, admitted int, span *tracing.Span) *call {
	c.markServedLocally()
	c.lookUpSubscription(req)
	c.proxy.reportGone(c.proxy.clients.observe(&c.registration, req))
	c.proxy.clients.noteMember(c.registration.key, c.session.client.Session, req)
	return c.session.submit(req, translateRequest(h, req, frame), h.ClientID, admitted, span)
}

func (c *conn) handleAPIVersions(h wire.RequestHeader, s slot, frame []byte) error {
	if req, ok := (request{RequestHeader: h, frame: frame[4:]}).decode().(*kmsg.ApiVersionsRequest); ok {
		if first := !c.librdkafka.Swap(quirks.IsLibrdkafka(req)); first && quirks.IsLibrdkafka(req) {
			c.unusedBy.Store(new(c.registration.key))
			c.proxy.clients.update(c.registration.key, func(s *clientState) { s.librdkafka = true })
		}
	}
	info := c.versionInfo()
	if info.upstream == nil { // no broker reached yet: respond once the dial has finished or failed
		s.kind, s.request = slotVersions, frame
		var err error
		if s.upstream, err = c.primaryUpstream(); err != nil {
			return err
		}
		c.push(s)
		return nil
	}
	resp, err := apiVersions(h, frame[4:], info)
	if err != nil {
		return protocolErrorf(tracing.ProtocolErrorRequest, "malformed request: %v", err)
	}
	s.response = resp
	c.push(s)
	return nil
}

func (c *conn) push(s slot) {
	c.proxy.metrics.Add(tracing.RequestsInFlight, 1)
	c.inflight.push(s)
	c.inflight.notifyWriter()
}

// relayRequest sends a request upstream.
func (c *conn) relayRequest(h wire.RequestHeader, r *route, total int) error {
	s := slot{
		kind: slotRelayed, apiKey: h.APIKey, version: h.APIVersion, correlation: h.CorrelationID,
		rewrite: r.action == rewrite,
	}
	noAck, err := c.readWait(h, total, &s)
	if err != nil {
		return err
	}
	have := c.in.buffered()
	body := have[4+h.Length : min(len(have), total)]
	if h.APIKey == keyProduce && !noAck { // readWait has read past the transactional id
		s.turn = c.awaitTxnTurn(h, body)
	}
	if s.span = c.proxy.traceData(h, body); noAck {
		s.span.End()
	}
	if total > maxRetryBytes || total >= spliceThreshold && r.pinnedToBroker && !r.txn {
		return c.relayLarge(s, total, noAck)
	}
	if !r.pinnedToBroker {
		frame, err := c.in.readWhole(total)
		if err != nil {
			return err
		}
		return c.sendToAny(h, r, s, frame)
	}
	if err := c.in.fill(total); err != nil {
		return err
	}
	if r.txn {
		s.txn, s.request, s.retainedBytes = true, bytes.Clone(c.in.buffered()[:total]), total
		if h.APIKey == keyEndTxn && c.librdkafka.Load() {
			c.observeEndTxn(&s)
		}
	}
	if !startsWithTimeout(h.APIKey) {
		s.maxWait = adminTimeout(h, c.in.buffered()[4:total])
	}
	if h.APIKey == keySaslHandshake {
		if err := c.startLogin(); err != nil {
			return err
		}
	}
	err = c.sendToPrimary(s, c.in.buffered()[:total], noAck)
	c.in.take(total)
	return err
}

func millis(n int32) time.Duration { return time.Duration(max(n, 0)) * time.Millisecond }

// adminTimeout returns the timeout field of an admin request, or 0 if it has none.
func adminTimeout(h wire.RequestHeader, frame []byte) time.Duration {
	if _, ok := kmsg.RequestForKey(h.APIKey).(kmsg.TimeoutRequest); !ok {
		return 0
	}
	req, err := wire.DecodeRequest(h, frame)
	if err != nil {
		return 0 // the broker will reject it
	}
	return millis(req.(kmsg.TimeoutRequest).Timeout())
}

// startsWithTimeout reports whether requests with this key carry their timeout near the start of the body.
func startsWithTimeout(key int16) bool {
	return key == keyProduce || key == keyFetch || key == keyShareFetch
}

// readWait sets s.maxWait from the start of a request, and reports whether it is a Produce with acks=0.
func (c *conn) readWait(h wire.RequestHeader, total int, s *slot) (noAck bool, err error) {
	if !startsWithTimeout(h.APIKey) {
		return false, nil
	}
	for need := min(total, 4+h.Length+8); ; need = min(total, 2*len(c.in.buffered())) {
		if err := c.in.fill(need); err != nil {
			return false, err
		}
		have := c.in.buffered()
		whole := len(have) >= total
		body := have[4+h.Length : min(len(have), total)]
		if h.APIKey == keyFetch {
			wait, _ := wire.FetchWait(h.APIVersion, body) // let the broker reject a truncated request
			s.maxWait = millis(wait)
			return false, nil
		}
		acks, timeout, missing := int16(-1), int32(0), "acks"
		if h.APIKey == keyShareFetch {
			missing = "max wait"
			timeout, err = wire.ShareFetchWait(h.APIVersion, body)
		} else {
			acks, timeout, err = wire.ProduceAcks(h.APIVersion, body)
		}
		switch {
		case err == nil:
			if acks == -1 { // the broker waits for the other replicas, or for records
				s.maxWait = millis(timeout)
			}
			return acks == 0, nil
		case !errors.Is(err, wire.ErrShort) || whole || len(have) > maxHeader:
			return false, protocolErrorf(tracing.ProtocolErrorRequest, "cannot read %s from %s request: %v",
				missing, kmsg.NameForKey(h.APIKey), err)
		}
	}
}

// sendToPrimary sends a small frame to the listener's broker.
func (c *conn) sendToPrimary(s slot, frame []byte, noAck bool) (err error) {
	if s.upstream, err = c.primaryUpstream(); err != nil {
		return err
	}
	c.trackRequest(s.upstream, s.apiKey)
	return c.send(s, frame, noAck)
}

// sendToAny sends a request that any broker can serve, preferring a healthy broker.
func (c *conn) sendToAny(h wire.RequestHeader, r *route, s slot, frame []byte) (err error) {
	s.kind, s.rewrite, s.retainedBytes = slotRelayed, r.action == rewrite, max(s.retainedBytes, len(frame))
	s.maxWait = adminTimeout(h, frame[4:])
	if h.APIKey == keyMetadata && h.APIVersion == firstMetadataByID && c.proxy.table.versionInfo(anyNode).noLookupByID {
		if frame, err = c.downgradeMetadata(h, frame); err != nil {
			s.span.End()
			return err
		}
	}
	if !c.saslPassthrough { // a client with its own login is not authenticated on other brokers
		s.idempotent, s.request = r.idempotent, frame
	}
	if s.upstream, err = c.anyUpstream(); err != nil {
		return err
	}
	return c.send(s, frame, false)
}

func (c *conn) send(s slot, frame []byte, noAck bool) error {
	if noAck {
		return c.sendNoAck(s.upstream, frame)
	}
	s.noAckSentBefore = s.upstream.noAckSent.Load()
	s.upstream.outstanding.Add(1)
	c.proxy.metrics.Add(tracing.RequestsInFlight, 1)
	c.inflight.push(s)
	err := s.upstream.send(frame, c.ctx.Done())
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(len(frame)))
	if err != nil {
		s.upstream.broken.Store(true)
	}
	if err != nil || s.idempotent { // the writer must wake to apply the right timeout
		c.inflight.notifyWriter()
	} else {
		c.inflight.notifySent(s.upstream)
	}
	return nil // the writer handles the failure, and may retry
}

// sendNoAck sends a Produce with acks=0. A failure closes the client connection, as it would at a broker.
func (c *conn) sendNoAck(l *upstreamConn, frame []byte) error {
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(len(frame)))
	c.trackNoAck(l, int16(binary.BigEndian.Uint16(frame[6:])))
	if err := l.send(frame, c.ctx.Done()); err != nil {
		return err
	}
	if l.failed() {
		return errUpstreamUnreachable
	}
	c.inflight.notifySent(l)
	return nil
}

// trackRequest records that l carries a Produce or a share session, which limits when it can be replaced. It is called
// before a request is sent to the listener's broker.
func (c *conn) trackRequest(l *upstreamConn, key int16) {
	switch key {
	case keyProduce:
		l.carriedProduce = true
	case keyShareFetch, keyShareAcknowledge:
		c.shareConn.Store(l)
	}
}

// trackNoAck records that a Produce with acks=0 is about to be sent on l.
func (c *conn) trackNoAck(l *upstreamConn, version int16) {
	l.noAckVersion.Store(int32(version))
	l.noAckSent.Add(1)
	c.noAckConn.Store(l)
}

// relayLarge streams a large request to the listener's broker.
func (c *conn) relayLarge(s slot, total int, noAck bool) error {
	l, err := c.primaryUpstream()
	if err != nil {
		return err
	}
	s.upstream = l
	c.trackRequest(l, s.apiKey)
	s.noAckSentBefore = l.noAckSent.Load()
	if noAck {
		c.trackNoAck(l, s.version)
	} else {
		l.outstanding.Add(1)
		c.push(s)
	}
	if !l.awaitWritable(c.ctx.Done()) {
		return errUpstreamUnreachable
	}
	err = c.proxy.mover.move(l.conn, &c.in, total, &upload{conn: c, upstream: l})
	_ = c.client.SetReadDeadline(time.Time{})
	l.lastUsed = time.Now()
	switch {
	case err == nil && noAck:
		c.inflight.notifySent(l)
	case err != nil:
		l.broken.Store(true)
		if noAck && c.ctx.Err() == nil && l.closedByUpstream() {
			return c.diagnoseRejection(l, err, l.describeLastNoAck())
		}
	}
	return err
}

// upload is the transfer of a large request. The client may send arbitrarily slowly, while the broker has
// --upstream-timeout to accept each chunk. A short read deadline ends each chunk at a point where no data is between
// the two sockets, so that the write deadline can be renewed.
type upload struct {
	conn          *conn
	upstream      *upstreamConn
	writeDeadline time.Time
}

func (u *upload) begin() {
	now, timeout := time.Now(), u.conn.proxy.config.UpstreamTimeout
	u.writeDeadline = now.Add(timeout + timeout/2)
	_ = u.conn.client.SetReadDeadline(now.Add(timeout / 4))
	_ = u.upstream.conn.SetWriteDeadline(u.writeDeadline)
}

func (u *upload) moved(n int, err error) error {
	now := time.Now()
	if errors.Is(err, os.ErrDeadlineExceeded) && now.Before(u.writeDeadline) {
		err = nil // it was the client's read deadline
	}
	if err == nil {
		u.upstream.lastSend.Store(now.UnixNano())
	}
	return err
}

var (
	// errUpstreamUnreachable closes a client connection, after the earlier responses, if its broker cannot be reached.
	errUpstreamUnreachable = errors.New("the upstream cannot be reached")
	// errUpstreamClosed closes a client connection if the broker has closed its end and the client must notice.
	errUpstreamClosed = errors.New("the upstream closed the connection")
)

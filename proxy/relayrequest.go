package proxy

import (
	"bytes"
	"errors"
	"os"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	// errUpstreamUnreachable closes a client connection, after the earlier responses, if its broker cannot be reached.
	errUpstreamUnreachable = errors.New("the upstream cannot be reached")
	// errUpstreamClosed closes a client connection if the broker has closed its end and the client must notice.
	errUpstreamClosed = errors.New("the upstream closed the connection")
)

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

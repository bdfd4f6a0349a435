package proxy

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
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

func (c *conn) push(s slot) {
	c.proxy.metrics.Add(tracing.RequestsInFlight, 1)
	c.inflight.push(s)
	c.inflight.notifyWriter()
}

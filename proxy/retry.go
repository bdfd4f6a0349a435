package proxy

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// handleNoResponse handles a request that got no response from its broker. If any broker can serve the request, and it
// was never sent or is idempotent, it is retried elsewhere. Otherwise the client is usually disconnected, as it would
// be without the proxy.
func (c *conn) handleNoResponse(s *slot, cause error) error {
	l := s.upstream
	if c.ctx.Err() != nil {
		return cause
	}
	var protoErr *protocolError
	if errors.As(cause, &protoErr) {
		return cause
	}
	dialDone := l.dialDone()
	sent := dialDone && l.dialSucceeded.Load()
	switch {
	case sent && errors.Is(cause, errStalled):
		l.responsesToDiscard++
		c.proxy.suspect(l.addr, cause)
	case !dialDone:
		l.responsesToDiscard++ // the request is still sent once the dial succeeds
	case sent:
		l.broken.Store(true)
		if err := checkReadable(s.request); err != nil { // a retry would make other brokers disconnect too
			return protocolErrorf(tracing.ProtocolErrorRequest, "malformed request: %v", err)
		}
	}
	if s.request == nil || s.txn || sent && !s.idempotent {
		if !sent && s.txn {
			return c.respondNotCoordinator(s, cause)
		}
		if !sent && s.split != nil && topic.ReadsLog(s.apiKey) {
			c.pause(failureDelayMin)
			return c.respondLocal(s, topic.Leaderless(s.split.upstream))
		}
		if !sent {
			return c.failAfterDelay(cause)
		}
		return c.diagnoseClose(s, cause)
	}
	if sent && !errors.Is(cause, errStalled) {
		c.proxy.suspect(l.addr, cause)
	}
	return c.retryElsewhere(s, l.address(), cause)
}

// checkReadable returns the reason why a broker would fail to parse a retained request, or nil. It is called after a
// broker has closed the connection.
func checkReadable(request []byte) error {
	if request == nil {
		return nil
	}
	h, err := wire.ParseRequestHeader(request[4:])
	if err != nil {
		return err
	}
	if _, err = wire.DecodeRequest(h, request[4:]); errors.Is(err, wire.ErrShort) || errors.Is(err, wire.ErrMalformed) {
		return err
	}
	return nil
}

// diagnoseClose returns the error for a request on which the broker closed the connection. That is how Kafka rejects
// malformed requests, and keys or versions that it does not advertise.
func (c *conn) diagnoseClose(s *slot, cause error) error {
	upstream := c.proxy.table.versionInfo(c.listener.node).upstream
	removed := s.apiKey == keyProduce && s.version < 3 // Kafka 4 advertises these only for librdkafka (KAFKA-18659)
	if errors.Is(cause, errStalled) {
		return cause
	}
	if upstream == nil || advertises(upstream, s.apiKey, s.version) &&
		!(removed && !advertises(upstream, keyFetch, 3)) {
		what := fmt.Sprintf("a %s request (api key %d, version %d)", kmsg.NameForKey(s.apiKey), s.apiKey, s.version)
		if s.upstream.noAckConfirmed.Load() != s.noAckSentBefore {
			what += " or, before that, " + s.upstream.describeLastNoAck()
		}
		if err := c.flush(); err != nil {
			return err
		}
		c.close()
		return c.diagnoseRejection(s.upstream, cause, what)
	}
	return protocolErrorf(tracing.ProtocolErrorRequest,
		"the upstream does not support api key %d (%s) version %d and closed the connection",
		s.apiKey, kmsg.NameForKey(s.apiKey), s.version)
}

// diagnoseRejection returns a protocol error for the request described by what, unless the broker closed the connection
// because it is shutting down. It dials the broker to find out, which the client need not wait for. Both of the
// connection's goroutines may call it.
func (c *conn) diagnoseRejection(l *upstreamConn, cause error, what string) error {
	if l.closeDiagnosed.Swap(true) || c.proxy.health.suspected(l.addr) {
		return cause
	}
	ctx, cancel := context.WithTimeout(c.proxy.ctx, dialTimeout)
	defer cancel()
	r, err := c.proxy.connect(ctx, l.addr, true)
	if err != nil {
		return cause
	}
	_ = r.conn.Close()
	return protocolErrorf(tracing.ProtocolErrorRequest,
		"broker %s closed the connection after %s: it rejected the request or could not parse it", l.addr, what)
}

func advertises(upstream *kmsg.ApiVersionsResponse, key, version int16) bool {
	return slices.ContainsFunc(upstream.ApiKeys, func(a kmsg.ApiVersionsResponseApiKey) bool {
		return a.ApiKey == key && versions{a.MinVersion, a.MaxVersion}.has(version)
	})
}

// failAfterDelay flushes, waits for failureDelay and returns cause, which disconnects the client.
func (c *conn) failAfterDelay(cause error) error {
	if err := c.flush(); err != nil {
		return err
	}
	c.pause(c.listener.failureDelay())
	return cause
}

// decodeRequest decodes the request that the slot has kept.
func (s *slot) decodeRequest() (h wire.RequestHeader, req kmsg.Request, err error) {
	if h, err = wire.ParseRequestHeader(s.request[4:]); err == nil {
		req, err = wire.DecodeRequest(h, s.request[4:])
	}
	return h, req, err
}

// respondNotCoordinator responds with NOT_COORDINATOR if a transaction coordinator is unreachable, since another broker
// will soon take over. Some clients (franz-go) rediscover the coordinator only after that error or a failed connect,
// and connecting to the proxy always succeeds.
func (c *conn) respondNotCoordinator(s *slot, cause error) error {
	_, req, err := s.decodeRequest()
	if err != nil {
		return c.failAfterDelay(cause)
	}
	response := notCoordinator(req)
	if response == nil {
		return c.failAfterDelay(cause)
	}
	if err := c.flush(); err != nil {
		return err
	}
	c.pause(c.listener.failureDelay())
	c.out = wire.AppendResponse(c.out, s.correlation, response)
	return nil
}

// retryElsewhere retries a request on other brokers. If none is reachable, an idempotent request falls back to the
// cache.
func (c *conn) retryElsewhere(s *slot, avoid string, cause error) error {
	if err := c.flush(); err != nil {
		return err
	}
	frame, err := c.tryHealthyBrokers(s, avoid)
	var sent *sentError
	switch {
	case err == nil:
		return c.deliver(s, frame)
	case errors.As(err, &sent) && !s.idempotent:
		return err
	case !errors.Is(err, errNoAddress):
		cause = err
	}
	if s.idempotent && c.ctx.Err() == nil {
		return c.respondInOutage(s, cause)
	}
	return c.failAfterDelay(cause)
}

// tryHealthyBrokers sends the request to each broker that is not suspected in turn, on a new connection. It returns the
// first response or the last error, which is errNoAddress if there was no broker to try.
func (c *conn) tryHealthyBrokers(s *slot, avoid string) ([]byte, error) {
	addrs := c.proxy.table.fallbackAddrs(avoid, int(c.session.client.Session[0]))
	addrs = slices.DeleteFunc(addrs, c.proxy.health.suspected) // the probes cover those
	for {
		frame, addr, err := c.proxy.roundTrip(c.ctx, addrs, s)
		addrs = slices.DeleteFunc(addrs, func(a string) bool { return a == addr })
		var sent *sentError // any other error means that all of them were tried
		if !errors.As(err, &sent) || !s.idempotent || len(addrs) == 0 || c.ctx.Err() != nil {
			return frame, err
		}
	}
}

// sentError is a failure after the request was sent.
type sentError struct{ err error }

func (e *sentError) Error() string { return e.err.Error() }
func (e *sentError) Unwrap() error { return e.err }

// roundTrip sends one request to the first of addrs that can be dialed, and returns the rewritten response without its
// size prefix.
func (p *Proxy) roundTrip(ctx context.Context, addrs []string, s *slot) (response []byte, addr string, err error) {
	r, err := p.dialFirst(ctx, addrs, true)
	if err != nil {
		return nil, r.addr, err
	}
	conn, addr := r.conn, r.addr
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	defer func() { _ = conn.Close() }()
	timeout := p.config.UpstreamTimeout
	if s.idempotent {
		timeout = min(timeout, dialTimeout)
	}
	_ = conn.SetDeadline(time.Now().Add(timeout))
	frame, err := wire.RoundTripFrame(conn, s.request, int(p.config.MaxFrame))
	if invalid := (*wire.InvalidFrameError)(nil); errors.As(err, &invalid) {
		err = fmt.Errorf("response is invalid or exceeds --max-frame (%d): %w", p.config.MaxFrame, err)
	}
	if err != nil {
		if ctx.Err() == nil {
			p.suspect(addr, err)
		}
		return nil, addr, &sentError{fmt.Errorf("request to %s: %w", addr, err)}
	}
	if got := int32(binary.BigEndian.Uint32(frame)); got != s.correlation {
		return nil, addr, &sentError{errCorrelation}
	}
	if response, err = p.rewrite(s, frame); err != nil {
		return nil, addr, &sentError{err}
	}
	return response, addr, nil
}

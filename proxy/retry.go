package proxy

import (
	"errors"
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// handleNoResponse handles a request that got no response from its broker. If any broker can serve the request, and it
// was never sent or is idempotent, it is retried elsewhere. Otherwise the client is usually disconnected, as it would
// be without the proxy.
func (c *conn) handleNoResponse(s *slot, cause error) error {
	var protoErr *protocolError
	if c.ctx.Err() != nil || errors.As(cause, &protoErr) {
		return cause
	}

	switch up := s.upstream; {
	case !up.dialDone():
		// The request will still be sent if the dial succeeds.
		up.late.add()
		if c.awaitSlowCluster(s) {
			return c.relayLate(s)
		}
		return c.handleUnsent(s, cause)
	case !up.dialSucceeded.Load():
		return c.handleUnsent(s, cause)
	case errors.Is(cause, errStalled):
		return c.handleStalled(s, cause)
	}
	return c.handleClosed(s, cause)
}

// handleUnsent handles a request whose broker could not be reached, and so has not executed it.
func (c *conn) handleUnsent(s *slot, cause error) error {
	switch {
	case s.txn:
		return c.respondNotCoordinator(s, cause)
	case s.mayGoElsewhere():
		return c.retryElsewhere(s, s.upstream.address(), cause)
	case s.split != nil && topic.ReadsLog(s.apiKey):
		// The local offsets topic stays readable. The pause keeps the client from retrying the rest in a tight loop.
		c.pause(failureDelayMin)
		return c.respondLocal(s, topic.Leaderless(s.split.upstream))
	}
	return c.failAfterDelay(cause)
}

// handleStalled handles a request that has timed out at a broker, which may still execute it and respond.
func (c *conn) handleStalled(s *slot, cause error) error {
	up := s.upstream
	up.late.add()
	if !s.mayRepeatElsewhere() {
		c.proxy.suspect(up.addr, cause)
		return cause
	}

	// All topics take any broker long to list, so it is enough that this one responds to its probe.
	if s.listsAllTopics() && !c.proxy.health.isSlow() {
		c.proxy.suspect(up.addr, cause)
		if c.pollLateResponse(up) || c.awaitHealthyBroker(s) {
			return c.relayLate(s)
		}
	} else if c.awaitSlowCluster(s) {
		return c.relayLate(s)
	}

	c.proxy.suspect(up.addr, cause)
	return c.retryElsewhere(s, up.address(), cause)
}

// handleClosed handles a request whose connection has broken. The broker may have executed it.
func (c *conn) handleClosed(s *slot, cause error) error {
	up := s.upstream
	up.markBroken()

	// Retrying a malformed request would make the other brokers disconnect too, and so become suspects.
	if err := checkReadable(s.request); err != nil {
		return malformedRequest(err)
	}
	if !s.mayRepeatElsewhere() {
		return c.diagnoseClose(s, cause)
	}

	c.proxy.suspect(up.addr, cause)
	return c.retryElsewhere(s, up.address(), cause)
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

	_, err = wire.DecodeRequest(h, request[4:])
	if errors.Is(err, wire.ErrShort) || errors.Is(err, wire.ErrMalformed) {
		return err
	}
	return nil
}

// diagnoseClose returns the error for a request on which the broker closed the connection. That is how Kafka rejects
// malformed requests, and keys or versions that it does not advertise.
func (c *conn) diagnoseClose(s *slot, cause error) error {
	advertised := c.proxy.table.versionInfo(c.listener.node).upstream
	if advertised != nil && !supports(advertised, s.apiKey, s.version) {
		return protocolErrorf(tracing.ProtocolErrorRequest,
			"the upstream does not support api key %d (%s) version %d and closed the connection",
			s.apiKey, kmsg.NameForKey(s.apiKey), s.version)
	}

	what := fmt.Sprintf("a %s request (api key %d, version %d)", kmsg.NameForKey(s.apiKey), s.apiKey, s.version)
	if !s.upstream.noAcks.isConfirmedUpTo(s.noAckSentBefore) {
		what += " or, before that, " + s.upstream.noAcks.describeLast()
	}

	// The client gets its earlier responses, and does not wait for the diagnosis.
	if err := c.flush(); err != nil {
		return err
	}
	c.close()
	return c.diagnoseRejection(s.upstream, cause, what)
}

// diagnoseRejection returns a protocol error for the request described by what, unless the broker closed the connection
// because it is shutting down. It dials the broker to find out, which the client need not wait for. Both of the
// connection's goroutines may call it.
func (c *conn) diagnoseRejection(up *upstreamConn, cause error, what string) error {
	alreadyDiagnosed := up.closeDiagnosed.Swap(true)
	if alreadyDiagnosed || c.proxy.health.suspected(up.addr) {
		return cause
	}

	reached, err := c.proxy.connect(c.proxy.ctx, up.addr, sidecarLogsIn, dialTimeout)
	if err != nil {
		return cause
	}

	_ = reached.conn.Close()
	return protocolErrorf(tracing.ProtocolErrorRequest,
		"broker %s closed the connection after %s: it rejected the request or could not parse it", up.addr, what)
}

// supports reports whether a broker with this ApiVersions response executes a version of a request.
func supports(broker *kmsg.ApiVersionsResponse, key, version int16) bool {
	// Kafka 4 rejects Produce below v3, but advertises it for librdkafka (KAFKA-18659). It no longer lists Fetch v3.
	if key == keyProduce && version < 3 && !advertises(broker, keyFetch, 3) {
		return false
	}
	return advertises(broker, key, version)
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

// respondNotCoordinator responds with NOT_COORDINATOR if a transaction coordinator is unreachable, since another broker
// will soon be active. Some clients (franz-go) rediscover the coordinator only after that error or a failed connect,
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

	isSettled, err := c.tryHealthyBrokers(s, avoid)
	switch {
	case isSettled:
		return err
	case failedAfterSending(err) && !s.idempotent:
		return err
	case !errors.Is(err, errNoAddress):
		cause = err
	}

	if s.idempotent && c.ctx.Err() == nil {
		return c.respondInOutage(s, cause)
	}
	return c.failAfterDelay(cause)
}

package proxy

import (
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Filter limits what clients may read and do. Only a backfill worker's proxy has one. Its methods are called
// concurrently.
type Filter interface {
	// Connected is called before a connection's first request, and Disconnected after its last.
	Connected()
	Disconnected()
	// SawTLS is called when a client starts a TLS handshake on a plaintext port.
	SawTLS()
	// SASLRefused is called when a broker refuses a client's SASL handshake, so that it has no such mechanism.
	SASLRefused()

	// Inspects reports whether requests with this API key must pass Admit.
	Inspects(key kmsg.Key) bool
	// Admit reports whether a request may follow its route. req is valid only during the call, and is nil if it
	// cannot be decoded.
	Admit(key kmsg.Key, req kmsg.Request) bool

	// Fetch changes a request before the broker gets it. The function that it returns changes the response, and returns
	// how long to delay it.
	Fetch(req *kmsg.FetchRequest) func(*kmsg.FetchResponse) time.Duration
}

// errFiltered closes the connection of a request that the Filter has not admitted.
var errFiltered = errors.New("the request is not allowed in a backfill")

// filterRequest shows the next request to the Filter, and reports whether that has dealt with it. Otherwise the request
// stays in the buffer.
func (c *conn) filterRequest(h wire.RequestHeader, total int) (handled bool, err error) {
	filter := c.proxy.config.Filter
	key := kmsg.Key(h.APIKey)
	if key != kmsg.Fetch && !filter.Inspects(key) {
		return false, nil
	}

	var req kmsg.Request
	if total <= int(c.proxy.config.MaxGroupFrame) {
		if err := c.in.fill(total); err != nil {
			return false, err
		}
		req = request{RequestHeader: h, frame: c.in.buffered()[4:total]}.decode()
	}
	if fetch, ok := req.(*kmsg.FetchRequest); ok {
		deliver := filter.Fetch(fetch)
		return true, c.sendFilteredFetch(h, fetch, total, func(resp *kmsg.FetchResponse) (hold func()) {
			delay := deliver(resp)
			return func() { c.pause(delay) }
		})
	}
	if filter.Admit(key, req) {
		return false, nil
	}

	// After a mere disconnect, a transactional producer would keep its application from stopping.
	if producer, ok := req.(*kmsg.InitProducerIDRequest); ok && c.reserve(0) {
		denial := producer.ResponseKind().(*kmsg.InitProducerIDResponse)
		denial.ErrorCode = kerr.TransactionalIDAuthorizationFailed.Code
		c.in.take(total)
		c.push(slot{apiKey: h.APIKey, version: h.APIVersion, correlation: h.CorrelationID, response: denial})
		return true, nil
	}
	return true, errFiltered
}

// responseFilter changes a Fetch response. The function that it returns blocks until the client may have it, and may
// change it again.
type responseFilter func(*kmsg.FetchResponse) (hold func())

// sendFilteredFetch consumes a Fetch, and sends the broker req in its place.
func (c *conn) sendFilteredFetch(h wire.RequestHeader, req *kmsg.FetchRequest, total int, filter responseFilter) error {
	if !c.reserve(total) {
		return net.ErrClosed
	}
	s := slot{
		kind:          slotFiltered,
		apiKey:        h.APIKey,
		version:       h.APIVersion,
		correlation:   h.CorrelationID,
		maxWait:       millis(req.MaxWaitMillis),
		retainedBytes: total,
		span:          c.proxy.traceData(h, c.bufferedBody(h, total)),
	}
	s.filterResponse = filter

	frame := replaceBody(h, c.in.buffered()[:total], req)
	c.in.take(total)
	return c.sendToPrimary(s, frame)
}

// respondFiltered passes a broker's Fetch response through the slot's filter.
func (c *conn) respondFiltered(s *slot) error {
	size, err := c.awaitResponseHeader(s)
	if err != nil {
		return c.handleNoResponse(s, err)
	}
	if err := c.noteResponse(s); err != nil {
		return err
	}
	if err := c.relayFiltered(s, 4+size); err != nil {
		return err
	}
	s.upstream.requestDone()
	return nil
}

// relayFiltered is respondFiltered for a response whose header has arrived.
func (c *conn) relayFiltered(s *slot, total int) error {
	response, hold, err := c.readFiltered(s, total)
	if err != nil {
		return err
	}
	if err := c.flush(); err != nil {
		return err
	}

	hold()
	if c.proxy.wantsRecords(s) {
		c.proxy.recordTraces.addFromFetch(response, c.proxy.upstream)
	}
	c.out = wire.AppendResponse(c.out, s.correlation, response)
	return nil
}

// readFiltered reads and filters a Fetch response. Only meanwhile does the broker's frame count against the memory limit.
func (c *conn) readFiltered(s *slot, total int) (_ *kmsg.FetchResponse, hold func(), err error) {
	if limit := int(c.proxy.config.MaxFrame); total-4 > limit {
		return nil, nil, badResponseError(fmt.Errorf("%d bytes of records exceed the limit of %d", total-4, limit))
	}
	if err := c.awaitMemory(total, s.upstream.addr); err != nil {
		return nil, nil, err
	}
	defer c.freeMemory(total)

	frame, err := c.readWholeResponse(s.upstream, total)
	if err != nil {
		return nil, nil, c.handleClosed(s, err)
	}
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(len(frame)))
	decoded, err := wire.DecodeResponse(s.apiKey, s.version, frame[4:])
	if err != nil {
		return nil, nil, badResponseError(err)
	}

	response := decoded.(*kmsg.FetchResponse)
	return response, s.filterResponse(response), nil
}

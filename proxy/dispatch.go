package proxy

import (
	"net"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// wholeRequest is a request that the reader holds in memory, on its way to a slot. It belongs to the reader goroutine.
type wholeRequest struct {
	header wire.RequestHeader
	route  *route
	frame  []byte       // with the size prefix
	body   kmsg.Request // nil until it is decoded

	// admittedBytes is its share of Proxy.admission. Every path must end in submit or freeAdmission.
	admittedBytes int
}

// dispatch handles a fully read request that its header did not route upstream. Its body may still do so.
func (c *conn) dispatch(h wire.RequestHeader, r *route, frame []byte) error {
	s := slot{apiKey: h.APIKey, version: h.APIVersion, correlation: h.CorrelationID, retainedBytes: len(frame)}
	if h.APIKey == keyApiVersions {
		return c.handleAPIVersions(h, s, frame)
	}

	r, err := c.routeByBody(h, r, frame)
	if err != nil {
		return err
	}
	q := wholeRequest{header: h, route: r, frame: frame}

	// If the process was frozen during this wait, the client may have moved on to its next transaction.
	s.turn = c.awaitTxnTurn(h, frame[4+h.Length:])
	if s.turn != nil && hungUp(c.client) {
		s.turn.end()
		return net.ErrClosed
	}

	admitted, err := c.admitRequest(&q)
	if err != nil {
		return err
	}

	// Even a request that was not admitted is decoded, because its error response must list its groups and partitions.
	q.body, err = wire.DecodeRequest(h, frame[4:])
	if err != nil {
		c.freeAdmission(&q)
		return malformedRequest(err)
	}

	if commit, ok := q.body.(*kmsg.TxnOffsetCommitRequest); ok {
		c.proxy.expectedCommits.Delete(producerKey{commit.TransactionalID, commit.ProducerID})
	}
	if r.action != refuse {
		s.span = c.proxy.trace(h, q.body, c.session.client.Host, nil)
	}

	switch {
	case !admitted:
		s.response = c.overloadResponse(q.body)
	case r == &viewRoute:
		s.response, err = c.serveView(h, q.body.(*kmsg.IncrementalAlterConfigsRequest))
	}
	if err != nil {
		s.failSpan()
		return err
	}

	if s.response != nil {
		c.push(s)
		return nil
	}
	return c.followRoute(&q, s)
}

// routeByBody returns the final route of a fully read request, given the one that its header has chosen.
func (c *conn) routeByBody(h wire.RequestHeader, r *route, frame []byte) (*route, error) {
	if r.inspect != nil {
		refined, err := r.refine(c.proxy, request{RequestHeader: h, frame: frame[4:], client: c.clientOf(h)})
		if err != nil {
			return nil, err
		}
		r = refined
	}

	if isConsumerProtocolKey(h.APIKey) && !c.offerConsumerProtocol() {
		c.logHiddenProtocol(h.APIKey)
		return &hiddenProtocol, nil
	}
	return r, nil
}

// admitRequest is like admit, but records the bytes in q. It lets rebalance requests pass at once, as well as those
// that are not for the coordinator.
func (c *conn) admitRequest(q *wholeRequest) (admitted bool, err error) {
	if q.route.action != coordinate || q.route.rebalance {
		return true, nil
	}

	admitted, err = c.admit(len(q.frame))
	if admitted {
		q.admittedBytes = len(q.frame)
	}
	return admitted, err
}

// freeAdmission returns a request's share of the admission limit before any call has taken it over.
func (c *conn) freeAdmission(q *wholeRequest) {
	c.proxy.admission.free(int64(q.admittedBytes))
	q.admittedBytes = 0
}

// followRoute sends a decoded request to its destination, and pushes its slot.
func (c *conn) followRoute(q *wholeRequest, s slot) error {
	switch {
	case q.route.toUpstream():
		return c.sendToAny(q.header, q.route, s, q.frame)
	case q.route.action == refuse:
		s.response = unsupported(q.body)
		c.proxy.firstJoin.noteOutcome(q.body, outcome{response: s.response})
	case c.acls != nil:
		return c.serveChecked(q, s)
	case q.route.action == coordinate:
		s.kind = slotCoordinator
		s.call = c.submit(q, s.span)
	default:
		// ApiVersions and views have been served, so no other local request is left.
		s.response = findGroupCoordinator(q.body.(*kmsg.FindCoordinatorRequest), c.coordinatorOf)
	}
	c.push(s)

	// The only handshake that is not relayed is v0. The client gets its refusal, and is then disconnected.
	if q.header.APIKey == keySaslHandshake {
		return c.rejectHandshakeV0()
	}
	return nil
}

// submit sends a request to the coordinator. The returned call inherits its admitted bytes.
func (c *conn) submit(q *wholeRequest, span *tracing.Span) *call {
	c.markServedLocally()
	c.lookUpSubscription(q.body)

	// The coordinator must learn of departed members before the join that may take their place.
	departed := c.proxy.clients.observe(&c.registration, q.body)
	c.proxy.reportGone(departed)
	c.proxy.clients.noteMember(c.registration.key, c.session.client.Session, q.body)
	c.proxy.firstJoin.noteRequest(q.body)

	frame := translateRequest(q.header, q.body, q.frame[4:])
	return c.session.submit(q.body, frame, q.header.ClientID, q.admittedBytes, span)
}

// handleAPIVersions pushes the slot for an ApiVersions request. If no broker has been reached yet, the writer builds
// the response once a dial has finished or failed.
func (c *conn) handleAPIVersions(h wire.RequestHeader, s slot, frame []byte) (err error) {
	decoded := request{RequestHeader: h, frame: frame[4:]}.decode()
	if req, ok := decoded.(*kmsg.ApiVersionsRequest); ok {
		c.noteClientSoftware(req)
	}

	info := c.offerVersions()
	if info.upstream == nil {
		s.kind = slotVersions
		s.request = frame
		s.upstream, err = c.primaryUpstream()
		if err != nil {
			return err
		}

		c.push(s)
		return nil
	}

	s.response, err = apiVersions(h, frame[4:], info)
	if err != nil {
		return malformedRequest(err)
	}
	c.push(s)
	return nil
}

// noteClientSoftware records whether the client is librdkafka, which needs several workarounds. Repeating ApiVersions
// does not make a connection count as unused again.
func (c *conn) noteClientSoftware(req *kmsg.ApiVersionsRequest) {
	isLibrdkafka := quirks.IsLibrdkafka(req)
	wasLibrdkafka := c.librdkafka.Swap(isLibrdkafka)
	if isLibrdkafka && !wasLibrdkafka {
		c.unusedBy.Store(new(c.registration.key))
		c.proxy.clients.update(c.registration.key, func(s *clientState) { s.librdkafka = true })
	}
}

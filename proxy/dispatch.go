package proxy

import (
	"net"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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

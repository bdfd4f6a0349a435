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
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// unanswered handles a request whose leg gave no reply: another broker is asked if any can answer and none may have executed
// it, or repeating it is harmless. Otherwise the client is closed, as a broker would have done.
func (c *conn) unanswered(s *slot, cause error) error {
	l := s.leg
	if c.ctx.Err() != nil {
		return cause
	}
	var m *mistake
	if errors.As(cause, &m) {
		return cause
	}
	settled := l.settled()
	sent := settled && l.up.Load()
	switch {
	case sent && errors.Is(cause, errStalled):
		l.owed++
		c.proxy.suspect(l.addr, cause)
	case !settled:
		l.owed++ // it is sent once the leg is up
	case sent:
		l.broken.Store(true)
		if err := unreadable(s.request); err != nil { // nor may it close the other brokers' connections
			return blame(tracing.MistakeRequest, "a request that Kafka would not read either: %v", err)
		}
	}
	if s.request == nil || s.txn || sent && !s.repeatable {
		if !sent && s.txn {
			return c.sendToItsCoordinator(s, cause)
		}
		if !sent && s.parts != nil && topic.ReadsLog(s.key) {
			c.pause(failureDelayMin)
			return c.replyOurs(s, topic.Leaderless(s.parts.theirs))
		}
		if !sent {
			return c.afterDelay(cause)
		}
		return c.closedOn(s, cause)
	}
	if sent && !errors.Is(cause, errStalled) {
		c.proxy.suspect(l.addr, cause)
	}
	return c.askElsewhere(s, l.address(), cause)
}

// unreadable says why a broker would not read a kept request. It is called once one has closed the connection.
func unreadable(request []byte) error {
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

// closedOn names the client's mistake if the upstream has closed the connection on a request: Kafka's answer to an unknown
// key or version, which are not in its ApiVersions, and to unreadable requests.
func (c *conn) closedOn(s *slot, cause error) error {
	upstream := c.proxy.table.known(c.listener.node).upstream
	removed := s.key == keyProduce && s.version < 3 // which Kafka 4 shows for librdkafka's sake (KAFKA-18659)
	if errors.Is(cause, errStalled) {
		return cause
	}
	if upstream == nil || shows(upstream, s.key, s.version) && !(removed && !shows(upstream, keyFetch, 3)) {
		what := fmt.Sprintf("a %s request (api key %d, version %d)", kmsg.NameForKey(s.key), s.key, s.version)
		if s.leg.accepted.Load() != s.silent {
			what += " or, before it, " + s.leg.newestSilent()
		}
		if err := c.flush(); err != nil {
			return err
		}
		c.close()
		return c.rejected(s.leg, cause, what)
	}
	return blame(tracing.MistakeRequest, "api key %d (%s) version %d is not known to the upstream, which has closed the connection", s.key, kmsg.NameForKey(s.key), s.version)
}

// rejected names the request on which a broker has closed a leg, unless it did so because it is stopping: dialling it shows
// that, and the client need not wait for it. Both of the connection's goroutines may come here.
func (c *conn) rejected(l *leg, cause error, what string) error {
	if l.blamed.Swap(true) || c.proxy.health.suspected(l.addr) {
		return cause
	}
	ctx, cancel := context.WithTimeout(c.proxy.ctx, dialTimeout)
	defer cancel()
	r, err := c.proxy.connect(ctx, l.addr, true)
	if err != nil {
		return cause
	}
	_ = r.conn.Close()
	return blame(tracing.MistakeRequest, "broker %s has closed the connection upon %s: it cannot read it, or refuses it", l.addr, what)
}

func shows(upstream *kmsg.ApiVersionsResponse, key, version int16) bool {
	return slices.ContainsFunc(upstream.ApiKeys, func(a kmsg.ApiVersionsResponseApiKey) bool {
		return a.ApiKey == key && versions{a.MinVersion, a.MaxVersion}.has(version)
	})
}

// afterDelay makes the client wait a little before it is closed for an unreachable broker.
func (c *conn) afterDelay(cause error) error {
	if err := c.flush(); err != nil {
		return err
	}
	c.pause(c.listener.failureDelay())
	return cause
}

// sendToItsCoordinator answers a request for a transaction's unreachable coordinator: another broker soon takes over. Some
// clients look for it only when told to, or if they cannot connect, but here they can (franz-go).
func (c *conn) sendToItsCoordinator(s *slot, cause error) error {
	h, err := wire.ParseRequestHeader(s.request[4:])
	if err != nil {
		return err
	}
	req, err := wire.DecodeRequest(h, s.request[4:])
	if err != nil {
		return c.afterDelay(cause)
	}
	response := notCoordinator(req)
	if response == nil {
		return c.afterDelay(cause)
	}
	if err := c.flush(); err != nil {
		return err
	}
	c.pause(c.listener.failureDelay())
	c.out = wire.AppendResponse(c.out, s.correlation, response)
	return nil
}

// askElsewhere asks other brokers. While none is reachable, it answers from what is known.
func (c *conn) askElsewhere(s *slot, avoid string, cause error) error {
	if err := c.flush(); err != nil {
		return err
	}
	frame, err := c.askHealthy(s, avoid)
	var sent *sentError
	switch {
	case err == nil:
		return c.deliver(s, frame)
	case errors.As(err, &sent) && !s.repeatable:
		return err
	case !errors.Is(err, errNoAddress):
		cause = err
	}
	if s.repeatable && c.ctx.Err() == nil {
		return c.respondInOutage(s, cause)
	}
	return c.afterDelay(cause)
}

// askHealthy sends the request to the brokers that are not suspected, one after the other, each on a connection of its own.
// It returns the first response or the last error, which is errNoAddress if there was no broker to ask.
func (c *conn) askHealthy(s *slot, avoid string) ([]byte, error) {
	addrs := c.proxy.table.others(avoid, int(c.session.client.Session[0]))
	addrs = slices.DeleteFunc(addrs, c.proxy.health.suspected) // probes have just asked them
	for {
		frame, addr, err := c.proxy.ask(c.ctx, addrs, s)
		addrs = slices.DeleteFunc(addrs, func(a string) bool { return a == addr })
		var sent *sentError // any other error means that all of them were tried
		if !errors.As(err, &sent) || !s.repeatable || len(addrs) == 0 || c.ctx.Err() != nil {
			return frame, err
		}
	}
}

// sentError is a failure after the request was sent.
type sentError struct{ err error }

func (e *sentError) Error() string { return e.err.Error() }
func (e *sentError) Unwrap() error { return e.err }

// ask sends one request to the first of these addresses that can be dialled, and returns the reply for the client, without
// its size.
func (p *Proxy) ask(ctx context.Context, addrs []string, s *slot) (reply []byte, addr string, err error) {
	r, err := p.dialFirst(ctx, addrs, true)
	if err != nil {
		return nil, r.addr, err
	}
	conn, addr := r.conn, r.addr
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	defer func() { _ = conn.Close() }()
	timeout := p.config.UpstreamTimeout
	if s.repeatable {
		timeout = min(timeout, dialTimeout)
	}
	_ = conn.SetDeadline(time.Now().Add(timeout))
	frame, err := upstream.Exchange(conn, s.request, int(p.config.MaxFrame))
	if large := (*upstream.NoReply)(nil); errors.As(err, &large) {
		err = fmt.Errorf("no reply of at most %d bytes (--max-frame): %w", p.config.MaxFrame, err)
	}
	if err != nil {
		if ctx.Err() == nil {
			p.suspect(addr, err)
		}
		return nil, addr, &sentError{fmt.Errorf("asking %s: %w", addr, err)}
	}
	if got := int32(binary.BigEndian.Uint32(frame)); got != s.correlation {
		return nil, addr, &sentError{errCorrelation}
	}
	if reply, err = p.rewrite(s, frame); err != nil {
		return nil, addr, &sentError{err}
	}
	return reply, addr, nil
}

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
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	lookAtClient  = time.Second     // interval of checks on a client whose requests are not read
	endGrace      = 2 * time.Second // for replies still due when a client has ended its side or made a mistake
	maxHeader     = 1 << 17         // within which a request header must end: a client id has up to 32 KiB
	maxLookedInto = 1 << 17         // bytes of a request for the upstream that is examined first
	maxRepeatable = 1 << 20         // bytes of a request kept for asking another broker
)

// readRequests reads the client until it ends its side or makes a mistake. What is due is then still answered, within
// reason.
func (c *conn) readRequests() {
	defer c.ended("readRequests")
	defer c.in.release()
	err := c.read()
	c.report(err)
	c.session.drop()
	c.proxy.departures.closed(&c.attendance, c.session.client.Session, c.endedByClient(err), time.Now())
	if errors.Is(err, errUnsent) {
		c.pause(c.listener.failureDelay())
	}
	c.inflight.end()
	c.pause(endGrace)
	c.close()
}

// report logs a mistake, if it is one.
func (c *conn) report(err error) bool {
	var m *mistake
	if !errors.As(err, &m) {
		return false
	}
	c.proxy.metrics.Mistake(m.kind)
	host := c.client.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	c.proxy.warnings.WarnOf(fmt.Sprint(m.kind, host), mistakeLines,
		fmt.Sprintf("client %s at %s: %s; its connection is closed", host, c.client.LocalAddr(), m.text))
	return true
}

func (c *conn) read() error {
	for {
		if err := c.readRequest(); err != nil {
			return err
		}
	}
}

// readRequest reads as much of a frame as it must, and sends it on.
func (c *conn) readRequest() error {
	if err := c.in.need(4); err != nil {
		return c.cutShort(err)
	}
	size := int32(binary.BigEndian.Uint32(c.in.buffered()))
	if size < 8 || size > c.proxy.config.MaxFrame {
		return c.oddSize(size)
	}
	total := 4 + int(size)
	h, err := c.header(total)
	if err != nil {
		return err
	}
	if !c.attendance.known {
		by := c.asker(h)
		c.proxy.departures.opened(&c.attendance, clientKey{by.ID, by.Host}, time.Now())
	}
	r := decide(h)
	if r.attended && hungUp(c.client) {
		// It may have waited here while this process was stopped. The client has sent it again since, and would find it in its
		// next transaction.
		return net.ErrClosed
	}
	c.proxy.metrics.Request(h.APIKey)
	if r.look != nil && r.toUpstream() {
		if r, err = c.lookInto(h, r, total); err != nil {
			return err
		}
	}
	if r.toUpstream() && c.proxy.mayNameTopic(h, total) {
		if taken, err := c.split(h, r, total); taken || err != nil {
			return err
		}
	}
	if r.toUpstream() {
		kept := 0
		if total <= maxRepeatable && (!r.bound || r.txn) {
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
		return blame(tracing.MistakeFrameSize, "a %s request of %d bytes, more than the %d that group requests may have", kmsg.NameForKey(h.APIKey), size, c.proxy.config.MaxGroupFrame)
	}
	if !c.reserve(total) {
		return net.ErrClosed
	}
	frame, err := c.in.readWhole(total)
	if err != nil {
		return err
	}
	return c.answer(h, r, frame)
}

// lookInto decides by a request itself, which stays in the buffer.
func (c *conn) lookInto(h wire.RequestHeader, r *route, total int) (*route, error) {
	q := request{RequestHeader: h, size: total, client: c.asker(h)}
	if total <= maxLookedInto {
		if err := c.in.need(total); err != nil {
			return r, err
		}
		q.frame = c.in.buffered()[4:total]
	}
	return r.another(c.proxy, q)
}

// asker is a request's client.
func (c *conn) asker(h wire.RequestHeader) core.Client {
	by := core.Client{Host: c.session.client.Host}
	if h.ClientID != nil {
		by.ID = *h.ClientID
	}
	return by
}

// reserve waits for room for a request that keeps so many bytes until it is answered.
func (c *conn) reserve(bytes int) bool {
	return c.inflight.room(bytes) || c.awaitWriter(func() bool { return c.inflight.room(bytes) })
}

// awaitWriter waits until the writer has released enough slots for ready to hold, and reports false if the connection ends
// first. A client that goes meanwhile is noticed only by checking, as its end is behind unread requests: its held requests
// are dropped, and it gets as long as any that ends its side.
func (c *conn) awaitWriter(ready func() bool) bool {
	look := time.NewTicker(lookAtClient)
	defer look.Stop()
	var gone time.Time
	for !ready() {
		c.inflight.readerWaits.Store(true)
		if ready() {
			break
		}
		select {
		case <-c.inflight.wakeReader:
		case <-c.ctx.Done():
			return false
		case now := <-look.C:
			switch {
			case gone.IsZero() && hungUp(c.client):
				gone = now
				c.session.drop()
			case !gone.IsZero() && now.Sub(gone) >= endGrace:
				return false
			}
		}
	}
	return true
}

func (c *conn) oddSize(size int32) error {
	first := c.in.buffered()[:4]
	switch name := wire.Sniff(first); {
	case name != "" && first[0] < ' ':
		return blame(tracing.MistakeTLS, "speaks %s, but this port is plain: set security.protocol to PLAINTEXT", name)
	case name != "":
		return blame(tracing.MistakeHTTP, "speaks %s, but this is a Kafka port", name)
	case size >= 0 && size < 8:
		return blame(tracing.MistakeHeader, "a request of %d bytes, too short for a header", size)
	}
	return blame(tracing.MistakeFrameSize, "a request that claims %d bytes, more than %d (--max-frame)", size, c.proxy.config.MaxFrame)
}

// cutShort names the mistake of a client that ends its side within a header. Ending within a body is none: a client killed
// while sending does that.
func (c *conn) cutShort(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return blame(tracing.MistakeHeader, "it ended %d bytes into a request, within the header", len(c.in.buffered()))
	}
	return err
}

// header reads the request header, for which the frame's first bytes usually suffice.
func (c *conn) header(total int) (wire.RequestHeader, error) {
	for need := 12; ; need = min(total, len(c.in.buffered())+1) {
		if err := c.in.need(need); err != nil {
			return wire.RequestHeader{}, c.cutShort(err)
		}
		have := c.in.buffered()
		key, version := int16(binary.BigEndian.Uint16(have[4:])), int16(binary.BigEndian.Uint16(have[6:]))
		if !served(key, version) { // in an unknown version the rest of the header may be anything
			return wire.RequestHeader{}, blame(tracing.MistakeRequest, "%s version %d is not served", kmsg.NameForKey(key), version)
		}
		whole := len(have) >= total
		h, err := wire.ParseRequestHeader(have[4:min(len(have), total)])
		switch {
		case err == nil:
			return h, nil
		case !errors.Is(err, wire.ErrShort):
			return h, blame(tracing.MistakeHeader, "an unreadable request header: %v", err)
		case whole || len(have) > maxHeader:
			return h, blame(tracing.MistakeHeader, "a request of api key %d whose header does not end within the frame", h.APIKey)
		}
	}
}

// answer handles a request that goes upstream perhaps, or not.
func (c *conn) answer(h wire.RequestHeader, r *route, frame []byte) error {
	s := slot{key: h.APIKey, version: h.APIVersion, correlation: h.CorrelationID, bytes: len(frame)}
	if h.APIKey == keyApiVersions {
		return c.answerVersions(h, s, frame)
	}
	if r.look != nil {
		var err error
		if r, err = r.another(c.proxy, request{RequestHeader: h, frame: frame[4:], client: c.asker(h)}); err != nil {
			return err
		}
	}
	if !c.mayUse(h.APIKey) {
		r = &notShown
		c.explainHidden(h.APIKey)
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
		c.proxy.admission.leave(int64(admitted))
		return blame(tracing.MistakeRequest, "a request that Kafka would not read either: %v", err)
	}
	if r.action != refuse {
		s.span = c.proxy.trace(h, req, c.session.client.Host, nil)
	}
	switch {
	case refused:
		s.response = c.crowded(req)
	case r.action == coordinate:
		s.kind = slotCalled
		c.lookUpSubscription(req)
		c.proxy.reportGone(c.proxy.departures.spoke(&c.attendance, req))
		s.call = c.session.submit(req, translate(h, req, frame[4:]), h.ClientID, admitted, s.span)
	case r.action == refuse:
		s.response = unsupported(req)
	case r.toUpstream():
		return c.sendToAny(h, r, s, frame)
	default:
		s.response = findGroup(req.(*kmsg.FindCoordinatorRequest), c.proxy.table.coordinatorOf)
	}
	c.push(s)
	if h.APIKey == keySaslHandshake {
		return c.rejectHandshakeV0()
	}
	return nil
}

func (c *conn) answerVersions(h wire.RequestHeader, s slot, frame []byte) error {
	if req, ok := (request{RequestHeader: h, frame: frame[4:]}).decode().(*kmsg.ApiVersionsRequest); ok {
		c.librdkafka.Store(isLibrdkafka(req))
	}
	k := c.known()
	if k.upstream == nil { // never reached: wait for the dial, then use what we know
		s.kind, s.request = slotVersions, frame
		var err error
		if s.leg, err = c.ownLeg(); err != nil {
			return err
		}
		c.push(s)
		return nil
	}
	resp, err := apiVersions(h, frame[4:], k)
	if err != nil {
		return blame(tracing.MistakeRequest, "a request that Kafka would not read either: %v", err)
	}
	s.response = resp
	c.push(s)
	return nil
}

func (c *conn) push(s slot) {
	c.proxy.metrics.Add(tracing.RequestsInFlight, 1)
	c.inflight.push(s)
	c.inflight.signal()
}

// relayRequest sends a request upstream.
func (c *conn) relayRequest(h wire.RequestHeader, r *route, total int) error {
	s := slot{
		kind: slotRelayed, key: h.APIKey, version: h.APIVersion, correlation: h.CorrelationID,
		rewrite: r.action == rewrite,
	}
	silent, err := c.readWait(h, total, &s)
	if err != nil {
		return err
	}
	if s.span = c.proxy.traceData(h); silent {
		s.span.End()
	}
	if total > maxRepeatable || total >= spliceFrom && r.bound && !r.txn {
		return c.relayLarge(s, total, silent)
	}
	if !r.bound {
		frame, err := c.in.readWhole(total)
		if err != nil {
			return err
		}
		return c.sendToAny(h, r, s, frame)
	}
	if err := c.in.need(total); err != nil {
		return err
	}
	if r.txn {
		s.txn, s.request, s.bytes = true, bytes.Clone(c.in.buffered()[:total]), total
	}
	if !tellsWait(h.APIKey) {
		s.wait = ownWait(h, c.in.buffered()[4:total])
	}
	if h.APIKey == keySaslHandshake && !c.passed && c.proxy.config.Authenticate != nil {
		c.passed = true
		if _, err := c.renewOwn(); err != nil { // on the leg so far we have logged in
			return err
		}
	}
	err = c.sendOwn(s, c.in.buffered()[:total], silent)
	c.in.take(total)
	return err
}

func millis(n int32) time.Duration { return time.Duration(max(n, 0)) * time.Millisecond }

// ownWait returns the time that an admin client's request gives the broker.
func ownWait(h wire.RequestHeader, frame []byte) time.Duration {
	if _, ok := kmsg.RequestForKey(h.APIKey).(kmsg.TimeoutRequest); !ok {
		return 0
	}
	req, err := wire.DecodeRequest(h, frame)
	if err != nil {
		return 0 // the broker will tell, too
	}
	return millis(req.(kmsg.TimeoutRequest).Timeout())
}

// tellsWait says whether requests of a key begin with the broker's time limit.
func tellsWait(key int16) bool { return key == keyProduce || key == keyFetch || key == keyShareFetch }

// readWait reads from a request how long the broker may take, and whether it will answer at all.
func (c *conn) readWait(h wire.RequestHeader, total int, s *slot) (silent bool, err error) {
	if !tellsWait(h.APIKey) {
		return false, nil
	}
	for need := min(total, 4+h.Length+8); ; need = min(total, 2*len(c.in.buffered())) {
		if err := c.in.need(need); err != nil {
			return false, err
		}
		have := c.in.buffered()
		whole := len(have) >= total
		body := have[4+h.Length : min(len(have), total)]
		if h.APIKey == keyFetch {
			wait, _ := wire.FetchWait(h.APIVersion, body) // the broker judges a request without it
			s.wait = millis(wait)
			return false, nil
		}
		acks, timeout, missing := int16(-1), int32(0), "acks"
		if h.APIKey == keyShareFetch {
			missing = "a maximal wait"
			timeout, err = wire.ShareFetchWait(h.APIVersion, body)
		} else {
			acks, timeout, err = wire.ProduceAcks(h.APIVersion, body)
		}
		switch {
		case err == nil:
			if acks == -1 { // the broker waits for the other replicas, or for records
				s.wait = millis(timeout)
			}
			return acks == 0, nil
		case !errors.Is(err, wire.ErrShort) || whole || len(have) > maxHeader:
			return false, blame(tracing.MistakeRequest, "a %s request without %s: %v", kmsg.NameForKey(h.APIKey), missing, err)
		}
	}
}

// sendOwn sends a small frame to the listener's broker.
func (c *conn) sendOwn(s slot, frame []byte, silent bool) (err error) {
	if s.leg, err = c.ownLeg(); err != nil {
		return err
	}
	c.noteShares(s.leg, s.key)
	return c.send(s, frame, silent)
}

// sendToAny sends a request that any broker can answer to one likely to answer.
func (c *conn) sendToAny(h wire.RequestHeader, r *route, s slot, frame []byte) (err error) {
	s.kind, s.rewrite, s.bytes = slotRelayed, r.action == rewrite, max(s.bytes, len(frame))
	s.wait = ownWait(h, frame[4:])
	if h.APIKey == keyMetadata && h.APIVersion == firstByID && c.proxy.table.known(anyNode).byName {
		if frame, err = c.byName(h, frame); err != nil {
			s.span.End()
			return err
		}
	}
	if !c.passed { // other brokers do not know such a client
		s.repeatable, s.request = r.repeatable, frame
	}
	if s.leg, err = c.anyLeg(); err != nil {
		return err
	}
	return c.send(s, frame, false)
}

func (c *conn) send(s slot, frame []byte, silent bool) error {
	if silent {
		return c.sendSilent(s.leg, frame)
	}
	s.silent = s.leg.silent.Load()
	s.leg.outstanding.Add(1)
	c.proxy.metrics.Add(tracing.RequestsInFlight, 1)
	c.inflight.push(s)
	err := s.leg.send(frame, c.ctx.Done())
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(len(frame)))
	if err != nil {
		s.leg.broken.Store(true)
	}
	if err != nil || s.repeatable { // then the writer must know how long to wait
		c.inflight.signal()
	} else {
		c.inflight.sent(s.leg)
	}
	return nil // the writer will notice, and may know what to do
}

// sendSilent sends a request without a reply; if that fails, the client is told as by a broker, with a close.
func (c *conn) sendSilent(l *leg, frame []byte) error {
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(len(frame)))
	c.noteSilent(l, int16(binary.BigEndian.Uint16(frame[6:])))
	if err := l.send(frame, c.ctx.Done()); err != nil {
		return err
	}
	if l.failed() {
		return errUnsent
	}
	c.inflight.sent(l)
	return nil
}

// noteShares is called before a request goes to the listener's broker: a share session stays on the leg where it began.
func (c *conn) noteShares(l *leg, key int16) {
	if key == keyShareFetch || key == keyShareAcknowledge {
		c.shares.Store(l)
	}
}

// noteSilent is called before a request without a reply is sent.
func (c *conn) noteSilent(l *leg, version int16) {
	l.silentIn.Store(int32(version))
	l.silent.Add(1)
	c.silent.Store(l)
}

// relayLarge moves a large request to the listener's broker.
func (c *conn) relayLarge(s slot, total int, silent bool) error {
	l, err := c.ownLeg()
	if err != nil {
		return err
	}
	s.leg = l
	c.noteShares(l, s.key)
	s.silent = l.silent.Load()
	if silent {
		c.noteSilent(l, s.version)
	} else {
		l.outstanding.Add(1)
		c.push(s)
	}
	if !l.wait(c.ctx.Done()) {
		return errUnsent
	}
	err = c.proxy.mover.move(l.conn, &c.in, total, &upload{c: c, l: l})
	_ = c.client.SetReadDeadline(time.Time{})
	l.used = time.Now()
	switch {
	case err == nil && silent:
		c.inflight.sent(l)
	case err != nil:
		l.broken.Store(true)
		if silent && c.ctx.Err() == nil && l.closedByUpstream() {
			return c.rejected(l, err, l.newestSilent())
		}
	}
	return err
}

// upload is the way of a large request. A client may take any time to send it: reading from it gives up a piece regularly,
// with nothing in between the two sockets, so that the write deadline can be renewed. A broker has --upstream-timeout to
// take a piece.
type upload struct {
	c    *conn
	l    *leg
	read deadline
}

func (u *upload) begin() {
	if u.read.set == nil {
		u.read.set = u.c.client.SetReadDeadline
	}
	timeout := u.c.proxy.config.UpstreamTimeout
	u.read.after(timeout / 4)
	u.l.writeBy.after(timeout + timeout/2)
}

func (u *upload) moved(n int, err error) error {
	now := time.Now()
	late := u.l.writeBy.at.Add(-u.c.proxy.config.UpstreamTimeout / 8) // deadlines may fire a little early
	if errors.Is(err, os.ErrDeadlineExceeded) && now.Before(late) {
		err = nil // the client's, then
		u.read.at = time.Time{}
	}
	if err == nil {
		u.l.sent.Store(now.UnixNano())
	}
	return err
}

var (
	// errUnsent ends a connection whose broker cannot be reached, after the earlier replies.
	errUnsent = errors.New("the upstream cannot be reached")
	// errLegEnded ends one whose broker has closed the leg, which the client must know.
	errLegEnded = errors.New("the upstream has closed the connection")
)

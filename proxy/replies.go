package proxy

import (
	"encoding/binary"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	flushAt = 32 << 10 // bytes of replies gathered before a write, even if more are ready
	keepOut = 64 << 10 // bytes of that buffer that a connection keeps
	direct  = 4 << 10  // replies from this size on are written without copying

	skimAtOnce = 32 << 10 // bytes of a large ShareFetch reply examined at a time

	listenAfter = 4 // slots on one leg in a row, then the writer listens to it

	// A broker that takes longer than repeatAfter for a request that can be repeated is suspected, and another is asked. If
	// no other is well it gets repeatAlone, or repeatDown if its probes also fail.
	repeatAfter = 1500 * time.Millisecond
	repeatAlone = 5 * time.Second
	repeatDown  = 500 * time.Millisecond
)

var (
	errStalled     = errors.New("the upstream makes no progress (--upstream-timeout)")
	errNoBrokers   = errors.New("the upstream's Metadata names no broker at all")
	errCorrelation = errors.New("the upstream's reply is for another request")
)

// writeReplies answers the slots in order until the connection ends.
func (c *conn) writeReplies() {
	defer c.ended("writeReplies")
	defer c.close()
	err := c.write()
	if flushErr := c.flush(); err == nil {
		err = flushErr
	}
	if err == nil {
		c.drainUnconfirmed()
	}
	if !c.report(err) && err != nil && c.ctx.Err() == nil {
		c.proxy.logger.Debug("client connection closed", "client", c.client.RemoteAddr(), "node", c.listener.node, "err", err)
	}
}

func (c *conn) write() error {
	for {
		s := c.inflight.oldest()
		if s == nil {
			if c.inflight.ended.Load() && c.inflight.oldest() == nil {
				return nil
			}
			err := c.flush()
			if l := c.heard(); err == nil && l != nil {
				err = c.listen(l)
			} else if err == nil {
				err = c.sleep(nil, nil, time.Time{})
			}
			if err != nil {
				return err
			}
			continue
		}
		if s.leg == nil || s.leg != c.last {
			c.last, c.streak = s.leg, 0
		}
		c.streak++
		if err := c.reply(s); err != nil {
			return err
		}
		c.proxy.metrics.Answered(s.key, time.Since(epoch)-s.began)
		c.inflight.pop()
		c.proxy.metrics.Add(tracing.RequestsInFlight, -1)
		if len(c.out) >= flushAt {
			if err := c.flush(); err != nil {
				return err
			}
		}
	}
}

// flush writes the ready replies. Replies are awaited in between, so on failure the connection is closed at once: then no error
// is taken for the broker's.
func (c *conn) flush() error {
	if len(c.out) == 0 {
		return nil
	}
	_, err := c.client.Write(c.out)
	c.out = c.out[:0]
	if cap(c.out) > keepOut {
		c.out = nil
	}
	if err != nil {
		c.close()
	}
	return err
}

// sleep writes the ready replies and waits: for a slot's answer, or without one for a slot; for ready to be closed; or for a
// time, whichever is first. It may also return without a reason.
func (c *conn) sleep(s *slot, ready <-chan struct{}, until time.Time) error {
	if err := c.flush(); err != nil {
		return err
	}
	c.inflight.writerWaits.Store(true)
	if c.awake(s, !until.IsZero()) {
		return nil
	}
	var alarm <-chan time.Time
	if !until.IsZero() {
		if c.timer == nil {
			c.timer = time.NewTimer(time.Until(until))
		} else {
			c.timer.Reset(time.Until(until))
		}
		alarm = c.timer.C
	}
	select {
	case <-c.inflight.wakeWriter:
	case <-ready:
	case <-alarm:
	case <-c.ctx.Done():
		return net.ErrClosed
	}
	return nil
}

// heard returns the leg to listen to while there is no slot; nil: none. There are three reasons to listen to a leg. Its end reports
// that a request without a reply has failed. Its end also ends a share session. And if all recent requests went to that leg, the next
// reply wakes the writer without the reader's help.
func (c *conn) heard() *leg {
	l := c.silent.Load()
	if l == nil || !l.unsure() {
		l = c.shares.Load()
	}
	if l == nil {
		if c.streak < listenAfter {
			return nil
		}
		l = c.last
	}
	if !l.up.Load() || l.broken.Load() {
		c.streak = 0
		return nil
	}
	return l
}

// listen waits for bytes of a leg although no reply is due on it. Any other slot interrupts it.
func (c *conn) listen(l *leg) error {
	timeout, shares := c.proxy.config.UpstreamTimeout, l == c.shares.Load()
	if c.streak < listenAfter && !shares {
		timeout = rejectTime
	}
	l.readBy.after(timeout)
	c.inflight.listening.Store(l)
	var err error
	if c.inflight.oldest() == nil && !c.inflight.ended.Load() {
		err = l.in.need(8)
	}
	l.mu.Lock() // waits for a current interruption
	c.inflight.listening.Store(nil)
	if l.interrupted {
		l.interrupted = false
		l.readBy.at = time.Time{}
	}
	l.mu.Unlock()
	switch {
	case c.ctx.Err() != nil:
		return net.ErrClosed
	case c.inflight.oldest() != nil:
		return nil // the leg's error, if any, comes again
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.streak = 0
		return nil
	case err == nil && len(l.in.buffered()) == 0:
		return nil
	case err == nil && l.expectsUnwanted():
		if err = c.discardReply(l, c.proxy.config.UpstreamTimeout); err == nil {
			return nil
		}
	}
	// It has ended, or sends unrequested data.
	l.broken.Store(true)
	c.streak = 0
	if shares {
		return errLegEnded
	}
	if err == nil || !l.unsure() || l.finished() {
		return nil
	}
	c.close()
	return c.rejected(l, errLegEnded, l.newestSilent())
}

// awake checks, after announcing that we sleep, whether the reason to wake us has already come.
func (c *conn) awake(s *slot, alarmed bool) bool {
	switch {
	case s == nil:
		return c.inflight.oldest() != nil || c.inflight.ended.Load() || c.heard() != nil
	case s.kind == slotCalled:
		return s.call.done(alarmed)
	}
	return false // all other events come by a channel
}

// reply answers one slot.
func (c *conn) reply(s *slot) error {
	switch s.kind {
	case slotCalled:
		return c.replyCalled(s)
	case slotTopic:
		return c.replyOurs(s, nil)
	case slotVersions:
		for !s.leg.settled() {
			if err := c.sleep(s, s.leg.ready, time.Time{}); err != nil {
				return err
			}
		}
		h, err := wire.ParseRequestHeader(s.request[4:])
		if err != nil {
			return err
		}
		response, err := apiVersions(h, s.request[4:], c.known())
		if err != nil {
			return blame(tracing.MistakeRequest, "a request that Kafka would not read either: %v", err)
		}
		s.response = response
	case slotRelayed:
		err := c.relay(s)
		s.leg.answered()
		return err
	}
	c.out = wire.AppendResponse(c.out, s.correlation, s.response)
	return nil
}

// replyCalled waits for a coordinator's answer. A frame from a peer is passed on unchanged.
func (c *conn) replyCalled(s *slot) error {
	for {
		a, until, err := s.call.result(time.Now())
		if a.none() {
			if err == nil {
				err = c.sleep(s, nil, until)
			}
			if err != nil {
				return err
			}
			continue
		}
		a, err = translateBack(s, a)
		if a.response == nil && s.key == keyListGroups && c.listener.node != anyNode {
			a.response, err = wire.DecodeResponse(s.key, s.version, a.frame)
		}
		if err != nil {
			return blame(tracing.MistakeUpstream, "a peer's reply cannot be passed on: %v", err)
		}
		c.proxy.traceAnswer(s, a)
		if a.response == nil {
			c.append(a.frame)
		} else {
			c.out = wire.AppendResponse(c.out, s.correlation, c.filter(a.response))
		}
		return nil
	}
}

// filter reduces ListGroups, on a broker's listener, to the groups of that node: clients ask every broker and join the
// answers, not all of them by group id. The bootstrap listener lists all.
func (c *conn) filter(response kmsg.Response) kmsg.Response {
	list, ok := response.(*kmsg.ListGroupsResponse)
	nodes := c.proxy.table.nodes()
	if !ok || c.listener.node == anyNode || len(nodes) == 0 {
		return response
	}
	list.Groups = slices.DeleteFunc(list.Groups, func(g kmsg.ListGroupsResponseGroup) bool {
		node, _ := coordinatorOf(g.Group, nodes)
		return node != c.listener.node
	})
	return list
}

// relay passes the upstream's reply to the client.
func (c *conn) relay(s *slot) error {
	l := s.leg
	size, err := c.nextReply(s)
	if err != nil {
		return c.unanswered(s, err)
	}
	l.accepted.Store(s.silent)
	total := 4 + size
	switch {
	case s.key == keyShareFetch && total >= spliceFrom:
		return c.relayRecords(s, total)
	case s.parts != nil && s.key == keyFetch && !c.proxy.wantsRecords(s):
		return c.relayJoined(s, total)
	case s.rewrite || s.parts != nil || c.proxy.wantsRecords(s) || s.key == keyAddOffsetsToTxn || isLogin(s.key):
		return c.relayRewritten(s, total)
	}
	return c.moveReply(l, total)
}

// moveReply moves n bytes of replies from a leg to the client.
func (c *conn) moveReply(l *leg, n int) error {
	if n >= spliceFrom {
		if err := c.flush(); err != nil {
			return err
		}
		return c.proxy.mover.move(c.client, &l.in, n, reply{c, l})
	}
	err := c.needReply(l, n, c.proxy.config.UpstreamTimeout)
	if err != nil {
		return err
	}
	frame := l.in.buffered()[:n]
	if n < direct {
		c.out = append(c.out, frame...)
	} else if err = c.flush(); err == nil {
		_, err = c.client.Write(frame)
	}
	l.in.take(n)
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(n))
	return err
}

// relayRecords passes on a large reply to ShareFetch, except the new leaders named at its end.
func (c *conn) relayRecords(s *slot, total int) error {
	l := s.leg
	const size = 4
	if err := c.moveReply(l, size); err != nil {
		return err
	}
	skim := wire.SkimShareFetch(s.version)
	for left, look := total-size, skimAtOnce; ; {
		if err := c.needReply(l, min(left, look), c.proxy.config.UpstreamTimeout); err != nil {
			return err
		}
		ahead := l.in.buffered()
		ahead = ahead[:min(left, len(ahead))]
		pass, err := skim.Next(ahead)
		switch {
		case errors.Is(err, wire.ErrShort) && len(ahead) < left:
			look = 2 * len(ahead)
			continue
		case err == nil && pass == 0:
			if err = c.needReply(l, left, c.proxy.config.UpstreamTimeout); err != nil {
				return err
			}
			if err = wire.HideLeaders(l.in.buffered()[:left]); err == nil {
				return c.moveReply(l, left)
			}
		case pass > left:
			err = wire.ErrShort
		}
		if err != nil {
			return blame(tracing.MistakeUpstream, "the upstream's reply cannot be passed on: %s version %d: %v", kmsg.NameForKey(s.key), s.version, err)
		}
		if err := c.moveReply(l, pass); err != nil {
			return err
		}
		left, look = left-pass, skimAtOnce
	}
}

// reply is the way of a large reply. A client may read as slowly as it likes.
type reply struct {
	c *conn
	l *leg
}

func (r reply) begin() { r.l.readBy.after(r.c.proxy.config.UpstreamTimeout) }

func (r reply) moved(n int, err error) error {
	if n > 0 && errors.Is(err, os.ErrDeadlineExceeded) {
		return nil // the time ran out while the client did not read: not the broker's fault
	}
	return err
}

// nextReply waits until size and correlation id of the slot's reply are read, and leaves them in the buffer.
func (c *conn) nextReply(s *slot) (size int, err error) {
	l := s.leg
	timeout := c.proxy.config.UpstreamTimeout + s.wait
	if s.repeatable {
		timeout = c.patience(l)
	}
	begin := time.Now()
	for !l.settled() {
		var until time.Time
		if s.repeatable {
			if until = begin.Add(timeout); !time.Now().Before(until) {
				return 0, errStalled
			}
		}
		if err := c.sleep(s, l.ready, until); err != nil {
			return 0, err
		}
	}
	if !l.up.Load() {
		return 0, l.err
	}
	l.in.idle = c.flush
	for {
		if err := c.needReply(l, 8, timeout); err != nil {
			return 0, err
		}
		head := l.in.buffered()
		size = int(int32(binary.BigEndian.Uint32(head)))
		switch got := int32(binary.BigEndian.Uint32(head[4:])); {
		case size < 4:
			return 0, blame(tracing.MistakeUpstream, "the upstream's reply to %s claims %d bytes", kmsg.NameForKey(s.key), size)
		case got == s.correlation && l.owed == 0:
			return size, nil
		case !l.expectsUnwanted():
			l.broken.Store(true)
			return 0, blame(tracing.MistakeUpstream, "%v: correlation id %d instead of %d", errCorrelation, got, s.correlation)
		}
		if err := c.discardReply(l, timeout); err != nil {
			return 0, err
		}
	}
}

// patience is how long a broker may take if others can answer.
func (c *conn) patience(l *leg) time.Duration {
	addr := l.address()
	for _, other := range c.proxy.table.others(addr, 0) {
		if !c.proxy.health.suspected(other) {
			return repeatAfter
		}
	}
	if c.proxy.health.suspected(addr) {
		return repeatDown
	}
	return repeatAlone
}

// needReply waits until n bytes of a reply are there. The time-out counts from the last progress: of the reply, or of the
// request if that is still being sent.
func (c *conn) needReply(l *leg, n int, timeout time.Duration) error {
	if len(l.in.buffered()) >= n {
		return nil
	}
	since := time.Now()
	if l.outstanding.Load() == 1 {
		since = time.Unix(0, l.sent.Load())
	}
	for have := len(l.in.buffered()); ; {
		l.readBy.after(timeout)
		err := l.in.need(n)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if now := len(l.in.buffered()); now > have {
			have, since = now, time.Now()
		}
		if sent := time.Unix(0, l.sent.Load()); sent.After(since) {
			since = sent
		}
		left := time.Until(since.Add(timeout))
		if left <= 0 {
			return errStalled
		}
		l.readBy.exactly(time.Now().Add(left))
	}
}

// relayRewritten puts our addresses into a reply. It is read whole: replies with records come here only if we need those
// (--trace-record-links).
func (c *conn) relayRewritten(s *slot, total int) error {
	l := s.leg
	if total-4 > int(c.proxy.config.MaxFrame) {
		return blame(tracing.MistakeUpstream, "the upstream's reply to %s has %d bytes, more than %d (--max-frame)", kmsg.NameForKey(s.key), total-4, c.proxy.config.MaxFrame)
	}
	l.readBy.after(c.proxy.config.UpstreamTimeout)
	var frame []byte
	var err error
	if total <= largeBuffer {
		err = c.needReply(l, total, c.proxy.config.UpstreamTimeout)
		if err == nil {
			frame = l.in.buffered()[:total]
			l.in.take(total)
		}
	} else {
		frame, err = l.in.readWhole(total)
	}
	if err != nil {
		l.broken.Store(true)
		return c.unanswered(s, err)
	}
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(total))
	if isLogin(s.key) {
		return c.relayLogin(s, frame[4:])
	}
	if c.proxy.wantsRecords(s) {
		c.proxy.learnRecords(s, frame[4:])
	}
	if s.key == keyAddOffsetsToTxn {
		c.learnDenied(s, frame[4:])
	}
	rewritten, err := c.proxy.rewrite(s, frame[4:])
	if errors.Is(err, errNoBrokers) {
		if s.request == nil { // nobody else knows the client
			return c.afterDelay(err)
		}
		return c.askElsewhere(s, l.addr, err)
	}
	if err != nil {
		return unpassable(err)
	}
	return c.deliver(s, rewritten)
}

func (c *conn) append(frame []byte) {
	c.out = binary.BigEndian.AppendUint32(c.out, uint32(len(frame)))
	c.out = append(c.out, frame...)
}

// learnDenied tells the coordinator if the upstream does not let a client commit offsets in a transaction: that client then
// cannot commit them in any way, and only the coordinator knows its group's configuration.
func (c *conn) learnDenied(s *slot, frame []byte) {
	response, err := wire.DecodeResponse(s.key, s.version, frame)
	if err != nil {
		return // the client gets it as it is
	}
	code := response.(*kmsg.AddOffsetsToTxnResponse).ErrorCode
	if code != kerr.GroupAuthorizationFailed.Code && code != kerr.TransactionalIDAuthorizationFailed.Code {
		return
	}
	h, err := wire.ParseRequestHeader(s.request[4:])
	if err != nil {
		return
	}
	if req, err := wire.DecodeRequest(h, s.request[4:]); err == nil {
		r := req.(*kmsg.AddOffsetsToTxnRequest)
		c.proxy.coordinator.TransactionDenied(r.Group, c.asker(h), r.TransactionalID, code)
	}
}

// rewrite puts our addresses into a reply, after opening listeners for unknown brokers.
func (p *Proxy) rewrite(s *slot, frame []byte) ([]byte, error) {
	if !s.rewrite {
		return frame, nil
	}
	if s.key == keyMetadata {
		endpoints, err := wire.Endpoints(s.key, s.version, frame)
		if err != nil {
			return nil, err
		}
		if len(endpoints) == 0 {
			return nil, errNoBrokers // librdkafka never recovers from such a reply (librdkafka#5301)
		}
		p.table.learn(endpoints, true)
	}
	rewritten, err := wire.RewriteResponse(s.key, s.version, frame, p.table.advertise)
	if errors.Is(err, wire.ErrUnknownNode) && s.key != keyMetadata {
		endpoints, endpointsErr := wire.Endpoints(s.key, s.version, frame)
		if endpointsErr != nil {
			return nil, err
		}
		p.table.learn(endpoints, false)
		rewritten, err = wire.RewriteResponse(s.key, s.version, frame, p.table.advertise)
	}
	return rewritten, err
}

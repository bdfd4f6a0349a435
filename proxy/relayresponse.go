package proxy

import (
	"encoding/binary"
	"errors"
	"os"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	errStalled     = errors.New("the upstream made no progress within --upstream-timeout")
	errNoBrokers   = errors.New("upstream Metadata response lists no brokers")
	errCorrelation = errors.New("upstream response does not match the request")
)

// relay relays the upstream's response to the client.
func (c *conn) relay(s *slot) error {
	l := s.upstream
	size, err := c.awaitResponseHeader(s)
	if err != nil {
		return c.handleNoResponse(s, err)
	}
	l.noAckConfirmed.Store(s.noAckSentBefore)
	if s.apiKey == keyFetch {
		if err := c.delayFetchAfterGap(s); err != nil {
			return err
		}
	}
	total := 4 + size
	switch {
	case s.apiKey == keyShareFetch && total >= spliceThreshold:
		return c.relayShareFetch(s, total)
	case s.split != nil && s.apiKey == keyFetch && !c.proxy.wantsRecords(s):
		return c.relayMergedFetch(s, total)
	case s.rewrite || s.split != nil || c.proxy.wantsRecords(s) || s.apiKey == keyAddOffsetsToTxn || isLogin(s.apiKey):
		return c.relayRewritten(s, total)
	}
	return c.moveResponse(l, total)
}

// moveResponse transfers n response bytes from l to the client.
func (c *conn) moveResponse(l *upstreamConn, n int) error {
	if n >= spliceThreshold {
		if err := c.flush(); err != nil {
			return err
		}
		return c.proxy.mover.move(c.client, &l.in, n, download{c, l})
	}
	err := c.fillResponse(l, n, c.proxy.config.UpstreamTimeout)
	if err != nil {
		return err
	}
	frame := l.in.buffered()[:n]
	if n < directWriteBytes {
		c.out = append(c.out, frame...)
	} else if err = c.flush(); err == nil {
		_, err = c.client.Write(frame)
	}
	l.in.take(n)
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(n))
	return err
}

// relayShareFetch streams a large ShareFetch response, and blanks out the leader addresses at its end.
func (c *conn) relayShareFetch(s *slot, total int) error {
	l := s.upstream
	const size = 4
	if err := c.moveResponse(l, size); err != nil {
		return err
	}
	scanner := wire.NewShareFetchScanner(s.version)
	for left, window := total-size, shareScanBytes; ; {
		if err := c.fillResponse(l, min(left, window), c.proxy.config.UpstreamTimeout); err != nil {
			return err
		}
		ahead := l.in.buffered()
		ahead = ahead[:min(left, len(ahead))]
		pass, err := scanner.Next(ahead)
		switch {
		case errors.Is(err, wire.ErrShort) && len(ahead) < left:
			window = 2 * len(ahead)
			continue
		case err == nil && pass == 0:
			if err = c.fillResponse(l, left, c.proxy.config.UpstreamTimeout); err != nil {
				return err
			}
			if err = wire.HideLeaders(l.in.buffered()[:left]); err == nil {
				return c.moveResponse(l, left)
			}
		case pass > left:
			err = wire.ErrShort
		}
		if err != nil {
			return protocolErrorf(tracing.ProtocolErrorUpstream, "cannot relay upstream response: %s version %d: %v",
				kmsg.NameForKey(s.apiKey), s.version, err)
		}
		if err := c.moveResponse(l, pass); err != nil {
			return err
		}
		left, window = left-pass, shareScanBytes
	}
}

// download is the transfer of a large response. The client may read arbitrarily slowly.
type download struct {
	conn     *conn
	upstream *upstreamConn
}

func (r download) begin() { r.upstream.setReadTimeout(r.conn.proxy.config.UpstreamTimeout) }

func (r download) moved(n int, err error) error {
	if n > 0 && errors.Is(err, os.ErrDeadlineExceeded) {
		return nil // the deadline passed because of a slow client, not the broker
	}
	return err
}

// awaitResponseHeader waits until the size and correlation id of the slot's response are buffered, without consuming
// them.
func (c *conn) awaitResponseHeader(s *slot) (size int, err error) {
	l := s.upstream
	timeout := c.proxy.config.UpstreamTimeout + s.maxWait
	if s.idempotent {
		timeout = c.idempotentTimeout(l)
	}
	begin := time.Now()
	for !l.dialDone() {
		var until time.Time
		if s.idempotent {
			if until = begin.Add(timeout); !time.Now().Before(until) {
				return 0, errStalled
			}
		}
		if err := c.waitForWork(s, l.ready, until); err != nil {
			return 0, err
		}
	}
	if !l.dialSucceeded.Load() {
		return 0, l.err
	}
	l.in.beforeRead = c.flush
	for {
		if err := c.fillResponse(l, 8, timeout); err != nil {
			return 0, err
		}
		head := l.in.buffered()
		size = int(int32(binary.BigEndian.Uint32(head)))
		switch got := int32(binary.BigEndian.Uint32(head[4:])); {
		case size < 4:
			return 0, protocolErrorf(tracing.ProtocolErrorUpstream, "upstream %s response has invalid size %d",
				kmsg.NameForKey(s.apiKey), size)
		case got == s.correlation && l.responsesToDiscard == 0:
			return size, nil
		case !l.mayGetStrayResponse():
			l.broken.Store(true)
			return 0, protocolErrorf(tracing.ProtocolErrorUpstream, "%v: correlation id %d instead of %d",
				errCorrelation, got, s.correlation)
		}
		if err := c.discardResponse(l, timeout); err != nil {
			return 0, err
		}
	}
}

// idempotentTimeout returns how long to wait for l's broker before trying another.
func (c *conn) idempotentTimeout(l *upstreamConn) time.Duration {
	addr := l.address()
	for _, other := range c.proxy.table.fallbackAddrs(addr, 0) {
		if !c.proxy.health.suspected(other) {
			return retryTimeout
		}
	}
	if c.proxy.health.suspected(addr) {
		return retryTimeoutDown
	}
	return retryTimeoutAlone
}

// fillResponse waits until n response bytes are buffered. The timeout restarts on any progress in receiving the
// response or sending the request.
func (c *conn) fillResponse(l *upstreamConn, n int, timeout time.Duration) error {
	if len(l.in.buffered()) >= n {
		return nil
	}
	since := time.Now()
	if l.outstanding.Load() == 1 {
		since = time.Unix(0, l.lastSend.Load())
	}
	l.setReadTimeout(timeout)
	for have := len(l.in.buffered()); ; {
		err := l.in.fill(n)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if now := len(l.in.buffered()); now > have {
			have, since = now, time.Now()
		}
		if sent := time.Unix(0, l.lastSend.Load()); sent.After(since) {
			since = sent
		}
		left := time.Until(since.Add(timeout))
		if left <= 0 {
			return errStalled
		}
		l.setReadTimeout(left)
	}
}

// relayRewritten buffers a whole response, rewrites its broker addresses and relays it. Fetch responses take this path
// only with --trace-record-links.
func (c *conn) relayRewritten(s *slot, total int) error {
	l := s.upstream
	if total-4 > int(c.proxy.config.MaxFrame) {
		return protocolErrorf(tracing.ProtocolErrorUpstream,
			"upstream %s response of %d bytes exceeds --max-frame (%d)",
			kmsg.NameForKey(s.apiKey), total-4, c.proxy.config.MaxFrame)
	}
	l.setReadTimeout(c.proxy.config.UpstreamTimeout)
	var frame []byte
	var err error
	if total <= largeBuffer {
		err = c.fillResponse(l, total, c.proxy.config.UpstreamTimeout)
		if err == nil {
			frame = l.in.buffered()[:total]
			l.in.take(total)
		}
	} else {
		frame, err = l.in.readWhole(total)
	}
	if err != nil {
		l.broken.Store(true)
		return c.handleNoResponse(s, err)
	}
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(total))
	if isLogin(s.apiKey) {
		return c.relayLogin(s, frame[4:])
	}
	if c.proxy.wantsRecords(s) {
		c.proxy.learnRecords(s, frame[4:])
	}
	if s.apiKey == keyAddOffsetsToTxn {
		c.observeAddOffsets(s, frame[4:])
	}
	rewritten, err := c.proxy.rewrite(s, frame[4:])
	if errors.Is(err, errNoBrokers) {
		if s.request == nil { // the client is logged in on this broker only
			return c.failAfterDelay(err)
		}
		return c.retryElsewhere(s, l.addr, err)
	}
	if err != nil {
		return badResponseError(err)
	}
	return c.deliver(s, rewritten)
}

// rewrite replaces the broker addresses in a response with listener addresses, opening listeners for new brokers first.
func (p *Proxy) rewrite(s *slot, frame []byte) ([]byte, error) {
	if !s.rewrite {
		return frame, nil
	}
	if s.apiKey == keyMetadata {
		endpoints, err := wire.Endpoints(s.apiKey, s.version, frame)
		if err != nil {
			return nil, err
		}
		if len(endpoints) == 0 {
			return nil, errNoBrokers // librdkafka never recovers from such a response (librdkafka#5301)
		}
		p.table.learnBrokers(endpoints, true)
	}
	rewritten, err := wire.RewriteResponse(s.apiKey, s.version, frame, p.table.advertise)
	if errors.Is(err, wire.ErrUnknownNode) && s.apiKey != keyMetadata {
		endpoints, endpointsErr := wire.Endpoints(s.apiKey, s.version, frame)
		if endpointsErr != nil {
			return nil, err
		}
		p.table.learnBrokers(endpoints, false)
		rewritten, err = wire.RewriteResponse(s.apiKey, s.version, frame, p.table.advertise)
	}
	return rewritten, err
}

func badResponseError(err error) error {
	return protocolErrorf(tracing.ProtocolErrorUpstream, "cannot relay upstream response: %v", err)
}

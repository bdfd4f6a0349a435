package proxy

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	responseHeaderBytes = 4 + 4    // the size and the correlation id
	shareScanBytes      = 32 << 10 // bytes of a large ShareFetch response scanned at a time

	// A broker that takes longer than retryTimeout for an idempotent request becomes a suspect, and another is tried.
	// If no other broker is healthy, the limit is retryTimeoutAlone, or retryTimeoutDown if this one is already a
	// suspect.
	retryTimeout      = 1500 * time.Millisecond
	retryTimeoutAlone = 5 * time.Second
	retryTimeoutDown  = 500 * time.Millisecond
)

var (
	errStalled     = errors.New("the upstream made no progress within --upstream-timeout")
	errNoBrokers   = errors.New("upstream Metadata response lists no brokers")
	errCorrelation = errors.New("upstream response does not match the request")
)

// relay relays the upstream's response to the client.
func (c *conn) relay(s *slot) error {
	up := s.upstream
	size, err := c.awaitResponseHeader(s)
	if err != nil {
		return c.handleNoResponse(s, err)
	}

	if err := c.noteResponse(s); err != nil {
		return err
	}

	total := 4 + size
	switch {
	case s.apiKey == keyFetch && c.precedesLimit(s):
		s.filterResponse = c.withholdLimited
		return c.relayFiltered(s, total)
	case s.apiKey == keyShareFetch && total >= spliceThreshold:
		return c.relayShareFetch(s, total)
	case c.proxy.wantsRecords(s) && size <= int(c.proxy.config.MaxFrame) && c.takeFreeMemory(total):
		// Records never wait for memory. If there is none, they go without links.
		return c.relayFromMemory(s, total)
	case s.split != nil && s.apiKey == keyFetch:
		return c.relayMergedFetch(s, total)
	case needsWholeResponse(s):
		return c.relayWhole(s, total)
	}
	return c.moveResponse(up, total)
}

// noteResponse is called once the header of a broker's response has arrived. It may delay a Fetch response.
func (c *conn) noteResponse(s *slot) error {
	s.upstream.noAcks.confirmUpTo(s.noAckSentBefore)
	if s.apiKey != keyFetch {
		return nil
	}
	c.proxy.noteThrottle(s.version, s.upstream.in.buffered())
	return c.delayFetchAfterGap(s)
}

// moveResponse transfers n response bytes from up to the client. Only small responses go through the write buffer,
// so it is flushed before any other, to keep them in order.
func (c *conn) moveResponse(up *upstreamConn, n int) error {
	if n >= spliceThreshold {
		if err := c.flush(); err != nil {
			return err
		}
		return c.proxy.mover.move(c.client, &up.in, n, download{c, up})
	}

	err := c.fillResponse(up, n, c.proxy.config.UpstreamTimeout)
	if err != nil {
		return err
	}

	frame := up.in.buffered()[:n]
	if n < directWriteBytes {
		c.out = append(c.out, frame...)
	} else if err = c.flush(); err == nil {
		_, err = c.client.Write(frame)
	}

	up.in.take(n)
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(n))
	return err
}

// relayShareFetch streams a large ShareFetch response, and blanks out the leader addresses at its end, with which the
// client would bypass the proxy.
func (c *conn) relayShareFetch(s *slot, total int) error {
	up := s.upstream
	const sizePrefix = 4
	if err := c.moveResponse(up, sizePrefix); err != nil {
		return err
	}

	scanner := wire.NewShareFetchScanner(s.version)
	left := total - sizePrefix
	for {
		n, err := c.scanShareFetch(s, scanner, left)
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}

		if err := c.moveResponse(up, n); err != nil {
			return err
		}
		left -= n
	}

	if err := c.fillResponse(up, left, c.proxy.config.UpstreamTimeout); err != nil {
		return err
	}
	if err := wire.HideLeaders(up.in.buffered()[:left]); err != nil {
		return badShareFetchError(s, err)
	}
	return c.moveResponse(up, left)
}

// scanShareFetch returns how many of the bytes left in a ShareFetch response can be relayed unchanged next. It returns
// 0 once only the end with the leader addresses is left.
func (c *conn) scanShareFetch(s *slot, scanner *wire.ShareFetchScanner, left int) (int, error) {
	window := shareScanBytes
	for {
		if err := c.fillResponse(s.upstream, min(left, window), c.proxy.config.UpstreamTimeout); err != nil {
			return 0, err
		}
		ahead := s.upstream.in.buffered()
		ahead = ahead[:min(left, len(ahead))]

		n, err := scanner.Next(ahead)
		switch {
		case errors.Is(err, wire.ErrShort) && len(ahead) < left:
			window = 2 * len(ahead)
		case err != nil:
			return 0, badShareFetchError(s, err)
		case n > left:
			// The records claim to extend into the next response.
			return 0, badShareFetchError(s, wire.ErrShort)
		default:
			return n, nil
		}
	}
}

func badShareFetchError(s *slot, cause error) error {
	return badResponseError(fmt.Errorf("%s version %d: %w", kmsg.NameForKey(s.apiKey), s.version, cause))
}

// download is the transfer of a large response. The client may read arbitrarily slowly.
type download struct {
	conn     *conn
	upstream *upstreamConn
}

func (d download) begin() { d.upstream.setReadTimeout(d.conn.proxy.config.UpstreamTimeout) }

func (d download) moved(n int, err error) error {
	if n > 0 && errors.Is(err, os.ErrDeadlineExceeded) {
		// The broker has sent something, so the deadline passed because of a slow client.
		return nil
	}
	return err
}

// awaitResponseHeader waits until the size and correlation id of the slot's response are buffered, without consuming
// them. It discards the stray responses that come first.
func (c *conn) awaitResponseHeader(s *slot) (size int, err error) {
	up := s.upstream
	timeout := c.proxy.config.UpstreamTimeout + s.maxWait
	if s.idempotent {
		timeout = c.idempotentTimeout(up)
	}
	if err := c.awaitDial(s, timeout); err != nil {
		return 0, err
	}

	// Earlier responses must not sit in the write buffer while this one takes its time.
	up.in.beforeRead = c.flush

	for {
		if err := c.fillResponse(up, responseHeaderBytes, timeout); err != nil {
			return 0, err
		}
		header := up.in.buffered()
		size = int(int32(binary.BigEndian.Uint32(header)))
		correlation := int32(binary.BigEndian.Uint32(header[4:]))

		// Late responses come first whatever their correlation id, which a client is free to use again.
		isForSlot := correlation == s.correlation && !up.late.areExpected()
		switch {
		case size < 4:
			return 0, protocolErrorf(tracing.ProtocolErrorUpstream, "upstream %s response has invalid size %d",
				kmsg.NameForKey(s.apiKey), size)
		case isForSlot:
			return size, nil
		case !up.mayGetStrayResponse():
			up.markBroken()
			return 0, protocolErrorf(tracing.ProtocolErrorUpstream, "%v: correlation id %d instead of %d",
				errCorrelation, correlation, s.correlation)
		}

		if err := c.discardResponse(up, timeout); err != nil {
			return 0, err
		}
	}
}

// awaitDial waits until the slot's upstream connection has been dialed, and returns the error of that. Only an
// idempotent request gives up, after timeout or dialTimeout, because it is still sent if the dial succeeds later.
func (c *conn) awaitDial(s *slot, timeout time.Duration) error {
	var until time.Time
	if s.idempotent {
		until = time.Now().Add(min(timeout, dialTimeout))
	}

	for !s.upstream.dialDone() {
		if s.idempotent && !time.Now().Before(until) {
			return errStalled
		}
		if err := c.waitForWork(s, s.upstream.ready, until); err != nil {
			return err
		}
	}
	return s.upstream.err
}

// idempotentTimeout returns how long to wait for up's broker before trying another.
func (c *conn) idempotentTimeout(up *upstreamConn) time.Duration {
	addr := up.address()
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
func (c *conn) fillResponse(up *upstreamConn, n int, timeout time.Duration) error {
	received := len(up.in.buffered())
	if received >= n {
		return nil
	}

	// The timeout counts from now, because the request may have waited its turn behind others.
	progressAt := time.Now()

	// Progress is only looked for when the deadline has passed, so that most responses cost a single deadline.
	up.setReadTimeout(timeout)
	for {
		err := up.in.fill(n)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}

		if buffered := len(up.in.buffered()); buffered > received {
			received = buffered
			progressAt = time.Now()
		}
		if sentAt := up.lastSentAt(); sentAt.After(progressAt) {
			progressAt = sentAt
		}

		left := time.Until(progressAt.Add(timeout))
		if left <= 0 {
			return errStalled
		}
		up.setReadTimeout(left)
	}
}

func badResponseError(err error) error {
	return protocolErrorf(tracing.ProtocolErrorUpstream, "cannot relay upstream response: %v", err)
}

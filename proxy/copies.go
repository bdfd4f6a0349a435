package proxy

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/wire"
)

// If a broker fails a request that any broker can serve, others get a copy, each on a connection of its own.

const (
	maxCopiesInARow = 3 // for brokers that fail at once
	maxLostCopies   = 2 // for brokers that do not respond; after that, the request only waits
)

var errTooManyCopies = errors.New("no broker has responded to the request")

// sentError is a failure after the request was sent.
type sentError struct{ err error }

func (e *sentError) Error() string { return e.err.Error() }
func (e *sentError) Unwrap() error { return e.err }

// failedAfterSending reports whether a broker may have executed the request that failed with err.
func failedAfterSending(err error) bool {
	var sent *sentError
	return errors.As(err, &sent)
}

// tryHealthyBrokers is tryBrokers with those that are not suspected. Probes find out when a suspect has recovered, so no
// client needs to wait for one.
func (c *conn) tryHealthyBrokers(s *slot, avoid string) (isSettled bool, err error) {
	return c.tryBrokers(s, slices.DeleteFunc(c.fallbackAddrs(avoid), c.proxy.health.suspected))
}

// tryBrokers sends copies of the request to brokers in turn, and relays the first response, which may be the late one
// to the original. If there is one, the slot is settled, and err is that of relaying it. Otherwise err is the last
// failure, which is errNoAddress if there was no broker to try.
func (c *conn) tryBrokers(s *slot, addrs []string) (isSettled bool, err error) {
	for range maxCopiesInARow {
		if s.lostCopies >= maxLostCopies {
			return false, errTooManyCopies
		}

		// A copy is patient only if nothing else can respond, and no group request waits behind it.
		timeout := c.proxy.config.UpstreamTimeout
		if s.idempotent && (!s.upstream.failed() || c.inflight.hasGroupRequest()) {
			timeout = min(timeout, dialTimeout)
		} else if s.idempotent {
			timeout = min(timeout, slowTimeout)
		}

		ctx, stopWatching := c.watchLateResponse(s.upstream)
		var sent sentCopy
		sent, err = c.proxy.sendCopy(ctx, addrs, s, timeout)
		if originalWins := stopWatching(); originalWins {
			sent.close()
			return true, c.relayLate(s)
		}
		if err == nil {
			if isSettled, err = c.relayCopy(s, sent); isSettled {
				return true, err
			}
		}

		if errors.Is(err, os.ErrDeadlineExceeded) && failedAfterSending(err) {
			s.lostCopies++
		}
		addrs = slices.DeleteFunc(addrs, func(addr string) bool { return addr == sent.addr })
		if !failedAfterSending(err) || !s.idempotent || len(addrs) == 0 || c.ctx.Err() != nil {
			break
		}
	}
	return false, err
}

// sentCopy is a copy of a request whose response is arriving.
type sentCopy struct {
	conn net.Conn // nil on error; the response's size prefix has been read from it
	addr string   // also set on error
	size int
}

func (s sentCopy) close() {
	if s.conn != nil {
		_ = s.conn.Close()
	}
}

// sendCopy sends a request to the first of addrs that can be dialed soon, and waits for the start of its response.
func (p *Proxy) sendCopy(ctx context.Context, addrs []string, s *slot, timeout time.Duration) (sentCopy, error) {
	dialCtx, cancel := dns.WithTimeout(ctx, dialTimeout)
	defer cancel()
	reached, err := p.dialFirst(dialCtx, addrs, sidecarLogsIn)
	if err != nil {
		return sentCopy{addr: reached.addr}, err
	}

	conn := reached.conn
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(timeout))
	size, err := wire.SendFrame(conn, s.request, int(p.config.MaxFrame))
	if !stop() {
		return sentCopy{addr: reached.addr}, &sentError{ctx.Err()}
	}
	if err != nil {
		_ = conn.Close()
		return sentCopy{addr: reached.addr}, p.copyFailed(reached.addr, err)
	}
	return sentCopy{conn: conn, addr: reached.addr, size: size}, nil
}

// relayCopy reads and relays the response to a copy. Its results are those of tryBrokers.
func (c *conn) relayCopy(s *slot, sent sentCopy) (isSettled bool, err error) {
	defer sent.close()
	stop := context.AfterFunc(c.ctx, sent.close)
	defer stop()

	switch err := c.awaitMemory(s.memoryFor(sent.size), sent.addr); {
	case errors.Is(err, errBrokerDown):
		return false, c.proxy.copyFailed(sent.addr, err)
	case err != nil:
		return true, err
	}
	defer c.freeMemory(s.memoryFor(sent.size))

	frame := make([]byte, sent.size)
	if err := c.proxy.readLarge(sent.conn, sent.addr, frame); err != nil {
		if c.ctx.Err() != nil {
			return true, err
		}
		return false, c.proxy.copyFailed(sent.addr, err)
	}
	if int32(binary.BigEndian.Uint32(frame)) != s.correlation {
		return false, &sentError{errCorrelation}
	}

	response, err := c.rewrite(s, frame)
	if err != nil {
		return false, &sentError{err}
	}
	return true, c.deliver(s, response)
}

// copyFailed suspects the broker that has failed a copy, and returns the error for that.
func (p *Proxy) copyFailed(addr string, cause error) error {
	if _, isInvalid := errors.AsType[*wire.InvalidFrameError](cause); isInvalid {
		cause = fmt.Errorf("response is invalid or exceeds --max-frame (%d): %w", p.config.MaxFrame, cause)
	}
	p.suspect(addr, cause)
	return &sentError{fmt.Errorf("request to %s: %w", addr, cause)}
}

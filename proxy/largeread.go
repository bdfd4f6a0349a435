package proxy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"
)

// A large response has its memory while it is read, so a broker that stops sending delays the responses of all others.

var errBrokerDown = errors.New("the broker went down while its response waited for memory")

// readLarge fills rest with the rest of a response. It gives up if the broker sends nothing for --upstream-timeout, or
// for stuckTimeout while others wait for memory. The broker then counts as down, so that its other responses do not
// take as long in turn (awaitMemory).
func (p *Proxy) readLarge(conn net.Conn, addr string, rest []byte) error {
	progressAt := time.Now()
	for len(rest) > 0 {
		left := time.Until(progressAt.Add(p.config.UpstreamTimeout))
		_ = conn.SetReadDeadline(time.Now().Add(min(left, stuckTimeout)))
		n, err := conn.Read(rest)
		switch {
		case n > 0 || err == nil:
			rest, progressAt = rest[n:], time.Now()
		case err == io.EOF:
			return io.ErrUnexpectedEOF
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		case left <= stuckTimeout || p.responses.hasWaiters():
			err = fmt.Errorf("a large response has stopped arriving: %w", err)
			p.suspect(addr, err)
			p.health.markDown(addr)
			return err
		}
	}
	return nil
}

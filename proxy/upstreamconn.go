package proxy

import (
	"fmt"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const (
	dialTimeout       = 3 * time.Second        // for connect and ApiVersions, across all addresses
	dialStagger       = 250 * time.Millisecond // delay before trying the next address in parallel
	maxPendingBytes   = 1 << 20                // buffered during a dial; further frames wait in the client socket
	idleCheckAfter    = time.Second            // a connection idle for longer is checked before use
	maxVersionsBytes  = 1 << 20                // size limit of an ApiVersions response
	noAckRejectWindow = 3 * time.Second        // a close this soon after acks=0 means rejection, not idleness
)

// upstreamConn is a connection to a broker, dedicated to one client connection. That client's reader goroutine sends
// the requests, and its writer goroutine reads the responses.
type upstreamConn struct {
	proxy         *Proxy
	owner         *conn
	addrs         []string      // candidates to dial
	primary       bool          // addrs belong to the listener's broker
	sidecarLogsIn bool          // the sidecar logs in, not the client
	ready         chan struct{} // closed when the dial has finished
	dialSucceeded atomic.Bool   // set before ready is closed if the dial succeeded
	// flushed is closed once the frames buffered during the dial have been sent or abandoned. If they were sent,
	// writeDirect is set first, and the reader writes to conn directly from then on.
	flushed     chan struct{}
	writeDirect atomic.Bool
	// broken is set when reading or writing has failed.
	broken atomic.Bool
	// retired is set when the reader is done with the connection. The writer closes it after the last response.
	retired atomic.Bool
	// err is the dial error, and addr is the address that was reached or failed. Both are set before ready is closed.
	err  error
	addr string
	// loginExpiry is when the sidecar's SASL session expires, or zero for never. The connection is replaced renewBefore
	// earlier. Both are set before up.
	loginExpiry time.Time
	renewBefore time.Duration

	mu          sync.Mutex // guards closed and interrupted, and conn and pending until up
	conn        net.Conn
	pending     []byte
	closed      bool
	interrupted bool // the read deadline was set to the past

	// noAckSent counts the Produce requests sent with acks=0. noAckConfirmed counts those followed by a request that
	// got a response. A broker reports a failed acks=0 request only by closing the connection, and the client must see
	// that.
	noAckSent      atomic.Uint32
	noAckConfirmed atomic.Uint32
	noAckVersion   atomic.Int32 // API version of the latest one
	closeDiagnosed atomic.Bool  // diagnoseRejection has run
	outstanding    atomic.Int32 // requests whose response has not been relayed yet
	lastSend       atomic.Int64 // time of the last send progress, in Unix nanoseconds

	// Owned by the reader goroutine.
	lastUsed       time.Time
	carriedProduce bool

	// Owned by the writer goroutine.
	in                 frameReader
	responsesToDiscard int // responses still to arrive that must be discarded
}

// newUpstreamConn starts dialing addrs in the background. The first address that responds is used.
func (c *conn) newUpstreamConn(addrs []string, primary bool) *upstreamConn {
	l := &upstreamConn{
		proxy:         c.proxy,
		owner:         c,
		addrs:         addrs,
		primary:       primary,
		sidecarLogsIn: !c.saslPassthrough,
		ready:         make(chan struct{}),
		flushed:       make(chan struct{}),
		lastUsed:      time.Now(),
	}
	c.proxy.running.Add(1)
	go l.dial()
	return l
}

func (l *upstreamConn) dial() {
	c := l.owner
	defer c.proxy.running.Done()
	defer c.inflight.notifyWriter()
	defer close(l.flushed)
	err := l.tryDial()
	if l.primary && c.ctx.Err() == nil {
		c.listener.recordDial(err)
	}
	close(l.ready)
	c.inflight.notifyWriter()
	switch {
	case err == nil:
		l.flush()
	case l.noAckSent.Load() > 0:
		c.pause(c.listener.failureDelay())
		c.close()
	}
}

func (l *upstreamConn) tryDial() (err error) {
	defer func() {
		if recovered := recover(); recovered != nil {
			err = fmt.Errorf("panic: %v", recovered)
			l.proxy.logger.Error("panic while dialing the upstream", "panic", recovered, "stack", string(debug.Stack()))
		}
		l.err = err
		l.dialSucceeded.Store(err == nil)
	}()
	reached, err := l.proxy.dialFirst(l.owner.ctx, l.addrs, l.sidecarLogsIn)
	l.addr, l.loginExpiry = reached.addr, reached.loginExpiry
	left := time.Until(l.loginExpiry)
	l.renewBefore = min(max(left/10, time.Second), left/2)
	if err != nil {
		return err
	}
	conn := reached.conn
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		_ = conn.Close()
		return net.ErrClosed
	}
	l.conn = conn
	l.in.conn = conn
	l.lastSend.Store(time.Now().UnixNano())
	l.proxy.metrics.Add(tracing.UpstreamConnections, 1)
	return nil
}

// flush sends the frames buffered during the dial, then lets the reader write directly. Responses are read
// concurrently, so a broker that responds before reading further cannot cause a deadlock.
func (l *upstreamConn) flush() {
	for {
		l.mu.Lock()
		pending := l.pending
		l.pending = nil
		if len(pending) == 0 {
			l.writeDirect.Store(true)
			l.mu.Unlock()
			return
		}
		l.mu.Unlock()
		_ = l.conn.SetWriteDeadline(time.Now().Add(l.proxy.config.UpstreamTimeout))
		if _, err := l.conn.Write(pending); err != nil {
			l.broken.Store(true)
			_ = l.conn.Close() // so that the writer notices
			if l.hasUnconfirmedNoAck() {
				l.owner.close() // the only way to report lost acks=0 requests
			}
			return
		}
		_ = l.conn.SetWriteDeadline(time.Time{})
		l.lastSend.Store(time.Now().UnixNano())
	}
}

// send writes a small frame, or buffers it until the connection is up.
func (l *upstreamConn) send(frame []byte, done <-chan struct{}) error {
	for !l.writeDirect.Load() {
		l.mu.Lock()
		if !l.writeDirect.Load() && len(l.pending)+len(frame) <= maxPendingBytes {
			l.pending = append(l.pending, frame...)
			l.mu.Unlock()
			return nil
		}
		l.mu.Unlock()
		if !l.awaitWritable(done) {
			return nil // the writer handles the failure
		}
	}
	l.lastUsed = time.Now()
	_ = l.conn.SetWriteDeadline(l.lastUsed.Add(l.proxy.config.UpstreamTimeout))
	_, err := l.conn.Write(frame)
	l.lastSend.Store(l.lastUsed.UnixNano())
	return err
}

// setReadTimeout makes reads fail after timeout.
func (l *upstreamConn) setReadTimeout(timeout time.Duration) {
	_ = l.conn.SetReadDeadline(time.Now().Add(timeout)) // fails only on a closed connection, and then so does the read
}

// awaitWritable waits until the reader may write directly. It returns false if the connection failed or done is closed.
func (l *upstreamConn) awaitWritable(done <-chan struct{}) bool {
	select {
	case <-l.flushed:
		return l.writeDirect.Load()
	case <-done:
		return false
	}
}

// dead reports whether the connection is unusable for new requests, because it has failed or because the broker closed
// it while it was idle (connections.max.idle.ms).
func (l *upstreamConn) dead() bool {
	if !l.dialSucceeded.Load() {
		return l.failed()
	}
	if l.writeDirect.Load() && !l.broken.Load() && l.outstanding.Load() == 0 &&
		time.Since(l.lastUsed) > idleCheckAfter && l.closedByUpstream() {
		l.broken.Store(true)
	}
	return l.broken.Load()
}

// closedByUpstream reports whether the broker has closed a connection on which no slot is waiting. Unread bytes count
// as a close, unless they may be a response to a Produce with acks=0.
func (l *upstreamConn) closedByUpstream() bool {
	if l.hasUnconfirmedNoAck() {
		return hungUp(l.conn)
	}
	return idleConnBroken(l.conn)
}

// expired reports whether the connection must be replaced because its SASL session is about to expire. The broker would
// close it on the first request after that. Until expiry is imminent, it waits for a moment with no outstanding
// requests.
func (l *upstreamConn) expired() bool {
	if !l.dialSucceeded.Load() || l.loginExpiry.IsZero() {
		return false
	}
	left := time.Until(l.loginExpiry)
	return left < l.renewBefore && l.outstanding.Load() == 0 || left < l.renewBefore/4
}

// failed reports whether the dial failed or the connection has broken.
func (l *upstreamConn) failed() bool {
	if l.dialSucceeded.Load() {
		return l.broken.Load()
	}
	return l.dialDone() && !l.dialSucceeded.Load()
}

// dialDone reports whether the dial has finished, successfully or not.
func (l *upstreamConn) dialDone() bool {
	select {
	case <-l.ready:
		return true
	default:
		return false
	}
}

// address returns the broker's address, or the first candidate while the dial is in progress.
func (l *upstreamConn) address() string {
	if l.dialDone() && l.addr != "" {
		return l.addr
	}
	if len(l.addrs) > 0 {
		return l.addrs[0]
	}
	return ""
}

// requestDone records that a request is no longer outstanding.
func (l *upstreamConn) requestDone() {
	if l.outstanding.Add(-1) == 0 && l.retired.Load() {
		l.closeWhenDelivered()
	}
}

// retire closes the connection once no requests are outstanding.
func (l *upstreamConn) retire() {
	l.retired.Store(true)
	if l.outstanding.Load() == 0 {
		l.closeWhenDelivered()
	}
}

// closeWhenDelivered closes the connection, after a delay if requests with acks=0 may be in transit (see
// deliverUnconfirmed).
func (l *upstreamConn) closeWhenDelivered() {
	if l.noAckMayFail() && !l.failed() {
		time.AfterFunc(l.proxy.config.UpstreamTimeout, l.close)
		return
	}
	l.close()
}

// isClosed reports whether close has been called.
func (l *upstreamConn) isClosed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closed
}

// interrupt wakes the writer if it is blocked in watchUpstream on this connection.
func (l *upstreamConn) interrupt(q *inflight) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if q.watchedUpstream.Load() == l && !l.interrupted {
		l.interrupted = true
		_ = l.conn.SetReadDeadline(time.Unix(1, 0))
	}
}

// close may be called from any goroutine, more than once.
func (l *upstreamConn) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	l.closed = true
	if l.conn != nil {
		_ = l.conn.Close()
		l.proxy.metrics.Add(tracing.UpstreamConnections, -1)
	}
}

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
	maxPendingBytes   = 1 << 20         // buffered during a dial; further frames wait in the client socket
	idleCheckAfter    = time.Second     // a connection idle for longer is checked before use
	noAckRejectWindow = 3 * time.Second // a close this soon after acks=0 means rejection, not idleness
)

// upstreamConn is a connection to a broker, dedicated to one client connection. That client's reader goroutine sends
// the requests, and its writer goroutine reads the responses.
type upstreamConn struct {
	// These fields do not change.
	proxy     *Proxy
	owner     *conn
	addrs     []string // candidates to dial
	role      upstreamRole
	loginMode loginMode

	// ready is closed when the dial has finished. The other fields of this group are set before that, dialSucceeded
	// last, and then do not change.
	ready         chan struct{}
	dialSucceeded atomic.Bool
	err           error
	addr          string // the address that was reached, or that failed
	login         saslSession

	// flushed is closed once the frames buffered during the dial have been sent or abandoned. If they were sent,
	// writeDirect is set first, and the reader writes to conn directly from then on.
	flushed     chan struct{}
	writeDirect atomic.Bool

	mu          sync.Mutex // guards this group; conn needs no lock once the dial has succeeded
	conn        net.Conn
	pending     []byte // frames buffered during the dial
	closed      bool
	interrupted bool // the read deadline was set to the past

	// Shared by the reader and the writer.
	broken         atomic.Bool  // reading or writing has failed
	retired        atomic.Bool  // the reader is done with it, so it closes after the last response
	closeDiagnosed atomic.Bool  // diagnoseRejection has run
	outstanding    atomic.Int32 // requests whose response has not been relayed yet
	lastSend       atomic.Int64 // time of the last send progress, in Unix nanoseconds
	noAcks         noAckRequests

	// Owned by the reader goroutine.
	lastUsed       time.Time
	carriedProduce bool

	// Owned by the writer goroutine.
	in   frameReader
	late lateResponses
}

// upstreamRole specifies which of a client's two upstream connections this is.
type upstreamRole uint8

const (
	rolePrimary  upstreamRole = iota // to the listener's broker
	roleFallback                     // to another broker, while that one is suspected to be down
)

// saslSession is the lifetime of the sidecar's login on a connection (KIP-368).
type saslSession struct {
	expiry      time.Time     // zero for never
	renewBefore time.Duration // how much earlier the connection is replaced
}

// newSASLSession returns a session that is renewed in its last tenth or its last second, but not in its first half.
func newSASLSession(expiry time.Time) saslSession {
	lifetime := time.Until(expiry)
	return saslSession{expiry: expiry, renewBefore: min(max(lifetime/10, time.Second), lifetime/2)}
}

// newUpstreamConn starts dialing addrs in the background. The first address that responds is used.
func (c *conn) newUpstreamConn(addrs []string, role upstreamRole) *upstreamConn {
	up := &upstreamConn{
		proxy:     c.proxy,
		owner:     c,
		addrs:     addrs,
		role:      role,
		loginMode: sidecarLogsIn,
		ready:     make(chan struct{}),
		flushed:   make(chan struct{}),
		lastUsed:  time.Now(),
	}

	if c.saslPassthrough {
		up.loginMode = clientLogsIn
	}

	c.proxy.running.Add(1)
	go up.dial()
	return up
}

// dial connects, and then sends the frames that were buffered meanwhile. It runs in its own goroutine.
func (up *upstreamConn) dial() {
	c := up.owner
	defer c.proxy.running.Done()
	defer c.inflight.notifyWriter()
	defer close(up.flushed)

	// A dial that ended because the client left says nothing about the broker.
	err := up.tryDial()
	if up.role == rolePrimary && c.ctx.Err() == nil {
		c.listener.recordDial(err)
	}
	close(up.ready)
	c.inflight.notifyWriter()

	switch {
	case err == nil:
		up.flush()
	case up.noAcks.sentCount() > 0:
		// Requests with acks=0 have no slot, so the writer would not report that they are lost.
		c.pause(c.listener.failureDelay())
		c.close()
	}
}

// tryDial connects, and records the result in up. A panic counts as a failed dial.
func (up *upstreamConn) tryDial() (err error) {
	defer func() {
		if recovered := recover(); recovered != nil {
			err = fmt.Errorf("panic: %v", recovered)
			up.proxy.logger.Error("panic while dialing the upstream",
				"panic", recovered, "stack", string(debug.Stack()))
		}
		up.err = err
		up.dialSucceeded.Store(err == nil)
	}()

	reached, err := up.proxy.dialFirst(up.owner.ctx, up.addrs, up.loginMode)
	up.addr = reached.addr
	up.login = newSASLSession(reached.loginExpiry)
	if err != nil {
		return err
	}

	conn := reached.conn
	up.mu.Lock()
	defer up.mu.Unlock()

	if up.closed {
		_ = conn.Close()
		return net.ErrClosed
	}

	up.conn = conn
	up.in.conn = conn
	up.in.socket = up.proxy.buffers.add(conn)
	up.noteSent(time.Now())
	up.proxy.metrics.Add(tracing.UpstreamConnections, 1)
	return nil
}

// flush sends the frames buffered during the dial, then lets the reader write directly. Responses are read
// concurrently, so a broker that responds before reading further cannot cause a deadlock.
func (up *upstreamConn) flush() {
	for {
		up.mu.Lock()
		pending := up.pending
		up.pending = nil
		if len(pending) == 0 {
			up.writeDirect.Store(true)
			up.mu.Unlock()
			return
		}
		up.mu.Unlock()
		_ = up.conn.SetWriteDeadline(time.Now().Add(up.proxy.config.UpstreamTimeout))
		if _, err := up.conn.Write(pending); err != nil {
			up.markBroken()

			// Closing makes the writer's read fail, so that it handles the requests that have slots.
			_ = up.conn.Close()
			if up.noAcks.hasUnconfirmed() {
				// This is the only way to report that requests with acks=0 are lost.
				up.owner.close()
			}
			return
		}

		_ = up.conn.SetWriteDeadline(time.Time{})
		up.noteSent(time.Now())
	}
}

// send writes a small frame, or buffers it until the connection is up.
func (up *upstreamConn) send(frame []byte, done <-chan struct{}) error {
	for !up.writeDirect.Load() {
		// The flag is checked again under the lock, because flush would never send a frame buffered after it is set.
		up.mu.Lock()
		if !up.writeDirect.Load() && len(up.pending)+len(frame) <= maxPendingBytes {
			up.pending = append(up.pending, frame...)
			up.mu.Unlock()
			return nil
		}
		up.mu.Unlock()
		if !up.awaitWritable(done) {
			// The writer handles the failure when it reaches the request's slot.
			return nil
		}
	}

	up.lastUsed = time.Now()
	_ = up.conn.SetWriteDeadline(up.lastUsed.Add(up.proxy.config.UpstreamTimeout))
	_, err := up.conn.Write(frame)
	up.noteSent(up.lastUsed)
	return err
}

// setReadTimeout makes reads fail after timeout.
func (up *upstreamConn) setReadTimeout(timeout time.Duration) {
	// This fails only on a closed connection, and then so does the read.
	_ = up.conn.SetReadDeadline(time.Now().Add(timeout))
}

// awaitWritable waits until the reader may write directly. It returns false if the connection failed or done is closed.
func (up *upstreamConn) awaitWritable(done <-chan struct{}) bool {
	select {
	case <-up.flushed:
		return up.writeDirect.Load()
	case <-done:
		return false
	}
}

// checkDead reports whether the connection is unusable for new requests. Nothing reads an idle connection, so it first
// looks whether the broker has closed it (connections.max.idle.ms), and if so marks it as broken.
func (up *upstreamConn) checkDead() bool {
	if !up.dialSucceeded.Load() {
		return up.failed()
	}
	if !up.broken.Load() && up.isIdle() && up.closedByUpstream() {
		up.markBroken()
	}
	return up.broken.Load()
}

// isIdle reports whether the connection is up and has had nothing to do for a while. Only the reader may call it.
func (up *upstreamConn) isIdle() bool {
	return up.writeDirect.Load() && up.outstanding.Load() == 0 && time.Since(up.lastUsed) > idleCheckAfter
}

// markBroken records that the connection cannot carry any more requests.
func (up *upstreamConn) markBroken() { up.broken.Store(true) }

// noteSent records progress in sending, which restarts the timeout for responses.
func (up *upstreamConn) noteSent(at time.Time) { up.lastSend.Store(at.UnixNano()) }

func (up *upstreamConn) lastSentAt() time.Time { return time.Unix(0, up.lastSend.Load()) }

// hasUnsettledProduce reports whether the client may not know the result of a Produce on this connection yet. Only the
// reader may call it.
func (up *upstreamConn) hasUnsettledProduce() bool {
	if up.noAckMayFail() {
		return true
	}
	return up.carriedProduce && up.outstanding.Load() > 0
}

// closedByUpstream reports whether the broker has closed a connection on which no slot is waiting. Unread bytes count
// as a close, unless they may be a response to a Produce with acks=0.
func (up *upstreamConn) closedByUpstream() bool {
	if up.noAcks.hasUnconfirmed() {
		return hungUp(up.conn)
	}
	return idleConnBroken(up.conn)
}

// needsNewLogin reports whether the connection must be replaced because its SASL session is about to expire. The broker
// would close it on the first request after that.
func (up *upstreamConn) needsNewLogin() bool {
	if !up.dialSucceeded.Load() || up.login.expiry.IsZero() {
		return false
	}

	// Replacing a busy connection makes the client wait, so that is put off until expiry is imminent.
	left := time.Until(up.login.expiry)
	isConvenient := left < up.login.renewBefore && up.outstanding.Load() == 0
	isUrgent := left < up.login.renewBefore/4
	return isConvenient || isUrgent
}

// failed reports whether the dial failed or the connection has broken.
func (up *upstreamConn) failed() bool {
	if up.dialSucceeded.Load() {
		return up.broken.Load()
	}

	// The dial may have succeeded since the first check.
	return up.dialDone() && !up.dialSucceeded.Load()
}

// dialDone reports whether the dial has finished, successfully or not.
func (up *upstreamConn) dialDone() bool {
	select {
	case <-up.ready:
		return true
	default:
		return false
	}
}

// address returns the broker's address, or the first candidate while the dial is in progress.
func (up *upstreamConn) address() string {
	if up.dialDone() && up.addr != "" {
		return up.addr
	}
	if len(up.addrs) > 0 {
		return up.addrs[0]
	}
	return ""
}

// requestStarted records that the request of s is about to be sent, and expects a response.
func (up *upstreamConn) requestStarted(s *slot) {
	s.noAckSentBefore = up.noAcks.sentCount()
	up.outstanding.Add(1)
}

// requestDone records that a request is no longer outstanding. A retired connection closes after its last one.
func (up *upstreamConn) requestDone() {
	remaining := up.outstanding.Add(-1)
	if remaining == 0 && up.retired.Load() {
		up.closeWhenDelivered()
	}
}

// retire closes the connection once no requests are outstanding.
func (up *upstreamConn) retire() {
	up.retired.Store(true)
	if up.outstanding.Load() == 0 {
		up.closeWhenDelivered()
	}
}

// closeWhenDelivered closes the connection, after a delay if requests with acks=0 may be in transit (see
// deliverUnconfirmed).
func (up *upstreamConn) closeWhenDelivered() {
	if up.noAckMayFail() && !up.failed() {
		time.AfterFunc(up.proxy.config.UpstreamTimeout, up.close)
		return
	}
	up.close()
}

// isClosed reports whether close has been called.
func (up *upstreamConn) isClosed() bool {
	up.mu.Lock()
	defer up.mu.Unlock()
	return up.closed
}

// readWhileIdle blocks the writer until a response header arrives, the read fails or times out, or it is interrupted.
func (up *upstreamConn) readWhileIdle(q *inflight, timeout time.Duration) (err error) {
	up.setReadTimeout(timeout)
	q.watchedUpstream.Store(up)

	// Work that arrived before the store has interrupted nothing.
	if !q.hasWork() {
		err = up.in.fill(responseHeaderBytes)
	}

	// The lock waits for an interrupt in progress, whose deadline would otherwise hit a later read.
	up.mu.Lock()
	q.watchedUpstream.Store(nil)
	up.interrupted = false
	up.mu.Unlock()
	return err
}

// interrupt wakes the writer if it is blocked in readWhileIdle on this connection.
func (up *upstreamConn) interrupt(q *inflight) {
	up.mu.Lock()
	defer up.mu.Unlock()
	if q.watchedUpstream.Load() == up && !up.interrupted {
		up.interrupted = true
		_ = up.conn.SetReadDeadline(time.Unix(1, 0))
	}
}

// close may be called from any goroutine, more than once.
func (up *upstreamConn) close() {
	up.mu.Lock()
	defer up.mu.Unlock()
	if up.closed {
		return
	}
	up.closed = true
	if up.conn != nil {
		_ = up.conn.Close()
		up.in.socket.release()
		up.proxy.metrics.Add(tracing.UpstreamConnections, -1)
	}
}

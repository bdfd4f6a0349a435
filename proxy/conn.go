package proxy

import (
	"context"
	"fmt"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// conn is a client connection.
type conn struct {
	proxy            *Proxy
	listener         *listener
	client           net.Conn
	ctx              context.Context
	cancel           context.CancelFunc
	session          session
	inflight         inflight
	exitedGoroutines atomic.Int32 // how many of the two goroutines have exited

	mu             sync.Mutex      // guards upstreams, closed and closedByClient
	upstreams      []*upstreamConn // closed along with the connection
	closed         bool
	closedByClient bool // the client closed its end first

	// Owned by the reader goroutine.
	in                frameReader
	primary, fallback *upstreamConn
	registration      registration
	saslPassthrough   bool            // the client logged in itself, so only primary is authenticated as it
	servedLocally     bool            // has sent a group request, or read the offsets topic
	checkedGroups     map[string]bool // nologin.go
	acls              *clientACLs     // nil unless Config.CheckACLs is set; the pointer never changes

	noAckConn atomic.Pointer[upstreamConn] // carried the latest Produce with acks=0
	shareConn atomic.Pointer[upstreamConn] // carries a share session (KIP-932); if it closes, so must the client
	loginConn atomic.Pointer[upstreamConn] // carries the client's own login; if it closes, so must the client

	gotCachedList atomic.Bool // was served the topic list from the cache

	sawConsumerProtocol atomic.Bool // the consumer protocol was advertised to it
	librdkafka          atomic.Bool // identified itself as librdkafka in ApiVersions

	unusedBy atomic.Pointer[clientKey] // set while librdkafka has sent only ApiVersions and a login

	// Owned by the writer goroutine.
	readsOffsetsTopic bool // has fetched from the local offsets topic
	out               []byte
	timer             *time.Timer
}

// protocolError is a protocol violation that closes the connection. Its text is logged.
type protocolError struct {
	kind tracing.ProtocolError
	text string
}

func (e *protocolError) Error() string { return e.text }

func protocolErrorf(kind tracing.ProtocolError, format string, args ...any) error {
	return &protocolError{kind, fmt.Sprintf(format, args...)}
}

func newConn(p *Proxy, l *listener, client net.Conn) *conn {
	c := &conn{proxy: p, listener: l, client: client}
	c.ctx, c.cancel = context.WithCancel(p.ctx)
	c.in.conn = client
	if p.config.CheckACLs {
		c.acls, c.saslPassthrough = new(clientACLs), true // no upstream connection gets the sidecar's login
	}
	c.inflight.init(p.config.MaxInflight)
	host := client.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if p.config.Host != "" && net.ParseIP(host).IsLoopback() {
		host = p.config.Host // otherwise members behind different sidecars would all show 127.0.0.1
	}
	c.session.init(p, l.node, "/"+host, c.inflight.notifyWriter, func() bool { return hungUp(client) })
	return c
}

// close closes the connection, which stops both of its goroutines. It may be called from any goroutine.
func (c *conn) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.closed, c.closedByClient = true, hungUp(c.client)
	c.cancel()
	_ = c.client.Close()
	for _, l := range c.upstreams {
		l.close()
	}
}

// pause sleeps for d or until the connection closes.
func (c *conn) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-c.ctx.Done():
	}
}

// onExit is deferred by both goroutines; the second to exit cleans up. A panic closes only this connection.
func (c *conn) onExit(goroutine string) {
	if recovered := recover(); recovered != nil {
		c.proxy.logger.Error("client connection closed after a panic", "in", goroutine, "client", c.client.RemoteAddr(),
			"panic", recovered, "stack", string(debug.Stack()))
		c.close()
	}
	if c.exitedGoroutines.Add(1) == 2 {
		c.session.end()
		c.proxy.metrics.Add(tracing.RequestsInFlight, -int64(c.inflight.len()))
		c.inflight.abandon()
		c.proxy.removeConn(c)
	}
	c.proxy.running.Done()
}

// primaryUpstream returns the connection to the listener's broker, and dials it if necessary. It returns an error
// instead of redialing if the client must be disconnected: it has logged in on the old connection, a Produce may have
// failed on it, or it is still open although the broker's address has changed.
func (c *conn) primaryUpstream() (*upstreamConn, error) {
	switch l := c.primary; {
	case l == nil:
	case l.expired() && !l.failed():
		c.awaitResponses(l) // on a second connection the next request could overtake them
	case !l.dead():
		addr := c.listener.upstream.Load()
		isKnown := addr != nil && *addr != ""
		if isKnown && l.dialSucceeded.Load() && l.addr != *addr {
			return nil, errUpstreamClosed // another broker may have the old address
		}
		return l, nil
	case c.saslPassthrough || l.noAckMayFail() || l.carriedProduce && l.outstanding.Load() > 0:
		if !l.dialSucceeded.Load() {
			return nil, errUpstreamUnreachable
		}
		return nil, errUpstreamClosed
	}
	return c.redialPrimary()
}

// redialPrimary replaces the connection to the listener's broker. It fails if the old one carried a share session: the
// broker reassigns that session's records, and the client must notice.
func (c *conn) redialPrimary() (*upstreamConn, error) {
	if c.primary != nil && c.primary == c.shareConn.Load() {
		return nil, errUpstreamClosed
	}
	c.primary = c.replaceUpstream(c.primary, c.primaryAddrs(), true)
	return c.primary, nil
}

// awaitResponses waits until no responses are outstanding on l.
func (c *conn) awaitResponses(l *upstreamConn) {
	for l.outstanding.Load() > 0 && !l.failed() && c.ctx.Err() == nil {
		c.pause(time.Millisecond)
	}
}

// primaryAddrs returns the address of the listener's broker. Without one, it returns the bootstrap addresses, from
// which the client learns the brokers.
func (c *conn) primaryAddrs() []string {
	if addr := c.proxy.table.addrOf(c.listener.node); addr != "" {
		return []string{addr}
	}
	return c.proxy.table.bootstrapAddrs()
}

// anyUpstream returns a connection for a request that any broker can serve: the primary while its broker seems healthy,
// otherwise a fallback.
func (c *conn) anyUpstream() (*upstreamConn, error) {
	primaryAddr := c.proxy.table.addrOf(c.listener.node)
	healthy := !c.proxy.health.suspected(primaryAddr) && (primaryAddr != "" || !c.isSuspect(c.primary))
	if c.saslPassthrough || healthy {
		return c.primaryUpstream()
	}
	if c.listener.node == anyNode {
		return c.redialPrimary()
	}
	if c.fallback == nil || c.fallback.dead() || c.fallback.expired() || c.isSuspect(c.fallback) {
		others := c.proxy.table.fallbackAddrs(primaryAddr, int(c.session.client.Session[0]))
		if len(others) == 0 {
			return c.primaryUpstream()
		}
		c.fallback = c.replaceUpstream(c.fallback, others, false)
	}
	return c.fallback, nil
}

// isSuspect reports whether l has failed or its broker is suspected to be down.
func (c *conn) isSuspect(l *upstreamConn) bool {
	return l != nil && (l.failed() || l.dialSucceeded.Load() && c.proxy.health.suspected(l.addr))
}

// replaceUpstream dials a new upstream connection and retires old, whose outstanding responses are still read. primary
// means that addrs belong to the listener's broker.
func (c *conn) replaceUpstream(old *upstreamConn, addrs []string, primary bool) *upstreamConn {
	if old != nil {
		old.retire()
	}
	l := c.newUpstreamConn(addrs, primary)
	c.mu.Lock()
	c.upstreams = slices.DeleteFunc(c.upstreams, (*upstreamConn).isClosed)
	c.upstreams = append(c.upstreams, l)
	closed := c.closed
	c.mu.Unlock()
	if closed {
		l.close()
	}
	return l
}

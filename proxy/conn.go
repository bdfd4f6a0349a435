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

// conn is a client connection. Its reader and writer goroutines share the fields that neither owns: those are constant,
// atomic, or safe for concurrent use.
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
	checkedGroups     map[string]bool // groups that a lookup has found safe to serve (nologin.go)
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
		// The brokers must see the client's identity, so no upstream connection gets the sidecar's login.
		c.acls, c.saslPassthrough = new(clientACLs), true
	}
	c.inflight.init(p.config.MaxInflight)
	host := remoteHost(client)
	if p.config.Host != "" && net.ParseIP(host).IsLoopback() {
		// Otherwise members behind different sidecars would all show 127.0.0.1.
		host = p.config.Host
	}
	c.session.init(p, l.node, "/"+host, c.inflight.notifyWriter, func() bool { return hungUp(client) })
	return c
}

// remoteHost returns the address of a connection's other end, without the port.
func remoteHost(conn net.Conn) string {
	addr := conn.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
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
	for _, up := range c.upstreams {
		up.close()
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
	exited := c.exitedGoroutines.Add(1)
	if exited == 2 {
		c.session.end()
		c.proxy.metrics.Add(tracing.RequestsInFlight, -int64(c.inflight.len()))
		c.inflight.abandon()
		c.proxy.removeConn(c)
	}
	c.proxy.running.Done()
}

// primaryUpstream returns the connection to the listener's broker, and dials it if necessary. It returns an error if
// the client must be disconnected instead.
func (c *conn) primaryUpstream() (*upstreamConn, error) {
	up := c.primary
	if up == nil {
		return c.redialPrimary()
	}

	if up.needsNewLogin() && !up.failed() {
		// On a second connection, the next request could overtake those that are outstanding.
		c.awaitResponses(up)
		return c.redialPrimary()
	}

	isDead := up.checkDead()
	if !isDead {
		// Another broker may have the old address by now.
		if up.dialSucceeded.Load() && c.listener.hasMovedFrom(up.addr) {
			return nil, errUpstreamClosed
		}
		return up, nil
	}

	// The proxy cannot repeat a client's login, and a new connection would hide that a Produce has failed.
	if c.saslPassthrough || up.hasUnsettledProduce() {
		if !up.dialSucceeded.Load() {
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
	c.primary = c.replaceUpstream(c.primary, c.primaryAddrs(), rolePrimary)
	return c.primary, nil
}

// awaitResponses waits until no responses are outstanding on up.
func (c *conn) awaitResponses(up *upstreamConn) {
	for up.outstanding.Load() > 0 && !up.failed() && c.ctx.Err() == nil {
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
	// A client's own login is valid only on the primary connection.
	primaryAddr := c.proxy.table.addrOf(c.listener.node)
	if c.saslPassthrough || !c.isPrimarySuspect(primaryAddr) {
		return c.primaryUpstream()
	}

	// The bootstrap listener has no broker of its own, so its primary connection can simply go to another.
	if c.listener.node == anyNode {
		return c.redialPrimary()
	}

	if c.fallback == nil || c.fallback.checkDead() || c.fallback.needsNewLogin() || c.isSuspect(c.fallback) {
		others := c.fallbackAddrs(primaryAddr)
		if len(others) == 0 {
			return c.primaryUpstream()
		}
		c.fallback = c.replaceUpstream(c.fallback, others, roleFallback)
	}
	return c.fallback, nil
}

// fallbackAddrs returns the brokers to try instead of avoid. Their order depends on the random session id, which
// spreads the clients over them.
func (c *conn) fallbackAddrs(avoid string) []string {
	return c.proxy.table.fallbackAddrs(avoid, int(c.session.client.Session[0]))
}

// isPrimarySuspect reports whether the listener's broker, at addr, seems to be down. If the listener has no address, it
// judges the broker that the primary connection has reached.
func (c *conn) isPrimarySuspect(addr string) bool {
	if addr == "" {
		return c.primary != nil && c.isSuspect(c.primary)
	}
	return c.proxy.health.suspected(addr)
}

// isSuspect reports whether up has failed or its broker is suspected to be down.
func (c *conn) isSuspect(up *upstreamConn) bool {
	if up.failed() {
		return true
	}
	return up.dialSucceeded.Load() && c.proxy.health.suspected(up.addr)
}

// replaceUpstream dials a new upstream connection and retires old, if any, whose outstanding responses are still read.
func (c *conn) replaceUpstream(old *upstreamConn, addrs []string, role upstreamRole) *upstreamConn {
	if old != nil {
		old.retire()
	}
	up := c.newUpstreamConn(addrs, role)

	c.mu.Lock()
	c.upstreams = slices.DeleteFunc(c.upstreams, (*upstreamConn).isClosed)
	c.upstreams = append(c.upstreams, up)
	closed := c.closed
	c.mu.Unlock()

	// If close has already run, it has missed this connection.
	if closed {
		up.close()
	}
	return up
}

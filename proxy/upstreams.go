package proxy

import (
	"slices"
	"time"
)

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

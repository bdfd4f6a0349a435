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
	proxy    *Proxy
	listener *listener
	client   net.Conn
	ctx      context.Context
	cancel   context.CancelFunc
	session  session
	inflight inflight
	ends     atomic.Int32 // how many goroutines have ended

	mu     sync.Mutex // guards legs
	legs   []*leg     // to be closed with the connection
	closed bool
	left   bool // the client had closed it first

	// The reader's.
	in         frameReader
	own, other *leg
	attendance attendance
	passed     bool // SASL went to our own broker: only that leg speaks for the client

	silent atomic.Pointer[leg] // the newest on which a request without a reply was sent
	shares atomic.Pointer[leg] // that of a share session (KIP-932), which ends with it, as the client's connection must

	misinformed atomic.Bool // it got a list of all topics from memory

	sawConsumers atomic.Bool // it was shown the consumer protocol
	librdkafka   atomic.Bool // its ApiVersions request named that library

	// The writer's.
	readsTopic bool // it has fetched from our own topic
	out        []byte
	timer      *time.Timer
	last       *leg // the newest slot's, if it had one
	streak     int  // slots in a row that had it
}

// mistake is a client's error that ends its connection, with the text for the log.
type mistake struct {
	kind tracing.Mistake
	text string
}

func (m *mistake) Error() string { return m.text }

func blame(kind tracing.Mistake, format string, args ...any) error {
	return &mistake{kind, fmt.Sprintf(format, args...)}
}

func newConn(p *Proxy, l *listener, client net.Conn) *conn {
	c := &conn{proxy: p, listener: l, client: client}
	c.ctx, c.cancel = context.WithCancel(p.ctx)
	c.in.conn = client
	c.inflight.init(p.config.MaxInflight)
	host := client.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if p.config.Host != "" && net.ParseIP(host).IsLoopback() {
		host = p.config.Host // the members of a group behind many sidecars would all be at 127.0.0.1
	}
	c.session.init(p, l.node, "/"+host, c.inflight.signal, func() bool { return hungUp(client) })
	return c
}

// close ends the connection from any goroutine: both of its own then end.
func (c *conn) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.closed, c.left = true, hungUp(c.client)
	c.cancel()
	_ = c.client.Close()
	for _, l := range c.legs {
		l.close()
	}
}

// pause waits, but not beyond the connection's end.
func (c *conn) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-c.ctx.Done():
	}
}

// ended is deferred by both goroutines. A panic closes only this connection.
func (c *conn) ended(who string) {
	if broken := recover(); broken != nil {
		c.proxy.logger.Error("client connection closed after a panic", "in", who, "client", c.client.RemoteAddr(), "panic", broken, "stack", string(debug.Stack()))
		c.close()
	}
	if c.ends.Add(1) == 2 {
		c.session.end()
		c.proxy.metrics.Add(tracing.RequestsInFlight, -int64(c.inflight.len()))
		c.inflight.abandon()
		c.proxy.gone(c)
	}
	c.proxy.running.Done()
}

// ownLeg returns the leg to the listener's broker, and dials it if needed. A leg opened by the client's own SASL cannot be
// reopened without it; nor may a leg end unnoticed by the client if a request without a reply may have failed on it.
func (c *conn) ownLeg() (*leg, error) {
	switch l := c.own; {
	case l == nil:
	case l.expired() && !l.failed():
		c.awaitReplies(l) // on two legs at once the next request might overtake them
	case !l.dead():
		return l, nil
	case c.passed || l.unsure():
		if !l.up.Load() {
			return nil, errUnsent
		}
		return nil, errLegEnded
	}
	return c.renewOwn()
}

// renewOwn dials the listener's broker again. A client whose share session has ended with the old leg must notice: its
// records go to others.
func (c *conn) renewOwn() (*leg, error) {
	if c.own != nil && c.own == c.shares.Load() {
		return nil, errLegEnded
	}
	c.own = c.replace(c.own, c.ownAddrs(), true)
	return c.own, nil
}

// awaitReplies waits until no replies are due on a leg.
func (c *conn) awaitReplies(l *leg) {
	for l.outstanding.Load() > 0 && !l.failed() && c.ctx.Err() == nil {
		c.pause(time.Millisecond)
	}
}

func (c *conn) ownAddrs() []string {
	if c.listener.node == anyNode {
		return c.proxy.table.anyAddrs()
	}
	if addr := c.proxy.table.addrOf(c.listener.node); addr != "" {
		return []string{addr}
	}
	return nil
}

// anyLeg returns the leg for what any broker can answer: our own while it seems well, else one to another.
func (c *conn) anyLeg() (*leg, error) {
	own := c.proxy.table.addrOf(c.listener.node)
	if c.passed || !c.suspectLeg(c.own) && !c.proxy.health.suspected(own) {
		return c.ownLeg()
	}
	if c.listener.node == anyNode {
		return c.renewOwn()
	}
	if c.other == nil || c.other.dead() || c.other.expired() || c.suspectLeg(c.other) {
		others := c.proxy.table.others(own, int(c.session.client.Session[0]))
		if len(others) == 0 {
			return c.ownLeg()
		}
		c.other = c.replace(c.other, others, false)
	}
	return c.other, nil
}

// suspectLeg says whether a leg leads to a broker suspected to be down.
func (c *conn) suspectLeg(l *leg) bool {
	return l != nil && (l.failed() || l.up.Load() && c.proxy.health.suspected(l.addr))
}

// replace dials a new leg, to the listener's own broker or to another. Replies due on the old one are still read.
func (c *conn) replace(old *leg, addrs []string, own bool) *leg {
	if old != nil {
		old.retire()
	}
	l := c.newLeg(addrs, own)
	c.mu.Lock()
	c.legs = slices.DeleteFunc(c.legs, (*leg).finished)
	c.legs = append(c.legs, l)
	closed := c.closed
	c.mu.Unlock()
	if closed {
		l.close()
	}
	return l
}

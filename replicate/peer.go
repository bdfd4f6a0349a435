package replicate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Limits of the peer port.
const (
	helloTimeout         = 5 * time.Second // for connecting, TLS, token and hello together
	probeTimeout         = time.Second     // for the same, to learn whether a peer is there
	maxPeerConnections   = 4096            // incoming ones; more are closed
	maxPendingHandshakes = 256             // of them before the end of the hello; more wait to be accepted
	handshakeEvictAfter  = time.Second / 2 // while they wait, a connection whose hello took longer is closed
	unackedTimeout       = 30 * time.Second
)

// keepAlive detects peers that have silently gone while nothing is sent to them.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 4}

// peerConfig of a peerPort.
type peerConfig struct {
	bind string // host:port
	// listen and dial are net's own when nil.
	listen   func(network, addr string) (net.Listener, error)
	dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	identity func() peerIdentity                         // asked for each connection
	resolve  func(node string) (addr string, known bool) // a node's peer address
	security Security                                    //
	accept   map[peerKind]func(net.Conn, peerIdentity)   // takes over incoming connections; see handle
	logger   *slog.Logger                                //
	metrics  *tracing.Metrics                            //
}

// peerPort is where sidecars meet: one listener, and the way to the others'. Every connection begins with a hello, so that
// nothing is ever exchanged with a stranger, another cluster, or the wrong node.
type peerPort struct {
	config         peerConfig
	warnings       tracing.Warnings
	auth           authenticator
	listener       net.Listener
	handshakeSlots chan struct{} // a slot for each connection not yet welcomed, and for the next one
	ctx            context.Context
	cancel         context.CancelFunc
	running        sync.WaitGroup // accept and the greetings

	mu          sync.Mutex
	handlers    map[peerKind]func(net.Conn, peerIdentity)
	live        map[*incomingConn]struct{}
	handshaking []*incomingConn // those holding a slot, oldest first
	closed      bool
}

var (
	errUnknownNode   = errors.New("the node's address is unknown")
	errOtherUpstream = errors.New("it serves another Kafka cluster than this one, and has that cluster's offsets")
	errOtherNode     = errors.New("another node is there now")
	errPortClosed    = errors.New("the peer port is closed")
	errUnsecured     = errors.New("it is not on this machine, and nothing secures the peer port: give all sidecars --peer-cert, --peer-key and --peer-ca, or the same --join-token, or else --insecure-peers")
)

// openPeerPort binds the port and takes connections.
func openPeerPort(c peerConfig) (*peerPort, error) {
	p := &peerPort{config: c, handshakeSlots: make(chan struct{}, maxPendingHandshakes), handlers: map[peerKind]func(net.Conn, peerIdentity){}, live: map[*incomingConn]struct{}{}}
	if p.config.logger == nil {
		p.config.logger = slog.New(slog.DiscardHandler)
	}
	p.warnings.Logger = p.config.logger
	own := c.identity()
	if _, err := (hello{from: own}).encode(); err != nil { // check once that the identity fits
		return nil, err
	}
	var err error
	if p.auth, err = newAuthenticator(c.security, own.cluster, p.warn); err != nil {
		return nil, err
	}
	if p.config.listen == nil {
		lc := net.ListenConfig{KeepAliveConfig: keepAlive}
		lc.SetMultipathTCP(false)
		p.config.listen = func(network, addr string) (net.Listener, error) {
			return lc.Listen(context.Background(), network, addr)
		}
	}
	if p.config.dial == nil {
		p.config.dial = (&net.Dialer{KeepAliveConfig: keepAlive}).DialContext
	}
	if p.listener, err = p.config.listen("tcp", c.bind); err != nil {
		return nil, err
	}
	for kind, handler := range c.accept {
		p.handle(kind, handler)
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.running.Go(p.accept)
	return p, nil
}

// handle sets what takes over incoming connections of a kind. A handler runs on its own goroutine, and owns the connection:
// it must close it, which the port also does when it is closed itself.
func (p *peerPort) handle(kind peerKind, handler func(conn net.Conn, from peerIdentity)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.handlers[kind] = handler
}

// addr is the bound one.
func (p *peerPort) addr() net.Addr { return p.listener.Addr() }

// close ends the listener, every incoming connection and every dial in progress. Dialled connections belong to their
// callers.
func (p *peerPort) close() error {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return nil
	}
	p.closed = true
	p.mu.Unlock()
	p.cancel()
	err := p.listener.Close()
	p.running.Wait()
	p.mu.Lock()
	live := slices.Collect(maps.Keys(p.live))
	p.mu.Unlock()
	for _, conn := range live {
		_ = conn.raw.Close() // first: TLS would wait to say goodbye
		_ = conn.Close()
	}
	return err
}

// accept takes connections until the listener is closed.
func (p *peerPort) accept() {
	for p.acquireSlot() {
		conn, err := p.listener.Accept()
		if err != nil {
			<-p.handshakeSlots
			if p.ctx.Err() != nil {
				return
			}
			// Usually too many open files; the port must work again when that is over.
			p.warn("accept", fmt.Sprintf("the peer port takes no connections: %v", err))
			select {
			case <-time.After(50 * time.Millisecond):
			case <-p.ctx.Done():
				return
			}
			continue
		}
		incoming, err := p.track(conn)
		if err != nil {
			_ = conn.Close()
			p.reportRejected(conn, err)
			<-p.handshakeSlots
			continue
		}
		p.running.Add(1)
		go p.serveConn(incoming)
	}
}

// acquireSlot waits until one more connection may be greeted; false: the port is closed. Silent strangers do not keep others out
// for long: a peer says hello within milliseconds.
func (p *peerPort) acquireSlot() bool {
	for p.ctx.Err() == nil {
		select {
		case p.handshakeSlots <- struct{}{}:
			return true
		default:
		}
		p.mu.Lock()
		if len(p.handshaking) == 0 { // all of them just now
			p.mu.Unlock()
			continue
		}
		oldest := p.handshaking[0]
		p.mu.Unlock()
		timer := time.NewTimer(handshakeEvictAfter - time.Since(oldest.since))
		select {
		case p.handshakeSlots <- struct{}{}:
			timer.Stop()
			return true
		case <-timer.C:
			if p.releaseSlot(oldest) {
				_ = oldest.raw.Close()
			}
		case <-p.ctx.Done():
			timer.Stop()
		}
	}
	return false
}

// releaseSlot frees the slot of a connection; false: it was already free.
func (p *peerPort) releaseSlot(conn *incomingConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.handshaking, conn)
	if i < 0 {
		return false
	}
	p.handshaking = slices.Delete(p.handshaking, i, i+1)
	<-p.handshakeSlots // at once: it is in there
	return true
}

// track counts a connection among the live ones until it is closed, and among the unheard.
func (p *peerPort) track(conn net.Conn) (*incomingConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, errPortClosed
	}
	if len(p.live) >= maxPeerConnections {
		return nil, failHandshakef(tracing.StrangerConnections, "there are already %d peer connections: is something opening them over and over?", maxPeerConnections)
	}
	tracked := &incomingConn{Conn: conn, port: p, raw: conn, since: time.Now(), closed: make(chan struct{})}
	p.live[tracked] = struct{}{}
	p.handshaking = append(p.handshaking, tracked)
	p.config.metrics.Add(tracing.PeerConnections, 1)
	return tracked, nil
}

// incomingConn is an accepted connection.
type incomingConn struct {
	net.Conn // wrapped in TLS, once that is done
	port     *peerPort
	raw      net.Conn
	since    time.Time
	closing  sync.Once
	closed   chan struct{} // closed with it
	err      error
}

// Close closes it, and forgets it.
func (c *incomingConn) Close() error {
	c.closing.Do(func() {
		close(c.closed)
		c.port.mu.Lock()
		delete(c.port.live, c)
		c.port.mu.Unlock()
		c.port.config.metrics.Add(tracing.PeerConnections, -1)
		c.err = c.Conn.Close()
	})
	return c.err
}

// serveConn reads the hello of a connection and hands it over.
func (p *peerPort) serveConn(conn *incomingConn) {
	from, handler, err := p.serverHandshake(conn)
	if !p.releaseSlot(conn) {
		err = failHandshakef(tracing.StrangerSilent, "it sent no complete hello within %v while others waited: is something opening connections over and over?", handshakeEvictAfter)
	}
	if err != nil || handler == nil {
		_ = conn.Close()
	}
	if err != nil {
		p.reportRejected(conn.raw, err)
	}
	p.running.Done()
	if err == nil && handler != nil {
		handler(conn, from)
	}
}

// serverHandshake does all that precedes the connection's purpose. The handler is nil for a probe.
func (p *peerPort) serverHandshake(conn *incomingConn) (from peerIdentity, handler func(net.Conn, peerIdentity), err error) {
	if p.config.security.loopbackOnly() && !isLoopback(conn.RemoteAddr()) {
		return from, nil, failHandshakef(tracing.StrangerAddress, "%v", errUnsecured)
	}
	setSocketOptions(conn.raw)
	ctx, cancel := context.WithTimeout(p.ctx, helloTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.raw.SetDeadline(expiredDeadline) })
	defer stop()
	own := p.config.identity()
	if conn.Conn, err = p.auth.serverTLS(ctx, conn.raw, own.cluster); err != nil {
		conn.Conn = conn.raw
		return from, nil, err
	}
	body, reply, err := p.auth.receiveHello(conn)
	if err != nil {
		return from, nil, err
	}
	h, err := decodeHello(body)
	if err != nil {
		return from, nil, failHandshakef(tracing.StrangerGarbage, "its hello cannot be read")
	}
	handler, refused := p.selectHandler(h, own)
	if err := respondToHello(own, refused, reply); err != nil {
		return from, nil, helloReadError(err)
	}
	if refused != nil {
		return from, nil, failHandshakef(refused.kind, "node %s of cluster %q: %s", h.from.node, h.from.cluster, refused.message)
	}
	if !stop() {
		return from, nil, failHandshakef(tracing.StrangerSilent, "its hello came too late")
	}
	return h.from, handler, nil
}

// rejection is a refusal, seen from the side that answers.
type rejection struct {
	rejectedError
	kind tracing.Stranger
}

// selectHandler says what takes a connection, or why nothing does.
func (p *peerPort) selectHandler(h hello, own peerIdentity) (func(net.Conn, peerIdentity), *rejection) {
	code, message := h.check(own)
	switch code {
	case codeAccepted:
	case codeOtherCluster:
		return nil, &rejection{rejectedError{code, message}, tracing.StrangerCluster}
	case codeOtherClusterID:
		return nil, &rejection{rejectedError{code, message}, tracing.StrangerClusterID}
	case codeVersion:
		return nil, &rejection{rejectedError{code, message}, tracing.StrangerVersion}
	default:
		return nil, &rejection{rejectedError{code, message}, tracing.StrangerNode}
	}
	if h.kind == peerProbe {
		return nil, nil
	}
	p.mu.Lock()
	handler := p.handlers[h.kind]
	p.mu.Unlock()
	if handler == nil {
		return nil, &rejection{rejectedError{codeNoHandler, fmt.Sprintf("nothing here takes connections for %v", h.kind)}, tracing.StrangerKind}
	}
	return handler, nil
}

// respondToHello answers a hello. If it lacks the cluster's name, the peer learns nothing else.
func respondToHello(own peerIdentity, refused *rejection, reply func([]byte) error) error {
	a := helloResponse{version: helloVersion}
	if refused != nil {
		a.code, a.message = refused.code, refused.message
	}
	if a.code != codeOtherCluster {
		a.clusterID = own.clusterID
		a.node, _ = uuid.Parse(own.node)
	}
	encoded, err := a.encode()
	if err != nil {
		return err
	}
	return reply(encoded)
}

// reportRejected counts and logs why a connection was closed.
func (p *peerPort) reportRejected(conn net.Conn, err error) {
	var why *handshakeFailure
	if !errors.As(err, &why) || p.ctx.Err() != nil {
		return
	}
	p.config.metrics.Stranger(why.kind)
	host := conn.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	p.warn(fmt.Sprint(why.kind, " ", host), fmt.Sprintf("closed a connection from %v to the peer port: %s", conn.RemoteAddr(), why.message))
}

// warn logs a warning, unless one with that key was logged just now.
func (p *peerPort) warn(key, text string) { p.warnings.WarnOf(key, 1, text) }

// dial connects to a node, for kind, and returns who answered: that node, with its cluster id.
func (p *peerPort) dial(ctx context.Context, node string, kind peerKind) (net.Conn, peerIdentity, error) {
	p.config.metrics.Add(tracing.PeerDials, 1)
	conn, who, err := p.resolveAndConnect(ctx, node, kind)
	if err != nil {
		p.config.metrics.Add(tracing.PeerDialsFailed, 1)
		return nil, peerIdentity{}, fmt.Errorf("dialling node %s for %v: %w", node, kind, err)
	}
	return conn, who, nil
}

func (p *peerPort) resolveAndConnect(ctx context.Context, node string, kind peerKind) (net.Conn, peerIdentity, error) {
	to, err := uuid.Parse(node)
	if err != nil {
		return nil, peerIdentity{}, fmt.Errorf("a node id is a UUID: %w", err)
	}
	addr, known := p.config.resolve(node)
	if !known {
		return nil, peerIdentity{}, errUnknownNode
	}
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	conn, who, err := p.connect(ctx, addr, to, kind)
	if err != nil {
		return nil, peerIdentity{}, fmt.Errorf("%s: %w", addr, err)
	}
	return conn, who, nil
}

func (p *peerPort) connect(ctx context.Context, addr string, to uuid.UUID, kind peerKind) (net.Conn, peerIdentity, error) {
	if ip := hostIP(addr); ip != nil && !ip.IsLoopback() && p.config.security.loopbackOnly() {
		p.reportDialError(addr, errUnsecured) // a name is checked once it is connected
		return nil, peerIdentity{}, errUnsecured
	}
	raw, err := p.config.dial(ctx, "tcp", addr)
	if err != nil {
		return nil, peerIdentity{}, err
	}
	stop := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(expiredDeadline) })
	conn, who, err := p.clientHandshake(ctx, raw, to, kind)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = raw.Close()
		p.reportDialError(addr, err)
		return nil, peerIdentity{}, err
	}
	return conn, who, nil
}

// reportDialError reports a peer that is there but cannot be used, unless neither side is at fault.
func (p *peerPort) reportDialError(addr string, err error) {
	var refused *rejectedError
	if isDisconnectOrTimeout(err) || errors.Is(err, errOtherNode) || errors.As(err, &refused) && refused.code == codeNoHandler {
		return
	}
	p.warn("dialled "+addr, fmt.Sprintf("no connection with the sidecar at %s: %v", addr, err))
}

// clientHandshake sends a hello on a connection.
func (p *peerPort) clientHandshake(ctx context.Context, raw net.Conn, to uuid.UUID, kind peerKind) (net.Conn, peerIdentity, error) {
	if p.config.security.loopbackOnly() && !isLoopback(raw.RemoteAddr()) {
		return nil, peerIdentity{}, errUnsecured
	}
	setSocketOptions(raw)
	own := p.config.identity()
	conn, err := p.auth.clientTLS(ctx, raw, own.cluster)
	if err != nil {
		return nil, peerIdentity{}, err
	}
	encoded, err := hello{kind: kind, version: helloVersion, from: own, to: to}.encode()
	if err != nil {
		return nil, peerIdentity{}, err
	}
	body, err := p.auth.sendHello(conn, encoded)
	if err != nil {
		return nil, peerIdentity{}, err
	}
	a, err := decodeHelloResponse(body)
	if err != nil {
		return nil, peerIdentity{}, err
	}
	switch {
	case a.code == codeOtherNode, a.code == codeAccepted && a.node != to:
		return nil, peerIdentity{}, errOtherNode
	case a.code != codeAccepted:
		return nil, peerIdentity{}, &rejectedError{a.code, printable(a.message)}
	case a.version != helloVersion:
		return nil, peerIdentity{}, &rejectedError{codeVersion, fmt.Sprintf("it answers in peer protocol %d", a.version)}
	}
	return conn, peerIdentity{cluster: own.cluster, clusterID: a.clusterID, node: a.node.String()}, nil
}

// isDown dials a node's peer port and says whether it is certain that the node is not there: its host refuses or resets the
// connection, or another node is at its address. Silence proves nothing.
func (p *peerPort) isDown(node string) bool {
	ctx, cancel := context.WithTimeout(p.ctx, probeTimeout)
	defer cancel()
	for range 3 {
		conn, _, err := p.dial(ctx, node, peerProbe)
		var refused *rejectedError
		switch {
		case err == nil:
			_ = conn.Close()
			return false
		case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ECONNRESET), errors.Is(err, errOtherNode):
			return true
		case errors.As(err, &refused):
			return refused.code == codeOtherCluster
		case !errors.Is(err, io.EOF):
			return false
		}
		// Closed midway: a process that is dying refuses the next one.
	}
	return false
}

// expiredDeadline is a deadline that ends all waiting on a connection.
var expiredDeadline = time.Unix(1, 0)

// isDisconnectOrTimeout says that the other side has closed, or sent nothing in time.
func isDisconnectOrTimeout(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, os.ErrDeadlineExceeded) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, net.ErrClosed) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

func isLoopback(addr net.Addr) bool {
	ip := hostIP(addr.String())
	return ip != nil && ip.IsLoopback()
}

// hostIP returns the IP of a host:port, nil if it is a name.
func hostIP(addr string) net.IP {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil
	}
	return net.ParseIP(host)
}

// printable prevents text from others from writing its own lines into our log.
func printable(s string) string {
	if len(s) > 200 {
		s = s[:200]
	}
	quoted := fmt.Sprintf("%q", s)
	return quoted[1 : len(quoted)-1]
}

package peer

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
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Limits of the peer port.
const (
	helloTimeout         = 5 * time.Second // covers the dial, TLS, the token exchange and the hello
	maxPeerConnections   = 4096            // incoming connections beyond this are closed
	maxPendingHandshakes = 256             // further connections wait to be accepted
	handshakeEvictAfter  = time.Second / 2 // while others wait, a handshake older than this is closed
	unackedTimeout       = 30 * time.Second
)

// ProbeTimeout limits Port.IsDown.
const ProbeTimeout = time.Second

// keepAlive detects dead peers on idle connections.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 4}

// Config configures a Port.
type Config struct {
	Bind     string                                      // host:port
	Identity func() Identity                             // called for each connection
	Resolve  func(node string) (addr string, known bool) // returns a node's peer address
	Security Security
	Handlers map[Kind]Handler // more can be added with Port.Handle
	Logger   *slog.Logger
	Metrics  *tracing.Metrics

	// HasMemberAt, if set, reports whether a member of the cluster runs on host. Members cancel their dials when they
	// stop or change roles, so a connection that one closes during the handshake is not logged.
	HasMemberAt func(host string) bool
	// IsOtherNamespace, if set, reports whether a node belongs to another application with our cluster name.
	IsOtherNamespace func(node string) bool
	// OutdatedError, if set, returns an error for a node whose version is too old for raft and forwarded requests.
	OutdatedError func(node string) error

	Net hostnet.Host
}

// Handler serves an incoming connection after its handshake. It runs on its own goroutine and must close the
// connection. Closing the port also closes it.
type Handler func(conn net.Conn, from Identity)

// Port accepts and dials connections between sidecars. Every connection starts with a handshake, so no data is
// exchanged with an unauthenticated peer, another cluster or the wrong node.
type Port struct {
	config         Config
	warnings       tracing.Warnings
	auth           authenticator
	listener       net.Listener
	handshakeSlots chan struct{} // semaphore: one slot per pending handshake, plus one for the next Accept
	ctx            context.Context
	cancel         context.CancelFunc
	workers        sync.WaitGroup // the accept loop and pending handshakes

	mu          sync.Mutex
	handlers    map[Kind]Handler
	conns       map[*incomingConn]struct{}
	handshaking []*incomingConn // connections that hold a slot, oldest first
	links       map[link]int    // open connections, incoming and outgoing
	closed      bool
}

// ErrUnknownNode is returned by Dial if Config.Resolve does not know the node.
var ErrUnknownNode = errors.New("node address is unknown")

var (
	errOtherNode  = errors.New("a different node now has this address")
	errPortClosed = errors.New("peer port is closed")
	errUnsecured  = errors.New(unsecuredReason + "; " + unsecuredHint)
)

const (
	unsecuredReason = "peer is not on loopback, and peer authentication is not configured"
	unsecuredHint   = "on every sidecar, set --join-token-file, or --peer-cert, --peer-key and --peer-ca, " +
		"or --insecure-peers"
	floodHint = "check whether something is repeatedly connecting to the peer port"
)

// Open binds the port and starts accepting connections.
func Open(c Config) (*Port, error) {
	p := &Port{
		config: c, handshakeSlots: make(chan struct{}, maxPendingHandshakes),
		handlers: map[Kind]Handler{}, conns: map[*incomingConn]struct{}{}, links: map[link]int{},
	}
	if p.config.Logger == nil {
		p.config.Logger = slog.New(slog.DiscardHandler)
	}
	p.warnings.Logger = p.config.Logger
	own := c.Identity()
	if _, err := (hello{from: own}).encode(); err != nil { // check once that the identity fits
		return nil, err
	}
	var err error
	if p.auth, err = newAuthenticator(c.Security, own.Cluster, p.config.Logger); err != nil {
		return nil, err
	}
	p.config.Net = c.Net.WithKeepAlive(keepAlive)
	if p.listener, err = p.config.Net.Listen("tcp", c.Bind); err != nil {
		return nil, err
	}
	for kind, handler := range c.Handlers {
		p.Handle(kind, handler)
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.workers.Go(p.accept)
	return p, nil
}

// Handle registers the handler for incoming connections of a kind.
func (p *Port) Handle(kind Kind, handler Handler) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.handlers[kind] = handler
}

// Addr returns the bound address.
func (p *Port) Addr() net.Addr { return p.listener.Addr() }

// Identity returns this sidecar's current identity.
func (p *Port) Identity() Identity { return p.config.Identity() }

// Resolve returns the peer address of node.
func (p *Port) Resolve(node string) (addr string, known bool) { return p.config.Resolve(node) }

// Close closes the listener and all incoming connections, and cancels pending dials. Established outgoing connections
// belong to their callers.
func (p *Port) Close() error {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return nil
	}
	p.closed = true
	p.mu.Unlock()
	p.cancel()
	err := p.listener.Close()
	p.workers.Wait()
	p.mu.Lock()
	live := slices.Collect(maps.Keys(p.conns))
	p.mu.Unlock()
	for _, conn := range live {
		_ = conn.Close()
	}
	return err
}

// accept accepts connections until the listener is closed.
func (p *Port) accept() {
	for p.acquireSlot() {
		conn, err := p.listener.Accept()
		if err != nil {
			<-p.handshakeSlots
			if p.ctx.Err() != nil {
				return
			}
			// Usually too many open files. Keep retrying until that passes.
			p.warn("accept", "peer port cannot accept connections", "err", err)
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
		p.workers.Add(1)
		go p.serveConn(incoming)
	}
}

// acquireSlot waits for a handshake slot, and returns false if the port is closed. If all slots are taken it evicts the
// oldest slow handshake, so idle connections cannot lock out real peers, which need only milliseconds.
func (p *Port) acquireSlot() bool {
	for p.ctx.Err() == nil {
		select {
		case p.handshakeSlots <- struct{}{}:
			return true
		default:
		}
		p.mu.Lock()
		if len(p.handshaking) == 0 { // all slots were just freed
			p.mu.Unlock()
			continue
		}
		oldest := p.handshaking[0]
		p.mu.Unlock()
		timer := time.NewTimer(handshakeEvictAfter - time.Since(oldest.acceptedAt))
		select {
		case p.handshakeSlots <- struct{}{}:
			timer.Stop()
			return true
		case <-timer.C:
			if p.freeSlot(oldest) {
				_ = oldest.raw.Close()
			}
		case <-p.ctx.Done():
			timer.Stop()
		}
	}
	return false
}

// freeSlot frees the handshake slot of conn. It returns false if the slot was already freed.
func (p *Port) freeSlot(conn *incomingConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.handshaking, conn)
	if i < 0 {
		return false
	}
	p.handshaking = slices.Delete(p.handshaking, i, i+1)
	<-p.handshakeSlots // never blocks, because conn held a slot
	return true
}

// track registers conn as live and as handshaking.
func (p *Port) track(conn net.Conn) (*incomingConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, errPortClosed
	}
	if len(p.conns) >= maxPeerConnections {
		return nil, failHandshakef(tracing.PeerRejectedConnections, "limit of %d connections reached",
			maxPeerConnections).withHint(floodHint)
	}
	tracked := &incomingConn{Conn: conn, port: p, raw: conn, acceptedAt: time.Now(), closed: make(chan struct{})}
	p.conns[tracked] = struct{}{}
	p.handshaking = append(p.handshaking, tracked)
	p.config.Metrics.Add(tracing.PeerConnections, 1)
	return tracked, nil
}

// incomingConn is an accepted connection.
type incomingConn struct {
	net.Conn   // raw until the handshake is complete
	port       *Port
	raw        net.Conn
	acceptedAt time.Time
	closeOnce  sync.Once
	closed     chan struct{} // closed by Close
	err        error
}

// Close closes the connection and unregisters it from the port.
func (c *incomingConn) Close() error {
	c.closeOnce.Do(func() {
		close(c.closed)
		c.port.mu.Lock()
		delete(c.port.conns, c)
		c.port.mu.Unlock()
		c.port.config.Metrics.Add(tracing.PeerConnections, -1)
		c.err = c.Conn.Close()
	})
	return c.err
}

// Closed returns a channel that is closed when conn, which was passed to a Handler, is closed locally. For any other
// connection it returns nil.
func Closed(conn net.Conn) <-chan struct{} {
	if incoming, ok := conn.(*incomingConn); ok {
		return incoming.closed
	}
	return nil
}

// serveConn performs the handshake and passes conn to its handler.
func (p *Port) serveConn(conn *incomingConn) {
	from, handler, err := p.serverHandshake(conn)
	if !p.freeSlot(conn) {
		err = failHandshakef(tracing.PeerRejectedSilent, "handshake took over %v while other connections were waiting",
			handshakeEvictAfter).withHint(floodHint)
	}
	if err != nil || handler == nil {
		_ = conn.Close()
	}
	if err != nil {
		p.reportRejected(conn.raw, err)
	}
	p.workers.Done()
	if err == nil && handler != nil {
		handler(conn, from)
	}
}

// serverHandshake authenticates an incoming connection and responds to its hello. The handler is nil for a probe.
func (p *Port) serverHandshake(conn *incomingConn) (from Identity, handler Handler, err error) {
	if p.config.Security.loopbackOnly() && !isLoopback(conn.RemoteAddr()) {
		return from, nil, failHandshakef(tracing.PeerRejectedAddress, unsecuredReason).withHint(unsecuredHint)
	}
	setSocketOptions(conn.raw)
	ctx, cancel := context.WithTimeout(p.ctx, helloTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.raw.SetDeadline(expiredDeadline) })
	defer stop()
	own := p.config.Identity()
	s := session{authenticator: p.auth}
	if s.conn, err = p.auth.serverTLS(ctx, conn.raw, own.Cluster); err != nil {
		return from, nil, err
	}
	body, err := s.receiveHello()
	if err != nil {
		return from, nil, err
	}
	h, err := decodeHello(body)
	if err != nil {
		return from, nil, failHandshakef(tracing.PeerRejectedGarbage, "malformed hello")
	}
	handler, refused := p.selectHandler(h, own)
	if err := respondToHello(own, refused, s.sendResponse); err != nil {
		return from, nil, helloReadError(err)
	}
	if refused != nil {
		return from, nil, failHandshakef(refused.kind, "node %s of cluster %q: %s",
			h.from.Node, h.from.Cluster, refused.message)
	}
	if !stop() {
		return from, nil, failHandshakef(tracing.PeerRejectedSilent, "handshake timed out")
	}
	conn.Conn = p.countLink(h.from.Node, s.conn)
	return h.from, handler, nil
}

// rejection is the server's reason for rejecting a hello, with its metric label.
type rejection struct {
	rejectedError
	kind tracing.PeerRejection
}

// selectHandler returns the handler for a hello, or the reason for rejecting it.
func (p *Port) selectHandler(h hello, own Identity) (Handler, *rejection) {
	code, message := h.check(own)
	if code == codeAccepted && p.config.IsOtherNamespace != nil && p.config.IsOtherNamespace(h.from.Node) {
		code = codeOtherCluster
		message = "the two sidecars are in different namespaces"
	}
	onlyAsks := h.kind == KindStatus || h.kind == kindProbe
	if code == codeAccepted && !onlyAsks && p.config.OutdatedError != nil {
		if err := p.config.OutdatedError(h.from.Node); err != nil {
			code = codeVersion
			message = err.Error()
		}
	}
	switch code {
	case codeAccepted:
	case codeOtherCluster:
		return nil, &rejection{rejectedError{code, message}, tracing.PeerRejectedCluster}
	case codeOtherClusterID:
		return nil, &rejection{rejectedError{code, message}, tracing.PeerRejectedClusterID}
	case codeVersion:
		return nil, &rejection{rejectedError{code, message}, tracing.PeerRejectedVersion}
	default:
		return nil, &rejection{rejectedError{code, message}, tracing.PeerRejectedNode}
	}
	if h.kind == kindProbe {
		return nil, nil
	}
	p.mu.Lock()
	handler := p.handlers[h.kind]
	p.mu.Unlock()
	if handler == nil {
		message = fmt.Sprintf("this sidecar does not accept connections for %v", h.kind)
		return nil, &rejection{rejectedError{codeNoHandler, message}, tracing.PeerRejectedKind}
	}
	return handler, nil
}

// respondToHello sends the hello response. It omits our IDs if the peer has the wrong cluster name.
func respondToHello(own Identity, refused *rejection, send func([]byte) error) error {
	resp := helloResponse{version: helloVersion}
	if refused != nil {
		resp.code, resp.message = refused.code, refused.message
	}
	if resp.code != codeOtherCluster {
		resp.clusterID = own.ClusterID
		resp.node, _ = uuid.Parse(own.Node)
	}
	encoded, err := resp.encode()
	if err != nil {
		return err
	}
	return send(encoded)
}

// reportRejected counts and logs a failed handshake.
func (p *Port) reportRejected(conn net.Conn, err error) {
	var failure *handshakeFailure
	if !errors.As(err, &failure) || p.ctx.Err() != nil {
		return
	}
	p.config.Metrics.PeerRejected(failure.kind)
	host := conn.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if failure.closed && p.config.HasMemberAt != nil && p.config.HasMemberAt(host) {
		return
	}
	fields := []any{"addr", conn.RemoteAddr().String(), "reason", failure.reason}
	if failure.hint != "" {
		fields = append(fields, "hint", failure.hint)
	}
	p.warn(fmt.Sprint(failure.kind, " ", host), "peer port rejected a connection", fields...)
}

// warn logs a warning, rate-limited by key.
func (p *Port) warn(key, message string, args ...any) {
	p.warnings.WarnLimited(key, 1, message, args...)
}

// Dial opens a connection of the given kind to node and returns the peer's identity, including its cluster ID.
func (p *Port) Dial(ctx context.Context, node string, kind Kind) (net.Conn, Identity, error) {
	p.config.Metrics.Add(tracing.PeerDials, 1)
	conn, remote, err := p.resolveAndConnect(ctx, node, kind)
	if err != nil {
		p.config.Metrics.Add(tracing.PeerDialsFailed, 1)
		return nil, Identity{}, fmt.Errorf("dial node %s for %v: %w", node, kind, err)
	}
	return conn, remote, nil
}

func (p *Port) resolveAndConnect(ctx context.Context, node string, kind Kind) (net.Conn, Identity, error) {
	to, err := uuid.Parse(node)
	if err != nil {
		return nil, Identity{}, fmt.Errorf("invalid node ID: %w", err)
	}
	addr, known := p.config.Resolve(node)
	if !known {
		return nil, Identity{}, ErrUnknownNode
	}
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	conn, remote, err := p.connect(ctx, addr, to, kind)
	if err != nil {
		return nil, Identity{}, fmt.Errorf("%s: %w", addr, err)
	}
	return conn, remote, nil
}

func (p *Port) connect(ctx context.Context, addr string, to uuid.UUID, kind Kind) (net.Conn, Identity, error) {
	if ip := hostIP(addr); ip != nil && !ip.IsLoopback() && p.config.Security.loopbackOnly() {
		p.reportDialError(addr, errUnsecured) // host names are checked after connecting
		return nil, Identity{}, errUnsecured
	}
	raw, err := p.config.Net.Connect(ctx, "tcp", addr)
	if err != nil {
		return nil, Identity{}, err
	}
	stop := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(expiredDeadline) })
	conn, remote, err := p.clientHandshake(ctx, raw, to, kind)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = raw.Close()
		p.reportDialError(addr, err)
		return nil, Identity{}, err
	}
	return p.countLink(remote.Node, conn), remote, nil
}

// reportDialError logs a failed handshake with a peer, unless the failure is routine.
func (p *Port) reportDialError(addr string, err error) {
	var refused *rejectedError
	hasNoHandler := errors.As(err, &refused) && refused.code == codeNoHandler
	if isDisconnectOrTimeout(err) || errors.Is(err, errOtherNode) || hasNoHandler {
		return
	}
	p.warn("dial "+addr, "cannot connect to peer", "addr", addr, "err", err)
}

// clientHandshake authenticates an outgoing connection and exchanges the hello.
func (p *Port) clientHandshake(ctx context.Context, raw net.Conn, to uuid.UUID, kind Kind) (net.Conn, Identity, error) {
	if p.config.Security.loopbackOnly() && !isLoopback(raw.RemoteAddr()) {
		return nil, Identity{}, errUnsecured
	}
	setSocketOptions(raw)
	own := p.config.Identity()
	conn, err := p.auth.clientTLS(ctx, raw, own.Cluster)
	if err != nil {
		return nil, Identity{}, err
	}
	encoded, err := hello{kind: kind, version: helloVersion, from: own, to: to}.encode()
	if err != nil {
		return nil, Identity{}, err
	}
	s := session{authenticator: p.auth, conn: conn}
	body, err := s.sendHello(encoded)
	if err != nil {
		return nil, Identity{}, err
	}
	resp, err := decodeHelloResponse(body)
	if err != nil {
		return nil, Identity{}, err
	}
	switch {
	case resp.code == codeOtherNode, resp.code == codeAccepted && resp.node != to:
		return nil, Identity{}, errOtherNode
	case resp.code != codeAccepted:
		return nil, Identity{}, &rejectedError{resp.code, printable(resp.message)}
	case resp.version != helloVersion:
		message := fmt.Sprintf("unsupported peer protocol version %d", resp.version)
		return nil, Identity{}, &rejectedError{codeVersion, message}
	}
	return s.conn, Identity{Cluster: own.Cluster, ClusterID: resp.clusterID, Node: resp.node.String()}, nil
}

// IsDown probes the peer port of node and reports whether the node is certainly not running: the connection is refused
// or reset, or another node has its address. A timeout proves nothing.
func (p *Port) IsDown(node string) bool {
	ctx, cancel := context.WithTimeout(p.ctx, ProbeTimeout)
	defer cancel()
	for range 3 {
		conn, _, err := p.Dial(ctx, node, kindProbe)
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
		// Closed during the handshake. If the process is dying, the next dial is refused.
	}
	return false
}

// expiredDeadline is a deadline that interrupts all pending I/O on a connection.
var expiredDeadline = time.Unix(1, 0)

// isDisconnectOrTimeout reports whether err means that the connection was closed or timed out.
func isDisconnectOrTimeout(err error) bool {
	closedByPeer := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	closedLocally := errors.Is(err, net.ErrClosed) || errors.Is(err, context.Canceled)
	timedOut := errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
	return closedByPeer || closedLocally || timedOut
}

func isLoopback(addr net.Addr) bool {
	ip := hostIP(addr.String())
	return ip != nil && ip.IsLoopback()
}

// hostIP returns the IP of a host:port address, or nil if the host is a name.
func hostIP(addr string) net.IP {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil
	}
	return net.ParseIP(host)
}

// printable truncates and escapes text from a peer, to prevent log injection.
func printable(s string) string {
	if len(s) > 200 {
		s = s[:200]
	}
	quoted := fmt.Sprintf("%q", s)
	return quoted[1 : len(quoted)-1]
}

package replicate

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

// raftStream is a raft.StreamLayer on top of the peer port. Its addresses are node IDs.
type raftStream struct {
	port        *peer.Port
	node        string
	onPeerClose func(from string)
	incoming    chan net.Conn
	closed      chan struct{}

	mu    sync.Mutex
	conns map[*raftConn]struct{} // accepted connections; nil once closed
}

var _ raft.StreamLayer = (*raftStream)(nil)

// newRaftStream returns the stream layer for one replica. The caller passes incoming connections to deliver.
// onPeerClose is called once for each of them that the peer closes. It runs on the reading goroutine, and must not
// block or close the connection.
func newRaftStream(p *peer.Port, node string, onPeerClose func(from string)) *raftStream {
	return &raftStream{
		port:        p,
		node:        node,
		onPeerClose: onPeerClose,
		incoming:    make(chan net.Conn),
		closed:      make(chan struct{}),
		conns:       map[*raftConn]struct{}{},
	}
}

// deliver passes an incoming connection to raft. It blocks until raft accepts it, or the stream or connection closes.
func (s *raftStream) deliver(conn net.Conn, from peer.Identity) {
	c := &raftConn{Conn: conn, stream: s, from: from.Node}
	s.mu.Lock()
	open := s.conns != nil
	if open {
		s.conns[c] = struct{}{}
	}
	s.mu.Unlock()
	if !open {
		_ = conn.Close()
		return
	}
	select {
	case s.incoming <- c:
	case <-s.closed:
		_ = c.Close()
	case <-peer.Closed(conn):
		_ = c.Close()
	}
}

// Accept returns the next incoming connection.
func (s *raftStream) Accept() (net.Conn, error) {
	select {
	case c := <-s.incoming:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// Dial connects to a node.
func (s *raftStream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, _, err := s.port.Dial(ctx, string(address), peer.KindRaft)
	return conn, err
}

// Addr returns the local node ID.
func (s *raftStream) Addr() net.Addr { return nodeAddr(s.node) }

// Close closes the stream layer and all incoming connections, which raft's transport would leave open.
func (s *raftStream) Close() error {
	s.mu.Lock()
	conns := s.conns
	s.conns = nil
	s.mu.Unlock()
	if conns == nil {
		return nil
	}
	close(s.closed)
	for c := range conns {
		_ = c.Close()
	}
	return nil
}

// nodeAddr is a node ID as a net.Addr.
type nodeAddr string

func (nodeAddr) Network() string  { return "peer" }
func (a nodeAddr) String() string { return string(a) }

// raftConn is an incoming connection that reports when the peer closes it.
type raftConn struct {
	net.Conn
	stream *raftStream
	from   string
	once   sync.Once // guards the call to onPeerClose
}

func (c *raftConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.reportError(err)
	}
	return n, err
}

func (c *raftConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil {
		c.reportError(err)
	}
	return n, err
}

func (c *raftConn) reportError(err error) {
	if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, net.ErrClosed) || errors.Is(err, io.ErrClosedPipe) {
		return // caused locally
	}
	c.once.Do(func() { c.stream.onPeerClose(c.from) })
}

func (c *raftConn) Close() error {
	c.stream.mu.Lock()
	delete(c.stream.conns, c)
	c.stream.mu.Unlock()
	return c.Conn.Close()
}

package peertest

import (
	"cmp"
	"context"
	"net"
	"sync"
	"syscall"
)

// Directory maps nodes to peer addresses, in place of gossip.
type Directory struct {
	mu   sync.Mutex
	addr map[string]string
}

// Set records the address of node.
func (d *Directory) Set(node, addr string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.addr == nil {
		d.addr = map[string]string{}
	}
	d.addr[node] = addr
}

// Resolve returns the address of node.
func (d *Directory) Resolve(node string) (string, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	addr, known := d.addr[node]
	return addr, known
}

// Network is an in-memory network for synctest bubbles.
type Network struct {
	From      string // source address of all dials; loopback if empty
	mu        sync.Mutex
	listeners map[string]*pipeListener
}

type pipeListener struct {
	net    *Network
	addr   string
	queue  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

type pipeConn struct {
	net.Conn
	local, remote string
}

func (c pipeConn) LocalAddr() net.Addr { return pipeAddr(c.local) }

func (c pipeConn) RemoteAddr() net.Addr { return pipeAddr(c.remote) }

// Listen is like net.Listen.
func (n *Network) Listen(_, addr string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners == nil {
		n.listeners = map[string]*pipeListener{}
	}
	l := &pipeListener{net: n, addr: addr, queue: make(chan net.Conn), closed: make(chan struct{})}
	n.listeners[addr] = l
	return l, nil
}

// Dial is like net.Dialer.DialContext.
func (n *Network) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[addr]
	n.mu.Unlock()
	if l == nil {
		return nil, syscall.ECONNREFUSED
	}
	from := cmp.Or(n.From, "127.0.0.1:1")
	client, server := net.Pipe()
	select {
	case l.queue <- pipeConn{server, addr, from}:
		return pipeConn{client, from, addr}, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.net.mu.Lock()
		defer l.net.mu.Unlock()
		if l.net.listeners[l.addr] == l {
			delete(l.net.listeners, l.addr)
		}
	})
	return nil
}

func (l *pipeListener) Addr() net.Addr { return pipeAddr(l.addr) }

type pipeAddr string

func (pipeAddr) Network() string  { return "pipe" }
func (a pipeAddr) String() string { return string(a) }

package memnet

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
)

// Listen is like [net.Listen] for TCP.
func (h *Host) Listen(network, addr string) (net.Listener, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()

	local, err := bind(h, h.listeners, addr)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: network, Addr: tcpAddr(local), Err: err}
	}
	l := &listener{host: h, local: local}
	l.changed.L = &h.network.mu
	h.listeners[local] = l
	return l, nil
}

// DialContext is like [net.Dialer.DialContext] for TCP. It succeeds before the listener accepts. A dial to an address
// that no host has gets no response.
func (h *Host) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	n := h.network
	defer context.AfterFunc(ctx, n.changed.wake)()
	n.mu.Lock()
	defer n.mu.Unlock()

	remote, err := h.resolve(addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	if remote.Addr().IsUnspecified() {
		remote = netip.AddrPortFrom(localhost, remote.Port())
	}
	l, err := h.awaitListener(ctx, remote)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: tcpAddr(remote), Err: err}
	}

	local := netip.AddrPortFrom(h.sourceFor(remote.Addr()), h.pickPort())
	there, back := n.newPipes(h, l.host)
	l.backlog = append(l.backlog, n.newConn(remote, local, there, back))
	l.changed.Broadcast()
	return n.newConn(local, remote, back, there), nil
}

// awaitListener waits until the host at remote can respond to a dial, and returns its listener.
func (h *Host) awaitListener(ctx context.Context, remote netip.AddrPort) (*listener, error) {
	n := h.network
	for {
		to := n.hostAt(h, remote.Addr())
		there, back := n.links[route{h, to}], n.links[route{to, h}]
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return nil, dialTimeout{}
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case h.isDown:
			return nil, os.NewSyscallError("connect", syscall.ENETDOWN)
		case to == nil || there.Cut || back.Cut:
			n.changed.Wait()
			continue
		}

		l := socketAt(to.listeners, remote)
		if l == nil || there.Refuse {
			return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
		}
		return l, nil
	}
}

// dialTimeout is like the unexported error with which a dial of package net times out.
type dialTimeout struct{}

func (dialTimeout) Error() string        { return "i/o timeout" }
func (dialTimeout) Timeout() bool        { return true }
func (dialTimeout) Is(target error) bool { return target == context.DeadlineExceeded }

type listener struct {
	host  *Host
	local netip.AddrPort

	changed  signal
	backlog  []*conn
	isClosed bool
}

func (l *listener) Accept() (net.Conn, error) {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()

	for len(l.backlog) == 0 {
		if l.isClosed {
			return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
		}
		l.changed.Wait()
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	l.close()
	return nil
}

func (l *listener) close() {
	if l.isClosed {
		return
	}
	l.isClosed = true
	delete(l.host.listeners, l.local)

	for _, c := range l.backlog {
		c.close()
	}
	l.backlog = nil
	l.changed.Broadcast()
}

func (l *listener) Addr() net.Addr { return tcpAddr(l.local) }

// tcpAddr returns addr as a *net.TCPAddr, or nil if it is not valid.
func tcpAddr(addr netip.AddrPort) net.Addr {
	if !addr.IsValid() {
		return nil
	}
	return net.TCPAddrFromAddrPort(addr)
}

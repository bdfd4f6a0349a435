package memnet

import (
	"bytes"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"
)

// maxQueuedPackets is how many unread packets a socket keeps. It loses any more.
const maxQueuedPackets = 1024

// ListenPacket is like [net.ListenPacket] for UDP.
func (h *Host) ListenPacket(network, addr string) (net.PacketConn, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()

	local, err := bind(h, h.packets, addr)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: network, Addr: net.UDPAddrFromAddrPort(local), Err: err}
	}
	p := &packetConn{host: h, local: local}
	p.changed.L = &h.network.mu
	h.packets[local] = p
	return p, nil
}

type packetConn struct {
	host  *Host
	local netip.AddrPort

	changed  signal
	queue    []packet
	deadline time.Time // for reads; writes never wait
	isClosed bool
}

type packet struct {
	data      []byte
	from      netip.AddrPort
	arrivesAt time.Time
}

func (p *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	received, err := p.receive()
	if err != nil {
		return 0, nil, err
	}
	return copy(b, received.data), net.UDPAddrFromAddrPort(received.from), nil
}

func (p *packetConn) receive() (packet, error) {
	p.changed.L.Lock()
	defer p.changed.L.Unlock()

	for {
		switch {
		case p.isClosed:
			return packet{}, p.opError("read", net.ErrClosed)
		case hasPassed(p.deadline):
			return packet{}, p.opError("read", os.ErrDeadlineExceeded)
		case len(p.queue) == 0:
			p.changed.waitUntil(p.deadline)
		case !hasPassed(p.queue[0].arrivesAt):
			p.changed.waitUntil(p.deadline, p.queue[0].arrivesAt)
		default:
			first := p.queue[0]
			p.queue = p.queue[1:]
			return first, nil
		}
	}
}

func (p *packetConn) WriteTo(b []byte, addr net.Addr) (int, error) {
	if err := p.send(b, addr.String()); err != nil {
		return 0, err
	}
	return len(b), nil
}

func (p *packetConn) send(b []byte, addr string) error {
	p.changed.L.Lock()
	defer p.changed.L.Unlock()

	if p.isClosed {
		return p.opError("write", net.ErrClosed)
	}
	remote, err := p.host.resolve(addr)
	if err != nil {
		return p.opError("write", err)
	}

	n := p.host.network
	to := n.hostAt(p.host, remote.Addr())
	link := n.links[route{p.host, to}]
	if to == nil || link.Cut || link.Refuse || link.LosePackets {
		return nil
	}
	if receiver := socketAt(to.packets, remote); receiver != nil {
		from := p.local
		if from.Addr().IsUnspecified() {
			from = netip.AddrPortFrom(p.host.sourceFor(remote.Addr()), from.Port())
		}
		receiver.enqueue(packet{bytes.Clone(b), from, time.Now().Add(link.Delay)})
	}
	return nil
}

// enqueue keeps the queue in order of arrival, so that a slow link does not delay the others.
func (p *packetConn) enqueue(sent packet) {
	if len(p.queue) >= maxQueuedPackets {
		return
	}
	at := len(p.queue)
	for at > 0 && p.queue[at-1].arrivesAt.After(sent.arrivesAt) {
		at--
	}
	p.queue = slices.Insert(p.queue, at, sent)
	p.changed.Broadcast()
}

func (p *packetConn) Close() error {
	p.changed.L.Lock()
	defer p.changed.L.Unlock()
	p.close()
	return nil
}

func (p *packetConn) close() {
	if p.isClosed {
		return
	}
	p.isClosed = true
	delete(p.host.packets, p.local)
	p.changed.Broadcast()
}

func (p *packetConn) SetReadDeadline(t time.Time) error {
	p.changed.L.Lock()
	defer p.changed.L.Unlock()
	p.deadline = t
	p.changed.Broadcast()
	return nil
}

func (p *packetConn) SetDeadline(t time.Time) error    { return p.SetReadDeadline(t) }
func (p *packetConn) SetWriteDeadline(time.Time) error { return nil }
func (p *packetConn) LocalAddr() net.Addr              { return net.UDPAddrFromAddrPort(p.local) }

func (p *packetConn) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: "udp", Source: p.LocalAddr(), Err: err}
}

package memnet

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
)

// ListenGossip returns a transport for memberlist at addr, and its port number. Package gossip uses it in place of the
// library's.
func (h *Host) ListenGossip(addr string) (memberlist.NodeAwareTransport, int, error) {
	streams, err := h.Listen("tcp", addr)
	if err != nil {
		return nil, 0, err
	}
	packets, err := h.ListenPacket("udp", streams.Addr().String())
	if err != nil {
		_ = streams.Close()
		return nil, 0, err
	}

	ctx, stop := context.WithCancel(context.Background())
	g := &gossiper{host: h, listener: streams.(*listener), socket: packets.(*packetConn), stop: stop}
	g.streams = feed(ctx, streams.Accept)
	g.packets = feed(ctx, g.nextPacket)
	return g, int(g.listener.local.Port()), nil
}

// gossiper implements memberlist.NodeAwareTransport.
type gossiper struct {
	host     *Host
	listener *listener
	socket   *packetConn
	streams  <-chan net.Conn
	packets  <-chan *memberlist.Packet
	stop     context.CancelFunc
}

// feed returns a channel with the results of next, until ctx ends or next fails, which means a closed socket.
func feed[T any](ctx context.Context, next func() (T, error)) <-chan T {
	values := make(chan T)
	go func() {
		for value, err := next(); err == nil; value, err = next() {
			select {
			case values <- value:
			case <-ctx.Done():
				return
			}
		}
	}()
	return values
}

func (g *gossiper) nextPacket() (*memberlist.Packet, error) {
	received, err := g.socket.receive()
	return &memberlist.Packet{Buf: received.data, From: net.UDPAddrFromAddrPort(received.from), Timestamp: time.Now()}, err
}

func (g *gossiper) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g *gossiper) StreamCh() <-chan net.Conn           { return g.streams }

func (g *gossiper) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	if ip == "" {
		return g.listener.local.Addr().AsSlice(), int(g.listener.local.Port()), nil
	}
	parsed, err := netip.ParseAddr(ip)
	return parsed.AsSlice(), port, err
}

func (g *gossiper) WriteTo(b []byte, addr string) (time.Time, error) {
	return time.Now(), g.socket.send(b, addr)
}

func (g *gossiper) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return g.host.DialContext(ctx, "tcp", addr)
}

func (g *gossiper) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	return g.WriteTo(b, to.Addr)
}

func (g *gossiper) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return g.DialTimeout(to.Addr, timeout)
}

func (g *gossiper) Shutdown() error {
	g.stop()
	_ = g.listener.Close()
	return g.socket.Close()
}

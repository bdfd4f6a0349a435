package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
)

// These are the values of memberlist's own transport.
const (
	maxPacketSize  = 64 << 10
	packetBuffer   = 2 << 20 // the UDP receive buffer to ask for
	minAcceptRetry = 5 * time.Millisecond
	maxAcceptRetry = time.Second
)

// transport implements memberlist.Transport. Unlike memberlist's own, it takes its sockets from a hostnet.Host, and
// cancels its dials on Shutdown.
type transport struct {
	host     hostnet.Host
	log      *log.Logger
	listener net.Listener
	socket   net.PacketConn

	streams chan net.Conn
	packets chan *memberlist.Packet
	ctx     context.Context // ends on Shutdown
	cancel  context.CancelFunc
	readers sync.WaitGroup
}

// openTransport binds one port for both TCP and UDP.
func openTransport(host hostnet.Host, ip string, port int, logger *log.Logger) (*transport, error) {
	t := &transport{host: host, log: logger, streams: make(chan net.Conn), packets: make(chan *memberlist.Packet)}

	// With port 0, the free TCP port may be in use for UDP.
	err := t.bind(ip, port)
	for attempts := 1; err != nil && port == 0 && attempts < 10; attempts++ {
		err = t.bind(ip, port)
	}
	if err != nil {
		return nil, err
	}

	t.growPacketBuffer()
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.readers.Go(t.acceptStreams)
	t.readers.Go(t.readPackets)
	return t, nil
}

func (t *transport) bind(ip string, port int) (err error) {
	t.listener, err = t.host.Listen("tcp", net.JoinHostPort(ip, strconv.Itoa(port)))
	if err != nil {
		return err
	}
	t.socket, err = t.host.ListenPacket("udp", net.JoinHostPort(ip, strconv.Itoa(t.addr().Port)))
	if err != nil {
		_ = t.listener.Close()
	}
	return err
}

// growPacketBuffer asks for less until the system agrees. Linux lowers the size by itself, but macOS refuses.
func (t *transport) growPacketBuffer() {
	udp, ok := t.socket.(*net.UDPConn)
	if !ok {
		return
	}
	for size := packetBuffer; size > 0; size /= 2 {
		if udp.SetReadBuffer(size) == nil {
			return
		}
	}
}

// addr returns the bound address.
func (t *transport) addr() *net.TCPAddr { return t.listener.Addr().(*net.TCPAddr) }

func (t *transport) acceptStreams() {
	delay := minAcceptRetry
	for {
		conn, err := t.listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			t.log.Printf("[ERR] memberlist: Error accepting TCP connection: %v", err)
			time.Sleep(delay)
			delay = min(2*delay, maxAcceptRetry)
			continue
		}

		delay = minAcceptRetry
		select {
		case t.streams <- conn:
		case <-t.ctx.Done():
			_ = conn.Close()
		}
	}
}

func (t *transport) readPackets() {
	buf := make([]byte, maxPacketSize)
	for {
		n, from, err := t.socket.ReadFrom(buf)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			t.log.Printf("[ERR] memberlist: Error reading UDP packet: %v", err)
			continue
		case n == 0:
			t.log.Printf("[ERR] memberlist: UDP packet too short (0 bytes) %s", memberlist.LogAddress(from))
			continue
		}

		select {
		case t.packets <- &memberlist.Packet{Buf: bytes.Clone(buf[:n]), From: from, Timestamp: time.Now()}:
		case <-t.ctx.Done():
		}
	}
}

// FinalAdvertiseAddr implements memberlist.Transport. An empty ip means the bound address.
func (t *transport) FinalAdvertiseAddr(ip string, _ int) (net.IP, int, error) {
	advertised := t.addr().IP
	if ip != "" {
		advertised = net.ParseIP(ip)
	}
	if advertised == nil {
		return nil, 0, fmt.Errorf("%q is not an IP address", ip)
	}
	if ip4 := advertised.To4(); ip4 != nil {
		advertised = ip4
	}
	return advertised, t.addr().Port, nil
}

// WriteTo implements memberlist.Transport.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	_, err = t.socket.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}

// DialTimeout implements memberlist.Transport.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	return t.host.Connect(ctx, "tcp", addr)
}

// PacketCh implements memberlist.Transport.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh implements memberlist.Transport.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown implements memberlist.Transport.
func (t *transport) Shutdown() error {
	t.cancel()
	_ = t.listener.Close()
	_ = t.socket.Close()
	t.readers.Wait()
	return nil
}

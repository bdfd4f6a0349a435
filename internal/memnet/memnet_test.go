package memnet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// pair is two hosts with a stream from a to b, and a UDP socket on each.
type pair struct {
	*testing.T
	*Network
	a, b             *Host
	client, server   net.Conn
	socketA, socketB net.PacketConn
}

func withPair(t *testing.T, test func(*pair)) {
	Test(t, func(t *testing.T) {
		p := &pair{T: t, Network: Local(t).Network(), a: Local(t)}
		p.b = p.AddHost("b")
		listener := must(p.b.Listen("tcp", ":80"))
		p.client = must(p.a.DialContext(t.Context(), "tcp", "b:80"))
		p.server = must(listener.Accept())
		p.socketA = must(p.a.ListenPacket("udp", ":53"))
		p.socketB = must(p.b.ListenPacket("udp", "b:53"))
		test(p)
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// send writes text from a to b, both to the stream and as a packet.
func (p *pair) send(text string) {
	must(p.client.Write([]byte(text)))
	must(p.socketA.WriteTo([]byte(text), p.socketB.LocalAddr()))
}

// expectArrivals checks what b reads from the stream and from its UDP socket within the next second.
func (p *pair) expectArrivals(wantStream, wantPacket string) {
	p.Helper()
	buf := make([]byte, 100)
	deadline := time.Now().Add(time.Second)
	_, _ = p.server.SetReadDeadline(deadline), p.socketB.SetReadDeadline(deadline)

	var packet string
	done := make(chan struct{})
	go func() {
		defer close(done)
		n, _, _ := p.socketB.ReadFrom(buf)
		packet = string(buf[:n])
	}()
	stream, _ := io.ReadAll(p.server)
	<-done
	if string(stream) != wantStream || packet != wantPacket {
		p.Errorf("the stream has %q and the packet %q, want %q and %q", stream, packet, wantStream, wantPacket)
	}
}

func (p *pair) dial(addr string) error {
	ctx, cancel := context.WithTimeout(p.Context(), time.Second)
	defer cancel()
	_, err := p.a.DialContext(ctx, "tcp", addr)
	return err
}

func (p *pair) expectError(what string, got, want error) {
	p.Helper()
	if !errors.Is(got, want) {
		p.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestCutHoldsStreamsAndLosesPackets(t *testing.T) {
	withPair(t, func(p *pair) {
		p.send("before")
		p.SetLink(p.a, p.b, Link{Cut: true})
		p.send("during")
		p.client.Close()
		p.expectArrivals("before", "before")
		p.expectError("read before the close arrives", errorOf(p.server.Read([]byte{0})), os.ErrDeadlineExceeded)
		p.expectError("dial", p.dial("b:80"), context.DeadlineExceeded)

		p.Heal()
		p.expectArrivals("during", "")
		_ = p.server.SetReadDeadline(time.Time{})
		p.expectError("read after the close", errorOf(p.server.Read([]byte{0})), io.EOF)
	})
}

func TestCutHasADirectionButADialNeedsBoth(t *testing.T) {
	withPair(t, func(p *pair) {
		p.SetLink(p.b, p.a, Link{Cut: true})
		p.send("x")
		p.expectArrivals("x", "x")
		p.expectError("dial", p.dial("b:80"), context.DeadlineExceeded)

		time.AfterFunc(time.Second/2, p.Heal)
		p.expectError("dial during which the link is restored", p.dial("b:80"), nil)
	})
}

func TestDelayKeepsAStreamInOrder(t *testing.T) {
	withPair(t, func(p *pair) {
		p.SetLink(p.a, p.b, Link{Delay: 1500 * time.Millisecond})
		p.send("slow")
		p.Heal()
		p.send("fast")
		p.expectArrivals("", "fast")
		p.expectArrivals("slowfast", "slow")
	})
}

func TestRefuseSparesOpenStreams(t *testing.T) {
	withPair(t, func(p *pair) {
		p.SetLink(p.a, p.b, Link{Refuse: true})
		p.send("x")
		p.expectArrivals("x", "")
		p.expectError("dial", p.dial("b:80"), syscall.ECONNREFUSED)
	})
}

func TestResetBreaksBothEnds(t *testing.T) {
	withPair(t, func(p *pair) {
		time.AfterFunc(time.Second, func() { p.Reset(p.b, p.a) })
		p.expectError("blocked read", errorOf(p.server.Read([]byte{0})), syscall.ECONNRESET)
		p.expectError("write", errorOf(p.client.Write([]byte{0})), syscall.ECONNRESET)
	})
}

func TestWriteWaitsOnlyBeyondTheBuffer(t *testing.T) {
	withPair(t, func(p *pair) {
		data := bytes.Repeat([]byte("0123456"), bufferSize)
		_ = p.client.SetWriteDeadline(time.Now().Add(time.Second))
		n, err := p.client.Write(data)
		if n != bufferSize || !errors.Is(err, os.ErrDeadlineExceeded) {
			p.Fatalf("wrote %d bytes with %v, want %d and a timeout", n, err, bufferSize)
		}

		_ = p.client.SetWriteDeadline(time.Time{})
		go func() {
			must(p.client.Write(data[n:]))
			_ = p.client.(*conn).CloseWrite()
		}()
		if got := must(io.ReadAll(p.server)); !bytes.Equal(got, data) {
			p.Errorf("read %d bytes that differ from the %d written", len(got), len(data))
		}
		p.expectError("write to a half-closed peer", errorOf(p.server.Write([]byte{0})), nil)
		p.expectError("read after CloseWrite", errorOf(p.client.Read([]byte{0})), nil)
	})
}

func TestStallEndsWithTheLinksFault(t *testing.T) {
	withPair(t, func(p *pair) {
		p.SetLink(p.a, p.b, Link{Stall: true})
		time.AfterFunc(time.Minute, p.Heal)
		start := time.Now()
		must(p.client.Write([]byte{0}))
		if took := time.Since(start); took != time.Minute {
			p.Errorf("the write took %v, want a minute", took)
		}
	})
}

func TestCloseEndsBlockedCallsAtBothEnds(t *testing.T) {
	withPair(t, func(p *pair) {
		go func() { p.expectError("own read", errorOf(p.client.Read([]byte{0})), net.ErrClosed) }()
		go func() {
			p.expectError("peer's write", errorOf(p.server.Write(make([]byte, 3*bufferSize))), syscall.EPIPE)
		}()
		p.SetLink(p.b, p.a, Link{Cut: true})
		time.Sleep(time.Second)
		p.client.Close()
		synctest.Wait()
	})
}

func TestDownHostHasNoSocketsOrName(t *testing.T) {
	withPair(t, func(p *pair) {
		other := p.AddHost("b")
		p.b.Down()
		p.expectError("peer's read", errorOf(p.client.Read([]byte{0})), io.EOF)
		p.expectError("dial", p.dial(p.b.IP()+":80"), syscall.ECONNREFUSED)
		p.expectError("listen", errorOf(p.b.Listen("tcp", ":80")), syscall.ENETDOWN)
		if got, want := must(p.a.LookupHost(p.Context(), "b")), []string{other.IP()}; !slices.Equal(got, want) {
			p.Errorf("the name resolves to %v, want %v", got, want)
		}

		p.b.Up()
		p.expectError("listen after Up", errorOf(p.b.Listen("tcp", ":80")), nil)
	})
}

func TestEachHostHasItsOwnPortsAndLoopback(t *testing.T) {
	withPair(t, func(p *pair) {
		p.expectError("port in use", errorOf(p.b.Listen("tcp", "127.0.0.1:80")), syscall.EADDRINUSE)
		p.expectError("another host's address", errorOf(p.a.Listen("tcp", "b:81")), syscall.EADDRNOTAVAIL)
		p.expectError("dial to another host's loopback", p.dial("localhost:80"), syscall.ECONNREFUSED)

		must(p.b.Listen("tcp", "127.0.0.1:81"))
		p.expectError("dial to a loopback listener", p.dial("b:81"), syscall.ECONNREFUSED)
		if lookup, ok := errors.AsType[*net.DNSError](p.dial("nowhere:80")); !ok || !lookup.IsNotFound {
			p.Errorf("dial to an unknown name: got %v, want that it is not found", lookup)
		}
	})
}

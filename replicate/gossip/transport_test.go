package gossip

import (
	"io"
	"log"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

var discardLog = log.New(io.Discard, "", 0)

// openRealTransport binds a free port of this machine.
func openRealTransport(t *testing.T, ip string) *transport {
	t.Helper()
	transport, err := openTransport(hostnet.Host{}, ip, 0, discardLog)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = transport.Shutdown() })
	return transport
}

func receiveWithin[T any](t *testing.T, what string, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(wait.Timeout):
		t.Fatalf("no %s has arrived", what)
	}
	return value
}

// A pool would hide broken packets, because memberlist falls back to TCP.
func TestTransportCarriesPacketsAndStreamsOnRealSockets(t *testing.T) {
	for _, c := range []struct{ bind, reach string }{
		{"127.0.0.1", "127.0.0.1"}, {"0.0.0.0", "127.0.0.1"}, {"::1", "::1"}, {"::", "::1"}, {"::", "127.0.0.1"},
	} {
		t.Run(c.bind+" at "+c.reach, func(t *testing.T) {
			probe, err := net.Listen("tcp", net.JoinHostPort(c.reach, "0"))
			if err != nil {
				t.Skipf("this machine lacks the address: %v", err)
			}
			probe.Close()

			from, to := openRealTransport(t, c.bind), openRealTransport(t, c.bind)
			addr := net.JoinHostPort(c.reach, strconv.Itoa(to.addr().Port))
			if _, err := from.WriteTo([]byte("ping"), addr); err != nil {
				t.Fatal(err)
			}
			ping := receiveWithin(t, "ping", to.PacketCh())

			// memberlist answers to the sender's address as a string.
			if _, err := to.WriteTo(ping.Buf, ping.From.String()); err != nil {
				t.Fatal(err)
			}
			if echo := receiveWithin(t, "echo", from.PacketCh()); string(echo.Buf) != "ping" {
				t.Errorf("got the packet %q, want ping", echo.Buf)
			}

			dialed, err := from.DialTimeout(addr, wait.Timeout)
			if err != nil {
				t.Fatal(err)
			}
			defer dialed.Close()
			receiveWithin(t, "stream", to.StreamCh()).Close()
		})
	}
}

func TestTransportReleasesItsTCPPortIfUDPIsTaken(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		host := memnet.Net(t)
		taken, err := host.ListenPacket("udp", "127.0.0.1:7946")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := openTransport(host, "127.0.0.1", 7946, discardLog); err == nil {
			t.Fatal("got a transport on a port that is in use")
		}

		taken.Close()
		transport, err := openTransport(host, "127.0.0.1", 7946, discardLog)
		if err != nil {
			t.Fatalf("want both ports to be free, got %v", err)
		}
		_ = transport.Shutdown()
	})
}

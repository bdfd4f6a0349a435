package gossip

import (
	"io"
	"log"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

var discardLog = log.New(io.Discard, "", 0)

// openRealPort binds a free port of this machine.
func openRealPort(t *testing.T, ip string) *port {
	t.Helper()
	p, err := openPort(hostnet.Host{}, ip, 0, discardLog)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.abandon() })
	return p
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
func TestPortCarriesPacketsAndStreamsOnRealSockets(t *testing.T) {
	for _, c := range []struct{ bind, reach string }{
		{"127.0.0.1", "127.0.0.1"}, {"0.0.0.0", "127.0.0.1"}, {"::1", "::1"}, {"::", "::1"}, {"::", "127.0.0.1"},
	} {
		t.Run(c.bind+" at "+c.reach, func(t *testing.T) {
			probe, err := net.Listen("tcp", net.JoinHostPort(c.reach, "0"))
			if err != nil {
				t.Skipf("this machine lacks the address: %v", err)
			}
			probe.Close()

			from, to := openRealPort(t, c.bind), openRealPort(t, c.bind)
			addr := net.JoinHostPort(c.reach, strconv.Itoa(to.number))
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

			dialed, err := from.DialAddressTimeout(memberlist.Address{Addr: addr}, wait.Timeout)
			if err != nil {
				t.Fatal(err)
			}
			defer dialed.Close()
			receiveWithin(t, "stream", to.StreamCh()).Close()
		})
	}
}

// Peers keep probing the address of a sidecar that restarts, also if it then fails to start.
func TestPortThatNobodyHasReadCloses(t *testing.T) {
	p, err := openPort(hostnet.Host{}, "127.0.0.1", 0, discardLog)
	if err != nil {
		t.Fatal(err)
	}
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(p.number))
	for range 2 {
		if _, err := p.WriteTo([]byte("ping"), addr); err != nil {
			t.Fatal(err)
		}
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}

	// The readers go on to the second packet and connection. The sleep can only make the test stricter.
	receiveWithin(t, "ping", p.PacketCh())
	receiveWithin(t, "stream", p.StreamCh()).Close()
	time.Sleep(20 * time.Millisecond)

	result := make(chan error, 1)
	go func() { result <- p.abandon() }()
	if err := receiveWithin(t, "result", result); err != nil {
		t.Error(err)
	}
}

func TestAddressWithAZoneDoesNotBindAllAddresses(t *testing.T) {
	_, err := openPort(hostnet.Host{}, "::1%lo", 0, discardLog)
	if err == nil || !strings.Contains(err.Error(), "zone") {
		t.Errorf("got %v, want an error about the zone", err)
	}
}

func TestCloseDoesNotWaitForADial(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		network := memnet.Local(t).Network()
		silent := network.AddHost()
		network.Isolate(silent)
		g := start(t, testConfig(silent.IP()), "a")
		time.Sleep(streamTimeout / 2)

		before := time.Now()
		if err := g.Close(); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(before); took > 0 {
			t.Errorf("Close took %v", took)
		}
	})
}

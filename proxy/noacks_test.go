package proxy_test

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
)

// respondsToAll handles every request with a response of n bytes, as Event Hubs does even for a Produce with acks=0.
func respondsToAll(n int) func(request) []byte {
	return func(r request) []byte { return r.reply(make([]byte, n)) }
}

func TestResponseToProduceWithoutAcksIsDiscarded(t *testing.T) {
	splicedAndCopied(t, config(), func(t *testing.T, conf proxy.Config) {
		for name, c := range map[string]struct{ request, response, count int }{
			"small":                        {100, 50, 300},
			"large requests":               {200 << 10, 50, 30},
			"more than the sockets buffer": {100 << 10, 1 << 20, 50},
		} {
			t.Run(name, func(t *testing.T) {
				b := newBroker(t, 1, respondsToAll(c.response))
				conf.Upstream = []string{b.addr()}
				s := start(t, conf, func(s *testProxy) { s.brokers.set(b.broker()) })
				cl := dial(t, s.Addrs()[1])
				for round := range 3 {
					cl.sendBytes(bytes.Repeat(largeProduce(0, c.request), c.count))
					cl.call(heartbeat("m"))
					cl.sendBytes(append(largeProduce(0, c.request), frame(2, 0, 1, nil)...))
					if id, _ := cl.receive(); id != 1 {
						t.Fatalf("the client received correlation id %d", id)
					}
					if got, want := len(b.requests()), (round+1)*(c.count+2); got != want || b.dials.Load() != 1 {
						t.Fatalf("%d of %d requests arrived, on %d connections", got, want, b.dials.Load())
					}
				}
			})
		}
	})
}

// A response that arrives after the writer has stopped watching must not be mistaken for the close of an idle
// connection.
func TestLateResponseToProduceWithoutAcksKeepsTheConnection(t *testing.T) {
	t.Parallel()
	var responded atomic.Bool
	b := newBroker(t, 1, func(r request) []byte {
		if !responded.Load() {
			time.Sleep(4 * time.Second)
			responded.Store(true)
		}
		return r.reply(nil)
	})
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	c.sendBytes(largeProduce(0, 100))
	wait.For(t, "the broker responds", responded.Load)
	c.call(heartbeat("m"))
	c.sendBytes(frame(2, 0, 1, nil))
	if id, _ := c.receive(); id != 1 || b.dials.Load() != 1 {
		t.Fatalf("correlation id %d after %d dials", id, b.dials.Load())
	}
}

func TestProduceWithoutAcksArrivesAfterTheClientHasClosed(t *testing.T) {
	t.Parallel()
	for name, handle := range map[string]func(request) []byte{
		"silent broker":     func(request) []byte { return nil },
		"responding broker": respondsToAll(50),
		"slow responding broker": func(r request) []byte { // takes longer than closeGrace in all
			time.Sleep(10 * time.Millisecond)
			return r.reply(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			const count = 300
			b := newBroker(t, 1, handle)
			s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
			c := dial(t, s.Addrs()[1])
			c.sendBytes(bytes.Repeat(largeProduce(0, 100), count))
			_ = c.Conn.(*net.TCPConn).CloseWrite()
			c.closed()
			wait.For(t, "all requests arrive", func() bool { return len(b.requests()) == count })
		})
	}
}

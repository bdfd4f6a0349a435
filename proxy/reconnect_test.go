package proxy_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Clients reconnect when a broker's address changes, but they see only the listener's. The old address may now belong
// to another broker.
func TestClientIsDisconnectedWhenItsBrokerMoves(t *testing.T) {
	old, moved := newBroker(t, 1, echoBody), newBroker(t, 1, echoBody)
	s := start(t, config(old.addr()), func(s *testProxy) { s.brokers.set(old.broker()) })
	c := dial(t, s.Addrs()[1])
	c.sendBytes(frame(2, 0, 1, nil))
	c.receive()
	s.brokers.set(moved.broker())
	wait.For(t, "new connections use the new address", func() bool {
		fresh := dial(t, s.Addrs()[1])
		fresh.sendBytes(frame(2, 0, 1, nil))
		fresh.receive()
		return len(moved.requests()) > 0
	})
	c.sendBytes(frame(2, 0, 2, nil))
	c.closed()
}

// With ZooKeeper, only the controller accepts admin requests, so it matters which broker gets them.
func TestConnectionReturnsToItsRestartedBroker(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		a, _, s := twoBrokers(t, config)
		c := dial(t, s.Addrs()[1])
		c.call(metadata())
		a.kill()
		c.call(metadata())
		before := len(a.requests())
		a.listen(t, a.addr())
		wait.For(t, "the broker gets the connection's requests again", func() bool {
			c.call(metadata())
			return len(a.requests()) > before
		})
	})
}

// The client will resend both requests, so the second must not be written first.
func TestProduceDoesNotOvertakeOneThatFailed(t *testing.T) {
	b := newBroker(t, 1, decodingHandler(kmsg.Request.ResponseKind))
	var failDial atomic.Bool
	cfg := config(b.addr())
	cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if failDial.Swap(false) {
			return nil, errors.New("connection reset")
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	s := start(t, cfg, func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	failDial.Store(true)
	c.send(1, &kmsg.ProduceRequest{Version: 7, Acks: 1})
	wait.For(t, "the dial has failed and the probe has succeeded", func() bool { return b.dials.Load() > 0 })
	c.send(2, &kmsg.ProduceRequest{Version: 7, Acks: 1})
	c.closed()
	if n := len(b.requests()); n > 0 {
		t.Errorf("the broker got %d requests", n)
	}
}

// Group requests do not keep the upstream connection alive, so the broker closes it as idle.
func TestClientLogsInAgainAfterIdleUpstreamConnectionIsClosed(t *testing.T) {
	t.Parallel()
	b := newBroker(t, 1, checkLogin)
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	for range 2 {
		c.call(handshake(1, "PLAIN"))
		c.call(authenticate(2, "secret"))
		c.call(heartbeat("m"))
		b.closeConns()
		time.Sleep(1100 * time.Millisecond) // longer than idleCheckAfter
		c.call(heartbeat("m"))
	}
}

// The connection cannot be replaced without the client's login. A producer must learn that before its next request.
func TestLoggedInProducerSeesIdleUpstreamConnectionClose(t *testing.T) {
	b := newBroker(t, 1, checkLogin)
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	c.call(handshake(1, "PLAIN"))
	c.call(authenticate(2, "secret"))
	b.closeConns()
	c.closed()
}

// Only the log says why the broker closed the connection.
func TestRejectedProduceWithoutAcksIsLoggedAfterLogin(t *testing.T) {
	b := newBroker(t, 1, func(r request) []byte {
		if r.APIKey == 0 {
			return []byte{}
		}
		return checkLogin(r)
	})
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	c.call(handshake(1, "PLAIN"))
	c.call(authenticate(2, "secret"))
	c.sendBytes(largeProduce(0, 100))
	c.closed()
	wait.For(t, "the rejection is logged", func() bool { return strings.Contains(s.logs.String(), "without acks") })
}

// The first response was stored without a node id, because the brokers were not yet known.
func TestBootstrapListenerFollowsBrokerUpgrade(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()))
	for _, newest := range []int16{9, 12} {
		b.versions.Store(new(func(r request) []byte {
			keys := []kmsg.ApiVersionsResponseApiKey{{ApiKey: 0, MaxVersion: newest}}
			return wire.AppendResponse(nil, r.CorrelationID, &kmsg.ApiVersionsResponse{Version: r.APIVersion, ApiKeys: keys})
		}))
		wait.For(t, "Produce v"+itoa(int(newest))+" is advertised", func() bool {
			c := dial(t, s.Addr().String())
			c.sendBytes(frame(2, 0, 1, nil))
			c.receive()
			keys := c.call(&kmsg.ApiVersionsRequest{Version: 2}).(*kmsg.ApiVersionsResponse).ApiKeys
			return slices.ContainsFunc(keys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == 0 && k.MaxVersion == newest })
		})
		s.brokers.set(b.broker())
	}
}

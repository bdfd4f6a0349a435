package proxy_test

import (
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// sendGroupRequests sends one group request of each kind on c.
func sendGroupRequests(t *testing.T, c *client) {
	t.Helper()
	v := c.call(versioned(kmsg.NewPtrApiVersionsRequest(), 2)).(*kmsg.ApiVersionsResponse)
	if v.ErrorCode != 0 || len(v.ApiKeys) < 20 {
		t.Fatalf("ApiVersions: error %d, %d keys", v.ErrorCode, len(v.ApiKeys))
	}
	find := versioned(kmsg.NewPtrFindCoordinatorRequest(), 2)
	find.CoordinatorKey = "g"
	if f := c.call(find).(*kmsg.FindCoordinatorResponse); f.ErrorCode != 0 || f.Host != "127.0.0.1" {
		t.Fatalf("FindCoordinator: %+v", f)
	}
	for _, req := range []kmsg.Request{
		versioned(kmsg.NewPtrJoinGroupRequest(), 5), versioned(kmsg.NewPtrSyncGroupRequest(), 3), heartbeat("m"),
		versioned(kmsg.NewPtrOffsetCommitRequest(), 7), versioned(kmsg.NewPtrOffsetFetchRequest(), 5),
		versioned(kmsg.NewPtrLeaveGroupRequest(), 3), versioned(kmsg.NewPtrDescribeGroupsRequest(), 4),
		versioned(kmsg.NewPtrListGroupsRequest(), 2), versioned(kmsg.NewPtrDeleteGroupsRequest(), 1),
		kmsg.NewPtrOffsetDeleteRequest(),
	} {
		c.call(req)
	}
}

// quickly fails the test if f takes as long as a dial timeout. It needs a fake clock.
func quickly(t *testing.T, what string, f func()) {
	t.Helper()
	begin := time.Now()
	f()
	if d := time.Since(begin); d > 2500*time.Millisecond {
		t.Fatalf("%s took %v", what, d)
	}
}

func namesLeader(m *kmsg.MetadataResponse) bool { return m.ControllerID == 2 }

// twoBrokers starts a proxy in front of two brokers. The second reports itself as the controller in Metadata.
func twoBrokers(t *testing.T, config func(...string) proxy.Config) (a, b *fakeBroker, s *testProxy) {
	var all []*fakeBroker
	handle := decodingHandler(func(req kmsg.Request) kmsg.Response {
		resp := req.ResponseKind()
		if m, ok := resp.(*kmsg.MetadataResponse); ok {
			m.ControllerID = 2
			for _, x := range all {
				y := kmsg.NewMetadataResponseBroker()
				y.NodeID, y.Host, y.Port = x.id, x.broker().Host, x.broker().Port
				m.Brokers = append(m.Brokers, y)
			}
		}
		return resp
	})
	a, b = newBroker(t, 1, handle), newBroker(t, 2, handle)
	all = []*fakeBroker{a, b}
	s = start(t, config(a.addr(), b.addr()), func(s *testProxy) { s.brokers.set(a.broker(), b.broker()) })
	for _, addr := range s.Addrs() { // so that each was reached once
		dial(t, addr).call(metadata())
	}
	return a, b, s
}

// A killed broker's listener serves all group requests, and gets Metadata from another broker.
func TestKilledBroker(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		a, _, s := twoBrokers(t, bubbleConfig)
		a.kill()
		quickly(t, "group requests", func() { sendGroupRequests(t, dial(t, s.Addrs()[1])) })
		quickly(t, "Metadata", func() {
			m := dial(t, s.Addrs()[1]).call(metadata()).(*kmsg.MetadataResponse)
			if !namesLeader(m) || len(m.Brokers) != 2 || m.Brokers[0].Host != "127.0.0.1" {
				t.Fatalf("%+v", m)
			}
			for _, x := range m.Brokers {
				if x.Port != int32(portOf(s.Addrs()[x.NodeID])) {
					t.Fatalf("broker %d is advertised with port %d", x.NodeID, x.Port)
				}
			}
		})
	})
}

// The same holds for a broker that accepts connections but never responds (SIGSTOP). Only the first request is delayed.
func TestStoppedBroker(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		a, _, s := twoBrokers(t, bubbleConfig)
		open := dial(t, s.Addrs()[1])
		open.call(metadata())
		a.deaf.Store(true)
		quickly(t, "group requests", func() { sendGroupRequests(t, dial(t, s.Addrs()[1])) })
		quickly(t, "Metadata on an open connection", func() { open.call(metadata()) })
		quickly(t, "Metadata on a new connection", func() { dial(t, s.Addrs()[1]).call(metadata()) })
	})
}

func TestStoppedBrokerIsUsedAgainWhenItResumes(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		a, _, s := twoBrokers(t, config)
		open := dial(t, s.Addrs()[1])
		open.call(metadata())
		a.deaf.Store(true)
		open.call(metadata())
		dial(t, s.Addrs()[1]).call(metadata())
		before := a.dials.Load()
		a.deaf.Store(false)
		wait.For(t, "the broker receives requests again", func() bool {
			seen := len(a.requests())
			dial(t, s.Addrs()[1]).call(metadata())
			return a.dials.Load() > before && len(a.requests()) > seen
		})
		// The late response is not matched to another request.
		for range 3 {
			open.call(metadata())
		}
	})
}

// After a restart with all brokers down, the same listeners serve all group requests, and Metadata lists the same
// brokers.
func TestRestartWhileUpstreamIsDown(t *testing.T) {
	for _, stopped := range []bool{false, true} {
		memnet.Test(t, func(t *testing.T) {
			a, b := newBroker(t, 1, echoBody), newBroker(t, 2, echoBody)
			store := &memory{}
			c := bubbleConfig(a.addr(), b.addr())
			first := start(t, c, func(s *testProxy) { s.store = store; s.brokers.set(a.broker(), b.broker()) })
			for _, addr := range first.Addrs() {
				cl := dial(t, addr)
				cl.sendBytes(frame(2, 0, 1, nil))
				cl.receive() // the broker's versions are known, and saved, before any request
			}
			addrs := first.Addrs()
			first.stop()
			for _, x := range []*fakeBroker{a, b} {
				x.deaf.Store(stopped)
				if !stopped {
					x.kill()
				}
			}
			second := start(t, c, func(s *testProxy) { s.store = store })
			for id, addr := range addrs {
				if second.Addrs()[id] != addr {
					t.Fatalf("broker %d was at %s and is at %s", id, addr, second.Addrs()[id])
				}
				quickly(t, "group requests", func() { sendGroupRequests(t, dial(t, addr)) })
			}
			if m := dial(t, addrs[1]).call(metadata()).(*kmsg.MetadataResponse); len(m.Brokers) != 2 {
				t.Fatalf("%+v", m)
			}
			second.stop()
		})
	}
}

// A group leader assigns the partitions listed in Metadata, so a rebalance during an outage must not make members lose
// theirs.
func TestTopicsThatClientsUseKeepTheirPartitionsWhileUpstreamIsDown(t *testing.T) {
	a, b, s := twoBrokers(t, config)
	req := metadata()
	topic := kmsg.NewMetadataRequestTopic()
	topic.Topic = new("orders")
	req.Topics = append(req.Topics, topic)
	for _, down := range []bool{false, true} {
		if down {
			a.kill()
			b.kill()
		}
		m := dial(t, s.Addrs()[1]).call(req).(*kmsg.MetadataResponse)
		if down && (len(m.Topics) != 1 || m.Topics[0].ErrorCode != 0 || len(m.Topics[0].Partitions) != 6) {
			t.Fatalf("%+v", m)
		}
	}
}

// freePorts reserves four consecutive ports and returns the first.
func freePorts(t testing.TB) string {
	t.Helper()
	port, err := loopback.Reserve(4)
	if err != nil {
		t.Fatal(err)
	}
	return itoa(port)
}

// Earlier requests still get their responses.
func TestPinnedRequestToDeadBrokerClosesAfterDelay(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		a, _, s := twoBrokers(t, bubbleConfig)
		a.kill()
		c := dial(t, s.Addrs()[1])
		begin := time.Now()
		c.send(1, heartbeat("m"))
		c.sendBytes(frame(2, 0, 2, nil))
		c.send(3, heartbeat("m"))
		if id, _ := c.receive(); id != 1 {
			t.Fatalf("correlation id %d", id)
		}
		c.closed()
		if d := time.Since(begin); d < 200*time.Millisecond || d > 3*time.Second {
			t.Fatalf("closed after %v", d)
		}
		if n := len(s.echo.requests()); n != 2 {
			t.Fatalf("%d heartbeats reached the coordinator, not 2", n)
		}
	})
}

// If the broker closes an idle connection (connections.max.idle.ms), the client stays connected, whether it sent only
// group requests or keeps sending upstream requests.
func TestIdleUpstreamConnectionIsReplaced(t *testing.T) {
	t.Parallel()
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	for id := range int32(3) {
		c.sendBytes(frame(2, 0, id, []byte("x")))
		if got, _ := c.receive(); got != id {
			t.Fatalf("correlation id %d", got)
		}
		b.closeConns()
		time.Sleep(1100 * time.Millisecond) // longer than idleCheckAfter
		c.call(heartbeat("m"))
	}
	if b.dials.Load() != 3 {
		t.Fatalf("%d dials, not 3", b.dials.Load())
	}
}

// A broker reports a failed acks=0 request by closing the connection. The client must be disconnected immediately, not
// at its next request, so that it looks up the new leader.
func TestRejectedProduceWithoutAcksClosesTheClient(t *testing.T) {
	b := newBroker(t, 1, func(r request) []byte {
		if r.APIKey == 0 {
			return []byte{}
		}
		return echoBody(r)
	})
	splicedAndCopied(t, config(b.addr()), func(t *testing.T, c proxy.Config) {
		for name, before := range map[string]int{"first": 0, "after another": 1, "after many": 10} {
			for size, produce := range map[string][]byte{"small": largeProduce(0, 100), "large": largeProduce(0, 1<<20)} {
				t.Run(name+", "+size, func(t *testing.T) {
					s := start(t, c, func(s *testProxy) { s.brokers.set(b.broker()) })
					c := dial(t, s.Addrs()[1])
					for id := range before {
						c.sendBytes(frame(2, 0, int32(id), nil))
						c.receive()
					}
					c.sendBytes(produce)
					c.closed()
					wait.For(t, "the rejected request is logged", func() bool {
						return strings.Contains(
							s.logs.String(),
							"broker "+b.addr()+" closed the connection after a Produce request without acks (api key 0, version 8)",
						)
					})
				})
			}
		}
	})
}

// If the broker has responded since the acks=0 request, or closes much later, the close is an idle timeout
// (connections.max.idle.ms) and the client stays connected.
func TestIdleCloseAfterProduceWithoutAcksKeepsTheClient(t *testing.T) {
	t.Parallel()
	handle := func(r request) []byte {
		if r.APIKey == 0 {
			return nil
		}
		return echoBody(r)
	}
	t.Run("after a later response", func(t *testing.T) {
		b := newBroker(t, 1, handle)
		s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
		c := dial(t, s.Addrs()[1])
		c.sendBytes(largeProduce(0, 100))
		c.sendBytes(frame(2, 0, 1, nil))
		c.receive()
		b.closeConns()
		time.Sleep(1100 * time.Millisecond) // longer than idleCheckAfter
		c.sendBytes(frame(2, 0, 2, nil))
		c.receive()
	})
	t.Run("much later", func(t *testing.T) {
		b := newBroker(t, 1, handle)
		s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
		c := dial(t, s.Addrs()[1])
		c.sendBytes(largeProduce(0, 100))
		wait.For(t, "the request arrives", func() bool { return len(b.requests()) == 1 })
		time.Sleep(4 * time.Second) // longer than noAckRejectWindow; only a real socket can be checked for a close
		b.closeConns()
		c.call(heartbeat("m"))
		c.sendBytes(frame(2, 0, 11, nil))
		c.receive()
	})
}

// A stopping broker closes connections that have requests outstanding.
func TestBrokerShutdownIsNotAClientError(t *testing.T) {
	b := newBroker(t, 1, func(request) []byte { return nil })
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	c.sendBytes(frame(1, 4, 1, make([]byte, 30)))
	wait.For(t, "the request arrives", func() bool { return len(b.requests()) == 1 })
	b.kill()
	c.closed()
	wait.For(t, "the client is disconnected", func() bool { return s.Clients() == 0 })
	if strings.Contains(s.logs.String(), "after a Fetch") {
		t.Fatal(s.logs)
	}
}

// A client that resets its connection with requests outstanding neither makes its broker a suspect nor causes a
// protocol error.
func TestClientDisconnectIsNotLoggedAsAnError(t *testing.T) {
	const connections, requests = 50, 50
	for name, req := range map[string]kmsg.Request{
		"for any broker":            metadata(),
		"for the listener's broker": versioned(kmsg.NewPtrListOffsetsRequest(), 4),
	} {
		t.Run(name, func(t *testing.T) {
			gone, b := make(chan struct{}), newBroker(t, 1, nil)
			reply := metadataOf(b)
			handle := func(r request) []byte {
				switch r.CorrelationID {
				case 1:
				case requests:
					return nil // so that the others are written while this one is awaited
				default:
					<-gone
				}
				return reply(r)
			}
			b.handle.Store(&handle)
			s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
			for range connections {
				c := dial(t, s.Addrs()[1])
				for id := range int32(requests) {
					c.send(id+1, req)
				}
				if _, err := io.ReadFull(c, make([]byte, 10)); err != nil {
					t.Fatal(err)
				}
				_ = c.Conn.(*net.TCPConn).SetLinger(0)
				_ = c.Close()
			}
			close(gone)
			wait.For(t, "the clients are disconnected", func() bool { return s.Clients() == 0 })
			if log := s.logs.String(); strings.Contains(log, "level=WARN") || b.dials.Load() != connections {
				t.Errorf("%d dials, and the log says\n%s", b.dials.Load(), log)
			}
		})
	}
}

// The connection closes if the upstream makes no progress for --upstream-timeout beyond the request's own wait.
func TestStalledUpstreamClosesTheConnection(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		b := newBroker(t, 1, func(request) []byte { return nil })
		c := bubbleConfig(b.addr())
		c.UpstreamTimeout = 300 * time.Millisecond
		s := start(t, c, func(s *testProxy) { s.brokers.set(b.broker()) })
		begin := time.Now()
		plain := dial(t, s.Addrs()[1])
		plain.sendBytes(frame(2, 0, 1, nil))
		plain.closed()
		if d := time.Since(begin); d > 2*time.Second {
			t.Fatalf("closed after %v", d)
		}
		begin = time.Now()
		fetch := dial(t, s.Addrs()[1])
		fetch.sendBytes(frame(1, 4, 1, append([]byte{255, 255, 255, 255, 0, 0, 3, 232}, make([]byte, 20)...))) // waits 1 s
		fetch.closed()
		if d := time.Since(begin); d < time.Second {
			t.Fatalf("a fetch with a max wait of 1 s was closed after %v", d)
		}
	})
}

// A client may stop reading for longer than any timeout.
func TestPausedClientIsNotDisconnected(t *testing.T) {
	const size = 32 << 20
	large := request{RequestHeader: wire.RequestHeader{CorrelationID: 1}}.reply(make([]byte, size))
	b := newBroker(t, 1, func(request) []byte { return large })
	c := config(b.addr())
	c.UpstreamTimeout = time.Second
	s := start(t, c, func(s *testProxy) { s.brokers.set(b.broker()) })
	cl := dial(t, s.Addrs()[1])
	cl.sendBytes(frame(2, 0, 1, nil))
	time.Sleep(2500 * time.Millisecond) // the pause
	if id, body := cl.receive(); id != 1 || len(body) != size {
		t.Fatalf("%d, %d bytes", id, len(body))
	}
}

// Instead, another broker is asked or the connection is closed.
func TestMetadataWithoutBrokersIsNotRelayed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		a := newBroker(t, 1, decodingHandler(func(req kmsg.Request) kmsg.Response { return req.ResponseKind() }))
		b := newBroker(t, 2, metadataOf(a))
		s := start(t, config(a.addr(), b.addr()), func(s *testProxy) { s.brokers.set(a.broker(), b.broker()) })
		if m := dial(t, s.Addrs()[1]).call(metadata()).(*kmsg.MetadataResponse); len(m.Brokers) != 1 {
			t.Fatalf("%+v", m)
		}
		singleBroker := start(t, config(a.addr()))
		c := dial(t, singleBroker.Addr().String())
		c.send(1, metadata())
		c.closed()
	})
}

// The listener exists before the response is written, and no upstream address reaches the client.
func TestNewBrokerHasAListenerBeforeItIsAdvertised(t *testing.T) {
	c := newBroker(t, 3, echoBody)
	var a *fakeBroker
	a = newBroker(t, 1, func(r request) []byte { return metadataOf(a, c)(r) })
	s := start(t, config(a.addr()))
	m := dial(t, s.Addr().String()).call(metadata()).(*kmsg.MetadataResponse)
	for _, x := range m.Brokers {
		if x.Port == a.broker().Port || x.Port == c.broker().Port {
			t.Fatalf("broker %d is advertised with its upstream port", x.NodeID)
		}
		if x.NodeID == 3 {
			cl := dial(t, net.JoinHostPort(x.Host, itoa(int(x.Port))))
			cl.sendBytes(frame(2, 0, 9, nil))
			if id, _ := cl.receive(); id != 9 || len(c.requests()) != 1 {
				t.Fatal("the new listener does not lead to its broker")
			}
		}
	}
}

// Ports are derived from node ids, and assigned in ascending id order where they collide.
func TestPortsAreStableAfterDataDirectoryIsWiped(t *testing.T) {
	c := config("127.0.0.1:1")
	c.Listen = "127.0.0.1:" + freePorts(t)
	base := portOf(c.Listen)
	named := func(ids ...int32) (all []upstream.Broker) {
		for _, id := range ids {
			all = append(all, upstream.Broker{ID: id, Host: "127.0.0.1", Port: 1})
		}
		return all
	}
	for range 2 {
		s := start(t, c, func(s *testProxy) { s.brokers.set(named(257, 1, 0)...) })
		for id, want := range map[int32]int{0: base + 1, 1: base + 2, 257: base + 3} {
			if got := portOf(s.Addrs()[id]); got != want {
				t.Fatalf("broker %d has port %d, not %d", id, got, want)
			}
		}
		s.stop()
	}
}

func TestBootstrapPortInUseIsAnError(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	c := config("127.0.0.1:1")
	c.Listen = ln.Addr().String()
	err = newProxy(c).Start()
	if err == nil || !strings.Contains(err.Error(), "--listen "+c.Listen) {
		t.Fatalf("%v", err)
	}
}

// An upstream address that leads back to this sidecar is rejected: at startup if it is the bootstrap listener,
// otherwise when it is dialed.
func TestSelfLoopIsRefused(t *testing.T) {
	c := config()
	port := freePorts(t)
	c.Listen = "127.0.0.1:" + port
	c.Upstream = []string{"localhost:" + port}
	if err := newProxy(c).Start(); err == nil || !strings.Contains(err.Error(), "--upstream localhost:"+port) {
		t.Fatalf("%v", err)
	}
	c.Upstream = []string{"127.0.0.1:" + itoa(portOf(c.Listen)+1)}
	s := start(t, c, func(s *testProxy) {
		s.brokers.set(upstream.Broker{ID: 0, Host: "127.0.0.1", Port: int32(portOf(c.Listen) + 1)})
	})
	cl := dial(t, s.Addrs()[0])
	cl.sendBytes(frame(2, 0, 1, nil))
	cl.closed()
	if !strings.Contains(s.logs.String(), "this sidecar's own listeners") {
		t.Fatal(s.logs)
	}
}

// Clients on ::1 are served as well, where there is IPv6.
func TestBothLoopbackAddresses(t *testing.T) {
	ln, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip("IPv6 is unavailable:", err)
	}
	_ = ln.Close()
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	for _, addr := range []string{s.Addr().String(), s.Addrs()[1]} {
		c := dial(t, net.JoinHostPort("::1", itoa(portOf(addr))))
		c.call(heartbeat("m"))
	}
}

// Shutdown serves clients until the last one has disconnected.
func TestShutdownWaitsForClients(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	c.call(heartbeat("m"))
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		done <- s.Shutdown(ctx)
	}()
	c.call(heartbeat("m"))
	late := dial(t, s.Addrs()[1]) // a client that leaves its group opens a new connection for it
	late.call(versioned(kmsg.NewPtrLeaveGroupRequest(), 3))
	_ = late.Close()
	select {
	case err := <-done:
		t.Fatalf("shut down with a client connected: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	_ = c.Close()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func TestNonLoopbackListenRequiresAdvertisedHost(t *testing.T) {
	c := config("127.0.0.1:1")
	c.Listen = "0.0.0.0:0"
	if err := newProxy(c).Start(); err == nil || !strings.Contains(err.Error(), "--advertise-clients") {
		t.Fatalf("%v", err)
	}
	c.AdvertiseHost = "sidecar.example"
	s := start(t, c, func(s *testProxy) { s.brokers.set(upstream.Broker{ID: 5, Host: "127.0.0.1", Port: 1}) })
	if addr := s.Addrs()[5]; !strings.HasPrefix(addr, "sidecar.example:") {
		t.Fatal(addr)
	}
	for _, listen := range []string{"19092", "127.0.0.1:port", "127.0.0.1:70000"} {
		c.Listen = listen
		if err := newProxy(c).Start(); err == nil || !strings.Contains(err.Error(), "--listen "+listen) {
			t.Fatalf("%s: %v", listen, err)
		}
	}
}

// The delay before a disconnect grows with each failed dial of the broker. Responses from other brokers do not reset
// it.
func TestFailureDelayGrows(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		a, _, s := twoBrokers(t, bubbleConfig)
		a.kill()
		var took time.Duration
		for range 3 {
			dial(t, s.Addrs()[1]).call(metadata())
			c := dial(t, s.Addrs()[1])
			begin := time.Now()
			c.sendBytes(frame(2, 0, 1, nil))
			c.closed()
			took = time.Since(begin)
		}
		if took < 900*time.Millisecond {
			t.Fatalf("closed after %v", took)
		}
	})
}

func saslHandshake(correlation int32) []byte {
	return frame(17, 1, correlation, []byte{0, 5, 'P', 'L', 'A', 'I', 'N'})
}

// The failure delay also applies to clients that log in themselves.
func TestClientsWithSASLDoNotStormWhileUpstreamIsDown(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		s := start(t, config("127.0.0.1:1"))
		c := dial(t, s.Addr().String())
		c.call(versioned(kmsg.NewPtrApiVersionsRequest(), 2))
		begin := time.Now()
		c.sendBytes(saslHandshake(1))
		c.closed()
		if d := time.Since(begin); d < 200*time.Millisecond {
			t.Fatalf("closed after %v", d)
		}
	})
}

// Requests from a client with its own login cannot go to another broker. Its broker gets the full timeout, after which
// the client is disconnected.
func TestSASLClientsUseOnlyTheirOwnBroker(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		var all atomic.Pointer[[]*fakeBroker]
		other := newBroker(t, 2, func(r request) []byte { return metadataOf(*all.Load()...)(r) })
		b := newBroker(t, 1, func(r request) []byte {
			if r.APIKey != 3 {
				return checkLogin(r)
			}
			time.Sleep(retryTimeout + 200*time.Millisecond)
			return metadataOf(*all.Load()...)(r)
		})
		all.Store(&[]*fakeBroker{b, other})
		s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker(), other.broker()) })
		c := dial(t, s.Addrs()[1])
		c.sendBytes(saslHandshake(1))
		c.receive()
		if m := c.call(metadata()).(*kmsg.MetadataResponse); len(m.Brokers) != 2 || len(other.requests()) != 0 {
			t.Fatalf("%d brokers, %d requests elsewhere", len(m.Brokers), len(other.requests()))
		}
		all.Store(new([]*fakeBroker))
		c.send(2, metadata())
		c.closed()
		if strings.Contains(s.logs.String(), "panic") {
			t.Fatal(s.logs)
		}
	})
}

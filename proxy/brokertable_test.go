package proxy_test

import (
	"context"
	"encoding/json"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func findGroupCoordinator(c *client) *kmsg.FindCoordinatorResponse {
	find := versioned(kmsg.NewPtrFindCoordinatorRequest(), 2)
	find.CoordinatorKey = "g"
	return c.call(find).(*kmsg.FindCoordinatorResponse)
}

// occupyNextPort binds the port after the bootstrap listener's, as a sidecar of another cluster might.
func occupyNextPort(t *testing.T, listen string) net.Listener {
	t.Helper()
	ln, err := memnet.Net(t).Listen("tcp", "127.0.0.1:"+itoa(portOf(listen)+1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	return ln
}

// A new broker gets the next free port instead, and keeps it.
func TestPortOfAnotherProcessIsNotAdvertised(t *testing.T) {
	var b *fakeBroker
	b = newBroker(t, 0, func(r request) []byte { return metadataOf(b)(r) })
	c := config(b.addr())
	c.Listen = "127.0.0.1:" + freePorts(t)
	other := occupyNextPort(t, c.Listen)
	store := &memory{}
	for range 2 {
		s := start(t, c, func(s *testProxy) { s.store = store; s.brokers.set(b.broker()) })
		client := dial(t, s.Addr().String())
		m, f := client.call(metadata()).(*kmsg.MetadataResponse), findGroupCoordinator(client)
		if want := portOf(c.Listen) + 2; int(m.Brokers[0].Port) != want || int(f.Port) != want {
			t.Fatalf("Metadata names port %d, FindCoordinator %d, want %d", m.Brokers[0].Port, f.Port, want)
		}
		s.stop()
		_ = other.Close()
	}
}

// A port that clients may remember from the previous run is retried until it is free.
func TestRememberedPortInUseIsReportedAndRetried(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := config("127.0.0.1:1")
		c.Listen = "127.0.0.1:" + freePorts(t)
		store := &memory{}
		known := func(s *testProxy) { s.store = store; s.brokers.set(upstream.Broker{ID: 0, Host: "127.0.0.1", Port: 1}) }
		start(t, c, known).stop()
		other := occupyNextPort(t, c.Listen)
		s := start(t, c, known)
		if len(s.Addrs()) != 0 || !strings.Contains(s.logs.String(), "--listen") {
			t.Fatalf("%v, %s", s.Addrs(), s.logs)
		}
		_ = other.Close()
		wait.For(t, "the port is taken", func() bool { return portOf(s.Addrs()[0]) == portOf(c.Listen)+1 })
	})
}

// If the broker must be advertised before its remembered port is free, it moves to another port.
func TestRememberedPortInUseIsNotAdvertised(t *testing.T) {
	var b *fakeBroker
	b = newBroker(t, 0, func(r request) []byte { return metadataOf(b)(r) })
	c := config(b.addr())
	c.Listen = "127.0.0.1:" + freePorts(t)
	store := &memory{}
	known := func(s *testProxy) { s.store = store; s.brokers.set(b.broker()) }
	start(t, c, known).stop()
	occupyNextPort(t, c.Listen)
	for name, ask := range map[string]func(*client) int{
		"Metadata":        func(cl *client) int { return int(cl.call(metadata()).(*kmsg.MetadataResponse).Brokers[0].Port) },
		"FindCoordinator": func(cl *client) int { return int(findGroupCoordinator(cl).Port) },
	} {
		s := start(t, c, known)
		if port := ask(dial(t, s.Addr().String())); port == portOf(c.Listen)+1 || port != portOf(s.Addrs()[0]) {
			t.Fatalf("%s names port %d, the listener is %v", name, port, s.Addrs())
		}
		s.stop()
	}
}

// A broker that is down after a restart keeps its listener for a day, however long ago it was last seen.
func TestBrokerThatIsDownAfterARestartKeepsItsListener(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, c proxy.Config) {
		broker := func(id int32) upstream.Broker { return upstream.Broker{ID: id, Host: "127.0.0.1", Port: 9000 + id} }
		store := &memory{}
		first := start(t, c, func(s *testProxy) { s.store = store; s.brokers.set(broker(1), broker(2)) })
		first.stop()
		time.Sleep(48 * time.Hour)
		s := start(t, c, func(s *testProxy) { s.store = store })
		s.brokers.set(broker(1))
		time.Sleep(23 * time.Hour)
		if len(s.Addrs()) != 2 {
			t.Fatalf("%v", s.Addrs())
		}
		time.Sleep(3 * time.Hour)
		if len(s.Addrs()) != 1 {
			t.Fatalf("%v", s.Addrs())
		}
		s.stop()
	})
}

// While the sidecar's own client gets no metadata, brokers are learned from the Metadata responses relayed to clients.
func TestBrokersAreLearnedFromRelayedResponses(t *testing.T) {
	var list atomic.Pointer[[]*fakeBroker]
	handle := func(r request) []byte {
		if r.APIKey == 3 {
			return metadataOf(*list.Load()...)(r)
		}
		return echoBody(r)
	}
	a, b := newBroker(t, 1, handle), newBroker(t, 2, handle)
	list.Store(&[]*fakeBroker{a, b})
	s := start(t, config(a.addr()))
	cl := dial(t, s.Addr().String())
	coordinators := func() map[int32]bool {
		cl.call(metadata())
		all := map[int32]bool{}
		for i := range 30 {
			find := versioned(kmsg.NewPtrFindCoordinatorRequest(), 2)
			find.CoordinatorKey = "g" + itoa(i)
			all[cl.call(find).(*kmsg.FindCoordinatorResponse).NodeID] = true
		}
		return all
	}
	if got := coordinators(); !got[1] || !got[2] {
		t.Fatalf("%v", got)
	}
	list.Store(&[]*fakeBroker{a})
	b.kill()
	if got := coordinators(); !got[1] || got[2] {
		t.Fatalf("groups are placed on a removed broker: %v", got)
	}
	moved := newBroker(t, 2, handle)
	list.Store(&[]*fakeBroker{a, moved})
	if got := coordinators(); !got[1] || !got[2] {
		t.Fatalf("%v", got)
	}
	c := dial(t, s.Addrs()[2])
	c.sendBytes(frame(2, 0, 5, []byte("hello")))
	c.receive()
}

// A client lists groups only at the brokers in its Metadata response, so no group may be placed on another.
func TestGroupsLeaveABrokerAsSoonAsAClientHasSeenItLeave(t *testing.T) {
	var listed atomic.Pointer[fakeBroker]
	remaining := newBroker(t, 1, func(r request) []byte { return metadataOf(listed.Load())(r) })
	listed.Store(remaining)
	s := start(t, config(remaining.addr()), func(s *testProxy) {
		s.brokers.set(
			upstream.Broker{ID: 1, Host: "127.0.0.1", Port: int32(portOf(remaining.addr()))},
			upstream.Broker{ID: 2, Host: "127.0.0.1", Port: 1},
		)
	})

	dial(t, s.Addr().String()).call(metadata())
	for i := range 30 {
		if id := "g" + itoa(i); s.Node(id) != 1 {
			t.Fatalf("group %s is on node %d, which the client does not know", id, s.Node(id))
		}
	}
}

// slowStore is a Store whose writes hang.
type slowStore struct {
	memory
	until chan struct{}
}

func (m *slowStore) Put(key string, value []byte) error {
	<-m.until
	return m.memory.Put(key, value)
}

// The values are still saved once the store recovers.
func TestHangingStoreDoesNotBlockClients(t *testing.T) {
	var a, b *fakeBroker
	handle := func(r request) []byte {
		if r.APIKey == 3 {
			return metadataOf(a, b)(r)
		}
		return echoBody(r)
	}
	a, b = newBroker(t, 1, handle), newBroker(t, 2, handle)
	store := &slowStore{until: make(chan struct{})}
	s := &testProxy{brokers: &brokers{}, echo: newEcho(true)}
	s.brokers.set(a.broker(), b.broker())
	c := config(a.addr())
	c.Logger = discard
	s.Proxy = proxy.New(c, s.echo, s.brokers, store, nil, nil)
	if err := s.Start(); err != nil {
		t.Fatal(err)
	}
	for _, addr := range s.Addrs() {
		cl := dial(t, addr)
		cl.call(metadata())
		cl.sendBytes(frame(2, 0, 1, nil))
		cl.receive()
	}
	close(store.until)
	s.stop()
	var stored struct{ Brokers []struct{ ID int32 } }
	if raw, _ := store.Get("proxy/brokers"); json.Unmarshal(raw, &stored) != nil || len(stored.Brokers) != 2 {
		t.Fatalf("%s", raw)
	}
}

func TestVersionsAreForgottenWithTheirBroker(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, c proxy.Config) {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9002), kfake.ListenFn(network.Listen))
		if err != nil {
			t.Fatal(err)
		}
		defer cluster.Close()
		broker := func(id int32) upstream.Broker { return upstream.Broker{ID: id, Host: "127.0.0.1", Port: 9000 + id} }
		s := start(t, c, func(s *testProxy) { s.brokers.set(broker(1), broker(2)) })
		dialPatiently(t, s.Addrs()[2]).call(versioned(kmsg.NewPtrApiVersionsRequest(), 2))
		synctest.Wait()
		if raw, _ := s.store.Get("proxy/apiversions/2"); len(raw) == 0 {
			t.Fatal("the broker's versions were not stored")
		}
		s.brokers.set(broker(1))
		time.Sleep(26 * time.Hour)
		if raw, _ := s.store.Get("proxy/apiversions/2"); len(raw) != 0 {
			t.Fatal("the broker's versions are still stored")
		}
		s.stop()
	})
}

// The bootstrap listener may connect to any broker, so it advertises only what all of them support.
func TestBootstrapListenerAdvertisesCommonVersions(t *testing.T) {
	limited := func(newest int16, keys ...int16) func(request) []byte {
		return func(r request) []byte {
			resp := kmsg.NewPtrApiVersionsResponse()
			resp.Version = r.APIVersion
			for _, key := range keys {
				k := kmsg.NewApiVersionsResponseApiKey()
				k.ApiKey, k.MaxVersion = key, newest
				resp.ApiKeys = append(resp.ApiKeys, k)
			}
			return wire.AppendResponse(nil, r.CorrelationID, resp)
		}
	}
	older, newer := newBroker(t, 1, echoBody), newBroker(t, 2, echoBody)
	oldVersions, newVersions := limited(9, 0, 1, 3), limited(12, 0, 1, 3, 75)
	older.versions.Store(&oldVersions)
	newer.versions.Store(&newVersions)
	s := start(t, config(newer.addr()), func(s *testProxy) { s.brokers.set(older.broker(), newer.broker()) })
	shown := func(addr string) map[int16]int16 {
		c := dial(t, addr)
		c.sendBytes(frame(2, 0, 1, nil)) // so that its broker is reached
		c.receive()
		all := map[int16]int16{}
		for _, k := range c.call(versioned(kmsg.NewPtrApiVersionsRequest(), 2)).(*kmsg.ApiVersionsResponse).ApiKeys {
			all[k.ApiKey] = k.MaxVersion
		}
		return all
	}
	if got := shown(s.Addrs()[2]); got[3] != 12 || got[75] != 12 {
		t.Fatalf("%v", got)
	}
	if got := shown(s.Addrs()[1]); got[3] != 9 {
		t.Fatalf("%v", got)
	}
	got := shown(s.Addr().String())
	if _, known := got[75]; known || got[3] != 9 || got[0] != 9 {
		t.Fatalf("%v", got)
	}
}

// Without a host, --listen binds both loopback addresses. All of 127.0.0.0/8 counts as loopback, and any other address
// is bound unchanged.
func TestParseListen(t *testing.T) {
	for _, c := range []struct {
		listen, advertise string
		host, advertised  string // an empty host means that an error is expected
	}{
		{":0", "", "127.0.0.1", "127.0.0.1"},
		{":19092", "", "127.0.0.1", "127.0.0.1"},
		{"localhost:1", "", "127.0.0.1", "127.0.0.1"},
		{"[::1]:1", "", "127.0.0.1", "127.0.0.1"},
		{"127.0.0.1:1", "name", "127.0.0.1", "name"},
		{"127.0.0.2:1", "", "127.0.0.2", "127.0.0.2"},
		{"0.0.0.0:1", "", "", ""},
		{"[::]:1", "", "", ""},
		{"192.0.2.1:1", "", "", ""},
		{"0.0.0.0:1", "name", "0.0.0.0", "name"},
		{"192.0.2.1:1", "192.0.2.1", "192.0.2.1", "192.0.2.1"},
	} {
		host, _, advertised, err := proxy.ParseListen(c.listen, c.advertise)
		if host != c.host || advertised != c.advertised || (err != nil) != (c.host == "") {
			t.Errorf("--listen %s --advertise-clients %q: %q %q %v", c.listen, c.advertise, host, advertised, err)
		}
	}
}

// A port that becomes free during shutdown is not bound.
func TestNoListenerIsBoundAfterShutdown(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()))
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.Shutdown(ctx)
	s.brokers.set(b.broker())
	if len(s.Addrs()) != 0 {
		t.Fatalf("%v", s.Addrs())
	}
}

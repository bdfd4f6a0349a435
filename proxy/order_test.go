package proxy_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Responses keep request order and their correlation ids, whether they come from the coordinator (immediately or late),
// the proxy or any broker. A Produce with acks=0 gets none.
func TestResponsesAreWrittenInRequestOrder(t *testing.T) {
	for seed := range testseed.Each(t, testseed.Random(), 3) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) { replyOrder(t, seed) })
	}
}

func replyOrder(t *testing.T, seed uint64) {
	const requests = 600
	rng := rand.New(rand.NewPCG(seed, 1))
	delays := rand.New(rand.NewPCG(seed, 2))
	var a, b *fakeBroker
	handle := func(r request) []byte {
		switch {
		case r.APIKey == 3:
			return metadataOf(a, b)(r)
		case r.APIKey == 0 && bytes.HasSuffix(r.frame, []byte{0xac, 0}):
			return nil
		}
		return echoBody(r)
	}
	a = newBroker(t, 1, handle)
	b = newBroker(t, 2, handle)
	s := start(t, config(a.addr()), func(s *testProxy) {
		s.brokers.set(a.broker(), b.broker())
		s.echo.answer = func(r *coordinator.Request) {
			d := time.Duration(delays.IntN(1500)) * time.Microsecond
			if d < 500*time.Microsecond {
				r.Done(r.Body.ResponseKind(), nil)
				return
			}
			time.AfterFunc(d, func() { r.Done(r.Body.ResponseKind(), nil) })
		}
	})
	c := dial(t, s.Addrs()[1])
	var want []expected
	var sends [][]byte
	for i := range int32(requests) {
		sent, w := randomRequest(rng, i^0x5a5a) // not ascending
		sends = append(sends, sent)
		if w != nil {
			want = append(want, *w)
		}
	}
	go func() {
		for len(sends) > 0 {
			n := min(1+rng.IntN(5), len(sends))
			_, _ = c.Write(bytes.Join(sends[:n], nil))
			sends = sends[n:]
		}
	}()
	for i, w := range want {
		id, body := c.receive()
		if id != w.id {
			t.Fatalf("seed %d: response %d has correlation id %d, want %d", seed, i, id, w.id)
		}
		if w.body != nil && !bytes.Equal(body, w.body) {
			t.Fatalf("seed %d: response %d differs from what the broker sent", seed, i)
		}
	}
	ordinal := uint64(0)
	for _, r := range s.echo.requests() {
		if r.Client.Ordinal <= ordinal {
			t.Fatalf("seed %d: ordinal %d after %d", seed, r.Client.Ordinal, ordinal)
		}
		ordinal = r.Client.Ordinal
	}
}

// The clock is fake, so any elapsed time means that a response waited for a timer. The benchmark
// (e2e/bench -only pipeline) measures the real time.
func TestPipelinedResponsesWaitForNoTimer(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
		ln, err := network.Listen("tcp", config.Upstream[0])
		if err != nil {
			t.Fatal(err)
		}
		b := &fakeBroker{id: 1, conns: map[net.Conn]struct{}{}}
		handle := func(r request) []byte {
			switch {
			case r.APIKey == 3:
				return metadataOf()(r)
			case r.APIKey == 0 && bytes.HasSuffix(r.frame, []byte{0xac, 0}):
				return nil
			}
			return echoBody(r)
		}
		b.handle.Store(&handle)
		b.accept(ln)
		defer b.kill()
		s := start(t, config, func(s *testProxy) { s.brokers.set(upstream.Broker{ID: 1, Host: "127.0.0.1", Port: 9001}) })
		defer s.stop()
		c := dialPatiently(t, s.Addrs()[1])
		defer c.Close()

		rng := rand.New(rand.NewPCG(1, 1))
		var requests []byte
		var want []int32
		for id := range int32(600) {
			sent, response := randomRequest(rng, id)
			if requests = append(requests, sent...); response != nil {
				want = append(want, id)
			}
		}
		started := time.Now()
		go func() { _, _ = c.Write(requests) }()
		for _, id := range want {
			if got, _ := c.receive(); got != id {
				t.Fatalf("correlation id %d, want %d", got, id)
			}
		}
		if took := time.Since(started); took > 0 {
			t.Errorf("%d responses took %v on a fake clock", len(want), took)
		}
	})
}

// expected describes a response, including its body if that is known.
type expected struct {
	id   int32
	body []byte
}

// randomRequest returns a random request and its expected response, which is nil if there is none.
func randomRequest(rng *rand.Rand, id int32) ([]byte, *expected) {
	random := func(n int) []byte {
		body := make([]byte, n)
		_, _ = rand.NewChaCha8([32]byte{byte(rng.Uint32()), byte(n)}).Read(body)
		return body
	}
	known := func(req kmsg.Request) ([]byte, *expected) {
		return kmsg.NewRequestFormatter(kmsg.FormatterClientID("raw")).AppendRequest(nil, req, id), &expected{id, nil}
	}
	switch rng.IntN(8) {
	case 0, 1: // ListOffsets 0, of any size
		body := random([]int{10, 100, 5000, 70000, 300000}[min(rng.IntN(9), 4)])
		return frame(2, 0, id, body), &expected{id, body}
	case 2: // acks 0
		body := append([]byte{0, 0}, random([]int{20, 20, 100000}[rng.IntN(3)])...)
		return frame(0, 0, id, append(body, 0xac, 0)), nil
	case 3: // acks 1
		body := append(append([]byte{0, 1}, random(200)...), 0xac, 1) // not the suffix by which the handler recognizes acks=0
		return frame(0, 0, id, body), &expected{id, body}
	case 4:
		return known(heartbeat("m"))
	case 5:
		return known(versioned(kmsg.NewPtrOffsetFetchRequest(), 8))
	case 6:
		return known(metadata())
	}
	req := versioned(kmsg.NewPtrFindCoordinatorRequest(), 4)
	req.CoordinatorKeys = []string{"g"}
	return known(req)
}

// A heartbeat behind a stuck Fetch reaches the coordinator immediately; only its response waits. sarama and kafkajs
// send both on one connection.
func TestGroupRequestIsSubmittedAsSoonAsItIsRead(t *testing.T) {
	free := make(chan struct{})
	b := newBroker(t, 1, func(r request) []byte {
		<-free
		return echoBody(r)
	})
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	c.sendBytes(frame(1, 4, 1, make([]byte, 30)))
	c.send(2, heartbeat("m"))
	wait.For(t, "the heartbeat reaches the coordinator", func() bool { return len(s.echo.requests()) == 1 })
	close(free)
	for want := int32(1); want <= 2; want++ {
		if id, _ := c.receive(); id != want {
			t.Fatalf("correlation id %d, want %d", id, want)
		}
	}
}

// The request and its response are relayed unchanged.
func TestUnknownAPIKeyPasses(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()))
	c := dial(t, s.Addr().String())
	sent := frame(9999, 3, 42, []byte("whatever it means"))
	c.sendBytes(sent)
	id, body := c.receive()
	if id != 42 || string(body) != "whatever it means" {
		t.Fatalf("%d %q", id, body)
	}
	if got := b.requests(); len(got) != 1 || !bytes.Equal(got[0].frame, sent[4:]) {
		t.Fatalf("the broker saw %v", got)
	}
}

// A group request in an unknown version closes the connection, as in Kafka.
func TestUnsupportedGroupVersionClosesAfterEarlierResponses(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()))
	c := dial(t, s.Addr().String())
	c.send(1, heartbeat("m"))
	c.sendBytes(frame(12, 99, 2, nil))
	if id, _ := c.receive(); id != 1 {
		t.Fatalf("correlation id %d", id)
	}
	c.closed()
	if len(s.echo.requests()) != 1 {
		t.Fatal("version 99 reached the coordinator")
	}
}

// The client gets its responses in order, followed by EOF.
func TestOutstandingRequestsCompleteAfterHalfClose(t *testing.T) {
	b := newBroker(t, 1, func(r request) []byte {
		time.Sleep(50 * time.Millisecond)
		return echoBody(r)
	})
	s := start(t, config(b.addr()))
	c := dial(t, s.Addr().String())
	c.sendBytes(frame(2, 0, 1, []byte("remote")))
	c.send(2, heartbeat("m"))
	if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	for want := int32(1); want <= 2; want++ {
		if id, _ := c.receive(); id != want {
			t.Fatalf("correlation id %d, want %d", id, want)
		}
	}
	c.closed()
	wait.For(t, "the upstream connection is closed too", func() bool { return s.metrics.Value(upstreamConnections) == 0 })
}

// A dial is so slow that another broker serves the request. The first broker's late response must not be matched to the
// next request.
func TestLateResponseAfterSlowDialIsNotMismatched(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		var all []*fakeBroker
		handle := func(r request) []byte {
			if r.APIKey == 3 {
				return metadataOf(all...)(r)
			}
			return echoBody(r)
		}
		slow, b := newBroker(t, 1, handle), newBroker(t, 2, handle)
		all = []*fakeBroker{slow, b}
		dialed := make(chan struct{})
		c := config(b.addr())
		c.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == slow.addr() {
				<-dialed
			}
			return memnet.Net(t).Connect(ctx, network, addr)
		}
		s := start(t, c, func(s *testProxy) { s.brokers.set(slow.broker(), b.broker()) })
		cl := dial(t, s.Addrs()[1])
		cl.call(metadata())
		close(dialed)
		cl.sendBytes(frame(2, 0, 5, []byte("hello")))
		if id, body := cl.receive(); id != 5 || string(body) != "hello" {
			t.Fatalf("correlation id %d, %q", id, body)
		}
	})
}

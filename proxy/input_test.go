package proxy_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Other clients are unaffected.
func TestProtocolErrorClosesOneConnectionAndLogsOnce(t *testing.T) {
	size := func(n uint32, rest ...byte) []byte { return append(binary.BigEndian.AppendUint32(nil, n), rest...) }
	join := kmsg.NewRequestFormatter().AppendRequest(nil, versioned(kmsg.NewPtrJoinGroupRequest(), 5), 1)
	for name, m := range map[string]struct {
		sent    []byte
		wantLog string
	}{
		"TLS":                       {[]byte("\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"), "received TLS on a plaintext port"},
		"HTTP":                      {[]byte("GET / HTTP/1.1\r\nHost: kafka\r\n\r\n"), "received HTTP GET"},
		"negative length":           {size(0xffffffff), "request size -1 is"},
		"2 GiB":                     {size(0x7fffffff), "request size 2147483647 is"},
		"over --max-frame":          {size(100<<20 + 1), "--max-frame"},
		"too short":                 {size(3, 1, 2, 3), "too short for a header"},
		"truncated header":          {size(12, 0, 3, 0, 9, 0, 0, 0, 1, 0, 100, 'a', 'b'), "truncated request header"},
		"negative api key":          {size(10, 0xff, 0xfe, 0, 0, 0, 0, 0, 1, 0xff, 0xff), "malformed request header"},
		"truncated request":         {append(size(uint32(len(join)-4-3)), join[4:len(join)-3]...), "JoinGroup"},
		"unsupported version":       {frame(11, 99, 1, nil), "JoinGroup version 99"},
		"large group request":       {size(8<<20+1, frame(11, 5, 1, nil)[4:]...), "for group requests"},
		"Produce without acks":      {frame(0, 3, 1, []byte{0, 9}), "cannot read acks from Produce request"},
		"group name too long":       {frame(16, 3, 1, []byte{0, 0xff, 0xff, 0xff, 0xff, 0x7f}), "ListGroups"},
		"ApiVersions truncated":     {frame(18, 3, 1, []byte{0, 99}), "ApiVersions"},
		"missing tags":              {frame(18, 3, 1, []byte{0, 2, 'a', 2, 'b', 0xff, 0xff, 0xff, 0xff, 0x0f}), "ApiVersions"},
		"unknown api key":           {frame(9999, 0, 1, nil), "api key 9999 (Unknown) version 0"},
		"unknown version":           {frame(19, 99, 1, []byte{0}), "CreateTopics) version 99"},
		"removed version":           {frame(0, 2, 1, []byte{0, 1, 0, 0, 0, 1, 0, 0, 0, 0}), "Produce) version 2"},
		"malformed, for one broker": {frame(1, 4, 1, []byte{0}), "after a Fetch request (api key 1, version 4)"},
		"malformed, without acks":   {frame(0, 3, 1, []byte{0xff, 0xff, 0, 0, 0, 0, 0, 1, 0, 0, 0, 9}), "after a Produce request without acks (api key 0, version 3)"},
		"malformed, for any broker": {frame(3, 1, 1, []byte{0, 15, 0x42, 0x40, 0, 1, 'a'}), "Metadata version 1: truncated frame"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBroker(t, 1, func(r request) []byte {
				if r.APIKey == 9999 || r.APIVersion == 99 || r.APIKey <= 1 || r.APIKey == 3 {
					return []byte{}
				}
				return echoBody(r)
			})
			versions := withoutOldFetch
			b.versions.Store(&versions)
			s := start(t, config(b.addr()))
			bystander := dial(t, s.Addr().String())
			bystander.call(heartbeat("m"))
			bystander.sendBytes(frame(2, 0, 1, nil))
			for range 3 {
				c := dial(t, s.Addr().String())
				c.sendBytes(m.sent)
				c.closed()
			}
			wait.For(t, "the rejected clients are disconnected", func() bool { return s.Clients() == 1 })
			if n := strings.Count(s.logs.String(), m.wantLog); n != 3 { // one each
				t.Fatalf("%d lines contain %q, want 3:\n%s", n, m.wantLog, s.logs)
			}
			if strings.Contains(s.logs.String(), "broker is unreachable") {
				t.Fatalf("the upstream is blamed:\n%s", s.logs)
			}
			if id, _ := bystander.receive(); id != 1 {
				t.Fatalf("correlation id %d", id)
			}
			bystander.call(heartbeat("m"))
		})
	}
}

// withoutOldFetch advertises Kafka 4's Fetch versions, and Produce v0 to v2, which Kafka 4 no longer serves.
func withoutOldFetch(r request) []byte {
	decoded, err := wire.DecodeResponse(18, r.APIVersion, versionsOf(r)[4:])
	if err != nil {
		panic(err)
	}
	resp := decoded.(*kmsg.ApiVersionsResponse)
	for i := range resp.ApiKeys {
		if resp.ApiKeys[i].ApiKey == 1 {
			resp.ApiKeys[i].MinVersion = 4
		}
	}
	return wire.AppendResponse(nil, r.CorrelationID, resp)
}

// A half-close within a header is a protocol error. One within a body is not, as the client may have been killed. After
// one between requests, the client still gets all its responses.
func TestTruncatedHeaderIsLogged(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()))
	whole := frame(12, 0, 1, []byte{0, 1, 'g', 0, 0, 0, 1, 0, 1, 'm'})
	for n := range whole {
		c := dial(t, s.Addr().String())
		c.sendBytes(whole[:n])
		if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		c.closed()
	}
	c := dial(t, s.Addr().String())
	c.sendBytes(whole)
	if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if id, _ := c.receive(); id != 1 {
		t.Errorf("correlation id %d", id)
	}
	c.closed()
	if n := strings.Count(s.logs.String(), "into a request header"); n != len(whole)-11 {
		t.Errorf("%d lines:\n%s", n, s.logs)
	}
}

// Every connection that sends random bytes is closed.
func TestRandomBytesDoNotAffectOtherClients(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()))
	bystander := dial(t, s.Addr().String())
	seed := testseed.One(t, testseed.Random())
	rng := rand.New(rand.NewPCG(seed, 0))
	for range 200 {
		c := dial(t, s.Addr().String())
		junk := make([]byte, 1+rng.IntN(300))
		for i := range junk {
			junk[i] = byte(rng.Uint32())
		}
		if rng.IntN(2) == 0 { // a plausible size and a key that exists
			junk = frame(int16(rng.IntN(94)), int16(rng.IntN(10)), 1, junk)
		}
		_, _ = c.Write(junk)
		_ = c.Conn.(*net.TCPConn).CloseWrite()
		_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, err := bytes.NewBuffer(nil).ReadFrom(c); isTimeout(err) {
			t.Fatalf("seed %d: a connection with junk stays open", seed)
		}
		_ = c.Close()
		bystander.call(heartbeat("m"))
	}
	wait.For(t, "the other clients are disconnected", func() bool { return s.Clients() == 1 })
	if strings.Contains(s.logs.String(), "panic") {
		t.Fatal(s.logs)
	}
}

// Connections beyond --max-connections are closed immediately, until a client disconnects.
func TestMaxConnections(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	c := config(b.addr())
	c.MaxConnections = 3
	s := start(t, c)
	var open []*client
	for range 3 {
		cl := dial(t, s.Addr().String())
		cl.call(heartbeat("m"))
		open = append(open, cl)
	}
	for range 5 {
		dial(t, s.Addr().String()).closed()
	}
	if s.metrics.Value(connectionsRefused) != 5 || strings.Count(s.logs.String(), "--max-connections") != 1 {
		t.Fatalf("%d refused, %s", s.metrics.Value(connectionsRefused), s.logs)
	}
	_ = open[0].Close()
	wait.For(t, "a connection slot is free", func() bool { return s.Clients() == 2 })
	dial(t, s.Addr().String()).call(heartbeat("m"))
}

// A client may have --max-inflight requests outstanding; further ones wait in its socket and are answered later.
func TestMaxInflightStopsReading(t *testing.T) {
	unblock := make(chan struct{})
	b := newBroker(t, 1, func(r request) []byte {
		<-unblock
		return echoBody(r)
	})
	c := config(b.addr())
	c.MaxInflight = 4
	s := start(t, c, func(s *testProxy) { s.brokers.set(b.broker()) })
	cl := dial(t, s.Addrs()[1])
	cl.sendBytes(frame(2, 0, 0, nil))
	for i := range int32(20) {
		cl.send(1+i, heartbeat("m"))
	}
	wait.For(t, "three heartbeats were read", func() bool { return len(s.echo.requests()) == 3 })
	time.Sleep(20 * time.Millisecond) // give a bug time to show
	if n := len(s.echo.requests()); n != 3 {
		t.Fatalf("%d heartbeats were read", n)
	}
	close(unblock)
	for want := range int32(21) {
		if id, _ := cl.receive(); id != want {
			t.Fatalf("correlation id %d, want %d", id, want)
		}
	}
}

// flaky is a listener that temporarily runs out of file descriptors.
type flaky struct {
	net.Listener
	failures int
}

func (f *flaky) Accept() (net.Conn, error) {
	if f.failures > 0 {
		f.failures--
		return nil, &net.OpError{Op: "accept", Err: syscall.EMFILE}
	}
	return f.Listener.Accept()
}

func TestAcceptSurvivesFileDescriptorExhaustion(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	c := config(b.addr())
	c.Listener = func(network, addr string) (net.Listener, error) {
		ln, err := net.Listen(network, addr)
		if err != nil {
			return nil, err
		}
		return &flaky{ln, 4}, nil
	}
	s := start(t, c)
	dial(t, s.Addr().String()).call(heartbeat("m"))
	if !strings.Contains(s.logs.String(), syscall.EMFILE.Error()) {
		t.Fatal(s.logs)
	}
}

// The log says that the upstream is not a Kafka broker, and clients are disconnected.
func TestUpstreamThatIsNotKafka(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for {
			c, err := ln.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			_, _ = c.Write([]byte("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"))
			_ = c.Close()
		}
	}()
	s := start(t, config(ln.Addr().String()))
	c := dial(t, s.Addr().String())
	c.send(1, metadata())
	c.closed()
	if !strings.Contains(s.logs.String(), "not a Kafka broker") {
		t.Fatal(s.logs)
	}
}

func TestWrongCorrelationIDClosesTheConnection(t *testing.T) {
	b := newBroker(t, 1, func(r request) []byte {
		r.CorrelationID++
		return echoBody(r)
	})
	s := start(t, config(b.addr()))
	c := dial(t, s.Addr().String())
	c.sendBytes(frame(2, 0, 7, nil))
	c.closed()
	if !strings.Contains(s.logs.String(), "correlation id 8 instead of 7") {
		t.Fatal(s.logs)
	}
}

// Each protocol error is logged, but a client that repeats them cannot flood the log.
func TestProtocolErrorLogsAreRateLimited(t *testing.T) {
	const maxLines = 50
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()))
	for n := range uint32(maxLines + 10) {
		c := dial(t, s.Addr().String())
		c.sendBytes(binary.BigEndian.AppendUint32(nil, 1<<30+n))
		c.closed()
	}
	if n := strings.Count(s.logs.String(), "--max-frame"); n != maxLines {
		t.Fatalf("%d lines:\n%s", n, s.logs)
	}
	if n := strings.Count(s.logs.String(), "similar messages are suppressed"); n != 1 {
		t.Fatalf("%d lines mention suppression, want 1:\n%s", n, s.logs)
	}
}

// A connection keeps 16 MiB of requests in memory; further ones wait in its socket and are answered later.
func TestMemoryOfAConnectionIsBounded(t *testing.T) {
	p := &park{}
	s := alone(t, func(s *testProxy) { s.echo.answer = p.keep })
	c := dial(t, s.Addrs()[1])
	commit := versioned(kmsg.NewPtrSyncGroupRequest(), 3)
	commit.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberAssignment: make([]byte, 3<<20)}}
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		for id := range int32(20) {
			if _, err := c.Write(kmsg.NewRequestFormatter().AppendRequest(nil, commit, id)); err != nil {
				return
			}
		}
	}()
	wait.For(t, "five requests were read", func() bool { return p.len() == 5 })
	time.Sleep(50 * time.Millisecond) // give a bug time to show
	if n := p.len(); n != 5 {
		t.Fatalf("%d requests of 3 MiB were read", n)
	}
	for want := int32(0); want < 20; {
		for _, r := range p.take() {
			r.Done(r.Body.ResponseKind(), nil)
			if id, _ := c.receive(); id != want {
				t.Fatalf("correlation id %d, want %d", id, want)
			}
			want++
		}
	}
	<-sent
}

func TestDisconnectIsNoticedWhileQueueIsFull(t *testing.T) {
	t.Parallel()
	s := alone(t, func(s *testProxy) { s.echo = newEcho(false) })
	c := dial(t, s.Addrs()[1])
	for id := range int32(80) {
		c.send(id, heartbeat("m"))
	}
	wait.For(t, "64 requests are queued", func() bool { return s.metrics.Value(tracing.RequestsInFlight) == 64 })
	_ = c.Close()
	wait.For(t, "the client is disconnected", func() bool { return s.Clients() == 0 })
	s.echo.set(true, 2)
	dial(t, s.Addrs()[1]).call(heartbeat("another"))
	if got := s.echo.requests(); len(got) != 1 {
		t.Fatalf("%d requests were executed", len(got))
	}
}

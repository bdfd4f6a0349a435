package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer/peertest"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// testPeer is a peer port that records its connections, logs and metrics.
type testPeer struct {
	*Port
	t        *testing.T
	id       Identity
	metrics  *tracing.Metrics
	log      *syncbuf.Buffer
	accepted chan acceptedConn
}

type acceptedConn struct {
	conn net.Conn
	from Identity
}

var clusterA, clusterB = uuid.MustParse("aaaaaaaa-0000-4000-8000-000000000000"), uuid.MustParse("bbbbbbbb-0000-4000-8000-000000000000")

// openTestPeer opens a peer port in the cluster "orders" that accepts forwarding connections.
func openTestPeer(t *testing.T, d *peertest.Directory, change func(*Config, *Identity)) *testPeer {
	t.Helper()
	p := &testPeer{t: t, metrics: new(tracing.Metrics), log: new(syncbuf.Buffer), accepted: make(chan acceptedConn, 16)}
	p.id = Identity{Cluster: "orders", ClusterID: clusterA, Node: uuid.NewV4().String()}
	c := Config{Bind: "127.0.0.1:0", Net: memnet.Net(t), Resolve: d.Resolve, Metrics: p.metrics, Logger: slog.New(slog.NewTextHandler(p.log, nil))}
	c.Handlers = map[Kind]Handler{
		KindForward: func(conn net.Conn, from Identity) { p.accepted <- acceptedConn{conn, from} },
	}
	c.Identity = func() Identity { return p.id }
	if change != nil {
		change(&c, &p.id)
	}
	var err error
	if p.Port, err = Open(c); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	d.Set(p.id.Node, p.Addr().String())
	return p
}

// nextConn waits for the next accepted connection.
func (p *testPeer) nextConn() acceptedConn {
	p.t.Helper()
	select {
	case c := <-p.accepted:
		p.t.Cleanup(func() { _ = c.conn.Close() })
		return c
	case <-time.After(wait.Timeout):
		p.t.Fatal("no connection was accepted")
		return acceptedConn{}
	}
}

// rejectedFor waits until a connection has been rejected for that reason only, with a log message containing words.
func (p *testPeer) rejectedFor(why tracing.PeerRejection, words ...string) {
	p.t.Helper()
	wait.For(p.t, fmt.Sprintf("refused for reason %d", why), func() bool { return p.metrics.PeerRejections(why) == 1 })
	for other := range tracing.PeerRejection(20) {
		if n := p.metrics.PeerRejections(other); n != 0 && other != why {
			p.t.Errorf("reason %d was counted %d times as well", other, n)
		}
	}
	wait.For(p.t, "a line in the log", func() bool { return strings.Contains(p.log.String(), "peer port") })
	for _, word := range words {
		if !strings.Contains(p.log.String(), word) {
			p.t.Errorf("no %q in the log:\n%s", word, p.log)
		}
	}
}

// exchange sends a few bytes both ways.
func exchange(t *testing.T, a, b net.Conn) {
	t.Helper()
	for range 2 {
		go func() { _, _ = a.Write([]byte("hello there")) }()
		got := make([]byte, 11)
		if _, err := io.ReadFull(b, got); err != nil || string(got) != "hello there" {
			t.Fatalf("%q, %v", got, err)
		}
		a, b = b, a
	}
}

func TestPeersConnect(t *testing.T) {
	d := &peertest.Directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	conn, who, err := a.Dial(context.Background(), b.id.Node, KindForward)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if who != b.id {
		t.Errorf("reached %+v, not %+v", who, b.id)
	}
	accepted := b.nextConn()
	if accepted.from != a.id {
		t.Errorf("dialled by %+v, not %+v", accepted.from, a.id)
	}
	exchange(t, conn, accepted.conn)
	if n := b.metrics.Value(tracing.PeerConnections); n != 1 {
		t.Errorf("%d connections open", n)
	}
	_ = accepted.conn.Close()
	_ = accepted.conn.Close()
	if n := b.metrics.Value(tracing.PeerConnections); n != 0 {
		t.Errorf("%d connections open after the close", n)
	}
	if n, failed := a.metrics.Value(tracing.PeerDials), a.metrics.Value(tracing.PeerDialsFailed); n != 1 || failed != 0 {
		t.Errorf("%d dials, %d failed", n, failed)
	}
}

// A joining sidecar has no cluster ID. It learns the peer's, and the peer learns that it has none.
func TestJoiningPeerLearnsClusterID(t *testing.T) {
	d := &peertest.Directory{}
	member := openTestPeer(t, d, nil)
	joiner := openTestPeer(t, d, func(_ *Config, id *Identity) { id.ClusterID = uuid.Nil() })
	conn, who, err := joiner.Dial(context.Background(), member.id.Node, KindForward)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if who.ClusterID != clusterA {
		t.Errorf("got cluster ID %x", who.ClusterID)
	}
	if from := member.nextConn().from; from.ClusterID != uuid.Nil() {
		t.Errorf("the joining peer sent cluster ID %x", from.ClusterID)
	}
	back, who, err := member.Dial(context.Background(), joiner.id.Node, KindForward)
	if err != nil {
		t.Fatal(err)
	}
	defer back.Close()
	if from := joiner.nextConn().from; from.ClusterID != clusterA || who.ClusterID != uuid.Nil() {
		t.Errorf("from %x to %x", from.ClusterID, who.ClusterID)
	}
}

func TestRejectedPeerGetsReason(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*Config, *Identity) // applied to the dialer
		kind   Kind
		code   helloCode
		why    tracing.PeerRejection
		words  string
	}{
		{
			"another cluster",
			func(_ *Config, id *Identity) { id.Cluster = "payments" },
			KindForward,
			codeOtherCluster,
			tracing.PeerRejectedCluster,
			"compare --cluster",
		},
		{
			"bootstrapped separately",
			func(_ *Config, id *Identity) { id.ClusterID = clusterB },
			KindForward,
			codeOtherClusterID,
			tracing.PeerRejectedClusterID,
			"were bootstrapped separately",
		},
		{"no handler for the kind", nil, Kind(77), codeNoHandler, tracing.PeerRejectedKind, "kind 77"},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := &peertest.Directory{}
			a, b := openTestPeer(t, d, test.change), openTestPeer(t, d, nil)
			for range 2 { // counted twice, logged once
				_, _, err := a.Dial(context.Background(), b.id.Node, test.kind)
				var refused *rejectedError
				if !errors.As(err, &refused) || refused.code != test.code || !strings.Contains(refused.message, test.words) {
					t.Fatalf("%v", err)
				}
				if strings.Contains(refused.message, "orders") {
					t.Errorf("%q names the cluster", refused.message)
				}
				if b.metrics.PeerRejections(test.why) == 0 {
					b.rejectedFor(test.why, test.words, a.id.Node, a.id.Cluster, "127.0.0.1")
				}
			}
			wait.For(t, "counted again", func() bool { return b.metrics.PeerRejections(test.why) == 2 })
			_ = b.Close() // flushes its log output
			if n := strings.Count(b.log.String(), "\n"); n != 1 {
				t.Errorf("%d lines:\n%s", n, b.log)
			}
			if a.metrics.Value(tracing.PeerDialsFailed) != 2 || b.metrics.Value(tracing.PeerConnections) != 0 {
				t.Error("wrong metrics")
			}
		})
	}
}

// An address can be reused by another sidecar, which must not receive connections meant for the old one.
func TestDialDetectsDifferentNodeAtAddress(t *testing.T) {
	d := &peertest.Directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	old := uuid.NewV4().String()
	d.Set(old, b.Addr().String())
	if _, _, err := a.Dial(context.Background(), old, KindForward); !errors.Is(err, errOtherNode) {
		t.Errorf("%v", err)
	}
	b.rejectedFor(tracing.PeerRejectedNode)
	if !a.IsDown(old) {
		t.Error("the old node is not reported as down")
	}
}

// sendRaw sends raw bytes to a peer port and returns everything it receives.
func sendRaw(t *testing.T, p *testPeer, request []byte) []byte {
	t.Helper()
	conn, err := p.config.Net.Connect(context.Background(), "tcp", p.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	if _, err := conn.Write(request); err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(conn)
	if err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Fatal(err)
	}
	return got
}

func TestInvalidHelloGetsNoResponse(t *testing.T) {
	for _, test := range []struct {
		name    string
		request string
		why     tracing.PeerRejection
	}{
		{"HTTP", "GET / HTTP/1.1\r\n\r\n", tracing.PeerRejectedGarbage},
		{"Kafka", "\x00\x00\x00\x20\x00\x12\x00\x03\x00\x00\x00\x01", tracing.PeerRejectedGarbage},
		{"TLS", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", tracing.PeerRejectedTLS},
		{"another magic", "OSP2\x00\x02\x01\x02", tracing.PeerRejectedGarbage},
		{"a length over the limit", "OSP1\xff\xff\x01\x02", tracing.PeerRejectedGarbage},
		{"an empty hello", "OSP1\x00\x00", tracing.PeerRejectedGarbage},
		{"a name longer than the hello", "OSP1\x00\x06\x01\x02\x00\xffor", tracing.PeerRejectedGarbage},
		{"a hello without ids", "OSP1\x00\x0a\x01\x02\x00\x06orders", tracing.PeerRejectedGarbage},
		{"a join token", "OSPT" + strings.Repeat("n", 32), tracing.PeerRejectedToken},
	} {
		t.Run(test.name, func(t *testing.T) {
			p := openTestPeer(t, &peertest.Directory{}, nil)
			if got := sendRaw(t, p, []byte(test.request)); len(got) != 0 {
				t.Errorf("got %q", got)
			}
			p.rejectedFor(test.why, "127.0.0.1")
			wait.For(t, "closed", func() bool { return p.metrics.Value(tracing.PeerConnections) == 0 })
		})
	}
}

// Bytes after the known fields come from a later version. Version 0 is invalid.
func TestPeersNegotiateProtocolVersion(t *testing.T) {
	p := openTestPeer(t, &peertest.Directory{}, nil)
	from := Identity{Cluster: "orders", ClusterID: clusterA, Node: uuid.NewV4().String()}
	for _, test := range []struct {
		version uint8
		code    helloCode
	}{{0, codeVersion}, {1, codeAccepted}, {200, codeAccepted}} {
		b, err := hello{kind: kindProbe, version: test.version, from: from}.encode()
		if err != nil {
			t.Fatal(err)
		}
		b, _ = putLength(append(b, "news of a later version"...), len(helloMagic))
		a, err := decodeHelloResponse(sendRaw(t, p, b)[2:])
		if err != nil || a.code != test.code || a.version != helloVersion || a.node.String() != p.id.Node || a.clusterID != clusterA {
			t.Errorf("version %d: %+v, %v", test.version, a, err)
		}
	}
	p.rejectedFor(tracing.PeerRejectedVersion, "upgrade", from.Node)
}

// The response to another cluster reveals neither our name nor our IDs.
func TestAnotherClusterLearnsNoIDs(t *testing.T) {
	p := openTestPeer(t, &peertest.Directory{}, nil)
	b, err := hello{kind: kindProbe, version: 1, from: Identity{Cluster: "payments", Node: uuid.NewV4().String()}}.encode()
	if err != nil {
		t.Fatal(err)
	}
	a, err := decodeHelloResponse(sendRaw(t, p, b)[2:])
	if err != nil || a.code != codeOtherCluster || a.node != uuid.Nil() || a.clusterID != uuid.Nil() {
		t.Errorf("%+v, %v", a, err)
	}
}

func TestProbeDetectsStoppedNode(t *testing.T) {
	d := &peertest.Directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	if a.IsDown(b.id.Node) {
		t.Error("a running node is reported as down")
	}
	if b.metrics.PeerRejections(tracing.PeerRejectedKind) != 0 || len(b.accepted) != 0 {
		t.Error("a probe was rejected or passed to a handler")
	}
	wait.For(t, "the probe closed", func() bool { return b.metrics.Value(tracing.PeerConnections) == 0 })
	_ = b.Close()
	if !a.IsDown(b.id.Node) {
		t.Error("a stopped node is not reported as down")
	}
	if a.IsDown(uuid.NewV4().String()) {
		t.Error("an unknown node is reported as down")
	}
	if _, _, err := a.Dial(context.Background(), uuid.NewV4().String(), KindRaft); !errors.Is(err, ErrUnknownNode) {
		t.Errorf("%v", err)
	}
}

// on puts a test peer on a fake host, at addr.
func on(host *memnet.Host, addr string) func(*Config, *Identity) {
	return func(c *Config, _ *Identity) { c.Bind, c.Net = addr, host.Net() }
}

// Each side times out after five seconds, whatever was sent before.
func TestHandshakeTimesOut(t *testing.T) {
	for sent := range 6 {
		synctest.Test(t, func(t *testing.T) {
			network, d := memnet.New().AddHost(), &peertest.Directory{}
			p := openTestPeer(t, d, on(network, "127.0.0.1:7947"))
			conn, err := network.DialContext(t.Context(), "tcp", "127.0.0.1:7947")
			if err != nil {
				t.Fatal(err)
			}
			startTime := time.Now()
			if sent > 0 {
				_, _ = conn.Write([]byte("OSP1\x00")[:sent])
			}
			if _, err := io.ReadAll(conn); err != nil || time.Since(startTime) != helloTimeout {
				t.Errorf("after %d bytes: closed after %v, %v", sent, time.Since(startTime), err)
			}
			p.rejectedFor(tracing.PeerRejectedSilent)
			_ = conn.Close()
		})
	}
	synctest.Test(t, func(t *testing.T) {
		network, d := memnet.New().AddHost(), &peertest.Directory{}
		p := openTestPeer(t, d, on(network, "127.0.0.1:7947"))
		silent, _ := network.Listen("tcp", "127.0.0.1:7948")
		defer silent.Close()
		held := make(chan net.Conn, 8)
		go func() {
			for {
				conn, err := silent.Accept()
				if err != nil {
					close(held)
					return
				}
				go func() { _, _ = io.Copy(io.Discard, conn) }()
				held <- conn
			}
		}()
		other := uuid.NewV4().String()
		d.Set(other, "127.0.0.1:7948")
		startTime := time.Now()
		if _, _, err := p.Dial(t.Context(), other, KindRaft); err == nil || time.Since(startTime) != helloTimeout {
			t.Errorf("after %v: %v", time.Since(startTime), err)
		}
		startTime = time.Now()
		if p.IsDown(other) || time.Since(startTime) != ProbeTimeout {
			t.Errorf("a silent node is reported as down, or the probe took %v", time.Since(startTime))
		}
		_ = silent.Close()
		for conn := range held {
			_ = conn.Close()
		}
	})
}

func TestIdleConnectionsDoNotLockOutPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, d := memnet.New().AddHost(), &peertest.Directory{}
		a, b := openTestPeer(t, d, on(network, "127.0.0.1:7947")), openTestPeer(t, d, on(network, "127.0.0.1:7948"))
		for range maxPendingHandshakes {
			conn, err := network.DialContext(t.Context(), "tcp", "127.0.0.1:7948")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		startTime := time.Now()
		for range 3 { // only the first waits; by then the other idle connections are old enough to evict
			conn, _, err := a.Dial(t.Context(), b.id.Node, KindForward)
			if err != nil || time.Since(startTime) > handshakeEvictAfter {
				t.Fatalf("after %v: %v", time.Since(startTime), err)
			}
			defer conn.Close()
			exchange(t, conn, b.nextConn().conn)
		}
		synctest.Wait()
		// At most two evictions each: the second happens while its hello is being read.
		if n := b.metrics.PeerRejections(tracing.PeerRejectedSilent); n == 0 || n > 7 ||
			!strings.Contains(b.log.String(), "other connections were waiting") {
			t.Errorf("%d were evicted:\n%s", n, b.log)
		}
	})
}

// A burst of peers is served in order.
func TestTimelyHandshakeIsNotEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, d := memnet.New().AddHost(), &peertest.Directory{}
		a, b := openTestPeer(t, d, on(network, "127.0.0.1:7947")), openTestPeer(t, d, on(network, "127.0.0.1:7948"))
		var burst sync.WaitGroup
		for range 3 * maxPendingHandshakes {
			burst.Go(func() {
				if conn, _, err := a.Dial(t.Context(), b.id.Node, kindProbe); err != nil {
					t.Error(err)
				} else {
					_ = conn.Close()
				}
			})
		}
		burst.Wait()
		if n := b.metrics.PeerRejections(tracing.PeerRejectedSilent); n > 0 {
			t.Errorf("%d were evicted", n)
		}
	})
}

// Closing the port must not block callers or leak anything.
func TestCloseCancelsPendingHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, d := memnet.New().AddHost(), &peertest.Directory{}
		a, b := openTestPeer(t, d, on(network, "127.0.0.1:7947")), openTestPeer(t, d, on(network, "127.0.0.1:7948"))
		silent, err := network.DialContext(t.Context(), "tcp", "127.0.0.1:7948")
		if err != nil {
			t.Fatal(err)
		}
		conn, _, err := a.Dial(t.Context(), b.id.Node, KindForward)
		if err != nil {
			t.Fatal(err)
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		for _, c := range []net.Conn{conn, silent} {
			if _, err := io.ReadAll(c); err != nil {
				t.Error(err)
			}
			_ = c.Close()
		}
		if n := b.metrics.Value(tracing.PeerConnections); n != 0 {
			t.Errorf("%d connections open", n)
		}
		_ = a.Close()
		if _, _, err := a.Dial(t.Context(), b.id.Node, KindForward); err == nil {
			t.Error("dialled through a closed port")
		}
	})
}

func TestTooManyConnectionsAreClosed(t *testing.T) {
	d := &peertest.Directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	b.mu.Lock()
	for range maxPeerConnections {
		b.conns[&incomingConn{raw: closedConn, Conn: closedConn, port: b.Port, closed: make(chan struct{})}] = struct{}{}
	}
	b.mu.Unlock()
	if _, _, err := a.Dial(context.Background(), b.id.Node, KindForward); err == nil {
		t.Fatal("the connection was accepted")
	}
	b.rejectedFor(tracing.PeerRejectedConnections, "repeatedly connecting")
}

// closedConn is a closed connection.
var closedConn = func() net.Conn { c, _ := net.Pipe(); _ = c.Close(); return c }()

func TestADialThatAMemberCancelsIsNotLogged(t *testing.T) {
	for _, isMember := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New().AddHost()
			p := openTestPeer(t, new(peertest.Directory), func(c *Config, id *Identity) {
				on(network, "127.0.0.1:2")(c, id)
				c.HasMemberAt = func(host string) bool { return isMember && host == "127.0.0.1" }
			})
			conn, err := network.DialContext(t.Context(), "tcp", "127.0.0.1:2")
			if err != nil {
				t.Fatal(err)
			}
			_ = conn.Close()
			synctest.Wait()
			if logged := strings.Contains(p.log.String(), "closed during the handshake"); logged == isMember {
				t.Errorf("member: %v, log: %q", isMember, p.log)
			}
		})
	}
}

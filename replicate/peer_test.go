package replicate

import (
	"bytes"
	"cmp"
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

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// directory maps nodes to peer addresses, in place of gossip.
type directory struct {
	mu   sync.Mutex
	addr map[string]string
}

func (d *directory) set(node, addr string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.addr == nil {
		d.addr = map[string]string{}
	}
	d.addr[node] = addr
}

func (d *directory) resolve(node string) (string, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	addr, known := d.addr[node]
	return addr, known
}

// testPeer is a peer port that records its connections, logs and metrics.
type testPeer struct {
	*peerPort
	t       *testing.T
	id      peerIdentity
	metrics *tracing.Metrics
	log     *logLines
	taken   chan takenConn
}

type takenConn struct {
	conn net.Conn
	from peerIdentity
}

// logLines keeps what was logged.
type logLines struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logLines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *logLines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

var clusterA, clusterB = uuid.MustParse("aaaaaaaa-0000-4000-8000-000000000000"), uuid.MustParse("bbbbbbbb-0000-4000-8000-000000000000")

// openTestPeer opens a peer port in the cluster "orders" that accepts forwarding connections.
func openTestPeer(t *testing.T, d *directory, change func(*peerConfig, *peerIdentity)) *testPeer {
	t.Helper()
	p := &testPeer{t: t, metrics: new(tracing.Metrics), log: new(logLines), taken: make(chan takenConn, 16)}
	p.id = peerIdentity{cluster: "orders", clusterID: clusterA, node: uuid.NewString()}
	c := peerConfig{bind: "127.0.0.1:0", resolve: d.resolve, metrics: p.metrics, logger: slog.New(slog.NewTextHandler(p.log, nil))}
	c.accept = map[peerKind]func(net.Conn, peerIdentity){
		peerForward: func(conn net.Conn, from peerIdentity) { p.taken <- takenConn{conn, from} },
	}
	c.identity = func() peerIdentity { return p.id }
	if change != nil {
		change(&c, &p.id)
	}
	var err error
	if p.peerPort, err = openPeerPort(c); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.close() })
	d.set(p.id.node, p.addr().String())
	return p
}

// take waits for the next accepted connection.
func (p *testPeer) take() takenConn {
	p.t.Helper()
	select {
	case c := <-p.taken:
		p.t.Cleanup(func() { _ = c.conn.Close() })
		return c
	case <-time.After(time.Minute):
		p.t.Fatal("no connection came")
		return takenConn{}
	}
}

// waitFor waits up to a minute for a condition.
func waitFor(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("never: " + what)
		}
	}
}

// refusedFor waits until a connection has been rejected for that reason only, with a log message containing words.
func (p *testPeer) refusedFor(why tracing.PeerRejection, words ...string) {
	p.t.Helper()
	waitFor(p.t, fmt.Sprintf("refused for reason %d", why), func() bool { return p.metrics.PeerRejections(why) == 1 })
	for other := range tracing.PeerRejection(20) {
		if n := p.metrics.PeerRejections(other); n != 0 && other != why {
			p.t.Errorf("reason %d was counted %d times as well", other, n)
		}
	}
	waitFor(p.t, "a line in the log", func() bool { return strings.Contains(p.log.String(), "peer port") })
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
	d := &directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	conn, who, err := a.dial(context.Background(), b.id.node, peerForward)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if who != b.id {
		t.Errorf("reached %+v, not %+v", who, b.id)
	}
	taken := b.take()
	if taken.from != a.id {
		t.Errorf("dialled by %+v, not %+v", taken.from, a.id)
	}
	exchange(t, conn, taken.conn)
	if n := b.metrics.Value(tracing.PeerConnections); n != 1 {
		t.Errorf("%d connections open", n)
	}
	_ = taken.conn.Close()
	_ = taken.conn.Close()
	if n := b.metrics.Value(tracing.PeerConnections); n != 0 {
		t.Errorf("%d connections open after the close", n)
	}
	if n, failed := a.metrics.Value(tracing.PeerDials), a.metrics.Value(tracing.PeerDialsFailed); n != 1 || failed != 0 {
		t.Errorf("%d dials, %d failed", n, failed)
	}
}

// A joining sidecar has no cluster ID. It learns the peer's, and the peer learns that it has none.
func TestJoiningPeerLearnsClusterID(t *testing.T) {
	d := &directory{}
	member := openTestPeer(t, d, nil)
	joiner := openTestPeer(t, d, func(_ *peerConfig, id *peerIdentity) { id.clusterID = uuid.Nil })
	conn, who, err := joiner.dial(context.Background(), member.id.node, peerForward)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if who.clusterID != clusterA {
		t.Errorf("learnt %x", who.clusterID)
	}
	if from := member.take().from; from.clusterID != uuid.Nil {
		t.Errorf("the joiner came with %x", from.clusterID)
	}
	back, who, err := member.dial(context.Background(), joiner.id.node, peerForward)
	if err != nil {
		t.Fatal(err)
	}
	defer back.Close()
	if from := joiner.take().from; from.clusterID != clusterA || who.clusterID != uuid.Nil {
		t.Errorf("from %x to %x", from.clusterID, who.clusterID)
	}
}

func TestRejectedPeerGetsReason(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*peerConfig, *peerIdentity) // applied to the dialer
		kind   peerKind
		code   helloCode
		why    tracing.PeerRejection
		words  string
	}{
		{"another cluster", func(_ *peerConfig, id *peerIdentity) { id.cluster = "payments" }, peerForward, codeOtherCluster, tracing.PeerRejectedCluster, "compare --cluster"},
		{"founded apart", func(_ *peerConfig, id *peerIdentity) { id.clusterID = clusterB }, peerForward, codeOtherClusterID, tracing.PeerRejectedClusterID, "was founded separately"},
		{"a kind nobody takes", nil, peerKind(77), codeNoHandler, tracing.PeerRejectedKind, "kind 77"},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := &directory{}
			a, b := openTestPeer(t, d, test.change), openTestPeer(t, d, nil)
			for range 2 { // counted twice, logged once
				_, _, err := a.dial(context.Background(), b.id.node, test.kind)
				var refused *rejectedError
				if !errors.As(err, &refused) || refused.code != test.code || !strings.Contains(refused.message, test.words) {
					t.Fatalf("%v", err)
				}
				if strings.Contains(refused.message, "orders") {
					t.Errorf("%q names the cluster", refused.message)
				}
				if b.metrics.PeerRejections(test.why) == 0 {
					b.refusedFor(test.why, test.words, a.id.node, a.id.cluster, "127.0.0.1")
				}
			}
			waitFor(t, "counted again", func() bool { return b.metrics.PeerRejections(test.why) == 2 })
			_ = b.close() // flushes its log output
			if n := strings.Count(b.log.String(), "\n"); n != 1 {
				t.Errorf("%d lines:\n%s", n, b.log)
			}
			if a.metrics.Value(tracing.PeerDialsFailed) != 2 || b.metrics.Value(tracing.PeerConnections) != 0 {
				t.Error("miscounted")
			}
		})
	}
}

// An address can be reused by another sidecar, which must not receive connections meant for the old one.
func TestDialDetectsDifferentNodeAtAddress(t *testing.T) {
	d := &directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	old := uuid.NewString()
	d.set(old, b.addr().String())
	if _, _, err := a.dial(context.Background(), old, peerForward); !errors.Is(err, errOtherNode) {
		t.Errorf("%v", err)
	}
	b.refusedFor(tracing.PeerRejectedNode)
	if !a.isDown(old) {
		t.Error("the old one is thought to be there")
	}
}

// talk sends raw bytes to a peer port and returns everything it receives.
func talk(t *testing.T, p *testPeer, say []byte) []byte {
	t.Helper()
	conn, err := net.Dial("tcp", p.addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	if _, err := conn.Write(say); err != nil {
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
		name string
		say  string
		why  tracing.PeerRejection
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
			p := openTestPeer(t, &directory{}, nil)
			if got := talk(t, p, []byte(test.say)); len(got) != 0 {
				t.Errorf("got %q", got)
			}
			p.refusedFor(test.why, "127.0.0.1")
			waitFor(t, "closed", func() bool { return p.metrics.Value(tracing.PeerConnections) == 0 })
		})
	}
}

// Bytes after the known fields come from a later version. Version 0 is invalid.
func TestPeersNegotiateProtocolVersion(t *testing.T) {
	p := openTestPeer(t, &directory{}, nil)
	from := peerIdentity{cluster: "orders", clusterID: clusterA, node: uuid.NewString()}
	for _, test := range []struct {
		version uint8
		code    helloCode
	}{{0, codeVersion}, {1, codeAccepted}, {200, codeAccepted}} {
		b, err := hello{kind: peerProbe, version: test.version, from: from}.encode()
		if err != nil {
			t.Fatal(err)
		}
		b, _ = putLength(append(b, "news of a later version"...), len(helloMagic))
		a, err := decodeHelloResponse(talk(t, p, b)[2:])
		if err != nil || a.code != test.code || a.version != helloVersion || a.node.String() != p.id.node || a.clusterID != clusterA {
			t.Errorf("version %d: %+v, %v", test.version, a, err)
		}
	}
	p.refusedFor(tracing.PeerRejectedVersion, "upgrade", from.node)
}

// The response to another cluster reveals neither our name nor our IDs.
func TestAnotherClusterLearnsNoIDs(t *testing.T) {
	p := openTestPeer(t, &directory{}, nil)
	b, err := hello{kind: peerProbe, version: 1, from: peerIdentity{cluster: "payments", node: uuid.NewString()}}.encode()
	if err != nil {
		t.Fatal(err)
	}
	a, err := decodeHelloResponse(talk(t, p, b)[2:])
	if err != nil || a.code != codeOtherCluster || a.node != uuid.Nil || a.clusterID != uuid.Nil {
		t.Errorf("%+v, %v", a, err)
	}
}

func TestProbeDetectsStoppedNode(t *testing.T) {
	d := &directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	if a.isDown(b.id.node) {
		t.Error("a node that is there refuses")
	}
	if b.metrics.PeerRejections(tracing.PeerRejectedKind) != 0 || len(b.taken) != 0 {
		t.Error("a probe was taken for something else")
	}
	waitFor(t, "the probe closed", func() bool { return b.metrics.Value(tracing.PeerConnections) == 0 })
	_ = b.close()
	if !a.isDown(b.id.node) {
		t.Error("a node that is gone does not refuse")
	}
	if a.isDown(uuid.NewString()) {
		t.Error("a node that nobody knows refuses")
	}
	if _, _, err := a.dial(context.Background(), uuid.NewString(), peerRaft); !errors.Is(err, errUnknownNode) {
		t.Errorf("%v", err)
	}
}

// pipes is an in-memory network for synctest bubbles.
type pipes struct {
	from      string // source address of all dials; loopback if empty
	mu        sync.Mutex
	listeners map[string]*pipeListener
}

type pipeListener struct {
	net    *pipes
	addr   string
	queue  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

type pipeConn struct {
	net.Conn
	local, remote string
}

func (c pipeConn) LocalAddr() net.Addr  { return nodeAddr(c.local) }
func (c pipeConn) RemoteAddr() net.Addr { return nodeAddr(c.remote) }

func (n *pipes) listen(_, addr string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners == nil {
		n.listeners = map[string]*pipeListener{}
	}
	l := &pipeListener{net: n, addr: addr, queue: make(chan net.Conn), closed: make(chan struct{})}
	n.listeners[addr] = l
	return l, nil
}

func (n *pipes) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[addr]
	n.mu.Unlock()
	if l == nil {
		return nil, syscall.ECONNREFUSED
	}
	from := cmp.Or(n.from, "127.0.0.1:1")
	here, there := net.Pipe()
	select {
	case l.queue <- pipeConn{there, addr, from}:
		return pipeConn{here, from, addr}, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.net.mu.Lock()
		defer l.net.mu.Unlock()
		if l.net.listeners[l.addr] == l {
			delete(l.net.listeners, l.addr)
		}
	})
	return nil
}

func (l *pipeListener) Addr() net.Addr { return nodeAddr(l.addr) }

// on attaches a test peer to the network at addr.
func (n *pipes) on(addr string) func(*peerConfig, *peerIdentity) {
	return func(c *peerConfig, _ *peerIdentity) { c.bind, c.listen, c.dial = addr, n.listen, n.dial }
}

// Each side times out after five seconds, whatever was sent before.
func TestHandshakeTimesOut(t *testing.T) {
	for said := range 6 {
		synctest.Test(t, func(t *testing.T) {
			network, d := &pipes{}, &directory{}
			p := openTestPeer(t, d, network.on("127.0.0.1:7947"))
			conn, err := network.dial(t.Context(), "tcp", "127.0.0.1:7947")
			if err != nil {
				t.Fatal(err)
			}
			startTime := time.Now()
			if said > 0 {
				_, _ = conn.Write([]byte("OSP1\x00")[:said])
			}
			if _, err := io.ReadAll(conn); err != nil || time.Since(startTime) != helloTimeout {
				t.Errorf("after %d bytes: closed after %v, %v", said, time.Since(startTime), err)
			}
			p.refusedFor(tracing.PeerRejectedSilent)
			_ = conn.Close()
		})
	}
	synctest.Test(t, func(t *testing.T) {
		network, d := &pipes{}, &directory{}
		p := openTestPeer(t, d, network.on("127.0.0.1:7947"))
		silent, _ := network.listen("tcp", "127.0.0.1:7948")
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
		other := uuid.NewString()
		d.set(other, "127.0.0.1:7948")
		startTime := time.Now()
		if _, _, err := p.dial(t.Context(), other, peerRaft); err == nil || time.Since(startTime) != helloTimeout {
			t.Errorf("after %v: %v", time.Since(startTime), err)
		}
		startTime = time.Now()
		if p.isDown(other) || time.Since(startTime) != probeTimeout {
			t.Errorf("a silent node refuses, or it took %v to know", time.Since(startTime))
		}
		_ = silent.Close()
		for conn := range held {
			_ = conn.Close()
		}
	})
}

func TestIdleConnectionsDoNotLockOutPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, d := &pipes{}, &directory{}
		a, b := openTestPeer(t, d, network.on("127.0.0.1:7947")), openTestPeer(t, d, network.on("127.0.0.1:7948"))
		for range maxPendingHandshakes {
			conn, err := network.dial(t.Context(), "tcp", "127.0.0.1:7948")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		startTime := time.Now()
		for range 3 { // only the first waits; by then the other idle connections are old enough to evict
			conn, _, err := a.dial(t.Context(), b.id.node, peerForward)
			if err != nil || time.Since(startTime) > handshakeEvictAfter {
				t.Fatalf("after %v: %v", time.Since(startTime), err)
			}
			defer conn.Close()
			exchange(t, conn, b.take().conn)
		}
		synctest.Wait()
		// At most two evictions each: the second happens while its hello is being read.
		if n := b.metrics.PeerRejections(tracing.PeerRejectedSilent); n == 0 || n > 7 || !strings.Contains(b.log.String(), "others waited") {
			t.Errorf("%d were given up:\n%s", n, b.log)
		}
	})
}

// A burst of peers is served in order.
func TestTimelyHandshakeIsNotEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, d := &pipes{}, &directory{}
		a, b := openTestPeer(t, d, network.on("127.0.0.1:7947")), openTestPeer(t, d, network.on("127.0.0.1:7948"))
		var burst sync.WaitGroup
		for range 3 * maxPendingHandshakes {
			burst.Go(func() {
				if conn, _, err := a.dial(t.Context(), b.id.node, peerProbe); err != nil {
					t.Error(err)
				} else {
					_ = conn.Close()
				}
			})
		}
		burst.Wait()
		if n := b.metrics.PeerRejections(tracing.PeerRejectedSilent); n > 0 {
			t.Errorf("%d were given up", n)
		}
	})
}

// Closing the port must not block callers or leak anything.
func TestCloseCancelsPendingHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, d := &pipes{}, &directory{}
		a, b := openTestPeer(t, d, network.on("127.0.0.1:7947")), openTestPeer(t, d, network.on("127.0.0.1:7948"))
		stranger, err := network.dial(t.Context(), "tcp", "127.0.0.1:7948")
		if err != nil {
			t.Fatal(err)
		}
		conn, _, err := a.dial(t.Context(), b.id.node, peerForward)
		if err != nil {
			t.Fatal(err)
		}
		if err := b.close(); err != nil {
			t.Fatal(err)
		}
		for _, c := range []net.Conn{conn, stranger} {
			if _, err := io.ReadAll(c); err != nil {
				t.Error(err)
			}
			_ = c.Close()
		}
		if n := b.metrics.Value(tracing.PeerConnections); n != 0 {
			t.Errorf("%d connections open", n)
		}
		_ = a.close()
		if _, _, err := a.dial(t.Context(), b.id.node, peerForward); err == nil {
			t.Error("dialled through a closed port")
		}
	})
}

func TestTooManyConnectionsAreClosed(t *testing.T) {
	d := &directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	b.mu.Lock()
	for range maxPeerConnections {
		b.live[&incomingConn{raw: nowhere, Conn: nowhere, port: b.peerPort, closed: make(chan struct{})}] = struct{}{}
	}
	b.mu.Unlock()
	if _, _, err := a.dial(context.Background(), b.id.node, peerForward); err == nil {
		t.Fatal("welcome")
	}
	b.refusedFor(tracing.PeerRejectedConnections, "over and over")
}

// nowhere is a closed connection.
var nowhere = func() net.Conn { c, _ := net.Pipe(); _ = c.Close(); return c }()

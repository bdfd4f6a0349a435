package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/tlstest"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer/peertest"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// authority is a test CA.
type authority struct {
	t  *testing.T
	ca *tlstest.Cert
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	return &authority{t, tlstest.NewCA(t, "an authority")}
}

// issue writes a certificate for the given DNS names into dir.
func (a *authority) issue(dir string, change tlstest.Option, names ...string) Security {
	a.t.Helper()
	options := []tlstest.Option{tlstest.Hosts(names...), tlstest.ServerOnly}
	if change != nil {
		options = append(options, change)
	}
	cert := a.ca.Issue(a.t, "", options...)
	s := Security{CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, "key.pem"), CAFile: filepath.Join(dir, "ca.pem")}
	for name, text := range map[string]string{s.CertFile: cert.PEM(), s.KeyFile: cert.KeyPEM(), s.CAFile: a.ca.PEM()} {
		// Replace the file, as Kubernetes does when a mounted secret changes.
		if err := os.WriteFile(name+".new", []byte(text), 0o600); err != nil {
			a.t.Fatal(err)
		}
		if err := os.Rename(name+".new", name); err != nil {
			a.t.Fatal(err)
		}
	}
	return s
}

func secured(s Security) func(*Config, *Identity) {
	return func(c *Config, _ *Identity) { c.Security = s }
}

// connect dials b from a and sends something both ways.
func connect(t *testing.T, a, b *testPeer) {
	t.Helper()
	conn, who, err := a.Dial(context.Background(), b.id.Node, KindForward)
	if err != nil {
		t.Fatalf("%v\n%s\n%s", err, a.log, b.log)
	}
	defer conn.Close()
	if who != b.id {
		t.Errorf("reached %+v", who)
	}
	accepted := b.nextConn()
	if accepted.from != a.id {
		t.Errorf("dialled by %+v", accepted.from)
	}
	exchange(t, conn, accepted.conn)
}

func TestPeersWithCertificatesConnect(t *testing.T) {
	ca, d := newAuthority(t), &peertest.Directory{}
	a := openTestPeer(t, d, secured(ca.issue(t.TempDir(), nil, "node.orders")))
	withToken := ca.issue(t.TempDir(), nil, "other.example", "NODE.Orders") // DNS names are case-insensitive
	b := openTestPeer(t, d, secured(withToken))
	connect(t, a, b)
	connect(t, b, a)
	if a.IsDown(b.id.Node) {
		t.Error("a running node is reported as down")
	}
	_ = b.Close()
	if !a.IsDown(b.id.Node) {
		t.Error("a stopped node is not reported as down")
	}
	if a.log.String() != "" || b.log.String() != "" {
		t.Errorf("log: %s%s", a.log, b.log)
	}
}

// Both sides check that the peer's certificate is signed by the CA and names the cluster.
func TestWithoutTheRightCertificateNothingIsExchanged(t *testing.T) {
	ca, other := newAuthority(t), newAuthority(t)
	past := tlstest.Valid(-time.Hour, -time.Minute)
	for _, test := range []struct {
		name     string
		cluster  string // of the peer to be rejected
		security Security
	}{
		{"of another authority", "orders", other.issue(t.TempDir(), nil, "node.orders")},
		{"of another cluster", "payments", ca.issue(t.TempDir(), nil, "node.payments")},
		{"expired", "orders", ca.issue(t.TempDir(), past, "node.orders")},
		{"none", "orders", Security{}},
		{"none, but a token", "orders", Security{Token: "secret"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := &peertest.Directory{}
			outsider := openTestPeer(t, d, func(c *Config, id *Identity) { c.Security, id.Cluster = test.security, test.cluster })
			p := openTestPeer(t, d, secured(ca.issue(t.TempDir(), nil, "node.orders")))
			if _, _, err := outsider.Dial(context.Background(), p.id.Node, KindForward); err == nil || strings.Contains(err.Error(), "orders") {
				t.Errorf("dial from the invalid peer: %v", err)
			}
			wait.For(t, "counted", func() bool { return p.metrics.PeerRejections(tracing.PeerRejectedTLS) == 1 })
			wait.For(t, "logged", func() bool { return strings.Contains(p.log.String(), "--peer-cert") })
			if _, _, err := p.Dial(context.Background(), outsider.id.Node, KindForward); err == nil {
				t.Error("connected to the invalid peer")
			}
			if len(p.accepted)+len(outsider.accepted) != 0 {
				t.Error("a connection was accepted")
			}
			if test.name == "expired" && !strings.Contains(outsider.log.String(), "peers will reject this sidecar's certificate") {
				t.Errorf("no warning:\n%s", outsider.log)
			}
		})
	}
}

// Unauthenticated TLS clients see our certificate, as TLS requires, and nothing else.
func TestUnauthenticatedTLSClientGetsNoData(t *testing.T) {
	ca := newAuthority(t)
	p := openTestPeer(t, &peertest.Directory{}, secured(ca.issue(t.TempDir(), nil, "node.orders")))
	wildcard := ca.issue(t.TempDir(), nil, "*.orders")
	pair, err := tls.LoadX509KeyPair(wildcard.CertFile, wildcard.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range []*tls.Config{
		{},
		{Certificates: []tls.Certificate{pair}},
		{MaxVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}},
	} {
		c.InsecureSkipVerify = true
		conn, err := tls.Dial("tcp", p.Addr().String(), c)
		if err == nil {
			var b []byte
			b, err = io.ReadAll(conn)
			if len(b) != 0 {
				t.Errorf("got %q", b)
			}
			_ = conn.Close()
		}
		if err == nil {
			t.Errorf("%d: no error", i)
		}
		wait.For(t, "counted", func() bool { return p.metrics.PeerRejections(tracing.PeerRejectedTLS) == int64(i+1) })
	}
	if got := sendRaw(t, p, []byte("OSP1\x00\x02\x01\x01")); len(got) > 16 { // at most an alert
		t.Errorf("got %q", got)
	}
}

// Certificates may be short-lived. New files take effect on the next connection, and half-written ones are ignored.
func TestCertificatesAreReloaded(t *testing.T) {
	old, dirs, d := newAuthority(t), [2]string{t.TempDir(), t.TempDir()}, &peertest.Directory{}
	a := openTestPeer(t, d, secured(old.issue(dirs[0], nil, "node.orders")))
	b := openTestPeer(t, d, secured(old.issue(dirs[1], nil, "node.orders")))
	connect(t, a, b)
	next := newAuthority(t)
	next.issue(dirs[0], nil, "node.orders")
	if _, _, err := a.Dial(context.Background(), b.id.Node, KindForward); err == nil {
		t.Error("peers with different CAs connected")
	}
	files := next.issue(dirs[1], nil, "node.orders")
	connect(t, a, b)
	connect(t, b, a)
	whole, err := os.ReadFile(files.CertFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, broken := range [][]byte{whole[:len(whole)/2], nil} {
		if err := os.WriteFile(files.CertFile, broken, 0o600); err != nil {
			t.Fatal(err)
		}
		connect(t, a, b)
	}
	if err := os.Remove(files.CertFile); err != nil {
		t.Fatal(err)
	}
	connect(t, a, b)
	if n := strings.Count(b.log.String(), "cannot reload the peer certificate"); n != 1 {
		t.Errorf("logged %d times:\n%s", n, b.log)
	}
	next.issue(dirs[1], nil, "node.orders")
	connect(t, a, b)
}

func TestSecurityErrorsNameFlags(t *testing.T) {
	ca := newAuthority(t)
	good := ca.issue(t.TempDir(), nil, "node.orders")
	noise := filepath.Join(t.TempDir(), "noise")
	if err := os.WriteFile(noise, []byte("noise"), 0o600); err != nil {
		t.Fatal(err)
	}
	other := ca.issue(t.TempDir(), nil, "node.orders")
	for _, test := range []struct {
		s    Security
		want string // "" for no error
	}{
		{Security{}, ""},
		{Security{Insecure: true}, ""},
		{Security{Token: "t"}, ""},
		{good, ""},
		{Security{CertFile: good.CertFile, KeyFile: good.KeyFile}, "--peer-ca is missing"},
		{Security{CAFile: good.CAFile}, "--peer-cert is missing"},
		{Security{CertFile: good.CertFile, CAFile: good.CAFile}, "--peer-key is missing"},
		{Security{CertFile: "/nowhere/cert", KeyFile: good.KeyFile, CAFile: good.CAFile}, "--peer-cert: open /nowhere/cert"},
		{Security{CertFile: good.CertFile, KeyFile: other.KeyFile, CAFile: good.CAFile}, "--peer-key"},
		{Security{CertFile: noise, KeyFile: good.KeyFile, CAFile: good.CAFile}, "--peer-cert"},
		{Security{CertFile: good.CertFile, KeyFile: good.KeyFile, CAFile: noise}, "--peer-ca"},
	} {
		if err := test.s.validate(); (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v: %v, not %q", test.s, err, test.want)
		}
	}
	c := Config{Bind: "127.0.0.1:0", Security: ca.issue(t.TempDir(), nil, "orders")}
	c.Identity = func() Identity { return Identity{Cluster: "orders", Node: uuid.NewV4().String()} }
	if _, err := Open(c); err == nil || !strings.Contains(err.Error(), "--peer-cert") || !strings.Contains(err.Error(), "node.orders") {
		t.Errorf("%v", err)
	}
}

// The gossip key derived from the join token is deterministic and differs from the peer port's key.
func TestGossipKeyIsDerivedFromJoinToken(t *testing.T) {
	key := GossipKey("correct horse")
	if got := fmt.Sprintf("%x", key); got != "e3bc38aab69c85e7722da985ff2b2e5aae1a29dcdd92d2e8a027b9f4e6772eac" {
		t.Error(got)
	}
	if bytes.Equal(key, deriveKey("correct horse", peerPurpose)) || bytes.Equal(key, GossipKey("correct horsf")) {
		t.Error("keys are shared")
	}
}

func TestPeersWithSameJoinTokenConnect(t *testing.T) {
	ca, d := newAuthority(t), &peertest.Directory{}
	a, b := openTestPeer(t, d, secured(Security{Token: "correct horse"})), openTestPeer(t, d, secured(Security{Token: "correct horse"}))
	connect(t, a, b)
	connect(t, b, a)
	if a.IsDown(b.id.Node) {
		t.Error("a running node is reported as down")
	}
	both := ca.issue(t.TempDir(), nil, "node.orders")
	both.Token = "correct horse"
	c, e := openTestPeer(t, d, secured(both)), openTestPeer(t, d, secured(both))
	connect(t, c, e)
	// An authenticated peer gets the reason for its rejection.
	outsider := openTestPeer(t, d, func(c *Config, id *Identity) { c.Security, id.Cluster = a.config.Security, "payments" })
	_, _, err := outsider.Dial(context.Background(), b.id.Node, KindForward)
	var refused *rejectedError
	if !errors.As(err, &refused) || refused.code != codeOtherCluster {
		t.Errorf("%v", err)
	}
	b.rejectedFor(tracing.PeerRejectedCluster, "payments")
}

// A peer without the token learns nothing: no version, name or error.
func TestWithoutTheJoinTokenNothingIsExchanged(t *testing.T) {
	for name, token := range map[string]string{"another token": "correct horsf", "no token": ""} {
		t.Run(name, func(t *testing.T) {
			d := &peertest.Directory{}
			outsider, p := openTestPeer(t, d, secured(Security{Token: token})), openTestPeer(t, d, secured(Security{Token: "correct horse"}))
			for _, pair := range [][2]*testPeer{{outsider, p}, {p, outsider}} {
				_, _, err := pair[0].Dial(context.Background(), pair[1].id.Node, KindForward)
				if err == nil || strings.Contains(err.Error(), "orders") {
					t.Errorf("%v", err)
				}
				pair[1].rejectedFor(tracing.PeerRejectedToken, "--join-token", "127.0.0.1")
			}
			if len(p.accepted)+len(outsider.accepted) != 0 {
				t.Error("a connection was accepted")
			}
		})
	}
	p := openTestPeer(t, &peertest.Directory{}, secured(Security{Token: "correct horse"}))
	h, err := hello{kind: KindForward, version: 1, from: p.id}.encode()
	if err != nil {
		t.Fatal(err)
	}
	opening := append([]byte(tokenMagic), make([]byte, 32)...)
	for request, bytes := range map[string]int{
		string(h): 0, "GET / HTTP/1.1\r\n\r\n": 0,
		string(opening) + string(h) + strings.Repeat("p", 32):       32, // it receives only the nonce
		string(opening) + string(opening) + strings.Repeat("p", 99): 32,
	} {
		if got := sendRaw(t, p, []byte(request)); len(got) != bytes {
			t.Errorf("%q got %q", request, got)
		}
	}
	if len(p.accepted) != 0 {
		t.Error("a connection was accepted")
	}
}

// The accepting side must know the token too. Echoing the dialer's bytes does not work.
func TestHelloResponseMustProveJoinToken(t *testing.T) {
	for _, reflect := range []bool{false, true} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		d := &peertest.Directory{}
		p := openTestPeer(t, d, secured(Security{Token: "correct horse"}))
		node := uuid.NewV4()
		d.Set(node.String(), listener.Addr().String())
		impostor := make(chan error, 1)
		go func() {
			conn, err := listener.Accept()
			if err != nil {
				impostor <- err
				return
			}
			defer conn.Close()
			_, _ = io.ReadFull(conn, make([]byte, 36))
			_, _ = conn.Write(newNonce(true))
			conn = tls.Server(conn, tokenTLSConfig())
			_, _ = io.ReadFull(conn, make([]byte, 4))
			_, _ = readFrame(conn)
			proof := make([]byte, 32)
			_, err = io.ReadFull(conn, proof)
			if !reflect {
				clear(proof)
			}
			a, _ := helloResponse{version: 1, node: node, clusterID: clusterB}.encode()
			_, _ = conn.Write(append(a, proof...))
			impostor <- err
		}()
		if _, _, err := p.Dial(context.Background(), node.String(), KindForward); err == nil ||
			!strings.Contains(err.Error(), "does not know the join token") {
			t.Errorf("%v", err)
		}
		if err := <-impostor; err != nil {
			t.Error(err)
		}
	}
}

// recorder records the bytes written to a connection.
type recorder struct {
	net.Conn
	written *bytes.Buffer
}

func (r recorder) Write(b []byte) (int, error) { r.written.Write(b); return r.Conn.Write(b) }

// A recorded handshake cannot be replayed.
func TestAJoinTokenCannotBeReplayed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		d, written := &peertest.Directory{}, new(bytes.Buffer)
		p := openTestPeer(t, d, secured(Security{Token: "correct horse"}))
		a := openTestPeer(t, d, func(c *Config, _ *Identity) {
			c.Security = p.config.Security
			c.Net = memnet.Hooks{Host: memnet.Local(t), Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := memnet.Local(t).DialContext(ctx, network, addr)
				return recorder{conn, written}, err
			}}.Net()
		})
		conn, _, err := a.Dial(context.Background(), p.id.Node, KindForward)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
		_ = p.nextConn().conn.Close()
		sendRaw(t, p, written.Bytes())
		p.rejectedFor(tracing.PeerRejectedGarbage, "tls:") // the recorded records do not decrypt in a new session
		if len(p.accepted) != 0 {
			t.Error("a connection was accepted")
		}
	})
}

// Without authentication, only loopback peers are accepted.
func TestWithoutSecurityOnlyLoopbackPeersAreAccepted(t *testing.T) {
	for _, security := range []Security{{}, {Insecure: true}, {Token: "correct horse"}} {
		synctest.Test(t, func(t *testing.T) {
			network, d := memnet.New(), &peertest.Directory{}
			hostA, hostB := network.AddHost(), network.AddHost()
			a := openTestPeer(t, d, func(c *Config, id *Identity) { on(hostA, ":7947")(c, id); c.Security = security })

			// To b, a seems to be on loopback, so that only a can refuse the connection.
			d.Set(a.id.Node, "127.0.0.1:7947")
			forwarding := memnet.Hooks{Host: hostB, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				return hostB.DialContext(ctx, network, strings.Replace(addr, "127.0.0.1", hostA.IP(), 1))
			}}
			b := openTestPeer(t, d, func(c *Config, _ *Identity) {
				c.Bind, c.Net, c.Security = hostB.IP()+":7947", forwarding.Net(), security
			})
			open := !security.loopbackOnly()
			for _, node := range []string{a.id.Node, b.id.Node} {
				conn, _, err := b.Dial(t.Context(), node, KindForward)
				if (err == nil) != open {
					t.Errorf("%+v: %v", security, err)
				}
				if err == nil {
					_ = conn.Close()
				}
			}
			if open {
				_, _ = a.nextConn().conn.Close(), b.nextConn().conn.Close()
				return
			}
			a.rejectedFor(tracing.PeerRejectedAddress, hostB.IP(), "--join-token", "--peer-cert", "--insecure-peers")
			synctest.Wait()
			if b.metrics.PeerRejections(tracing.PeerRejectedAddress) != 0 { // it was never contacted
				t.Error("the remote peer was dialed")
			}
			if !strings.Contains(b.log.String(), "--insecure-peers") {
				t.Errorf("log:\n%s", b.log)
			}
		})
	}
}

// A refused connection shows that a node is down, without any handshake.
func TestProbeOfClosedPortNeedsNoHandshake(t *testing.T) {
	d := &peertest.Directory{}
	p := openTestPeer(t, d, secured(Security{Token: "correct horse"}))
	listener, err := net.Listen("tcp", loopback.Private())
	if err != nil {
		t.Fatal(err)
	}
	node := uuid.NewV4().String()
	d.Set(node, listener.Addr().String())
	_ = listener.Close()
	if !p.IsDown(node) {
		t.Error("a closed port is not reported as down")
	}
	if _, _, err := p.Dial(context.Background(), node, KindRaft); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("%v", err)
	}
}

func TestHandshakeTimeoutIsNotBlamedOnTheJoinToken(t *testing.T) {
	for _, sent := range []int{0, 32} { // the peer hangs before or after its nonce
		synctest.Test(t, func(t *testing.T) {
			ours, theirs := net.Pipe()
			defer ours.Close()
			go io.Copy(io.Discard, theirs)
			go theirs.Write(make([]byte, sent))
			_ = ours.SetDeadline(time.Now().Add(helloTimeout))
			s := session{authenticator: authenticator{token: []byte("secret")}, conn: ours}
			_, err := s.sendHello([]byte("hello"))
			if err == nil || !strings.Contains(err.Error(), "timed out") || strings.Contains(err.Error(), "token") {
				t.Errorf("after %d bytes: %v", sent, err)
			}
		})
	}
}

package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer/peertest"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

var withToken = secured(Security{Token: "correct horse"})

// withoutTLS makes p behave like a version that does not encrypt.
func withoutTLS(p *testPeer) *testPeer {
	p.mu.Lock() // the accept loop takes the lock before it starts a handshake
	defer p.mu.Unlock()
	p.auth.offersTLS = false
	return p
}

// relay stands between a dialer and a listener, and records the bytes that it copies.
type relay struct {
	dialer, listener net.Conn
	seen             syncbuf.Buffer
}

// startRelay routes the next dial of to through a relay. It calls start, if set, and then copies bytes both ways.
func startRelay(t *testing.T, d *peertest.Directory, to *testPeer, start func(*relay)) *relay {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	d.Set(to.id.Node, l.Addr().String())
	r := new(relay)
	var running sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); running.Wait() })
	running.Go(func() {
		var err error
		if r.dialer, err = l.Accept(); err != nil {
			return
		}
		defer r.dialer.Close()
		if r.listener, err = net.Dial("tcp", to.Addr().String()); err != nil {
			return
		}
		if start != nil {
			start(r)
		}
		running.Go(func() { _, _ = io.Copy(r.listener, io.TeeReader(r.dialer, &r.seen)); _ = r.listener.Close() })
		_, _ = io.Copy(r.dialer, io.TeeReader(r.listener, &r.seen))
	})
	return r
}

// copyNonces relays both nonces, and replaces the first byte of each if asked to.
func (r *relay) copyNonces(changeOffer, changeAcceptance bool) {
	b := make([]byte, len(tokenMagic)+nonceSize)
	nonce := b[len(tokenMagic):]
	if _, _ = io.ReadFull(r.dialer, b); changeOffer {
		nonce[0] = 'x'
	}
	_, _ = r.listener.Write(b)
	if _, _ = io.ReadFull(r.listener, nonce); changeAcceptance {
		nonce[0] = 'x'
	}
	_, _ = r.dialer.Write(nonce)
}

func TestJoinTokenEncrypts(t *testing.T) {
	d := &peertest.Directory{}
	a, b := openTestPeer(t, d, withToken), openTestPeer(t, d, withToken)
	r := startRelay(t, d, b, nil)
	dialed, _, err := a.Dial(t.Context(), b.id.Node, KindForward)
	if err != nil {
		t.Fatal(err)
	}
	defer dialed.Close()
	accepted := b.nextConn().conn
	exchange(t, dialed, accepted)

	for _, text := range []string{"hello there", "orders"} {
		if strings.Contains(r.seen.String(), text) {
			t.Errorf("%q is readable", text)
		}
	}
	for p, other := range map[*testPeer]*testPeer{a: b, b: a} {
		if encrypted, known := p.Encrypted(other.id.Node); !encrypted || !known {
			t.Errorf("encrypted: %v, known: %v", encrypted, known)
		}
	}
	if _, _ = dialed.Close(), accepted.Close(); len(a.links)+len(b.links) != 0 {
		t.Errorf("closed connections are counted: %v, %v", a.links, b.links)
	}
}

func TestPeerThatDoesNotEncryptIsRejected(t *testing.T) {
	d := &peertest.Directory{}
	current, older := openTestPeer(t, d, withToken), withoutTLS(openTestPeer(t, d, withToken))
	if _, _, err := current.Dial(t.Context(), older.id.Node, KindForward); !errors.Is(err, errNoEncryption) {
		t.Errorf("dialing it: got %v, want %v", err, errNoEncryption)
	}
	if _, _, err := older.Dial(t.Context(), current.id.Node, KindForward); err == nil {
		t.Error("it has connected")
	}
	current.rejectedFor(tracing.PeerRejectedVersion, "upgrade it")
}

func TestHandshakeFailsIfItIsChangedOnThePath(t *testing.T) {
	for name, start := range map[string]func(*relay){
		"offer removed":      func(r *relay) { r.copyNonces(true, false) },
		"acceptance removed": func(r *relay) { r.copyNonces(false, true) },
		"both removed":       func(r *relay) { r.copyNonces(true, true) },
		"TLS terminated": func(r *relay) {
			r.copyNonces(false, false)
			r.dialer, r.listener = tls.Server(r.dialer, tokenTLSConfig()), tls.Client(r.listener, tokenTLSConfig())
		},
		"TLS to the listener only": func(r *relay) {
			r.copyNonces(false, true)
			r.listener = tls.Client(r.listener, tokenTLSConfig())
		},
		"TLS to the dialer only": func(r *relay) {
			b := make([]byte, len(tokenMagic)+nonceSize)
			_, _ = io.ReadFull(r.dialer, b)
			b[len(tokenMagic)] = 'x'
			_, _ = r.listener.Write(b)
			_, _ = io.ReadFull(r.listener, b[:nonceSize])
			copy(b, tlsMarker)
			_, _ = r.dialer.Write(b[:nonceSize])
			r.dialer = tls.Server(r.dialer, tokenTLSConfig())
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := &peertest.Directory{}
			a, b := openTestPeer(t, d, withToken), openTestPeer(t, d, withToken)
			startRelay(t, d, b, start)
			if conn, _, err := a.Dial(context.Background(), b.id.Node, KindForward); err == nil {
				_ = conn.Close()
				t.Fatal("connected")
			}
			switch name {
			case "acceptance removed", "TLS to the listener only": // the dialer gives up
			case "TLS terminated":
				b.rejectedFor(tracing.PeerRejectedToken)
			default:
				b.rejectedFor(tracing.PeerRejectedVersion)
			}
			if len(b.accepted) != 0 {
				t.Error("a connection was accepted")
			}
		})
	}
}

func TestCloseDoesNotWaitForThePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, d := memnet.New().AddHost(), &peertest.Directory{}
		open := func(addr string) *testPeer {
			return openTestPeer(t, d, func(c *Config, id *Identity) { on(network, addr)(c, id); withToken(c, id) })
		}
		a, b := open("127.0.0.1:1"), open("127.0.0.1:2")
		conn, _, err := a.Dial(t.Context(), b.id.Node, KindForward)
		if err != nil {
			t.Fatal(err)
		}
		accepted, start := b.nextConn(), time.Now()
		network.Network().SetLink(network, network, memnet.Link{Stall: true}) // like the socket of a frozen peer
		if _ = conn.Close(); time.Since(start) != 0 {
			t.Errorf("Close took %v", time.Since(start))
		}
		if _, err := accepted.conn.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the peer read %v", err)
		}
	})
}

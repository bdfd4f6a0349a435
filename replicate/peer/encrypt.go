package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync"
)

// tlsMarker starts both nonces if TLS follows them.
const tlsMarker = "OSP-TLS1"

// The tls-exporter channel binding of RFC 9266.
const (
	bindingLabel = "EXPORTER-Channel-Binding"
	bindingSize  = 32
)

// newNonce returns a nonce for the join token handshake.
func newNonce(marked bool) []byte {
	nonce := make([]byte, nonceSize)
	_, _ = rand.Read(nonce)
	if marked {
		copy(nonce, tlsMarker)
	}
	return nonce
}

func hasMarker(nonce []byte) bool { return bytes.HasPrefix(nonce, []byte(tlsMarker)) }

// tokenTLSConfig returns the configuration of both ends. Its certificate exists only because TLS requires one. Nobody
// verifies it: the HMACs keyed with the join token authenticate the session.
var tokenTLSConfig = sync.OnceValue(func() *tls.Config {
	public, private, _ := ed25519.GenerateKey(nil) // the system's random source cannot fail
	template := new(x509.Certificate)
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		panic(err) // only if the template is invalid
	}
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		InsecureSkipVerify:     true,
		SessionTicketsDisabled: true,
	}
})

// encrypt starts TLS on s with side, which is tls.Client or tls.Server, and binds the proofs of s to that session.
func (s *session) encrypt(side func(net.Conn, *tls.Config) *tls.Conn) error {
	conn := side(s.conn, tokenTLSConfig())
	if err := conn.Handshake(); err != nil {
		return err
	}
	state := conn.ConnectionState()
	binding, err := state.ExportKeyingMaterial(bindingLabel, nil, bindingSize)
	if err != nil {
		return err
	}
	s.conn, s.binding = encryptedConn{conn}, binding
	return nil
}

// encryptedConn is a TLS connection to a peer.
type encryptedConn struct{ *tls.Conn }

// Close omits close_notify, which would block for 5s on a peer that has stopped reading. Peers do not need it, because
// every message has a length.
func (c encryptedConn) Close() error { return c.NetConn().Close() }

// link is the key under which open connections are counted: a node, and whether they are encrypted.
type link struct {
	node      string
	encrypted bool
}

// Encrypted reports whether the open connections with node are encrypted, and whether there are any.
func (p *Port) Encrypted(node string) (encrypted, connected bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.links[link{node, false}] > 0 {
		return false, true
	}
	connected = p.links[link{node, true}] > 0
	return connected, connected
}

// countLink returns conn, which has completed its handshake with node, and counts it in p.links until it is closed.
func (p *Port) countLink(node string, conn net.Conn) net.Conn {
	_, encrypted := conn.(encryptedConn)
	key := link{node, encrypted}
	add := func(n int) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.links[key] += n
		if p.links[key] == 0 {
			delete(p.links, key)
		}
	}
	add(1)
	return &countedConn{conn, sync.OnceFunc(func() { add(-1) })}
}

type countedConn struct {
	net.Conn
	uncount func()
}

func (c *countedConn) Close() error {
	c.uncount()
	return c.Conn.Close()
}

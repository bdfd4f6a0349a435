package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net"
	"slices"
	"sync"
)

// tlsMarker starts the dialer's nonce to offer TLS, and the listener's nonce to accept it. To a sidecar that predates
// it, it is as good as any random bytes.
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
// verifies it: the proofs of the join token authenticate the session.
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

// Encrypted reports whether connections with node are encrypted. known is false until there has been one.
func (p *Port) Encrypted(node string) (encrypted, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	encrypted, known = p.encrypted[node]
	return encrypted, known
}

// noteEncryption records whether conn, which has completed its handshake with node, is encrypted. That depends only on
// the two processes, so it holds for all their connections.
func (p *Port) noteEncryption(node string, conn net.Conn) {
	_, encrypted := conn.(encryptedConn)
	p.mu.Lock()
	previous, known := p.encrypted[node]
	p.encrypted[node] = encrypted
	full := len(p.encrypted) > maxPeerConnections
	p.mu.Unlock()
	if !encrypted && (previous || !known) && p.auth.token != nil {
		p.config.Logger.Info("traffic with a peer is not encrypted", "peer", node, "addr", conn.RemoteAddr().String(),
			"hint", "it runs an earlier version; upgrade it")
	}
	if full {
		p.forgetDeparted()
	}
}

// forgetDeparted removes the nodes that are no longer members from p.encrypted.
func (p *Port) forgetDeparted() {
	p.mu.Lock()
	nodes := slices.Collect(maps.Keys(p.encrypted))
	p.mu.Unlock()
	for _, node := range nodes {
		if _, member := p.config.Resolve(node); !member { // takes the caller's locks
			p.mu.Lock()
			delete(p.encrypted, node)
			p.mu.Unlock()
		}
	}
}

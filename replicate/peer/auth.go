package peer

import (
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// tokenMagic starts a handshake in which both sides prove that they know the join token.
const tokenMagic = "OSPT"

// Security configures authentication. With none configured, only loopback peers are accepted unless Insecure is set.
type Security struct {
	// CertFile, KeyFile and CAFile are PEM files that enable mutual TLS. They are reloaded when they change.
	CertFile, KeyFile, CAFile string
	// Token is a secret shared by all sidecars in the cluster. It authenticates connections but does not encrypt them.
	Token    string
	Insecure bool
}

// validate checks s. Its errors name the command-line flags.
func (s Security) validate() error {
	files := s.files()
	for i, flag := range securityFlags {
		if files[i] == "" && s.tls() {
			return fmt.Errorf("%s is missing: --peer-cert, --peer-key and --peer-ca must be set together", flag)
		}
	}
	if !s.tls() {
		return nil
	}
	_, err := loadCredentials(files)
	return err
}

var securityFlags = [3]string{"--peer-cert", "--peer-key", "--peer-ca"}

func (s Security) files() [3]string { return [3]string{s.CertFile, s.KeyFile, s.CAFile} }

func (s Security) tls() bool { return s.files() != [3]string{} }

// loopbackOnly reports whether peers must be on loopback because no authentication is configured.
func (s Security) loopbackOnly() bool { return !s.tls() && s.Token == "" && !s.Insecure }

// GossipKey derives the gossip encryption key from the join token. It is independent of the peer port's key.
func GossipKey(token string) []byte { return deriveKey(token, gossipPurpose) }

// HKDF info strings for the keys derived from the join token.
const (
	gossipPurpose = "offset-sidecar gossip 1"
	peerPurpose   = "offset-sidecar peer 1"
)

func deriveKey(token, purpose string) []byte {
	key, err := hkdf.Key(sha256.New, []byte(token), nil, purpose, 32)
	if err != nil {
		panic(err) // only if the key length is too large for SHA-256
	}
	return key
}

// handshakeFailure is the reason for closing an incoming connection.
type handshakeFailure struct {
	kind   tracing.PeerRejection // the metric label
	reason string
	hint   string // may be empty
	closed bool   // the dialer closed the connection
}

func (f *handshakeFailure) Error() string { return f.reason }

func failHandshakef(kind tracing.PeerRejection, format string, args ...any) *handshakeFailure {
	return &handshakeFailure{kind: kind, reason: fmt.Sprintf(format, args...)}
}

func (f *handshakeFailure) withHint(hint string) *handshakeFailure {
	f.hint = hint
	return f
}

// warnFunc logs a warning, rate-limited by key.
type warnFunc func(key, message string, args ...any)

// authenticator performs the TLS and join token parts of the peer handshake.
type authenticator struct {
	credentials *credentials // nil without TLS
	token       []byte       // nil without a join token
}

func newAuthenticator(s Security, cluster string, warn warnFunc) (authenticator, error) {
	if err := s.validate(); err != nil {
		return authenticator{}, err
	}
	a := authenticator{}
	if s.Token != "" {
		a.token = deriveKey(s.Token, peerPurpose)
	}
	if !s.tls() {
		return a, nil
	}
	a.credentials = &credentials{files: s.files(), warn: warn}
	pair, err := a.credentials.load()
	if err != nil {
		return authenticator{}, err
	}
	if err := pair.checkName(pair.cert.Leaf, cluster); err != nil {
		return authenticator{}, fmt.Errorf("--peer-cert %s: %w", s.CertFile, err)
	}
	if err := pair.verify(pair.chain(), cluster); err != nil {
		// Not fatal: client traffic works without peers, and the files are reloaded when they change.
		warn("own certificate", "peers will reject this sidecar's certificate", "file", s.CertFile, "err", err,
			"hint", "--peer-cert must be valid and signed by --peer-ca")
	}
	return a, nil
}

// clientTLS wraps an outgoing connection in TLS, if TLS is enabled.
func (a authenticator) clientTLS(ctx context.Context, conn net.Conn, cluster string) (net.Conn, error) {
	if a.credentials == nil {
		return conn, nil
	}
	tlsConn := tls.Client(conn, a.credentials.config(cluster))
	if err := tlsConn.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return tlsConn, nil
}

// serverTLS wraps an incoming connection in TLS, if TLS is enabled.
func (a authenticator) serverTLS(ctx context.Context, conn net.Conn, cluster string) (net.Conn, error) {
	if a.credentials == nil {
		return conn, nil
	}
	tlsConn := tls.Server(conn, a.credentials.config(cluster))
	err := tlsConn.HandshakeContext(ctx)
	var record tls.RecordHeaderError
	switch {
	case err == nil:
		return tlsConn, nil
	case errors.As(err, &record):
		return nil, failHandshakef(tracing.PeerRejectedTLS, "peer does not use TLS").
			withHint("if it is a sidecar, set --peer-cert, --peer-key and --peer-ca on it")
	case isDisconnectOrTimeout(err):
		return nil, failHandshakef(tracing.PeerRejectedSilent, "TLS handshake was not completed: %v", err)
	}
	return nil, failHandshakef(tracing.PeerRejectedTLS, "TLS handshake failed: %v", err).
		withHint("each sidecar's --peer-cert must be signed by the other's --peer-ca and name node." + cluster)
}

// sendHello sends a hello and returns the body of the response.
func (a authenticator) sendHello(conn net.Conn, hello []byte) ([]byte, error) {
	if a.token == nil {
		if _, err := conn.Write(hello); err != nil {
			return nil, err
		}
		whole, err := readFrame(conn)
		if err != nil {
			return nil, err
		}
		return whole[2:], nil
	}
	nonces := make([]byte, 64) // ours, then theirs
	_, _ = rand.Read(nonces[:32])
	if _, err := conn.Write(append([]byte(tokenMagic), nonces[:32]...)); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(conn, nonces[32:]); err != nil {
		return nil, handshakeError(err)
	}
	if _, err := conn.Write(append(slices.Clone(hello), a.proof("dial", nonces, hello)...)); err != nil {
		return nil, err
	}
	whole, err := readFrame(conn)
	if err != nil {
		return nil, handshakeError(err)
	}
	proof := make([]byte, sha256.Size)
	if _, err := io.ReadFull(conn, proof); err != nil {
		return nil, handshakeError(err)
	}
	if !hmac.Equal(proof, a.proof("answer", nonces, hello, whole)) {
		return nil, errors.New("peer does not know the join token")
	}
	return whole[2:], nil
}

// handshakeError describes a failed read in the join token handshake. A peer closes the connection when it has
// another token or none, but also when it stops or has waited too long for us, so only its log can tell.
func handshakeError(err error) error {
	switch {
	case os.IsTimeout(err):
		return fmt.Errorf("timed out waiting for the peer's handshake: %w", err)
	case isDisconnectOrTimeout(err):
		return fmt.Errorf("peer closed the connection during the handshake (its log may have the reason): %w", err)
	}
	return fmt.Errorf("invalid handshake from the peer: %w", err)
}

const sameTokenHint = "set the same --join-token on every sidecar in the cluster"

// receiveHello reads a hello, and returns its body and a function that sends the response. The dialer must prove
// knowledge of the token first, so that an unauthenticated peer gets no MAC to brute-force offline.
func (a authenticator) receiveHello(conn net.Conn) (body []byte, reply func(response []byte) error, err error) {
	magic := make([]byte, 4)
	if _, err := io.ReadFull(conn, magic); err != nil {
		return nil, nil, helloReadError(err)
	}
	nonces := make([]byte, 64)
	switch {
	case string(magic) == helloMagic && a.token == nil:
	case string(magic) == helloMagic:
		return nil, nil, failHandshakef(tracing.PeerRejectedToken, "peer has no join token").
			withHint(sameTokenHint)
	case string(magic) == tokenMagic && a.token == nil:
		return nil, nil, failHandshakef(tracing.PeerRejectedToken, "peer has a join token, but this sidecar has none").
			withHint(sameTokenHint)
	case string(magic) == tokenMagic:
		if _, err := io.ReadFull(conn, nonces[:32]); err != nil {
			return nil, nil, helloReadError(err)
		}
		_, _ = rand.Read(nonces[32:])
		if _, err := conn.Write(nonces[32:]); err != nil {
			return nil, nil, helloReadError(err)
		}
		if _, err := io.ReadFull(conn, magic); err != nil {
			return nil, nil, helloReadError(err)
		}
		if string(magic) != helloMagic {
			return nil, nil, failHandshakef(tracing.PeerRejectedGarbage, "invalid hello after the nonce exchange")
		}
	case magic[0] == 0x16 && magic[1] == 3: // a TLS handshake
		return nil, nil, failHandshakef(tracing.PeerRejectedTLS, "peer uses TLS, but this sidecar does not").
			withHint("if it is a sidecar, set --peer-cert, --peer-key and --peer-ca on this one too")
	default:
		return nil, nil, failHandshakef(tracing.PeerRejectedGarbage, "not the peer protocol")
	}
	whole, err := readFrame(conn)
	if err != nil {
		return nil, nil, helloReadError(err)
	}
	if a.token == nil {
		return whole[2:], func(response []byte) error { _, err := conn.Write(response); return err }, nil
	}
	hello := append(magic, whole...)
	proof := make([]byte, sha256.Size)
	if _, err := io.ReadFull(conn, proof); err != nil {
		return nil, nil, helloReadError(err)
	}
	if !hmac.Equal(proof, a.proof("dial", nonces, hello)) {
		return nil, nil, failHandshakef(tracing.PeerRejectedToken, "peer has a different join token").
			withHint(sameTokenHint)
	}
	return whole[2:], func(response []byte) error {
		_, err := conn.Write(append(slices.Clone(response), a.proof("answer", nonces, hello, response)...))
		return err
	}, nil
}

// proof returns the HMAC of role and parts under the token. The parts include fresh nonces, which prevents replay.
// Every part except the last must be length-prefixed or of fixed size.
func (a authenticator) proof(role string, parts ...[]byte) []byte {
	mac := hmac.New(sha256.New, a.token)
	mac.Write(append([]byte(role), 0))
	for _, part := range parts {
		mac.Write(part)
	}
	return mac.Sum(nil)
}

// helloReadError converts an error from reading a hello into a handshakeFailure.
func helloReadError(err error) error {
	if os.IsTimeout(err) {
		return failHandshakef(tracing.PeerRejectedSilent, "handshake timed out after %v: %v", helloTimeout, err)
	}
	if isDisconnectOrTimeout(err) {
		failure := failHandshakef(tracing.PeerRejectedSilent, "connection closed during the handshake: %v", err)
		failure.closed = true
		return failure
	}
	return failHandshakef(tracing.PeerRejectedGarbage, "not the peer protocol: %v", err)
}

// credentials holds the node's certificate and trusted CAs, and reloads them when their files change.
type credentials struct {
	files [3]string
	warn  warnFunc

	mu        sync.Mutex
	fileInfos [3]os.FileInfo // of the files last loaded
	pair      *keyPair
}

type keyPair struct {
	cert  *tls.Certificate
	roots *x509.CertPool
}

// chain returns our certificate chain. X509KeyPair has already parsed the leaf.
func (p *keyPair) chain() []*x509.Certificate {
	chain := []*x509.Certificate{p.cert.Leaf}
	for _, der := range p.cert.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, c)
		}
	}
	return chain
}

// config returns the TLS configuration for one handshake. It uses custom verification because the certificate names the
// cluster rather than a host, and the cluster name must not be sent in clear text as SNI.
func (c *credentials) config(cluster string) *tls.Config {
	pair, err := c.load()
	if err != nil {
		c.warn("certificate files", "cannot reload the peer certificate; keeping the previous one", "err", err)
	}
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{*pair.cert},
		ClientAuth:             tls.RequireAnyClientCert,
		InsecureSkipVerify:     true, // VerifyConnection verifies instead, on both sides
		SessionTicketsDisabled: true, // verify every connection against the current files
		VerifyConnection:       func(s tls.ConnectionState) error { return pair.verify(s.PeerCertificates, cluster) },
	}
}

// load returns the key pair, reloading it if the files have changed. On error it also returns the previous pair, if
// any.
func (c *credentials) load() (*keyPair, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var infos [3]os.FileInfo
	changed := c.pair == nil
	for i, name := range c.files {
		info, err := os.Stat(name)
		if err != nil {
			return c.pair, fmt.Errorf("%s: %w", securityFlags[i], err)
		}
		infos[i] = info
		old := c.fileInfos[i]
		changed = changed || old == nil || !os.SameFile(old, info) ||
			!old.ModTime().Equal(info.ModTime()) || old.Size() != info.Size()
	}
	if !changed {
		return c.pair, nil
	}
	pair, err := loadCredentials(c.files)
	if err != nil {
		return c.pair, err // a file may be half written; the next handshake retries
	}
	c.fileInfos, c.pair = infos, pair
	return pair, nil
}

func loadCredentials(files [3]string) (*keyPair, error) {
	var content [3][]byte
	for i, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", securityFlags[i], err)
		}
		content[i] = b
	}
	cert, err := tls.X509KeyPair(content[0], content[1])
	if err != nil {
		return nil, fmt.Errorf("--peer-cert %s, --peer-key %s: %w", files[0], files[1], err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(content[2]) {
		return nil, fmt.Errorf("--peer-ca %s: no PEM certificate found", files[2])
	}
	return &keyPair{cert: &cert, roots: roots}, nil
}

// verify accepts any certificate that the CA has signed for the cluster's nodes. It ignores key usages, because a node
// is both server and client.
func (p *keyPair) verify(chain []*x509.Certificate, cluster string) error {
	if len(chain) == 0 {
		return errors.New("no certificate")
	}
	options := x509.VerifyOptions{
		Roots: p.roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(options); err != nil {
		return err
	}
	return p.checkName(chain[0], cluster)
}

// checkName returns an error unless leaf has the DNS name node.<cluster>. Wildcards do not match.
func (p *keyPair) checkName(leaf *x509.Certificate, cluster string) error {
	want := "node." + cluster
	if !slices.ContainsFunc(leaf.DNSNames, func(name string) bool { return strings.EqualFold(name, want) }) {
		return fmt.Errorf("certificate does not have the DNS name %s", want)
	}
	return nil
}

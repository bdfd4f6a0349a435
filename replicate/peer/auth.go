package peer

import (
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/certfile"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// tokenMagic starts a handshake in which both sides prove that they know the join token.
const tokenMagic = "OSPT"

const nonceSize = 32

// Security configures authentication. With none configured, only loopback peers are accepted unless Insecure is set.
type Security struct {
	// CertFile, KeyFile and CAFile are PEM files that enable mutual TLS. They are reloaded when they change.
	CertFile, KeyFile, CAFile string
	// Token is a secret shared by all sidecars in the cluster. It authenticates connections, which are then encrypted
	// even without certificates.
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

// authenticator performs the TLS and join token parts of the peer handshake.
type authenticator struct {
	credentials *certfile.Reloader[*keyPair] // nil without certificates
	token       []byte                       // nil without a join token
	offersTLS   bool                         // in the join token handshake; certificates make that unnecessary
}

func newAuthenticator(s Security, cluster string, logger *slog.Logger) (a authenticator, err error) {
	if err := s.validate(); err != nil {
		return authenticator{}, err
	}
	if s.Token != "" {
		a.token, a.offersTLS = deriveKey(s.Token, peerPurpose), !s.tls()
	}
	if !s.tls() {
		return a, nil
	}
	files := s.files()
	load := func() (*keyPair, error) { return loadCredentials(files) }
	if a.credentials, err = certfile.NewReloader("peer certificate", files[:], load, logger); err != nil {
		return authenticator{}, err
	}
	pair := a.credentials.Get()
	if err := pair.checkName(pair.cert.Leaf, cluster); err != nil {
		return authenticator{}, fmt.Errorf("--peer-cert %s: %w", s.CertFile, err)
	}
	if err := pair.verify(pair.chain(), cluster); err != nil {
		// Not fatal: client traffic works without peers, and the files are reloaded when they change.
		logger.Warn("peers will reject this sidecar's certificate", "file", s.CertFile, "err", err,
			"hint", "--peer-cert must be valid and signed by --peer-ca")
	}
	return a, nil
}

// clientTLS wraps an outgoing connection in TLS, if certificates are configured.
func (a authenticator) clientTLS(ctx context.Context, conn net.Conn, cluster string) (net.Conn, error) {
	if a.credentials == nil {
		return conn, nil
	}
	tlsConn := tls.Client(conn, a.credentials.Get().config(cluster))
	if err := tlsConn.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return encryptedConn{tlsConn}, nil
}

// serverTLS wraps an incoming connection in TLS, if certificates are configured.
func (a authenticator) serverTLS(ctx context.Context, conn net.Conn, cluster string) (net.Conn, error) {
	if a.credentials == nil {
		return conn, nil
	}
	tlsConn := tls.Server(conn, a.credentials.Get().config(cluster))
	err := tlsConn.HandshakeContext(ctx)
	var record tls.RecordHeaderError
	switch {
	case err == nil:
		return encryptedConn{tlsConn}, nil
	case errors.As(err, &record):
		return nil, failHandshakef(tracing.PeerRejectedTLS, "peer does not use TLS").
			withHint("if it is a sidecar, set --peer-cert, --peer-key and --peer-ca on it")
	case isDisconnectOrTimeout(err):
		return nil, failHandshakef(tracing.PeerRejectedSilent, "TLS handshake was not completed: %v", err)
	}
	return nil, failHandshakef(tracing.PeerRejectedTLS, "TLS handshake failed: %v", err).
		withHint("each sidecar's --peer-cert must be signed by the other's --peer-ca and name node." + cluster)
}

// session is one side of the exchange of a hello and its response.
type session struct {
	authenticator
	conn    net.Conn // replaced by encrypt
	nonces  []byte   // the dialer's, then the listener's
	binding []byte   // identifies the TLS session that encrypt started, if any
	hello   []byte   // as the listener received it
}

// sendHello sends a hello and returns the body of the response.
func (s *session) sendHello(hello []byte) ([]byte, error) {
	if s.token == nil {
		if _, err := s.conn.Write(hello); err != nil {
			return nil, err
		}
		whole, err := readFrame(s.conn)
		if err != nil {
			return nil, err
		}
		return whole[2:], nil
	}
	if err := s.sendNonce(); err != nil {
		return nil, handshakeError(err)
	}
	if _, err := s.conn.Write(slices.Concat(hello, s.proof("dial", hello))); err != nil {
		return nil, err
	}
	whole, err := readFrame(s.conn)
	if err != nil {
		return nil, handshakeError(err)
	}
	proof := make([]byte, sha256.Size)
	if _, err := io.ReadFull(s.conn, proof); err != nil {
		return nil, handshakeError(err)
	}
	if !hmac.Equal(proof, s.proof("answer", hello, whole)) {
		return nil, errors.New("peer does not know the join token")
	}
	return whole[2:], nil
}

// sendNonce is the dialer's side of the nonce exchange.
func (s *session) sendNonce() error {
	ours := newNonce(s.offersTLS)
	theirs := make([]byte, nonceSize)
	if _, err := s.conn.Write(append([]byte(tokenMagic), ours...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(s.conn, theirs); err != nil {
		return err
	}

	s.nonces = slices.Concat(ours, theirs)
	return s.requireTLS(theirs, tls.Client)
}

// receiveNonce is the listener's side of the nonce exchange.
func (s *session) receiveNonce() error {
	theirs := make([]byte, nonceSize)
	if _, err := io.ReadFull(s.conn, theirs); err != nil {
		return err
	}
	ours := newNonce(s.offersTLS)
	if _, err := s.conn.Write(ours); err != nil {
		return err
	}

	s.nonces = slices.Concat(theirs, ours)
	return s.requireTLS(theirs, tls.Server)
}

var errNoEncryption = errors.New("peer does not encrypt its traffic, as in versions before 0.3.0; upgrade it")

// requireTLS starts TLS after the nonces, unless certificates have done so.
func (s *session) requireTLS(theirNonce []byte, side func(net.Conn, *tls.Config) *tls.Conn) error {
	if !s.offersTLS {
		return nil
	}
	if !hasMarker(theirNonce) {
		return errNoEncryption
	}
	return s.encrypt(side)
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

const sameTokenHint = "give every sidecar in the cluster the same token in --join-token-file"

// receiveHello reads a hello and returns its body. The dialer must prove knowledge of the token first, so that an
// unauthenticated peer gets no MAC to brute-force offline.
func (s *session) receiveHello() ([]byte, error) {
	magic := make([]byte, 4)
	if _, err := io.ReadFull(s.conn, magic); err != nil {
		return nil, helloReadError(err)
	}
	switch {
	case string(magic) == helloMagic && s.token == nil:
	case string(magic) == helloMagic:
		return nil, failHandshakef(tracing.PeerRejectedToken, "peer has no join token").
			withHint(sameTokenHint)
	case string(magic) == tokenMagic && s.token == nil:
		return nil, failHandshakef(tracing.PeerRejectedToken, "peer has a join token, but this sidecar has none").
			withHint(sameTokenHint)
	case string(magic) == tokenMagic:
		if err := s.receiveNonce(); err != nil {
			return nil, helloReadError(err)
		}
		if _, err := io.ReadFull(s.conn, magic); err != nil {
			return nil, helloReadError(err)
		}
		if string(magic) != helloMagic {
			return nil, failHandshakef(tracing.PeerRejectedGarbage, "invalid hello after the nonce exchange")
		}
	case magic[0] == 0x16 && magic[1] == 3: // a TLS handshake
		return nil, failHandshakef(tracing.PeerRejectedTLS, "peer uses TLS, but this sidecar has no certificate").
			withHint("if it is a sidecar, set --peer-cert, --peer-key and --peer-ca on this one too")
	default:
		return nil, failHandshakef(tracing.PeerRejectedGarbage, "not the peer protocol")
	}
	whole, err := readFrame(s.conn)
	if err != nil {
		return nil, helloReadError(err)
	}
	if s.token == nil {
		return whole[2:], nil
	}
	s.hello = append(magic, whole...)
	proof := make([]byte, sha256.Size)
	if _, err := io.ReadFull(s.conn, proof); err != nil {
		return nil, helloReadError(err)
	}
	if !hmac.Equal(proof, s.proof("dial", s.hello)) {
		return nil, failHandshakef(tracing.PeerRejectedToken, "peer has a different join token").
			withHint(sameTokenHint + "; if they match, something between the sidecars intercepts the connection")
	}
	return whole[2:], nil
}

// sendResponse responds to the hello that receiveHello returned.
func (s *session) sendResponse(response []byte) error {
	if s.token != nil {
		response = slices.Concat(response, s.proof("answer", s.hello, response))
	}
	_, err := s.conn.Write(response)
	return err
}

// proof returns the HMAC of role and messages under the token. It also covers the nonces, which prevents replay and the
// removal of tlsMarker, and the TLS session, if any. Each message must be length-prefixed.
func (s *session) proof(role string, messages ...[]byte) []byte {
	if s.binding != nil {
		role += " tls"
	}
	mac := hmac.New(sha256.New, s.token)
	mac.Write(slices.Concat([]byte(role), []byte{0}, s.nonces, s.binding))
	for _, message := range messages {
		mac.Write(message)
	}
	return mac.Sum(nil)
}

// helloReadError converts an error from reading a hello into a handshakeFailure.
func helloReadError(err error) error {
	if errors.Is(err, errNoEncryption) {
		return failHandshakef(tracing.PeerRejectedVersion, "%v", err)
	}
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

// keyPair holds the node's certificate and trusted CAs.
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
func (p *keyPair) config(cluster string) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{*p.cert},
		ClientAuth:             tls.RequireAnyClientCert,
		InsecureSkipVerify:     true, // VerifyConnection verifies instead, on both sides
		SessionTicketsDisabled: true, // verify every connection against the current files
		VerifyConnection:       func(s tls.ConnectionState) error { return p.verify(s.PeerCertificates, cluster) },
	}
}

func loadCredentials(paths [3]string) (*keyPair, error) {
	file := func(i int) certfile.File { return certfile.File{Flag: securityFlags[i], Path: paths[i]} }
	cert, err := certfile.LoadPair(file(0), file(1))
	if err != nil {
		return nil, err
	}
	authorities, err := file(2).Read()
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(authorities) {
		return nil, fmt.Errorf("%v: no PEM certificate found", file(2))
	}
	return &keyPair{cert: cert, roots: roots}, nil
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

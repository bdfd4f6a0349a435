package upstream

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
)

// reloadInterval is how stale the credentials of a new connection may be. Reloading picks up rotated passwords and
// certificates.
const reloadInterval = 10 * time.Second

// ErrNoTLS means that the server responded to a TLS handshake in plain text.
var ErrNoTLS = errors.New("it has no TLS")

// DialFunc has the signature of [net.Dialer.DialContext].
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Security holds the TLS and SASL settings for a Kafka cluster, read from a properties file like those of Kafka's own
// tools and clients. A nil *Security means plaintext without a login. It is safe for concurrent use.
type Security struct {
	path string
	log  *slog.Logger // set by New

	mu           sync.Mutex
	loadedAt     time.Time
	reloadFailed bool // the last reload failed, and that has been logged
	creds        *credentials
}

// credentials are the result of reading the properties file once.
type credentials struct {
	tls        *tls.Config    // nil without TLS
	verifyMode verifyMode     // how broker certificates are checked
	mechanism  sasl.Mechanism // nil without SASL
	user       string         // for error messages
	sum        [sha256.Size]byte
	files      []string
}

// ReadSecurity reads security.protocol and the sasl.* and ssl.* settings from a properties file. Errors name the
// offending property.
func ReadSecurity(path string) (*Security, error) {
	creds, err := readCredentials(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &Security{path: path, log: slog.New(slog.DiscardHandler), loadedAt: time.Now(), creds: creds}, nil
}

// Files returns the files and directories that the properties file refers to.
func (s *Security) Files() []string { return s.current().files }

// current returns the credentials, reloading them if they are older than reloadInterval. If a reload fails, the
// previous credentials stay in use.
func (s *Security) current() *credentials {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.loadedAt) < reloadInterval {
		return s.creds
	}
	s.loadedAt = time.Now()
	creds, err := readCredentials(s.path)
	if err == nil && ((creds.mechanism == nil) != (s.creds.mechanism == nil) || (creds.tls == nil) != (s.creds.tls == nil)) {
		err = errors.New("TLS and login cannot be turned on or off after the start") // also catches a half-written file
	}
	if err == nil && creds.sum != s.creds.sum {
		s.creds = creds
	} else if err != nil && !s.reloadFailed {
		s.log.Warn("the properties of --upstream-config cannot be read again: the previous ones remain in use", "file", s.path, "err", err)
	}
	s.reloadFailed = err != nil
	return s.creds
}

// Dialer returns a dialer that adds TLS to next, if TLS is configured.
func (s *Security) Dialer(next DialFunc) DialFunc {
	if s == nil {
		return next
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout) // a hung server still accepts connections
		defer cancel()
		conn, err := next(ctx, network, addr)
		creds := s.current()
		if err != nil || creds.tls == nil {
			return conn, err
		}
		config := creds.tls.Clone()
		config.ServerName, _, _ = net.SplitHostPort(addr)
		config.InsecureSkipVerify = true // VerifyConnection does the verification
		config.VerifyConnection = func(state tls.ConnectionState) error {
			return creds.verifyMode.verify(state.PeerCertificates, config.RootCAs, config.ServerName)
		}
		secured := tls.Client(conn, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			if headerErr := (tls.RecordHeaderError{}); errors.As(err, &headerErr) {
				err = fmt.Errorf("%w, but security.protocol in %s asks for it", ErrNoTLS, s.path)
			}
			return nil, err
		}
		return secured, nil
	}
}

// UsesSASL reports whether connections authenticate with SASL.
func (s *Security) UsesSASL() bool { return s != nil && s.current().mechanism != nil }

// HasCredentials reports whether the sidecar authenticates to the upstream, by SASL or with a client certificate.
func (s *Security) HasCredentials() bool {
	if s == nil {
		return false
	}
	creds := s.current()
	return creds.mechanism != nil || creds.tls != nil && len(creds.tls.Certificates) > 0
}

// Authenticate performs the SASL login on a new connection, if one is configured. It returns when the session expires
// (KIP-368), or the zero time if it does not. The error matches kerr.SaslAuthenticationFailed if the credentials are
// rejected, and kerr.UnsupportedSaslMechanism if the broker does not offer the mechanism.
func (s *Security) Authenticate(ctx context.Context, conn net.Conn, addr string) (until time.Time, err error) {
	if !s.UsesSASL() {
		return until, nil
	}
	creds := s.current()
	over := &relayConn{Conn: conn}
	handshake := kmsg.NewPtrSASLHandshakeRequest()
	handshake.Version, handshake.Mechanism = 1, creds.mechanism.Name()
	response, err := over.roundTrip(ctx, "", handshake, time.Time{})
	if err != nil {
		return until, fmt.Errorf("logging in: %w", err)
	}
	if handshakeResp := response.(*kmsg.SASLHandshakeResponse); handshakeResp.ErrorCode == kerr.IllegalSaslState.Code {
		return until, fmt.Errorf("%w: it wants no login, but security.protocol in %s has one", kerr.IllegalSaslState, s.path)
	} else if handshakeResp.ErrorCode != 0 {
		return until, fmt.Errorf("%w: it offers %s, and sasl.mechanism in %s is %s",
			kerr.ErrorForCode(handshakeResp.ErrorCode), strings.Join(handshakeResp.SupportedMechanisms, ", "), s.path, handshake.Mechanism)
	}
	session, write, err := creds.mechanism.Authenticate(ctx, addr)
	for done := false; err == nil && (!done || len(write) > 0); {
		request := kmsg.NewPtrSASLAuthenticateRequest()
		request.Version, request.SASLAuthBytes = 1, write
		requested := time.Now()
		if response, err = over.roundTrip(ctx, "", request, time.Time{}); err != nil {
			break
		}
		answer := response.(*kmsg.SASLAuthenticateResponse)
		if answer.ErrorCode != 0 {
			why := ""
			if answer.ErrorMessage != nil {
				why = ": " + *answer.ErrorMessage
			}
			return until, fmt.Errorf("%w for %s of %s%s", kerr.ErrorForCode(answer.ErrorCode), creds.user, s.path, why)
		}
		if until = (time.Time{}); answer.SessionLifetimeMillis > 0 {
			until = requested.Add(time.Duration(min(answer.SessionLifetimeMillis, maxSessionLifetime.Milliseconds())) * time.Millisecond)
		}
		if write = nil; !done {
			done, write, err = session.Challenge(answer.SASLAuthBytes)
		}
	}
	if err != nil {
		return until, fmt.Errorf("logging in as %s of %s: %w", creds.user, s.path, err)
	}
	return until, nil
}

const maxSessionLifetime = 365 * 24 * time.Hour // keeps a broker's value from overflowing a Duration

// Opts returns the kgo options that apply these TLS and SASL settings.
func (s *Security) Opts(next DialFunc) []kgo.Opt {
	opts := []kgo.Opt{kgo.Dialer(s.Dialer(next))}
	if s.UsesSASL() {
		opts = append(opts, kgo.SASL(currentMechanism{s}))
	}
	return opts
}

// currentMechanism is a sasl.Mechanism that always uses the most recently loaded credentials.
type currentMechanism struct{ *Security }

func (l currentMechanism) Name() string { return l.current().mechanism.Name() }

func (l currentMechanism) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	session, write, err := l.current().mechanism.Authenticate(ctx, host)
	if err != nil { // a local failure: nothing has been sent to the broker yet
		return nil, nil, fmt.Errorf("%w: %w", errNoToken, err)
	}
	return session, write, nil
}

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

// reloadInterval is the maximum age of the files' contents at a new connection: passwords and certificates change.
const reloadInterval = 10 * time.Second

// ErrNoTLS means that the server responded to a TLS handshake in plain text.
var ErrNoTLS = errors.New("it has no TLS")

// DialFunc is like a net.Dialer's DialContext.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Security is how to connect to a Kafka with TLS, a login, or both: from a properties file like those of Kafka's own tools
// and clients. A nil one needs neither. Its methods may be called from any goroutine.
type Security struct {
	path string
	log  *slog.Logger // of the client that it is given to

	mu           sync.Mutex
	loadedAt     time.Time
	reloadFailed bool // to read it again
	creds        *credentials
}

// credentials are the contents of the file, when read.
type credentials struct {
	tls        *tls.Config    // nil: security.protocol is plain
	verifyMode verifyMode     // in a broker's certificate
	mechanism  sasl.Mechanism // nil: no login
	user       string         // for messages
	sum        [sha256.Size]byte
	files      []string
}

// ReadSecurity reads a properties file (security.protocol, sasl.*, ssl.*; see readCredentials). An error names the line's key.
func ReadSecurity(path string) (*Security, error) {
	now, err := readCredentials(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &Security{path: path, log: slog.New(slog.DiscardHandler), loadedAt: time.Now(), creds: now}, nil
}

// Files gives the files and folders that the properties file names, without itself.
func (s *Security) Files() []string { return s.current().files }

// current reads the files again if it is time. While they are unreadable, the previous contents apply.
func (s *Security) current() *credentials {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.loadedAt) < reloadInterval {
		return s.creds
	}
	s.loadedAt = time.Now()
	now, err := readCredentials(s.path)
	if err == nil && ((now.mechanism == nil) != (s.creds.mechanism == nil) || (now.tls == nil) != (s.creds.tls == nil)) {
		err = errors.New("TLS and login cannot be turned on or off after the start") // or half of the file is written
	}
	if err == nil && now.sum != s.creds.sum {
		s.creds = now
	} else if err != nil && !s.reloadFailed {
		s.log.Warn("the properties of --upstream-config cannot be read again: the previous ones remain in use", "file", s.path, "err", err)
	}
	s.reloadFailed = err != nil
	return s.creds
}

// Dialer returns a dialer like next, with TLS if that is configured.
func (s *Security) Dialer(next DialFunc) DialFunc {
	if s == nil {
		return next
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout) // servers that hang also accept
		defer cancel()
		conn, err := next(ctx, network, addr)
		now := s.current()
		if err != nil || now.tls == nil {
			return conn, err
		}
		config := now.tls.Clone()
		config.ServerName, _, _ = net.SplitHostPort(addr)
		config.InsecureSkipVerify = true // trust.verify does it
		config.VerifyConnection = func(state tls.ConnectionState) error {
			return now.verifyMode.verify(state.PeerCertificates, config.RootCAs, config.ServerName)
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

// LogsIn says whether connections need a login.
func (s *Security) LogsIn() bool { return s != nil && s.current().mechanism != nil }

// HasCredentials reports whether the sidecar authenticates to the upstream, by SASL or with a client certificate.
func (s *Security) HasCredentials() bool {
	if s == nil {
		return false
	}
	now := s.current()
	return now.mechanism != nil || now.tls != nil && len(now.tls.Certificates) > 0
}

// Authenticate logs in on a new connection, if configured, and returns when that expires (KIP-368); the zero time: never. A
// refusal is kerr.SaslAuthenticationFailed, a login that the broker does not offer kerr.UnsupportedSaslMechanism.
func (s *Security) Authenticate(ctx context.Context, conn net.Conn, addr string) (until time.Time, err error) {
	if !s.LogsIn() {
		return until, nil
	}
	now := s.current()
	over := &relayConn{Conn: conn}
	handshake := kmsg.NewPtrSASLHandshakeRequest()
	handshake.Version, handshake.Mechanism = 1, now.mechanism.Name()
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
	session, write, err := now.mechanism.Authenticate(ctx, addr)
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
			return until, fmt.Errorf("%w for %s of %s%s", kerr.ErrorForCode(answer.ErrorCode), now.user, s.path, why)
		}
		if until = (time.Time{}); answer.SessionLifetimeMillis > 0 {
			until = requested.Add(time.Duration(min(answer.SessionLifetimeMillis, maxSessionLifetime.Milliseconds())) * time.Millisecond)
		}
		if write = nil; !done {
			done, write, err = session.Challenge(answer.SASLAuthBytes)
		}
	}
	if err != nil {
		return until, fmt.Errorf("logging in as %s of %s: %w", now.user, s.path, err)
	}
	return until, nil
}

const maxSessionLifetime = 365 * 24 * time.Hour // more may not fit into a Duration

// Opts are the options of a client that connects so.
func (s *Security) Opts(next DialFunc) []kgo.Opt {
	opts := []kgo.Opt{kgo.Dialer(s.Dialer(next))}
	if s.LogsIn() {
		opts = append(opts, kgo.SASL(currentMechanism{s}))
	}
	return opts
}

// currentMechanism is the mechanism of the newest credentials.
type currentMechanism struct{ *Security }

func (l currentMechanism) Name() string { return l.current().mechanism.Name() }

func (l currentMechanism) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	session, write, err := l.current().mechanism.Authenticate(ctx, host)
	if err != nil { // it has not talked to the broker yet
		return nil, nil, fmt.Errorf("%w: %w", errNoToken, err)
	}
	return session, write, nil
}

package auth

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
)

// reloadInterval is how stale the credentials of a new connection may be. Reloading picks up rotated passwords and
// certificates.
const reloadInterval = 10 * time.Second

const (
	dialTimeout      = 3 * time.Second // includes the TLS handshake
	maxResponseBytes = 64 << 20
)

var (
	// ErrNoTLS means that the server responded to a TLS handshake in plain text.
	ErrNoTLS = errors.New("the server does not use TLS")
	// ErrNoCredentials means that a login could not start, for example because the OAuth token endpoint is down. See
	// [CredentialsError].
	ErrNoCredentials = errors.New("cannot get credentials for the upstream login")
)

// DialFunc has the signature of [net.Dialer.DialContext].
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Config holds the TLS and SASL settings for a Kafka cluster, read from a properties file like those of Kafka's own
// tools and clients. A nil *Config means plaintext without a login. It is safe for concurrent use.
type Config struct {
	path string
	log  *slog.Logger // see SetLogger

	mu           sync.Mutex
	loadedAt     time.Time
	reloadFailed bool // the last reload failed, and that has been logged
	rejected     bool // a broker has rejected creds, so the next reload discards their tokens and tickets
	creds        *credentials

	throttledAt map[string]time.Time // by broker address; see throttle.go
}

// credentials are the result of reading the properties file once.
type credentials struct {
	tls        *tls.Config    // nil without TLS
	verifyMode verifyMode     // how broker certificates are checked
	mechanism  sasl.Mechanism // nil without SASL
	user       string         // for error messages
	digest     [sha256.Size]byte
	files      []string

	secretVariables []string

	// The rest is unset for a login with a password.
	check        func(ctx context.Context, broker string) (validity, error) // obtains a token, a ticket or AWS credentials
	rejectionFix string
}

// sameProtocol reports whether c and other agree on whether TLS and SASL are used.
func (c *credentials) sameProtocol(other *credentials) bool {
	return (c.mechanism == nil) == (other.mechanism == nil) && (c.tls == nil) == (other.tls == nil)
}

// Load reads security.protocol and the sasl.* and ssl.* settings from a properties file. Errors name the
// offending property.
func Load(path string) (*Config, error) {
	creds, err := readCredentials(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &Config{
		path: path, log: slog.New(slog.DiscardHandler), loadedAt: time.Now(), creds: creds,
		throttledAt: map[string]time.Time{},
	}, nil
}

// SetLogger sets the logger for failed reloads, which are not logged by default. Call it before c is shared.
func (c *Config) SetLogger(log *slog.Logger) { c.log = log }

// Files returns the files and directories that the properties file refers to.
func (c *Config) Files() []string { return c.current().files }

// current returns the credentials, reloading them if they are older than reloadInterval. If a reload fails, the
// previous credentials stay in use.
func (c *Config) current() *credentials {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.loadedAt) < reloadInterval {
		return c.creds
	}
	c.loadedAt = time.Now()
	creds, err := readCredentials(c.path)
	if err == nil && !creds.sameProtocol(c.creds) {
		err = errors.New("turning TLS or SASL on or off requires a restart") // also catches a half-written file
	}
	if err == nil && (creds.digest != c.creds.digest || c.rejected) {
		c.creds, c.rejected = creds, false
	} else if err != nil && !c.reloadFailed {
		c.log.Warn("cannot reload --upstream-config, keeping the previous settings", "file", c.path, "err", err)
	}
	c.reloadFailed = err != nil
	return c.creds
}

// Dialer returns a dialer that adds TLS to next, if TLS is configured.
func (c *Config) Dialer(next DialFunc) DialFunc {
	if c == nil {
		return next
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := dns.WithTimeout(ctx, dialTimeout) // a hung server still accepts connections
		defer cancel()
		conn, err := next(ctx, network, addr)
		creds := c.current()
		if err != nil || creds.tls == nil {
			return conn, err
		}
		config := creds.tls.Clone()
		config.ServerName, _, _ = net.SplitHostPort(addr)
		config.GetClientCertificate = creds.clientCertificate
		config.InsecureSkipVerify = true // VerifyConnection does the verification
		config.VerifyConnection = func(state tls.ConnectionState) error {
			return creds.verifyMode.verify(state.PeerCertificates, config.RootCAs, config.ServerName)
		}
		secured := TLSClient(conn, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			if headerErr := (tls.RecordHeaderError{}); errors.As(err, &headerErr) {
				err = fmt.Errorf("%w, but security.protocol in %s requires it", ErrNoTLS, c.path)
			}
			return nil, err
		}
		return secured, nil
	}
}

// clientCertificate chooses a certificate as crypto/tls does, but fails if it has expired. The broker would only abort
// the handshake, without saying why.
func (c *credentials) clientCertificate(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	var expired error
	for _, certificate := range c.tls.Certificates {
		leaf, err := x509.ParseCertificate(certificate.Certificate[0])
		if err != nil || request.SupportsCertificate(&certificate) != nil {
			continue
		}
		if time.Now().Before(leaf.NotAfter) {
			return &certificate, nil
		}
		expired = &CredentialsError{"the client certificate " + leaf.Subject.String(),
			"it expired at " + formatTime(leaf.NotAfter), "renew the certificate that --upstream-config names"}
	}
	return new(tls.Certificate), expired
}

// UsesSASL reports whether connections authenticate with SASL.
func (c *Config) UsesSASL() bool { return c != nil && c.current().mechanism != nil }

// HasCredentials reports whether the sidecar authenticates to the upstream, by SASL or with a client certificate.
func (c *Config) HasCredentials() bool {
	if c == nil {
		return false
	}
	creds := c.current()
	hasCertificate := creds.tls != nil && len(creds.tls.Certificates) > 0
	return creds.mechanism != nil || hasCertificate
}

// CheckCredentials obtains the token, ticket or AWS credentials for a login to the broker at addr, and describes them.
// It waits longer than a login does. The description is empty if the login needs none of these.
func (c *Config) CheckCredentials(ctx context.Context, addr string) (string, error) {
	if !c.UsesSASL() {
		return "", nil
	}
	creds := c.current()
	if creds.check == nil {
		return "", nil
	}
	validity, err := creds.check(ctx, addr)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s as %s: %v", creds.mechanism.Name(), creds.user, validity), nil
}

// RejectionFix returns what to check when a broker rejects the login, or "" if that is the password.
func (c *Config) RejectionFix() string { return c.current().rejectionFix }

// Rejected records that a broker has rejected the login. Within 10 s, logins stop using the cached token, ticket or AWS
// credentials, which may have been revoked. [Config.Authenticate] calls it itself.
func (c *Config) Rejected() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rejected = true
}

// Authenticate performs the SASL login on a new connection, if one is configured. It returns when the session expires
// (KIP-368), or the zero time if it does not. The error matches kerr.SaslAuthenticationFailed if the credentials are
// rejected, kerr.UnsupportedSaslMechanism if the broker does not offer the mechanism, [ErrNoCredentials] if there are
// none to present, and [ErrThrottled] if the broker gets too many logins.
func (c *Config) Authenticate(ctx context.Context, conn net.Conn, addr string) (until time.Time, err error) {
	if !c.UsesSASL() {
		return until, nil
	}
	if err := c.awaitBackoff(ctx, addr); err != nil {
		return until, err
	}
	defer func() {
		c.noteThrottling(addr, err)
		if err = Classify(err); errors.Is(err, kerr.SaslAuthenticationFailed) {
			c.Rejected()
		}
	}()
	creds := c.current()
	handshake := kmsg.NewPtrSASLHandshakeRequest()
	handshake.Version, handshake.Mechanism = 1, creds.mechanism.Name()
	response, err := roundTrip(ctx, conn, handshake)
	if err != nil {
		return until, fmt.Errorf("SASL handshake: %w", err)
	}
	if handshakeResp := response.(*kmsg.SASLHandshakeResponse); handshakeResp.ErrorCode == kerr.IllegalSaslState.Code {
		return until, fmt.Errorf("%w: the broker does not use SASL, but security.protocol in %s requires it",
			kerr.IllegalSaslState, c.path)
	} else if handshakeResp.ErrorCode != 0 {
		return until, fmt.Errorf("%w: the broker supports %s, but sasl.mechanism in %s is %s",
			kerr.ErrorForCode(handshakeResp.ErrorCode), strings.Join(handshakeResp.SupportedMechanisms, ", "),
			c.path, handshake.Mechanism)
	}
	session, write, err := creds.mechanism.Authenticate(ctx, addr)
	for done := false; err == nil && (!done || len(write) > 0); {
		request := kmsg.NewPtrSASLAuthenticateRequest()
		request.Version, request.SASLAuthBytes = 1, write
		requested := time.Now()
		if response, err = roundTrip(ctx, conn, request); err != nil {
			break
		}
		authResp := response.(*kmsg.SASLAuthenticateResponse)
		if authResp.ErrorCode != 0 {
			why := ""
			if authResp.ErrorMessage != nil {
				why = ": " + *authResp.ErrorMessage
			}
			return until, fmt.Errorf("%w (logging in as %s, configured in %s)%s",
				kerr.ErrorForCode(authResp.ErrorCode), creds.user, c.path, why)
		}
		if until = (time.Time{}); authResp.SessionLifetimeMillis > 0 {
			millis := min(authResp.SessionLifetimeMillis, maxSessionLifetime.Milliseconds())
			until = requested.Add(time.Duration(millis) * time.Millisecond)
		}
		if write = nil; !done {
			done, write, err = session.Challenge(authResp.SASLAuthBytes)
		}
	}
	if err != nil {
		return until, fmt.Errorf("log in as %s, configured in %s: %w", creds.user, c.path, err)
	}
	return until, nil
}

// roundTrip sends a request and waits for its response. If ctx is done first, conn is left unusable.
func roundTrip(ctx context.Context, conn net.Conn, req kmsg.Request) (kmsg.Response, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	response, err := wire.RoundTrip(conn, "", req, maxResponseBytes)
	if err != nil {
		return nil, err
	}
	if !stop() {
		return nil, ctx.Err()
	}
	return response, nil
}

const maxSessionLifetime = 365 * 24 * time.Hour // keeps a broker's value from overflowing a Duration

// Opts returns the kgo options that apply these TLS and SASL settings.
func (c *Config) Opts(next DialFunc) []kgo.Opt {
	opts := []kgo.Opt{kgo.Dialer(c.Dialer(next))}
	if c.UsesSASL() {
		opts = append(opts, kgo.SASL(currentMechanism{c}), kgo.WithHooks(currentMechanism{c}))
	}
	return opts
}

// currentMechanism is a sasl.Mechanism that always uses the most recently loaded credentials.
type currentMechanism struct{ *Config }

func (l currentMechanism) Name() string { return l.current().mechanism.Name() }

func (l currentMechanism) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	if err := l.awaitBackoff(ctx, host); err != nil {
		return nil, nil, err
	}
	session, write, err := l.current().mechanism.Authenticate(ctx, host)
	if err != nil && !errors.Is(err, ErrNoCredentials) { // a local failure: nothing has been sent to the broker yet
		err = fmt.Errorf("%w: %w", ErrNoCredentials, err)
	}
	return session, write, err
}

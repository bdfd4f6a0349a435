package identify

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	Timeout         = 3 * time.Second // per probe
	maxResponseSize = 1 << 20         // a broker's ApiVersions response has about 500 bytes
)

// Identity describes the server at an address that should be a Kafka broker.
type Identity struct {
	Kafka   bool
	SASL    []string // mechanisms that it offers, if it requires a login
	Problem string   // what it is instead, or why it is unreachable
	Fix     string

	OtherProtocol bool // the server responded in another protocol than Kafka's
	LoginFailed   bool // it is a Kafka broker, but the login did not succeed
}

// At identifies the server at addr. It tries the Kafka protocol first, then TLS and HTTP.
func At(ctx context.Context, from hostnet.Host, addr string, security *auth.Config) Identity {
	host, _, _ := net.SplitHostPort(addr)
	conn, err := Dial(ctx, from, addr, security)
	if err != nil {
		return Unreachable(host, err)
	}
	defer func() { _ = conn.Close() }()
	first, err := roundTrip(conn, kmsg.NewPtrApiVersionsRequest())
	if versions, ok := first.(*kmsg.ApiVersionsResponse); ok && len(versions.ApiKeys) > 0 {
		if security.UsesSASL() {
			_ = conn.SetDeadline(time.Now().Add(Timeout))
			if _, err := security.Authenticate(ctx, conn, addr); err != nil {
				return loginFailure(err, security)
			}
			return Identity{Kafka: true}
		}
		return Identity{Kafka: true, SASL: saslMechanisms(ctx, from, addr, conn, security)}
	}
	switch {
	case isTLSAlert(err):
		return Unreachable(host, err)
	case speaksTLS(ctx, from, addr, host):
		return Identity{
			OtherProtocol: true,
			Problem:       "the server requires TLS",
			Fix:           "set security.protocol=SSL, or SASL_SSL with credentials, in the --upstream-config file",
		}
	case SidecarHTTPFlag(ctx, from, addr) != "":
		return Identity{
			OtherProtocol: true,
			Problem:       "this is a sidecar's " + SidecarHTTPFlag(ctx, from, addr) + " port",
			Fix:           "use a Kafka port: a broker's (usually 9092) or a sidecar's --listen (usually 19092)",
		}
	case speaksHTTP(ctx, from, addr):
		return Identity{
			OtherProtocol: true,
			Problem:       "this is an HTTP server",
			Fix: "use the broker's Kafka port (usually 9092), not that of a REST proxy, " +
				"UI or metrics endpoint",
		}
	case errors.Is(err, errNoResponse):
		return Identity{
			Problem: fmt.Sprintf("the server accepted the connection, but the request timed out after %v", Timeout),
			Fix:     "check for a hung or overloaded broker, or a load balancer with no broker behind it",
		}
	case errors.Is(err, errClosed):
		return Identity{
			Problem: err.Error(),
			Fix:     "check the port; the broker may be starting or stopping, or a load balancer may have no backend",
		}
	case err == nil:
		return Identity{Problem: "the ApiVersions response lists no APIs", Fix: "check the broker's log"}
	}
	return Identity{
		OtherProtocol: true,
		Problem:       fmt.Sprintf("the server does not speak the Kafka protocol (%v)", err),
		Fix:           "use the broker's Kafka port (usually 9092)",
	}
}

// loginFailure describes an error of a SASL login.
func loginFailure(err error, security *auth.Config) Identity {
	id := Identity{
		LoginFailed: true,
		Problem:     err.Error(),
		Fix:         "check the --upstream-config file and the broker's log",
	}
	switch timeout := net.Error(nil); {
	case errors.Is(err, auth.ErrNoCredentials), errors.Is(err, auth.ErrThrottled):
		id.Fix = upstream.Hint(err)
	case errors.Is(err, kerr.SaslAuthenticationFailed) && security.RejectionFix() != "":
		id.Problem, id.Fix = "the broker rejected the login: "+err.Error(), security.RejectionFix()
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		id.Problem = "the broker rejected the user name or password: " + err.Error()
		id.Fix = "correct the credentials in the --upstream-config file"
	case upstream.IsLoginRejection(err):
		id.Problem = "the broker rejected the login: " + err.Error()
		id.Fix = "correct security.protocol or sasl.mechanism in the --upstream-config file"
	case errors.As(err, &timeout) && timeout.Timeout():
		id.Problem = "the login timed out: " + err.Error()
		id.Fix = "check whether the broker or its authentication service is overloaded or hung"
	case errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET):
		id.Problem = "the broker closed the connection during the login: " + err.Error()
		id.Fix = "some brokers reject a wrong password this way: check the credentials in the --upstream-config file"
	}
	return id
}

// Dial connects to addr within Timeout of looking it up.
func Dial(ctx context.Context, from hostnet.Host, addr string, security *auth.Config) (net.Conn, error) {
	ctx, cancel := dns.WithTimeout(ctx, Timeout)
	defer cancel()
	return security.Dialer(from.Dial)(ctx, "tcp", addr)
}

// Unreachable explains a dial error.
func Unreachable(host string, err error) Identity {
	lookup, timeout := (*net.DNSError)(nil), net.Error(nil)
	certificate := (*tls.CertificateVerificationError)(nil)
	switch invalid := (x509.CertificateInvalidError{}); {
	case errors.Is(err, auth.ErrNoCredentials):
		return Identity{LoginFailed: true, Problem: err.Error(), Fix: upstream.Hint(err)}
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return Identity{
			Problem: fmt.Sprintf("cannot verify the server's certificate: %v", invalid),
			Fix:     "renew the certificate " + invalid.Cert.Subject.String() + ", or correct the local clock",
		}
	case errors.As(err, &certificate):
		return Identity{
			Problem: fmt.Sprintf("cannot verify the server's certificate: %v", certificate.Err),
			Fix: "add its CA to ssl.truststore.location in the --upstream-config file, " +
				"and use a host name from the certificate in --upstream",
		}
	case isTLSAlert(err):
		return Identity{
			Problem: fmt.Sprintf("the server aborted the TLS handshake: %v", err),
			Fix:     "it may require a client certificate: set ssl.keystore.location in the --upstream-config file",
		}
	case errors.As(err, &lookup) && lookup.IsNotFound:
		return Identity{
			Problem: fmt.Sprintf("host %s does not resolve", host),
			Fix: "check the spelling, DNS and /etc/hosts; in Kubernetes, " +
				"use NAME.NAMESPACE for a Service in another namespace",
		}
	case errors.As(err, &lookup):
		return Identity{
			Problem: fmt.Sprintf("DNS lookup of host %s failed: %v", host, lookup.Err),
			Fix:     "check that the name server in /etc/resolv.conf is reachable",
		}
	case errors.Is(err, syscall.ECONNREFUSED):
		return Identity{
			Problem: "connection refused",
			Fix:     "start the server or correct the port; inside a container, localhost is the container itself",
		}
	case errors.As(err, &timeout) && timeout.Timeout():
		return Identity{
			Problem: "connection timed out",
			Fix:     "check for a hung server, or a firewall, security group or NetworkPolicy that drops packets",
		}
	case errors.Is(err, auth.ErrNoTLS):
		return Identity{Problem: err.Error(), Fix: "correct security.protocol, or use the broker's TLS port"}
	case errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET):
		return Identity{
			Problem: "the server closed the connection during the TLS handshake",
			Fix:     "check that this port uses TLS, which security.protocol in the --upstream-config file requires",
		}
	}
	return Identity{Problem: err.Error(), Fix: "check the network route from this host"}
}

var (
	errNoResponse = errors.New("no response")
	errClosed     = errors.New("the server closed the connection without responding")
)

// roundTrip sends req to a server that may not speak the Kafka protocol.
func roundTrip(conn net.Conn, req kmsg.Request) (kmsg.Response, error) {
	_ = conn.SetDeadline(time.Now().Add(Timeout))
	resp, err := wire.RoundTrip(conn, "offset-sidecar-doctor", req, maxResponseSize)
	timeout, invalid := net.Error(nil), (*wire.InvalidFrameError)(nil)
	switch {
	case errors.As(err, &timeout) && timeout.Timeout():
		return nil, errNoResponse
	case err == nil || errors.As(err, &invalid) || isTLSAlert(err):
		// A server may reject our certificate only after the handshake.
		return resp, err
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET):
		return nil, errClosed
	}
	return nil, err
}

// saslMechanisms returns the mechanisms of a broker that requires a login, or nil. Such a broker closes the connection
// on an unauthenticated request, and lists its mechanisms in response to a handshake for an unknown one.
func saslMechanisms(
	ctx context.Context, from hostnet.Host, addr string, conn net.Conn, security *auth.Config,
) []string {
	plain := kmsg.NewPtrMetadataRequest()
	plain.Version, plain.Topics = 1, []kmsg.MetadataRequestTopic{}
	if _, err := roundTrip(conn, plain); err == nil {
		return nil
	}
	conn, err := Dial(ctx, from, addr, security)
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close() }()
	req := kmsg.NewPtrSASLHandshakeRequest()
	req.Version, req.Mechanism = 1, "NONE"
	resp, err := roundTrip(conn, req)
	handshake, ok := resp.(*kmsg.SASLHandshakeResponse)
	if err == nil && ok && handshake.ErrorCode == kerr.UnsupportedSaslMechanism.Code {
		return handshake.SupportedMechanisms
	}
	return nil
}

// speaksTLS reports whether a TLS server responds, even if only with an alert.
func speaksTLS(ctx context.Context, from hostnet.Host, addr, host string) bool {
	conn, err := Dial(ctx, from, addr, nil)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(Timeout))
	// No data is sent or trusted.
	err = tls.Client(conn, &tls.Config{ServerName: host, InsecureSkipVerify: true}).HandshakeContext(ctx)
	return err == nil || isTLSAlert(err)
}

// tlsAlertOp is the Op of the net.OpError in which crypto/tls wraps an alert from the peer. The alert's type is
// unexported.
const tlsAlertOp = "remote error"

// isTLSAlert reports whether err is a TLS alert from the server.
func isTLSAlert(err error) bool {
	remote := (*net.OpError)(nil)
	return errors.As(err, &remote) && remote.Op == tlsAlertOp
}

func speaksHTTP(ctx context.Context, from hostnet.Host, addr string) bool {
	conn, err := Dial(ctx, from, addr, nil)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(Timeout))
	if _, err := fmt.Fprintf(conn, "HEAD / HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", addr); err != nil {
		return false
	}
	var first [5]byte
	_, err = io.ReadFull(conn, first[:])
	return err == nil && string(first[:]) == "HTTP/"
}

// SidecarHTTPFlag returns "--http" or "--admin" if addr is that listener of a sidecar, and "" otherwise.
func SidecarHTTPFlag(ctx context.Context, from hostnet.Host, addr string) string {
	ctx, cancel := dns.WithTimeout(ctx, Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/", nil)
	if err != nil {
		return ""
	}
	resp, err := admin.DirectTransport(from).RoundTrip(req)
	if err != nil {
		return ""
	}
	// Both listeners serve an index page, in every version, with the program's name and the listener's routes.
	switch index, _ := admin.ReadResponse(resp); {
	case bytes.Contains(index, []byte("offset-sidecar")) && bytes.Contains(index, []byte("/readyz")):
		return "--http"
	case bytes.Contains(index, []byte("offset-sidecar")) && bytes.Contains(index, []byte("/status")):
		return "--admin"
	}
	return ""
}

package identify

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/upstream"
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
func At(ctx context.Context, addr string, security *upstream.Security) Identity {
	host, _, _ := net.SplitHostPort(addr)
	conn, err := Dial(ctx, addr, security)
	if err != nil {
		return Unreachable(host, err)
	}
	defer func() { _ = conn.Close() }()
	first, err := roundTrip(conn, kmsg.NewPtrApiVersionsRequest())
	if versions, ok := first.(*kmsg.ApiVersionsResponse); ok && len(versions.ApiKeys) > 0 {
		if security.UsesSASL() {
			_ = conn.SetDeadline(time.Now().Add(Timeout))
			if _, err := security.Authenticate(ctx, conn, addr); err != nil {
				return loginFailure(err)
			}
			return Identity{Kafka: true}
		}
		return Identity{Kafka: true, SASL: saslMechanisms(ctx, addr, conn, security)}
	}
	switch {
	case isTLSAlert(err):
		return Unreachable(host, err)
	case speaksTLS(ctx, addr, host):
		return Identity{OtherProtocol: true, Problem: "it speaks TLS", Fix: "give --upstream-config a file with security.protocol=SSL, or SASL_SSL and a login"}
	case SidecarHTTPFlag(ctx, addr) != "":
		return Identity{OtherProtocol: true, Problem: "it is the " + SidecarHTTPFlag(ctx, addr) + " of a sidecar", Fix: "name the port where Kafka clients connect: a broker's, usually 9092, or a sidecar's --listen, usually 19092"}
	case speaksHTTP(ctx, addr):
		return Identity{OtherProtocol: true, Problem: "it is an HTTP server", Fix: "name the brokers' own port, usually 9092, not that of a REST proxy, UI or metrics page"}
	case errors.Is(err, errNoResponse):
		return Identity{
			Problem: fmt.Sprintf("it accepts connections but says nothing: the request timed out after %v", Timeout),
			Fix:     "check for a broker that hangs or is overloaded, or a load balancer without a broker behind it",
		}
	case errors.Is(err, errClosed):
		return Identity{
			Problem: err.Error(),
			Fix:     "check the port, and for a broker that is starting or stopping, or a load balancer without a broker behind it",
		}
	case err == nil:
		return Identity{Problem: "its ApiVersions response lists no APIs", Fix: "check the broker's log"}
	}
	return Identity{OtherProtocol: true, Problem: fmt.Sprintf("it does not speak Kafka's protocol (%v)", err), Fix: "name the brokers' own port, usually 9092"}
}

// loginFailure describes an error of a SASL login.
func loginFailure(err error) Identity {
	id := Identity{LoginFailed: true, Problem: err.Error(), Fix: "check the file of --upstream-config and the broker's log"}
	switch timeout := net.Error(nil); {
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		id.Problem = "it rejected the user name or password: " + err.Error()
		id.Fix = "correct the credentials in the file of --upstream-config"
	case upstream.IsLoginRejection(err):
		id.Problem = "it rejected the login: " + err.Error()
		id.Fix = "correct security.protocol or sasl.mechanism in the file of --upstream-config"
	case errors.As(err, &timeout) && timeout.Timeout():
		id.Problem = "the login timed out: " + err.Error()
		id.Fix = "check whether the broker or its authentication service is overloaded or hangs"
	case errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET):
		id.Problem = "it closed the connection during the login: " + err.Error()
		id.Fix = "some brokers reject a wrong password this way: check the credentials in the file of --upstream-config"
	}
	return id
}

// Dial connects to addr within Timeout.
func Dial(ctx context.Context, addr string, security *upstream.Security) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return security.Dialer(new(net.Dialer).DialContext)(ctx, "tcp", addr)
}

// Unreachable explains a dial error.
func Unreachable(host string, err error) Identity {
	lookup, timeout := (*net.DNSError)(nil), net.Error(nil)
	certificate := (*tls.CertificateVerificationError)(nil)
	switch {
	case errors.As(err, &certificate):
		return Identity{Problem: fmt.Sprintf("its certificate is not accepted: %v", certificate.Err), Fix: "give the file of --upstream-config the authority that has signed it (ssl.truststore.location), and --upstream a name that is in it"}
	case isTLSAlert(err):
		return Identity{Problem: fmt.Sprintf("it ends the TLS handshake: %v", err), Fix: "it may want a client's certificate: ssl.keystore.location in the file of --upstream-config"}
	case errors.As(err, &lookup) && lookup.IsNotFound:
		return Identity{Problem: fmt.Sprintf("the name %s does not resolve", host), Fix: "check its spelling, and whether this machine's DNS or /etc/hosts knows it; in Kubernetes a Service of another namespace is NAME.NAMESPACE"}
	case errors.As(err, &lookup):
		return Identity{Problem: fmt.Sprintf("the name %s cannot be looked up: %v", host, lookup.Err), Fix: "see whether the name server in /etc/resolv.conf answers"}
	case errors.Is(err, syscall.ECONNREFUSED):
		return Identity{Problem: "nobody listens there", Fix: "start it, or correct the port; inside a container localhost is the container itself"}
	case errors.As(err, &timeout) && timeout.Timeout():
		return Identity{Problem: "it does not answer: connecting timed out", Fix: "see whether the server hangs, or a firewall, security group or NetworkPolicy drops the packets"}
	case errors.Is(err, upstream.ErrNoTLS):
		return Identity{Problem: err.Error(), Fix: "correct security.protocol, or name the broker's TLS port"}
	case errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET):
		return Identity{Problem: "it closes the connection during the TLS handshake", Fix: "check that this port uses TLS, as security.protocol in the file of --upstream-config says"}
	}
	return Identity{Problem: err.Error(), Fix: "see whether this machine has a route there"}
}

var (
	errNoResponse = errors.New("no answer")
	errClosed     = errors.New("it closes the connection without a response")
)

// roundTrip sends req to a server that may not speak the Kafka protocol.
func roundTrip(conn net.Conn, req kmsg.Request) (kmsg.Response, error) {
	_ = conn.SetDeadline(time.Now().Add(Timeout))
	resp, err := upstream.RoundTrip(conn, "offset-sidecar-doctor", req, maxResponseSize)
	timeout, other := net.Error(nil), (*upstream.InvalidFrameError)(nil)
	switch {
	case errors.As(err, &timeout) && timeout.Timeout():
		return nil, errNoResponse
	case err == nil || errors.As(err, &other) || isTLSAlert(err): // a server may reject our certificate only after the handshake
		return resp, err
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET):
		return nil, errClosed
	}
	return nil, err
}

// saslMechanisms returns the mechanisms of a broker that requires a login, or nil. Such a broker closes the connection
// on an unauthenticated request, and lists its mechanisms in response to a handshake for an unknown one.
func saslMechanisms(ctx context.Context, addr string, conn net.Conn, security *upstream.Security) []string {
	plain := kmsg.NewPtrMetadataRequest()
	plain.Version, plain.Topics = 1, []kmsg.MetadataRequestTopic{}
	if _, err := roundTrip(conn, plain); err == nil {
		return nil
	}
	conn, err := Dial(ctx, addr, security)
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close() }()
	req := kmsg.NewPtrSASLHandshakeRequest()
	req.Version, req.Mechanism = 1, "NONE"
	resp, err := roundTrip(conn, req)
	if handshake, ok := resp.(*kmsg.SASLHandshakeResponse); err == nil && ok && handshake.ErrorCode == kerr.UnsupportedSaslMechanism.Code {
		return handshake.SupportedMechanisms
	}
	return nil
}

// speaksTLS reports whether a TLS server responds, even if only with an alert.
func speaksTLS(ctx context.Context, addr, host string) bool {
	conn, err := Dial(ctx, addr, nil)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(Timeout))
	err = tls.Client(conn, &tls.Config{ServerName: host, InsecureSkipVerify: true}).HandshakeContext(ctx) // no data is sent or trusted
	return err == nil || isTLSAlert(err)
}

// isTLSAlert reports whether err is a TLS alert from the server.
func isTLSAlert(err error) bool {
	remote := (*net.OpError)(nil)
	return errors.As(err, &remote) && remote.Op == "remote error"
}

func speaksHTTP(ctx context.Context, addr string) bool {
	conn, err := Dial(ctx, addr, nil)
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
func SidecarHTTPFlag(ctx context.Context, addr string) string {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/", nil)
	if err != nil {
		return ""
	}
	resp, err := admin.DirectTransport.RoundTrip(req)
	if err != nil {
		return ""
	}
	switch index, _ := admin.ReadResponse(resp); { // both listeners serve an index page
	case bytes.Contains(index, []byte("offset-sidecar")) && bytes.Contains(index, []byte("/readyz")):
		return "--http"
	case bytes.Contains(index, []byte("offset-sidecar")) && bytes.Contains(index, []byte("/status")):
		return "--admin"
	}
	return ""
}

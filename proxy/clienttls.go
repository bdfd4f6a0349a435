package proxy

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/offset-sidecar/offset-sidecar/wire"
)

const clientHandshakeTimeout = 10 * time.Second

// ListenTLS returns a Config.Listener that wraps listen's listeners in TLS. It calls certificate for each
// handshake.
func ListenTLS(
	listen func(network, addr string) (net.Listener, error), certificate func() *tls.Certificate,
) func(network, addr string) (net.Listener, error) {
	return func(network, addr string) (net.Listener, error) {
		l, err := listen(network, addr)
		if err != nil {
			return nil, err
		}
		return tlsListener{l, certificate}, nil
	}
}

type tlsListener struct {
	net.Listener
	certificate func() *tls.Certificate
}

// Accept does not wait for the handshake, so a client that stalls delays no other.
func (l tlsListener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	c := new(tlsClientConn)
	c.TLSConn = auth.TLSServer(socket, &tls.Config{
		MinVersion: tls.VersionTLS12,

		// A resumed session would not see a new certificate.
		SessionTicketsDisabled: true,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			c.offered = l.certificate()
			return c.offered, nil
		},
	})
	return c, nil
}

// tlsClientConn is a client's TLS connection. The first Read performs the handshake.
type tlsClientConn struct {
	*auth.TLSConn

	// Owned by the reader goroutine.
	offered     *tls.Certificate // nil until the client's hello has arrived
	established bool
}

func (c *tlsClientConn) Read(b []byte) (int, error) {
	if !c.established {
		_ = c.SetDeadline(time.Now().Add(clientHandshakeTimeout))
		if err := c.Handshake(); err != nil {
			return 0, c.handshakeError(err)
		}
		_ = c.SetDeadline(time.Time{})
		c.established = true
	}
	return c.TLSConn.Read(b)
}

// handshakeError converts err to a protocolError, unless the connection was merely closed, as by a TCP health check.
func (c *tlsClientConn) handshakeError(err error) error {
	var record tls.RecordHeaderError
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET),
		errors.Is(err, syscall.EPIPE), errors.Is(err, net.ErrClosed):
		return io.EOF
	case errors.Is(err, os.ErrDeadlineExceeded):
		return protocolErrorf(tracing.ProtocolErrorTLS, "client did not complete the TLS handshake within %v",
			clientHandshakeTimeout)
	case errors.As(err, &record) && record.Conn != nil:
		// The first bytes were not TLS.
		if name := wire.Sniff(record.RecordHeader[:]); name != "" && record.RecordHeader[0] >= ' ' {
			return protocolErrorf(tracing.ProtocolErrorHTTP,
				"received %s on a Kafka port: health checks and metrics are at --http", name)
		}

		return protocolErrorf(tracing.ProtocolErrorTLS,
			"received plaintext on a TLS port (--listen-cert): set security.protocol to SSL or SASL_SSL")
	case c.offered == nil:
		return protocolErrorf(tracing.ProtocolErrorTLS, "TLS handshake failed: %v", err)
	case time.Now().After(c.offered.Leaf.NotAfter):
		return protocolErrorf(tracing.ProtocolErrorTLS,
			"TLS handshake failed: %v: --listen-cert expired at %s; renew it",
			err, c.offered.Leaf.NotAfter.Format(time.RFC3339))
	}
	return protocolErrorf(tracing.ProtocolErrorTLS, "TLS handshake failed: %v: the client must trust the issuer of "+
		"--listen-cert, which must name the host in bootstrap.servers and in --advertise-clients", err)
}

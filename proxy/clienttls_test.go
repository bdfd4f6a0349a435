package proxy_test

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/tlstest"
	"github.com/offset-sidecar/offset-sidecar/proxy"
)

// withListenerTLS makes c serve a self-signed certificate, and returns a client's configuration that trusts it.
func withListenerTLS(t *testing.T, c *proxy.Config, validity time.Duration) *tls.Config {
	t.Helper()
	cert := tlstest.SelfSigned(t, "", tlstest.Hosts("sidecar"), tlstest.Valid(-2*time.Hour, validity))
	served := cert.TLS()
	c.Listener = proxy.ListenTLS(c.Listener, func() *tls.Certificate { return &served })
	trusting := &tls.Config{ServerName: "sidecar", RootCAs: x509.NewCertPool()}
	trusting.RootCAs.AddCert(cert.Certificate)
	return trusting
}

func TestStalledTLSHandshakeDelaysNoOtherClient(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, c proxy.Config) {
		trusting := withListenerTLS(t, &c, time.Hour)
		s, began := start(t, c), time.Now()
		stalled := dialPatiently(t, c.Listen)
		stalled.sendBytes([]byte{0x16, 3, 1})
		good := dialPatiently(t, c.Listen)
		good.Conn = tls.Client(good.Conn, trusting)
		if good.call(heartbeat("m")); time.Since(began) != 0 {
			t.Errorf("the other client waited %v", time.Since(began))
		}
		stalled.closed()
		time.Sleep(time.Minute) // the time limit ends with the handshake
		good.call(heartbeat("m"))
		log := s.logs.String()
		if strings.Count(log, "protocol error") != 1 ||
			!strings.Contains(log, "did not complete the TLS handshake within 10s") {
			t.Error(log)
		}
		_ = good.Conn.(*tls.Conn).NetConn().Close() // a pipe has no buffer for the close_notify of the proxy
		s.stop()
	})
}

func TestFailedTLSHandshakeIsExplainedOnce(t *testing.T) {
	for want, misbehave := range map[string]func(*client, *tls.Config){
		"": func(c *client, _ *tls.Config) { _ = c.Conn.(*net.TCPConn).CloseWrite() }, // a TCP health check
		"set security.protocol to SSL or SASL_SSL": func(c *client, _ *tls.Config) { c.send(1, heartbeat("m")) },
		"metrics are at --http": func(c *client, _ *tls.Config) {
			c.sendBytes([]byte("GET / HTTP/1.1\r\n\r\n"))
		},
		"must trust the issuer": func(c *client, trusting *tls.Config) {
			trusting.RootCAs = x509.NewCertPool()
			_ = tls.Client(c, trusting).Handshake()
		},
		"--listen-cert expired at": func(c *client, trusting *tls.Config) { _ = tls.Client(c, trusting).Handshake() },
		"unsupported versions": func(c *client, trusting *tls.Config) {
			trusting.MinVersion, trusting.MaxVersion = tls.VersionTLS10, tls.VersionTLS11
			_ = tls.Client(c, trusting).Handshake()
		},
	} {
		c, validity := config("127.0.0.1:1"), time.Hour
		if strings.Contains(want, "expired") {
			validity = -time.Hour
		}
		c.Listener = net.Listen
		trusting := withListenerTLS(t, &c, validity)
		s := start(t, c)
		cl := dial(t, s.Addr().String())
		misbehave(cl, trusting)
		_, _ = io.Copy(io.Discard, cl) // the proxy logs before it closes
		log := s.logs.String()
		if strings.Count(log, "protocol error") != min(len(want), 1) || !strings.Contains(log, want) {
			t.Errorf("want %q:\n%s", want, log)
		}
	}
}

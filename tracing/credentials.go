package tracing

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"

	"github.com/offset-sidecar/offset-sidecar/internal/certfile"
)

// loadTLS returns the TLS settings for a collector that gets a client certificate, and otherwise nil. The SDK would
// read that certificate only once, and export without any file that is invalid. variable returns the name of the
// variable with a suffix.
func loadTLS(variable func(suffix string) string, logger *slog.Logger) (*tls.Config, error) {
	file := func(suffix string) certfile.File {
		return certfile.File{Flag: variable(suffix), Path: getenv(variable(suffix))}
	}

	config := &tls.Config{}
	if ca := file("CERTIFICATE"); ca.Path != "" {
		pem, err := ca.Read()
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s: no certificate in %s", ca.Flag, ca.Path)
		}
	}

	cert, key := file("CLIENT_CERTIFICATE"), file("CLIENT_KEY")
	if cert.Path == "" && key.Path == "" {
		return nil, nil
	}
	load := func() (*tls.Certificate, error) { return certfile.LoadPair(cert, key) }
	pair, err := certfile.NewReloader("client certificate for the collector", []string{cert.Path, key.Path}, load, logger)
	if err != nil {
		return nil, err
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair.Get(), nil }
	return config, nil
}

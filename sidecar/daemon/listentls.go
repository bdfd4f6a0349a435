package daemon

import (
	"net"

	"github.com/offset-sidecar/offset-sidecar/internal/certfile"
	"github.com/offset-sidecar/offset-sidecar/proxy"
)

// clientListener returns the function that binds the ports for clients, with TLS if --listen-cert is set.
func (s *Sidecar) clientListener() (func(network, addr string) (net.Listener, error), error) {
	c := s.config.Proxy
	if c.CertFile == "" {
		return s.config.Net.Listen, nil
	}
	certificate, err := certfile.NewReloader("listener certificate", []string{c.CertFile, c.KeyFile},
		s.config.ListenCertificate, s.logger)
	if err != nil {
		return nil, err
	}
	_, _, advertised, _ := proxy.ParseListen(c.Listen, c.AdvertiseHost) // Validate has reported any error
	if err := certificate.Get().Leaf.VerifyHostname(advertised); err != nil {
		s.logger.Warn("--listen-cert does not name the host that is advertised to clients",
			"host", advertised, "err", err,
			"hint", "clients that verify host names reject it; set --advertise-clients to a name in the certificate")
	}
	return proxy.ListenTLS(s.config.Net.Listen, certificate.Get), nil
}

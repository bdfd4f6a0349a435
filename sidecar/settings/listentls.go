package settings

import (
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/certfile"
)

// issuerClockSkew is how far in the future a certificate may become valid: the issuer's clock may be ahead of ours.
const issuerClockSkew = 5 * time.Minute

// ListenCertificate reads --listen-cert and --listen-key. It returns nil if neither is set.
func (c *Config) ListenCertificate() (*tls.Certificate, error) {
	cert := certfile.File{Flag: "--listen-cert", Path: c.Proxy.CertFile}
	key := certfile.File{Flag: "--listen-key", Path: c.Proxy.KeyFile}
	switch {
	case cert.Path == "" && key.Path == "":
		return nil, nil
	case cert.Path == "":
		return nil, errors.New("--listen-cert is missing: --listen-cert and --listen-key must be set together")
	case key.Path == "":
		return nil, errors.New("--listen-key is missing: --listen-cert and --listen-key must be set together")
	}
	pair, err := certfile.LoadPair(cert, key)
	switch now := time.Now(); {
	case err != nil:
		return nil, err
	case now.After(pair.Leaf.NotAfter):
		return nil, fmt.Errorf("%v expired at %s; renew it", cert, pair.Leaf.NotAfter.Format(time.RFC3339))
	case now.Add(issuerClockSkew).Before(pair.Leaf.NotBefore):
		return nil, fmt.Errorf("%v is not valid until %s; check this machine's clock",
			cert, pair.Leaf.NotBefore.Format(time.RFC3339))
	}
	return pair, nil
}

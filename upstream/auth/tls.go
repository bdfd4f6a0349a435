package auth

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// tlsConfig returns a TLS configuration with the trusted CAs and the client certificates.
func (c *clientConfig) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	trusted := keyStore{certsOnly: true}
	named, err := c.loadStore(&trusted, passwords{store: c.getUntrimmed("ssl.truststore.password")}, "ssl.truststore.location", "ssl.ca.location")
	if err != nil {
		return nil, err
	}
	if ca := c.get("ssl.truststore.certificates", "ssl.ca.pem"); ca != "" {
		if named, err = true, trusted.addPEM(ca, ""); err != nil {
			return nil, fmt.Errorf("ssl.truststore.certificates or ssl.ca.pem: %w", err)
		}
	}
	if named {
		if len(trusted.certificates) == 0 {
			return nil, errors.New("there is no certificate in ssl.truststore.location, ssl.truststore.certificates or ssl.ca.location")
		}
		config.RootCAs = x509.NewCertPool()
		for _, ca := range trusted.certificates {
			config.RootCAs.AddCert(ca)
		}
	}
	config.Certificates, err = c.clientCertificates()
	return config, err
}

// clientCertificates returns the client certificates, if any are configured.
func (c *clientConfig) clientCertificates() ([]tls.Certificate, error) {
	var own keyStore
	open := passwords{c.getUntrimmed("ssl.keystore.password"), c.getUntrimmed("ssl.key.password")}
	for _, key := range []string{"ssl.keystore.location", "ssl.certificate.location", "ssl.key.location"} {
		if _, err := c.loadStore(&own, open, key); err != nil {
			return nil, err
		}
	}
	for _, key := range []string{"ssl.keystore.certificate.chain", "ssl.certificate.pem", "ssl.keystore.key", "ssl.key.pem"} {
		if text := c.get(key); text != "" {
			if err := own.addPEM(text, open.key); err != nil {
				return nil, fmt.Errorf("%s: %w", key, err)
			}
		}
	}
	pairs, err := own.keyPairs()
	if err == nil && own.hasPEM && len(pairs) == 0 { // a JKS or PKCS12 store may hold only trusted certificates
		err = errors.New("there is no key")
	}
	if err != nil {
		return nil, fmt.Errorf("the client's certificate and key (ssl.keystore.location, or ssl.certificate.location and ssl.key.location): %w", err)
	}
	return pairs, nil
}

// loadStore adds to s the file or directory named by the first of keys that is set. found reports whether one was set.
func (c *clientConfig) loadStore(s *keyStore, with passwords, keys ...string) (found bool, err error) {
	for _, key := range keys {
		path := c.get(key)
		if path == "" || key == "ssl.ca.location" && path == "probe" { // librdkafka's value for the system CAs
			continue
		}
		c.recordPath(path)
		if entries, err := os.ReadDir(c.resolvePath(path)); err == nil {
			c.loadCertDir(s, path, entries)
			return true, nil
		}
		text, err := c.readFile(path)
		if err != nil {
			return true, fmt.Errorf("%s: %w", key, err)
		}
		switch err = s.add(text, with); {
		case errors.Is(err, errStorePassword):
			password := "ssl.keystore.password"
			if s.certsOnly {
				password = "ssl.truststore.password"
			}
			if strings.TrimSpace(with.store) != with.store {
				password += ", which has a space at an end"
			}
			err = fmt.Errorf("%w: it is %s", err, password)
		case errors.Is(err, errFormat):
			hint := "keytool -exportcert -rfc -keystore %s -alias ALIAS' makes PEM of a certificate in it"
			if key == "ssl.keystore.location" {
				hint = "keytool -importkeystore -srckeystore %s -srcalias ALIAS -destkeystore NEW -deststoretype PKCS12' makes a store of a key in it"
			}
			err = fmt.Errorf("%w; '"+hint, err, path)
		}
		if err != nil {
			return true, fmt.Errorf("%s: %s: %w", key, path, err)
		}
		return true, nil
	}
	return false, nil
}

// loadCertDir adds the certificates in a directory such as /etc/ssl/certs. Like OpenSSL, it ignores other files.
func (c *clientConfig) loadCertDir(s *keyStore, path string, entries []os.DirEntry) {
	for _, entry := range entries {
		file := filepath.Join(path, entry.Name())
		if info, err := os.Stat(c.resolvePath(file)); err != nil || !info.Mode().IsRegular() {
			continue
		}
		if text, err := c.readFile(file); err == nil {
			_ = s.addPEM(decodeText(text), "")
		}
	}
}

// verifyMode selects how a broker's certificate is verified.
type verifyMode int

const (
	verifyFull  verifyMode = iota // chain and host name
	verifyChain                   // chain only
	verifyNone                    // no verification
)

func (c *clientConfig) verifyMode() verifyMode {
	if strings.EqualFold(c.get("enable.ssl.certificate.verification"), "false") {
		return verifyNone
	}
	const setting = "ssl.endpoint.identification.algorithm"
	if _, set := c.values[setting]; set && (c.get(setting) == "" || strings.EqualFold(c.get(setting), "none")) {
		return verifyChain
	}
	return verifyFull
}

// verify checks a broker's certificate chain and host name, as far as the mode requires. Like Java and OpenSSL, and
// unlike Go, it matches the host against the common name if the certificate has no DNS names.
func (t verifyMode) verify(certificates []*x509.Certificate, roots *x509.CertPool, host string) error {
	if t == verifyNone {
		return nil
	}
	intermediates := x509.NewCertPool()
	for _, c := range certificates[1:] {
		intermediates.AddCert(c)
	}
	own := certificates[0]
	_, err := own.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates})
	if err == nil && t == verifyFull {
		if len(own.DNSNames) == 0 && own.Subject.CommonName != "" && net.ParseIP(host) == nil {
			own = &x509.Certificate{DNSNames: []string{own.Subject.CommonName}}
		}
		err = own.VerifyHostname(host)
	}
	if err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: certificates, Err: err}
	}
	return nil
}

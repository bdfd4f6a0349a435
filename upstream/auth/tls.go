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

	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// tlsConfig returns a TLS configuration with the trusted CAs and the client certificates.
func (c *clientConfig) tlsConfig() (*tls.Config, error) {
	config, err := c.tlsConfigWith(c.getUntrimmed)
	if err != nil { // Java trims the passwords, and librdkafka does not
		return c.tlsConfigWith(func(key string) string { return c.get(key) })
	}
	return config, nil
}

// tlsConfigWith is tlsConfig with the given way of reading a password.
func (c *clientConfig) tlsConfigWith(password func(key string) string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	trusted := keyStore{certsOnly: true}
	pw := passwords{store: password("ssl.truststore.password")}
	configured, err := c.loadStore(&trusted, pw, "ssl.truststore.location", "ssl.ca.location")
	if err != nil {
		return nil, err
	}
	if ca := c.get("ssl.truststore.certificates", "ssl.ca.pem"); ca != "" {
		if configured, err = true, trusted.addPEM(ca, ""); err != nil {
			return nil, fmt.Errorf("ssl.truststore.certificates or ssl.ca.pem: %w", err)
		}
	}
	if configured {
		if len(trusted.certificates) == 0 {
			return nil, errors.New("no certificate found in ssl.truststore.location, " +
				"ssl.truststore.certificates or ssl.ca.location")
		}
		config.RootCAs = x509.NewCertPool()
		for _, ca := range trusted.certificates {
			config.RootCAs.AddCert(ca)
		}
	}
	config.Certificates, err = c.clientCertificates(password)
	return config, err
}

// clientCertificates returns the client certificates, if any are configured.
func (c *clientConfig) clientCertificates(password func(key string) string) ([]tls.Certificate, error) {
	var store keyStore
	pw := passwords{password("ssl.keystore.password"), password("ssl.key.password")}
	for _, key := range []string{"ssl.keystore.location", "ssl.certificate.location", "ssl.key.location"} {
		if _, err := c.loadStore(&store, pw, key); err != nil {
			return nil, err
		}
	}
	pemKeys := []string{"ssl.keystore.certificate.chain", "ssl.certificate.pem", "ssl.keystore.key", "ssl.key.pem"}
	for _, key := range pemKeys {
		if text := c.get(key); text != "" {
			if err := store.addPEM(text, pw.key); err != nil {
				return nil, fmt.Errorf("%s: %w", key, err)
			}
		}
	}
	pairs, err := store.keyPairs()
	if err == nil && store.hasPEM && len(pairs) == 0 { // a JKS or PKCS12 store may hold only trusted certificates
		err = errors.New("no private key found")
	}
	if err != nil {
		return nil, fmt.Errorf("client certificate and key "+
			"(ssl.keystore.location, or ssl.certificate.location and ssl.key.location): %w", err)
	}
	return pairs, nil
}

// loadStore adds to s the file or directory named by the first of keys that is set. found reports whether one was set.
func (c *clientConfig) loadStore(s *keyStore, pw passwords, keys ...string) (found bool, err error) {
	for _, key := range keys {
		path := c.get(key)
		usesSystemCAs := key == "ssl.ca.location" && path == "probe" // as in librdkafka
		if path == "" || usesSystemCAs {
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

		err = s.add(text, pw)
		switch {
		case errors.Is(err, errStorePassword):
			password := "ssl.keystore.password"
			if s.certsOnly {
				password = "ssl.truststore.password"
			}
			err = fmt.Errorf("%w: check %s", err, password)
		case errors.Is(err, errFormat):
			hint := "export a certificate as PEM with 'keytool -exportcert -rfc -keystore %s -alias ALIAS'"
			if key == "ssl.keystore.location" {
				hint = "copy the key to a PKCS12 store with " +
					"'keytool -importkeystore -srckeystore %s -srcalias ALIAS -destkeystore NEW -deststoretype PKCS12'"
			}
			err = fmt.Errorf("%w; "+hint, err, path)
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
			_ = s.addPEM(input.Decode(text), "")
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
func (m verifyMode) verify(certificates []*x509.Certificate, roots *x509.CertPool, host string) error {
	if m == verifyNone {
		return nil
	}
	intermediates := x509.NewCertPool()
	for _, c := range certificates[1:] {
		intermediates.AddCert(c)
	}
	leaf := certificates[0]
	_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates})
	if err == nil && m == verifyFull {
		if len(leaf.DNSNames) == 0 && leaf.Subject.CommonName != "" && net.ParseIP(host) == nil {
			leaf = &x509.Certificate{DNSNames: []string{leaf.Subject.CommonName}}
		}
		err = leaf.VerifyHostname(host)
	}
	if err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: certificates, Err: err}
	}
	return nil
}

// Package tlstest makes certificates for tests. They are valid for clients and servers, from an hour ago for a day,
// unless an Option says otherwise.
package tlstest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"testing"
	"time"
)

// Cert is a certificate and its private key.
type Cert struct {
	*x509.Certificate
	Key   *ecdsa.PrivateKey
	PKCS8 []byte // the encoded Key
}

// Option changes a certificate before it is signed.
type Option func(*x509.Certificate)

// Hosts sets the DNS names.
func Hosts(names ...string) Option { return func(c *x509.Certificate) { c.DNSNames = names } }

// Valid sets the period of validity, relative to now.
func Valid(from, until time.Duration) Option {
	return func(c *x509.Certificate) {
		c.NotBefore = time.Now().Add(from)
		c.NotAfter = time.Now().Add(until)
	}
}

// ServerOnly makes the certificate invalid for clients.
func ServerOnly(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }

// NewCA returns a certificate authority.
func NewCA(t testing.TB, commonName string) *Cert {
	t.Helper()
	return SelfSigned(t, commonName, func(c *x509.Certificate) {
		c.IsCA = true
		c.KeyUsage |= x509.KeyUsageCertSign
		c.ExtKeyUsage = nil
	})
}

// SelfSigned returns a certificate that is signed with its own key.
func SelfSigned(t testing.TB, commonName string, options ...Option) *Cert {
	t.Helper()
	return create(t, nil, commonName, options)
}

// Issue returns a certificate that ca has signed.
func (ca *Cert) Issue(t testing.TB, commonName string, options ...Option) *Cert {
	t.Helper()
	return create(t, ca, commonName, options)
}

func create(t testing.TB, signer *Cert, commonName string, options []Option) *Cert {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("creating the certificate %q: %v", commonName, err)
		}
	}

	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: commonName},
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	Valid(-time.Hour, 24*time.Hour)(template)
	for _, option := range options {
		option(template)
	}

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	if signer == nil {
		signer = &Cert{Certificate: template, Key: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, signer.Certificate, key.Public(), signer.Key)
	check(err)
	certificate, err := x509.ParseCertificate(der)
	check(err)
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	check(err)
	return &Cert{certificate, key, pkcs8}
}

// PEM returns the certificate as the content of a file.
func (c *Cert) PEM() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}))
}

// KeyPEM returns the key as the content of a file.
func (c *Cert) KeyPEM() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: c.PKCS8}))
}

// TLS returns the certificate and the key for a tls.Config.
func (c *Cert) TLS() tls.Certificate {
	return tls.Certificate{Certificate: [][]byte{c.Raw}, PrivateKey: c.Key, Leaf: c.Certificate}
}

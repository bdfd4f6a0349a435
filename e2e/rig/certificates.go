package rig

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"path/filepath"
	"testing"
	"time"
)

// CertAuthority is a self-signed CA.
type CertAuthority struct {
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
	PEM         []byte
}

// NewCertAuthority creates a CA that is valid for a day.
func NewCertAuthority(t *testing.T) *CertAuthority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Check(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: "authority of a test"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	Check(t, err)
	certificate, err := x509.ParseCertificate(der)
	Check(t, err)
	return &CertAuthority{certificate, key, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}
}

// Issue writes a client and server certificate for name, its key and the CA to dir/file.{crt,key,ca}. It returns the
// sidecar flags for these files.
func (a *CertAuthority) Issue(t *testing.T, dir, file, name string) []string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Check(t, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth,
			x509.ExtKeyUsageClientAuth},
	}, a.certificate, &key.PublicKey, a.key)
	Check(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	Check(t, err)
	base := filepath.Join(dir, file)
	ReplaceFile(t, base+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
	ReplaceFile(t, base+".crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	ReplaceFile(t, base+".ca", a.PEM)
	return []string{"--peer-cert", base + ".crt", "--peer-key", base + ".key", "--peer-ca", base + ".ca"}
}

// Trust rewrites dir/file.ca to contain both a and other.
func (a *CertAuthority) Trust(t *testing.T, dir, file string, other *CertAuthority) {
	t.Helper()
	ReplaceFile(t, filepath.Join(dir, file)+".ca", bytes.Join([][]byte{a.PEM, other.PEM}, nil))
}

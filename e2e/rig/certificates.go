package rig

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/tlstest"
)

// CertAuthority is a self-signed CA.
type CertAuthority struct {
	ca  *tlstest.Cert
	PEM []byte
}

// NewCertAuthority creates a CA that is valid for a day.
func NewCertAuthority(t *testing.T) *CertAuthority {
	t.Helper()
	ca := tlstest.NewCA(t, "authority of a test")
	return &CertAuthority{ca, []byte(ca.PEM())}
}

// Issue writes a client and server certificate for name, its key and the CA to dir/file.{crt,key,ca}. It returns the
// sidecar flags for these files.
func (a *CertAuthority) Issue(t *testing.T, dir, file, name string) []string {
	t.Helper()
	cert := a.ca.Issue(t, name, tlstest.Hosts(name))
	base := filepath.Join(dir, file)
	ReplaceFile(t, base+".key", []byte(cert.KeyPEM()))
	ReplaceFile(t, base+".crt", []byte(cert.PEM()))
	ReplaceFile(t, base+".ca", a.PEM)
	return []string{"--peer-cert", base + ".crt", "--peer-key", base + ".key", "--peer-ca", base + ".ca"}
}

// Trust rewrites dir/file.ca to contain both a and other.
func (a *CertAuthority) Trust(t *testing.T, dir, file string, other *CertAuthority) {
	t.Helper()
	ReplaceFile(t, filepath.Join(dir, file)+".ca", bytes.Join([][]byte{a.PEM, other.PEM}, nil))
}

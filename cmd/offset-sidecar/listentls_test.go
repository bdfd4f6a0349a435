package main

import (
	"crypto/tls"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/tlstest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// selfSigned returns a certificate for name and its key, in PEM. It is valid for two hours from now plus offset.
func selfSigned(t *testing.T, name string, offset time.Duration) (cert, key string) {
	t.Helper()
	c := tlstest.SelfSigned(t, "", tlstest.Hosts(name), tlstest.Valid(offset, offset+2*time.Hour))
	return c.PEM(), c.KeyPEM()
}

func TestInvalidListenerCertificateIsAUsageError(t *testing.T) {
	file := func(content string) string { return cmdtest.File(t, "tls.pem", content) }
	cert, key := selfSigned(t, "a", 0)
	expired, expiredKey := selfSigned(t, "a", -3*time.Hour)
	future, futureKey := selfSigned(t, "a", time.Hour)
	encrypted := strings.ReplaceAll(key, "PRIVATE", "ENCRYPTED PRIVATE")
	for want, files := range map[string][2]string{
		"--listen-key is missing":               {file(cert), ""},
		"--listen-cert is missing":              {"", file(key)},
		"--listen-key: open /nowhere":           {file(cert), "/nowhere"},
		"private key does not match public key": {file(cert), file(expiredKey)},
		"may have been switched":                {file(key), file(cert)},
		"PEM block is incomplete":               {file(cert), file(key[:len(key)-10])},
		"is encrypted":                          {file(cert), file(encrypted)},
		"tls.pem expired at 20":                 {file(expired), file(expiredKey)},
		"tls.pem is not valid until 20":         {file(future), file(futureKey)},
		"--listen-key contains a private key":   {file(cert), key},
	} {
		code, _, stderr := call(t, nil, append(ephemeral("run", "--upstream", "127.0.0.1:1", "--data-dir", t.TempDir()),
			"--listen-cert", files[0], "--listen-key", files[1])...)
		if code != exit.Usage || !strings.Contains(stderr, want) ||
			strings.Contains(stderr, strings.Split(key, "\n")[1]) {
			t.Errorf("want %q; exit code %d: %s", want, code, stderr)
		}
	}
}

func TestListenerCertificateIsReloadedOnceItsKeyMatches(t *testing.T) {
	cert, key := selfSigned(t, "first", 0)
	certFile, keyFile := cmdtest.File(t, "tls.crt", cert), cmdtest.File(t, "tls.key", key)
	i := start(t, nil, append(ephemeral("run", "--upstream", "127.0.0.1:1", "--data-dir", t.TempDir()),
		"--listen-cert", certFile, "--listen-key", keyFile)...)
	addr := i.Sidecar(t).Addr()
	replace := func(path, content, wantName string) {
		t.Helper()
		if err := os.Rename(cmdtest.File(t, "new", content), path); err != nil {
			t.Fatal(err)
		}
		conn, err := tls.Dial("tcp", addr, &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if got := conn.ConnectionState().PeerCertificates[0].DNSNames[0]; got != wantName {
			t.Errorf("got the certificate %q, want %q", got, wantName)
		}
	}
	cert, key = selfSigned(t, "expired", -3*time.Hour)
	replace(certFile, cert, "first")
	replace(keyFile, key, "first")
	cert, key = selfSigned(t, "second", 0)
	replace(certFile, cert[:100], "first")
	replace(certFile, cert, "first")
	replace(keyFile, key, "second")
	for _, line := range []string{
		"does not name the host", "cannot reload the listener certificate", "listener certificate reloaded",
	} {
		if log := i.Stderr.String(); strings.Count(log, line) != 1 {
			t.Errorf("want %q once:\n%s", line, log)
		}
	}
}

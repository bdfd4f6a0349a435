package auth_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/tlstest"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"
)

// handshakeWith connects a client with the given properties to a TLS broker at addr. It returns the client's identity
// as the broker sees it, or "" if there is none.
func handshakeWith(t *testing.T, properties, addr string, broker *tlstest.Cert) (identity string, err error) {
	t.Helper()
	security, err := auth.Load(write(t, "client.properties", "security.protocol=SSL\n"+properties))
	if err != nil {
		return "", err
	}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{ClientAuth: tls.RequestClientCert,
		Certificates: []tls.Certificate{broker.TLS()}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	seen := make(chan string, 1)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer func() { _ = conn.Close() }()
		name, secured := "", conn.(*tls.Conn)
		if secured.HandshakeContext(t.Context()) == nil {
			for _, c := range secured.ConnectionState().PeerCertificates {
				name += c.Subject.CommonName + " "
			}
		}
		seen <- strings.TrimSpace(name)
	}()
	conn, err := security.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, listener.Addr().String())
	})(t.Context(), "tcp", addr)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	return <-seen, nil
}

// Java and OpenSSL match the host against the common name if the certificate has no DNS names.
func TestBrokerCertificateIsVerifiedAsInJava(t *testing.T) {
	root, unknownCA := tlstest.NewCA(t, "root"), tlstest.NewCA(t, "other")
	dir := filepath.Dir(write(t, "root.pem", root.PEM()))
	write(t, filepath.Join(dir, "readme"), "no certificate")
	write(t, filepath.Join(dir, "damaged.pem"), "-----BEGIN CERTIFICATE-----\n?\n-----END CERTIFICATE-----\n")
	trust := "ssl.ca.location=" + dir + "\n"
	for _, test := range []struct {
		name, properties, addr string
		broker                 *tlstest.Cert
		wantErr                string // "" if the certificate is accepted
	}{
		{"common name", trust, "kafka-1:9092", root.Issue(t, "kafka-1"), ""},
		{"wildcard common name", trust, "a.kafka.test:9092", root.Issue(t, "*.kafka.test"), ""},
		{"common name of another host", trust, "kafka-2:9092", root.Issue(t, "kafka-1"), "valid for kafka-1, not kafka-2"},
		{"common name beside a DNS name", trust, "kafka-1:9092", root.Issue(t, "kafka-1", tlstest.Hosts("kafka-2")), "valid for kafka-2, not kafka-1"},
		{"common name that is an address", trust, "192.0.2.1:9092", root.Issue(t, "192.0.2.1"), "SANs"},
		{"DNS name", trust, "kafka-2:9092", root.Issue(t, "kafka-1", tlstest.Hosts("kafka-2")), ""},
		{"self-signed and trusted", "ssl.ca.location=" + write(t, "own.pem", unknownCA.PEM()) + "\n", "other:9092", unknownCA, ""},
		{"signed by an unknown CA", trust, "kafka-1:9092", unknownCA.Issue(t, "kafka-1"), "unknown authority"},
		{"any name", trust + "ssl.endpoint.identification.algorithm=\n", "kafka-2:9092", root.Issue(t, "kafka-1"), ""},
		{
			"any name, unknown CA",
			trust + "ssl.endpoint.identification.algorithm=none\n",
			"kafka-1:9092",
			unknownCA.Issue(t, "kafka-1"),
			"unknown authority",
		},
		{"unverified", trust + "enable.ssl.certificate.verification=false\n", "kafka-2:9092", unknownCA.Issue(t, "kafka-1"), ""},
	} {
		_, err := handshakeWith(t, test.properties, test.addr, test.broker)
		if (err == nil) != (test.wantErr == "") || err != nil && !strings.Contains(err.Error(), test.wantErr) {
			t.Errorf("%s: %v", test.name, err)
		}
	}
}

// The client presents its certificate with every supported key store and trust store format.
func TestAllKeyStoreFormatsAreAccepted(t *testing.T) {
	root := tlstest.NewCA(t, "root")
	broker, client := root.Issue(t, "kafka"), root.Issue(t, "client")

	jks := func(of *tlstest.Cert, key []byte) string {
		store := keystore.New()
		found := keystore.Certificate{Type: "X509", Content: of.Raw}
		err := store.SetTrustedCertificateEntry("ca", keystore.TrustedCertificateEntry{CreationTime: time.Now(), Certificate: found})
		if key != nil {
			chain := []keystore.Certificate{found, {Type: "X509", Content: root.Raw}}
			err = store.SetPrivateKeyEntry(
				"own",
				keystore.PrivateKeyEntry{CreationTime: time.Now(), PrivateKey: key, CertificateChain: chain},
				[]byte("gr\xfcn"),
			)
		}
		var file bytes.Buffer
		if err == nil {
			err = store.Store(&file, []byte("changeit"))
		}
		if err != nil {
			t.Fatal(err)
		}
		return write(t, "store.jks", file.String())
	}
	p12, err := pkcs12.Modern.Encode(client.Key, client.Certificate, []*x509.Certificate{root.Certificate}, "changeit")
	if err != nil {
		t.Fatal(err)
	}
	trusted, err := pkcs12.Modern.EncodeTrustStore([]*x509.Certificate{root.Certificate}, "changeit")
	if err != nil {
		t.Fatal(err)
	}
	key := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: client.PKCS8}))
	continued := func(text string) string { return strings.ReplaceAll(strings.TrimSpace(text), "\n", " \\\n  ") }
	const password = "store.password=changeit\n"
	for name, test := range map[string]struct{ properties, identity string }{
		"JKS": {"ssl.truststore.location=" + jks(root, nil) + "\nssl.keystore.location=" + jks(client, client.PKCS8) +
			"\nssl.key" + password + "ssl.key.password=gr\\u00fcn", "client root"},
		"PKCS12 declared as JKS": {"ssl.truststore.type=JKS\nssl.truststore.location=" + write(t, "trust", string(trusted)) + "\nssl.trust" + password +
			"ssl.keystore.location=" + write(t, "own", string(p12)) + "\nssl.key" + password, "client root"},
		"passwords with trailing spaces": {"ssl.truststore.location=" + write(t, "trust", string(trusted)) + "\nssl.truststore.password=changeit \n" +
			"ssl.keystore.location=" + write(t, "own", string(p12)) + "\nssl.keystore.password=changeit ", "client root"},
		"a trust store as key store": {"ssl.truststore.location=" + jks(root, nil) + "\nssl.keystore.location=" + jks(root, nil), ""},
		"PEM in the file": {"ssl.truststore.certificates=" + continued(root.PEM()) + "\nssl.keystore.certificate.chain=" + continued(root.PEM()+client.PEM()) +
			"\nssl.keystore.key=" + continued(key), "client root"},
		"librdkafka": {"ssl.ca.pem=" + strings.ReplaceAll(root.PEM(), "\n", `\n`) + "\nssl.certificate.location=" + write(t, "own.crt", client.PEM()) +
			"\nssl.key.location=" + write(t, "own.key", key), "client"},
	} {
		if identity, err := handshakeWith(t, test.properties, "kafka:9092", broker); err != nil || identity != test.identity {
			t.Errorf("%s: the broker sees %q, want %q (%v)", name, identity, test.identity, err)
		}
	}
	other := write(t, "other.pem", key+broker.PEM())
	for properties, wantErr := range map[string]string{
		"ssl.keystore.location=" + write(t, "own", string(p12)):                      "ssl.keystore.password",
		"ssl.keystore.location=" + jks(client, client.PKCS8):                         "ssl.key.password",
		"ssl.truststore.location=" + write(t, "trust", string(trusted)):              "ssl.truststore.password",
		"ssl.keystore.location=" + other:                                             "no certificate matches the private key",
		"ssl.ca.location=" + t.TempDir():                                             "no certificate found in",
		"ssl.keystore.location=" + write(t, "store.bks", "\x00\x00\x00\x02\x00\x00"): "keytool -importkeystore",
	} {
		if _, err := handshakeWith(t, properties, "kafka:9092", broker); err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%s: got %v, want an error containing %q", properties, err, wantErr)
		}
	}
}

func TestExpiredClientCertificateIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := tlstest.NewCA(t, "root")
		client := root.Issue(t, "client")
		key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: client.PKCS8})
		time.Sleep(time.Until(client.NotAfter) + time.Second)
		_, err := handshakeWith(t, "enable.ssl.certificate.verification=false\nssl.keystore.location="+
			write(t, "client.pem", string(key)+client.PEM()), "kafka:9092", root.Issue(t, "kafka"))
		if want := "the client certificate CN=client: it expired at"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	})
}

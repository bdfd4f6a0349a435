//go:build e2e

package throttle

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The client uses TLS to the sidecar, and the sidecar TLS and a login to the broker.
func TestLimitHoldsWithTLS(t *testing.T) {
	dir, ca := rig.TempDir(t, "tls"), rig.NewCertAuthority(t)
	path := func(name string) string { return filepath.Join(dir, name) }
	ca.Issue(t, dir, "server", "localhost")
	key, err := os.ReadFile(path("server.key"))
	rig.Check(t, err)
	cert, err := os.ReadFile(path("server.crt"))
	rig.Check(t, err)
	rig.ReplaceFile(t, path("broker.pem"), append(key, cert...))

	const module = "org.apache.kafka.common.security.plain.PlainLoginModule required "
	trust := "ssl.truststore.type=PEM\nssl.truststore.location=" + path("server.ca") + "\n"
	rig.ReplaceFile(t, path("client.properties"), []byte("security.protocol=SSL\n"+trust))
	rig.ReplaceFile(t, path("upstream.properties"), []byte("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n"+
		"sasl.jaas.config="+module+"username=sidecar password=secret;\n"+trust))

	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{SecurePort: port, Props: map[string]string{
		"ssl.keystore.type": "PEM", "ssl.keystore.location": path("broker.pem"), "sasl.enabled.mechanisms": "PLAIN",
		"listener.name.sasl_ssl.plain.sasl.jaas.config": module + `user_sidecar="secret";`,
	}})
	s := rig.NewSidecar(t, fmt.Sprint("localhost:", port), "--upstream-config", path("upstream.properties"),
		"--listen-cert", path("server.crt"), "--listen-key", path("server.key"), "--advertise-clients", "localhost")
	rig.Check(t, s.Up())

	g := newGroup(t, k, fmt.Sprint("localhost:", s.Port), "tls")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.PEM)
	consumer := rig.NewClient(t, g.addr, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}),
		kgo.ConsumerGroup(g.name), kgo.ConsumeTopics(g.name))
	read := func(records int) {
		for len(g.reads) < records {
			fetches := consumer.PollFetches(rig.Context(t))
			rig.Check(t, fetches.Err())
			for r := range fetches.RecordsAll() {
				g.reads = append(g.reads, rig.Read{Partition: int(r.Partition), Offset: r.Offset, At: time.Now()})
			}
		}
	}
	g.produce(1, 0)
	read(1)
	rig.Check(t, consumer.CommitUncommittedOffsets(rig.Context(t)))

	g.run("throttle", "--rate", "200", "--command-config", path("client.properties"), "--execute")
	began := time.Now()
	g.produce(3000, 1)
	read(len(g.written))
	g.checkRate(began, 200, 10)
	g.checkReadOnce(time.Time{})
}

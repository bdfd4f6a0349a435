//go:build e2e

package security

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
)

// Java and librdkafka use TLS to the sidecar, with its login and with their own. A new certificate applies to new
// connections, and leaves the others open.
func TestClientsConnectWithTLS(t *testing.T) {
	t.Parallel()
	dir, first, second := rig.TempDir(t, "client-tls"), rig.NewCertAuthority(t), rig.NewCertAuthority(t)
	file := func(name, content string) string {
		rig.ReplaceFile(t, filepath.Join(dir, name), []byte(content))
		return filepath.Join(dir, name)
	}
	first.Issue(t, dir, "broker", "localhost")
	first.Issue(t, dir, "sidecar", "localhost")
	firstCA, secondCA := file("first.ca", string(first.PEM)), file("second.ca", string(second.PEM))
	key, err := os.ReadFile(filepath.Join(dir, "broker.key"))
	rig.Check(t, err)
	cert, err := os.ReadFile(filepath.Join(dir, "broker.crt"))
	rig.Check(t, err)
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	const module = "org.apache.kafka.common.security.plain.PlainLoginModule required "
	k, err := lab.StartKafka(lab.KafkaConfig{Dir: dir, Heap: "256m", SecurePort: port, Props: map[string]string{
		"ssl.keystore.type": "PEM", "ssl.keystore.location": file("broker.pem", string(key)+string(cert)),
		"sasl.enabled.mechanisms":                       "PLAIN",
		"listener.name.sasl_ssl.plain.sasl.jaas.config": module + `user_sidecar="secret" user_own="secret";`,
	}})
	rig.Check(t, err)
	t.Cleanup(k.Stop)
	topic := rig.CreateTopic(t, k, "client-tls", 1)

	properties := func(user, ca string) string {
		text := "security.protocol=SSL\n"
		if user != "" {
			text = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n" +
				"sasl.jaas.config=" + module + "username=" + user + " password=secret;\n"
		}
		return file(user+".properties", text+"ssl.truststore.type=PEM\nssl.truststore.location="+ca+"\n")
	}
	s := rig.NewSidecar(t, fmt.Sprint("localhost:", port), "--upstream-config", properties("sidecar", firstCA),
		"--listen-cert", filepath.Join(dir, "sidecar.crt"), "--listen-key", filepath.Join(dir, "sidecar.key"),
		"--advertise-clients", "localhost")
	rig.Check(t, s.Up())
	addr := fmt.Sprint("localhost:", s.Port)
	kcat := func(ca string, args ...string) []string {
		return slices.Concat([]string{"-b", addr, "-X", "security.protocol=SSL", "-X", "ssl.ca.location=" + ca,
			"-X", "auto.offset.reset=earliest", "-u", "-f", `got %S\n`}, args, []string{topic})
	}
	steady, err := lab.StartProcess("kcat", nil, "kcat", kcat(firstCA, "-G", "steady")...)
	rig.Check(t, err)
	t.Cleanup(steady.Kill)
	produceAndWait := func(size int, user, ca string) {
		t.Helper()
		rig.KafkaTool(t, strings.Repeat("x", size)+"\n", "org.apache.kafka.tools.ConsoleProducer",
			"--bootstrap-server", addr, "--topic", topic, "--command-config", properties(user, ca))
		_, err := steady.WaitLine(0, func(line string) bool { return line == fmt.Sprint("got ", size) })
		rig.Check(t, err)
	}
	produceAndWait(900_000, "", firstCA)

	second.Issue(t, dir, "sidecar", "localhost")
	produceAndWait(5, "own", secondCA)
	out := rig.KafkaTool(t, "", "org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", addr,
		"--command-config", properties("own", secondCA), "--topic", topic, "--group", "java",
		"--from-beginning", "--max-messages", "2", "--timeout-ms", "30000")
	if !strings.Contains(out, strings.Repeat("x", 900_000)+"\nxxxxx\n") {
		t.Errorf("the Java consumer printed %d bytes, ending with %q", len(out), out[max(0, len(out)-500):])
	}
	out, err = lab.Run(nil, "kcat", kcat(secondCA, "-G", "own", "-c", "2",
		"-X", "security.protocol=SASL_SSL", "-X", "sasl.mechanism=PLAIN",
		"-X", "sasl.username=own", "-X", "sasl.password=secret")...)
	got := slices.DeleteFunc(strings.Split(out, "\n"), func(line string) bool { return !strings.HasPrefix(line, "got ") })
	if err != nil || !slices.Equal(got, []string{"got 900000", "got 5"}) {
		t.Errorf("kcat with a login: %v\n%s", err, out)
	}

	_, _ = lab.Run(nil, "kcat", "-L", "-m", "1", "-b", addr)
	_, err = s.WaitLine(0,
		func(line string) bool { return strings.Contains(line, "plaintext on a TLS port") })
	rig.Check(t, err)
}

//go:build e2e

package core

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// Plaintext clients keep working while the sidecar has to reauthenticate upstream every two seconds, and their
// offsets are mirrored. A client can still authenticate with its own credentials.
func TestUpstreamWithTLSAndSASL(t *testing.T) {
	t.Parallel()
	dir := rig.TempDir(t, "secured")
	ca := rig.NewCertAuthority(t)
	ca.Issue(t, dir, "broker", "localhost")
	ca.Issue(t, dir, "client", "app")
	combinedPEM := func(name string) string { // Kafka wants the key and the certificate in one file
		var all []byte
		for _, ext := range []string{".key", ".crt"} {
			part, err := os.ReadFile(filepath.Join(dir, name+ext))
			rig.Check(t, err)
			all = append(all, part...)
		}
		rig.ReplaceFile(t, filepath.Join(dir, name+".pem"), all)
		return filepath.Join(dir, name+".pem")
	}
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	const module = "org.apache.kafka.common.security."
	k, err := lab.StartKafka(lab.KafkaConfig{Dir: dir, Heap: "256m", SecurePort: port, Props: map[string]string{
		"ssl.keystore.type": "PEM", "ssl.keystore.location": combinedPEM("broker"),
		"ssl.truststore.type": "PEM", "ssl.truststore.location": filepath.Join(dir, "broker.ca"),
		"ssl.client.auth":                                                "required",
		"sasl.enabled.mechanisms":                                        "PLAIN,SCRAM-SHA-512",
		"listener.name.sasl_ssl.plain.sasl.jaas.config":                  module + `plain.PlainLoginModule required user_own="own-secret" user_escaped="a$b\\tc" user_latin="gr\u00fcn";`,
		"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config":          module + `scram.ScramLoginModule required;`,
		"listener.name.sasl_ssl.scram-sha-512.connections.max.reauth.ms": "2000",
		"connections.max.reauth.ms":                                      "2000",
	}})
	rig.Check(t, err)
	t.Cleanup(k.Stop)
	_, err = rig.NewAdmin(t, k.Addrs()).AlterUserSCRAMs(rig.Context(t), nil,
		[]kadm.UpsertSCRAM{{User: "app", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "app-secret"}})
	rig.Check(t, err)
	name := rig.CreateTopic(t, k, "secured", 3)

	config := filepath.Join(dir, "client.properties")
	rig.ReplaceFile(t, config, fmt.Appendf(nil,
		"security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=client.ca\nssl.keystore.location=%s\n"+
			"sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=%sscram.ScramLoginModule required \\\n  username=\"app\" \\\n  password=\"app-secret\";\n", combinedPEM("client"), module))
	upstream := fmt.Sprintf("localhost:%d", port)
	s := rig.NewSidecar(t, upstream, "--upstream-config", config, "--mirror-every", "100ms")
	rig.Check(t, s.Up())

	var lost rig.Disconnects
	cl := rig.NewClient(t, s.Addr(), kgo.ConsumerGroup("secured"), kgo.ConsumeTopics(name),
		kgo.WithHooks(&lost), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.ProducerLinger(0))
	produced, read := 0, 0
	for start := time.Now(); time.Since(start) < 7*time.Second; produced++ { // long enough for three reauthentications
		rig.Check(t, cl.ProduceSync(rig.Context(t),
			&kgo.Record{Topic: name, Value: fmt.Append(nil, produced)}).FirstErr())
		if produced%10 == 0 {
			fetches := cl.PollFetches(rig.Context(t))
			rig.Check(t, fetches.Err())
			read += fetches.NumRecords()
		}
	}
	for read < produced {
		fetches := cl.PollFetches(rig.Context(t))
		rig.Check(t, fetches.Err())
		read += fetches.NumRecords()
	}
	rig.Check(t, cl.CommitUncommittedOffsets(rig.Context(t)))
	if t.Logf("%d records", produced); lost.Load() > 0 {
		t.Errorf("the client lost %d connections", lost.Load())
	}
	wait.NoError(t, func() error {
		offsets, err := rig.NewAdmin(t, k.Addrs()).FetchOffsets(rig.Context(t), "secured")
		total := int64(0)
		offsets.Each(func(o kadm.OffsetResponse) { total += o.At })
		if err == nil && total != int64(produced) {
			err = fmt.Errorf("%d of %d records are committed upstream", total, produced)
		}
		return err
	})

	own := rig.NewClient(t, s.Addr(), kgo.SASL(plain.Auth{User: "own", Pass: "own-secret"}.AsMechanism()))
	rig.Check(t, own.ProduceSync(rig.Context(t), &kgo.Record{Topic: name, Value: []byte("mine")}).FirstErr())
	wrongPassword := rig.NewClient(t, s.Addr(), kgo.SASL(plain.Auth{User: "own", Pass: "guessed"}.AsMechanism()))
	if err := wrongPassword.Ping(rig.AttemptContext(t, 5*time.Second)); err == nil ||
		!strings.Contains(err.Error(), "SASL") {
		t.Errorf("a wrong password returned %v, want a SASL error", err)
	}

	// Debian's kcat has librdkafka 2.0, which logs in only if SaslHandshake v0 is advertised.
	out, err := lab.Run(nil, "kcat", "-b", s.Addr(), "-G", "kcat-login", "-c", "1",
		"-f", `got %s\n`, "-X", "auto.offset.reset=earliest",
		"-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=PLAIN",
		"-X", "sasl.username=own", "-X", "sasl.password=own-secret", name)
	if err != nil || !strings.Contains(out, "got ") {
		t.Errorf("kcat with a login: %v\n%s", err, out)
	}

	rejected := rig.DialRaw(t, s.Addr())
	_, err = rejected.RoundTrip(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}, wait.Timeout)
	rig.Check(t, err)
	response, err := rejected.RoundTrip(&kmsg.SASLAuthenticateRequest{Version: 1,
		SASLAuthBytes: []byte("\x00own\x00guessed")}, 20*time.Second)
	if rig.Check(t, err); response.(*kmsg.SASLAuthenticateResponse).ErrorCode != kerr.SaslAuthenticationFailed.Code {
		t.Errorf("a wrong password returned %+v, want SASL_AUTHENTICATION_FAILED", response)
	}
	if err := rejected.SimpleCommit("rejected", name, 1); !rig.IsNetworkError(err) {
		t.Errorf("a commit after a failed login returned %v, want a closed connection", err)
	}

	bin, err := lab.Binary()
	rig.Check(t, err)
	for secret, want := range map[string]string{"app-secret": "(Kafka 4", "guessed": "SASL_AUTHENTICATION_FAILED"} {
		text, err := os.ReadFile(config)
		rig.Check(t, err)
		rig.ReplaceFile(t, config+"."+secret, []byte(strings.ReplaceAll(string(text), "app-secret", secret)))
		out, _ := lab.Run(nil, bin, "doctor", "--upstream", upstream, "--upstream-config", config+"."+secret)
		if !strings.Contains(out, want) {
			t.Errorf("the output of doctor does not contain %q:\n%s", want, out)
		}
	}

	// Kafka's own tool and the sidecar must both accept Java keystores and the quirks of real properties files.
	run := func(program string, args ...string) {
		out, err := lab.Run(nil, program, args...)
		if err != nil {
			t.Fatalf("%s: %v\n%s", program, err, out)
		}
	}
	file := func(name string) string { return filepath.Join(dir, name) }
	run("keytool", "-importcert", "-noprompt", "-alias", "ca", "-file", file("client.ca"),
		"-keystore", file("trust.jks"), "-storetype", "JKS", "-storepass", "changeit")
	run("openssl", "pkcs12", "-export", "-in", file("client.crt"), "-inkey", file("client.key"),
		"-name", "app", "-passout", "pass:changeit", "-out", file("client.p12"))
	run("openssl", "pkcs8", "-topk8", "-v1", "PBE-SHA1-3DES", "-in", file("client.key"),
		"-passout", "pass:changeit", "-out", file("encrypted.key"))
	key, err := os.ReadFile(file("encrypted.key"))
	rig.Check(t, err)
	chain, err := os.ReadFile(file("client.crt"))
	rig.Check(t, err)
	rig.ReplaceFile(t, file("encrypted.pem"), append(key, chain...))
	stores := "security.protocol=SASL_SSL\nssl.truststore.location=" + file("trust.jks") + "\nssl.truststore.password=changeit\n"
	p12 := stores + "ssl.keystore.type=PKCS12\nssl.keystore.location=" + file("client.p12") + "\nssl.keystore.password=changeit\n"
	pem := stores + "ssl.keystore.type=PEM\nssl.keystore.location=" + file("encrypted.pem") + "\nssl.key.password=changeit\n"
	login := "sasl.mechanism=PLAIN\nsasl.jaas.config=" + module + "plain.PlainLoginModule required \\\n  username="
	for name, text := range map[string]string{
		"escapes":  p12 + login + `"escaped" password="a\\$b\\tc";`,
		"accent":   pem + login + `"latin" password="gr\u00fcn";`,
		"windows":  strings.ReplaceAll(p12+login+"'own' \\\n  password='own-secret';\n", "\n", "\r\n"),
		"provider": pem + "config.providers=file\nconfig.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n" + login + `own password="${file:` + file("secrets") + `:own}";`,
	} {
		rig.ReplaceFile(t, file("secrets"), []byte("own=own-secret\n"))
		rig.ReplaceFile(t, file(name), []byte(text))
		if out := rig.KafkaTool(t, "", "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", upstream, "--command-config", file(name), "--list"); !strings.Contains(out, "secured") {
			t.Errorf("%s: kafka-topics did not list the topic:\n%s", name, out)
		}
		if out, _ := lab.Run(nil, bin, "doctor", "--upstream", upstream, "--upstream-config", file(name)); !strings.Contains(out, "(Kafka 4") {
			t.Errorf("%s: doctor did not reach the broker:\n%s", name, out)
		}
	}
}

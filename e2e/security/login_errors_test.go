//go:build e2e

package security

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// The log, 'status' and 'groups explain' distinguish missing credentials from a wrong password, and both from a
// missing ACL.
func TestLoginProblemsAreNamed(t *testing.T) {
	t.Parallel()
	dir := rig.TempDir(t, "login-problems")
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	k, err := lab.StartKafka(lab.KafkaConfig{Dir: dir, Heap: "256m", SecurePort: port, Props: map[string]string{
		"listener.security.protocol.map":                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms":                       "PLAIN",
		"listener.name.sasl_ssl.plain.sasl.jaas.config": `org.apache.kafka.common.security.plain.PlainLoginModule required user_app="secret";`,
	}})
	rig.Check(t, err)
	t.Cleanup(k.Stop)
	name, upstream := rig.CreateTopic(t, k, "login-problems", 1), fmt.Sprintf("localhost:%d", port)
	bin, err := lab.Binary()
	rig.Check(t, err)
	expect := func(s *lab.Sidecar, want string) {
		t.Helper()
		wait.NoError(t, func() error {
			status, _ := lab.Run(nil, bin, "status", "--admin", s.AdminAddr())
			explain, _ := lab.Run(nil, bin, "groups", "explain", "-v", "billing", "--admin", s.AdminAddr())
			for _, text := range []string{strings.Join(s.Lines(), "\n"), status, explain} {
				if !strings.Contains(text, want) || strings.Contains(text, "upstream ACLs") ||
					strings.Contains(text, "not a Kafka broker") ||
					strings.Contains(text, "upstream ACLs") || strings.Contains(text, "lacks the Read ACL") {
					return fmt.Errorf("want %q and no other cause in:\n%s", want, text)
				}
			}
			return nil
		})
	}

	without := rig.NewSidecar(t, upstream)
	rig.Check(t, without.Up())
	client := rig.NewClient(t, without.Addr(), kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism()),
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics(name), kgo.ServerSideBalancer()) // which must fall back to the classic protocol
	rig.Check(t, client.ProduceSync(rig.Context(t), &kgo.Record{Topic: name}).FirstErr())
	if err := client.PollRecords(rig.Context(t), 1).Err(); !errors.Is(err, kerr.GroupAuthorizationFailed) {
		t.Errorf("the consumer got %v, want GROUP_AUTHORIZATION_FAILED", err)
	}
	expect(without, "refuses every group that it would have to import")
	client.Close()

	config := filepath.Join(dir, "client.properties")
	rig.ReplaceFile(t, config, []byte("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=app\nsasl.password=guessed\n"))
	wrong := rig.NewSidecar(t, upstream, "--upstream-config", config)
	rig.Check(t, wrong.Up())
	expect(wrong, "rejected the sidecar's login")
}

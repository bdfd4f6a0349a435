//go:build e2e

package ownership

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// How the libraries word the two errors.
var (
	reportsDenial    = regexp.MustCompile(`(?i)group.?authorization.?(failed|exception)|not authorized to access (this )?group`)
	reportsInvalidID = regexp.MustCompile(`(?i)invalid.?group.?id|group.?id (is invalid|was empty)`)
)

var refusedClients = []string{"java", "kcat", "franz-go", "sarama", "kafkajs", "kafka-python"}

func waitExplained(t *testing.T, s *lab.Sidecar, group string, want ...string) {
	t.Helper()
	wait.NoError(t, func() error {
		explain, _ := rig.TryCLI(t, "groups", "explain", "-v", group, "--admin", s.AdminAddr())
		for _, text := range want {
			if !strings.Contains(explain, text) {
				return fmt.Errorf("explain lacks %q:\n%s", text, explain)
			}
		}
		return nil
	})
}

// expectClientsReport runs a consumer of each library in turn. It must print the error, and get no partition.
func expectClientsReport(t *testing.T, s *lab.Sidecar, topic, group string, report *regexp.Regexp) {
	t.Helper()
	for _, name := range refusedClients {
		m := rig.AllClients()[name].Consume(t, s.Addr(), topic, group)
		t.Cleanup(m.Kill)
		wait.NoError(t, func() error {
			if owned := m.Assignment(); len(owned) > 0 {
				t.Fatalf("%s was assigned %v", name, owned)
			}
			lines := m.Lines()
			i := slices.IndexFunc(lines, report.MatchString)
			if i < 0 {
				return fmt.Errorf("%s has not reported the refusal:\n%s", name, m.Tail(20))
			}
			t.Logf("%s reports: %.200s", name, lines[i])
			return nil
		})
		m.Kill()
	}
}

func expectResumesAt(t *testing.T, addr, topic, group string, want int64, opts ...kgo.Opt) {
	t.Helper()
	consumer := rig.NewClient(t, addr, append(opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.DisableAutoCommit())...)
	defer consumer.Close()

	fetches := consumer.PollRecords(rig.Context(t), 1)
	rig.Check(t, fetches.Err())
	if got := fetches.Records()[0].Offset; got != want {
		t.Fatalf("the group resumed at %d, want %d", got, want)
	}
}

// A group at 40 is denied to the sidecars. It fails as on Kafka, and resumes at 40 after the grant.
func TestGroupWithoutItsACLIsRefused(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	name, upstream := rig.CreateTopic(t, k, "denied-group", 1), rig.NewAdmin(t, k.Addrs())
	rig.Produce(t, k.Addrs(), name, 0, 100)
	rig.SeedOffset(t, upstream, name, 40, name)

	grant := rig.DenyGroup(t, k, name, kadm.OpAll)
	s := rig.StartSidecar(t, k)
	expectClientsReport(t, s, name, name, reportsDenial)
	waitExplained(t, s, name, "Read ACL", "--upstream-offsets off")

	grant()
	rig.WaitOffset(t, upstream, name, name, 40)
	expectResumesAt(t, s.Addr(), name, name, 40)
}

func TestGroupWithALongIDIsRefused(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "long-id", 1)
	group := name + strings.Repeat("x", 1024)
	rig.Produce(t, k.Addrs(), name, 0, 100)
	rig.SeedOffset(t, rig.NewAdmin(t, k.Addrs()), name, 40, group)

	s := rig.StartSidecar(t, k)
	expectClientsReport(t, s, name, group, reportsInvalidID)
	advice := rig.WaitExplained(t, s, group, "longer than 1024 bytes", "--upstream-offsets off")

	follow(t, advice, "groups clone", strings.NewReplacer("BROKER", k.Addrs(), "OLD", group, "NEW", name))
	expectResumesAt(t, s.Addr(), name, name, 40)
}

// follow runs the command in some advice that starts with the given words, after filling in its placeholders.
func follow(t *testing.T, advice, words string, placeholders *strings.Replacer, flags ...string) {
	t.Helper()
	_, rest, found := strings.Cut(advice, "'offset-sidecar "+words)
	if !found {
		t.Fatalf("the advice lacks '%s':\n%s", words, advice)
	}
	args, _, _ := strings.Cut(rest, "'")
	rig.RunCLI(t, append(strings.Fields(words+placeholders.Replace(args)), flags...))
}

// Only the clients have a login, so no commit would reach Kafka.
func TestSidecarWithoutLoginRefusesGroups(t *testing.T) {
	t.Parallel()
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Heap: "256m", SASLPort: port, Props: map[string]string{
		"sasl.enabled.mechanisms":                             "PLAIN",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config": `org.apache.kafka.common.security.plain.PlainLoginModule required user_app="secret";`,
	}})
	name := rig.CreateTopic(t, k, "own-login", 1)
	rig.Produce(t, k.Addrs(), name, 0, 100)
	s := rig.NewSidecar(t, fmt.Sprintf("127.0.0.1:%d", port), "--upstream-offsets", "mirror,private=off")
	rig.Check(t, s.Up())
	login := kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism())

	consumer := rig.NewClient(t, s.Addr(), login, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name),
		kgo.WithContext(t.Context()))
	if err := consumer.PollRecords(rig.Context(t), 1).Err(); !errors.Is(err, kerr.GroupAuthorizationFailed) {
		t.Fatalf("the consumer got %v, want GROUP_AUTHORIZATION_FAILED", err)
	}
	advice := rig.WaitExplained(t, s, name, "requires a login", "--upstream-config", "--upstream-offsets off")
	expectResumesAt(t, s.Addr(), name, "private", 0, login)

	// The advice to do without a login keeps the group's offset.
	consumer.Close()
	rig.SeedOffset(t, rig.NewAdmin(t, k.Addrs()), name, 40, name)
	dir := t.TempDir()
	config := filepath.Join(dir, "app.properties")
	rig.ReplaceFile(t, config, []byte("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config="+
		`org.apache.kafka.common.security.plain.PlainLoginModule required username="app" password="secret";`))
	broker := fmt.Sprintf("127.0.0.1:%d", port)
	placeholders := strings.NewReplacer("BROKER", broker, "GROUP", name, "offsets.csv", filepath.Join(dir, "offsets.csv"))

	follow(t, advice, "groups export", placeholders, "--command-config", config)
	rig.TerminateCleanly(t, s)
	s = rig.NewSidecar(t, broker, "--upstream-offsets", "off")
	rig.Check(t, s.Up())
	follow(t, advice, "groups import", placeholders, "--command-config", config, "--bootstrap", s.Addr())
	expectResumesAt(t, s.Addr(), name, name, 40, login)
}

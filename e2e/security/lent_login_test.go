//go:build e2e

package security

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
)

// The sidecar's login has the optional ACL for Kafka's history, so it may read the topic that has another application's offsets.
func TestSidecarsLoginShowsNoOtherGroupsOffsets(t *testing.T) {
	t.Parallel()
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	l := &aclLab{saslPort: port, dir: rig.TempDir(t, "logins")}
	l.kafka = rig.OwnKafkaWith(t, lab.KafkaConfig{SASLPort: port, Props: map[string]string{
		"authorizer.class.name":   "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":             "User:ANONYMOUS",
		"sasl.enabled.mechanisms": "PLAIN",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule " +
			`required user_app="app-secret";`,
	}})
	l.admin = rig.NewAdmin(t, l.kafka.Addrs())
	rig.SeedOffset(t, l.admin, rig.CreateTopic(t, l.kafka, "open", 1), 7, "app.orders", "payroll")
	l.grant(t, "app", kadm.NewACLs().Groups("app.", "__offset_sidecar.").Topics("open", "__consumer_offsets").
		Operations(kadm.OpRead))

	login := l.properties(t, "app", "app-secret")
	inContainer := []string{fmt.Sprint(settings.ContainerVariable, "=", t.Name(), os.Getpid())}
	s := rig.NewSidecar(t, l.brokerAddr(1), "--upstream-config", login)
	s.Command = func(c *exec.Cmd) { c.Env = append(c.Environ(), inContainer...) }
	rig.Check(t, s.Up())

	binary, err := lab.Binary()
	rig.Check(t, err)
	history := func(env []string, group string, more ...string) (string, error) {
		args := []string{"groups", "history", group, "--source", "kafka", "--bootstrap", s.Addr()}
		out, err := lab.Run(env, binary, append(args, more...)...)
		return fmt.Sprint(out, err), err
	}
	wait.NoError(t, func() error {
		_, err := history(nil, "app.orders", "--command-config", login)
		return err
	})

	withSettings := []string{"OFFSET_SIDECAR_UPSTREAM=" + l.brokerAddr(1), "OFFSET_SIDECAR_UPSTREAM_CONFIG=" + login}
	for _, env := range [][]string{inContainer, withSettings} {
		if out, err := history(env, "app.orders"); err != nil || !strings.Contains(out, "COMMITTED") {
			t.Errorf("with %q, the application's own history is missing: %s", env, out)
		}
		if out, err := history(env, "payroll"); err == nil || !strings.Contains(out, "GROUP_AUTHORIZATION_FAILED") {
			t.Errorf("with %q, want a denial of the other group: %s", env, out)
		}
	}
	if out, err := history(nil, "payroll"); err == nil || !strings.Contains(out, "does not lend its login") {
		t.Errorf("without a login, want a denial: %s", out)
	}

	out, _ := exec.CommandContext(rig.Context(t), "kcat", "-C", "-e", "-b", s.Addr(), "-t", "__consumer_offsets",
		"-f", "%k\n", "-X", "client.id="+api.KafkaHistoryClientID).CombinedOutput()
	if strings.Contains(string(out), "payroll") || !strings.Contains(string(out), "authorization failed") {
		t.Errorf("want kcat to report a denial: %q", out)
	}
}

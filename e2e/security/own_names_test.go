//go:build e2e

package security

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// tenant is an application in a cluster that denies whatever its ACLs do not allow. Its group and its topic are both
// "app.orders". Its sidecars have the flags that 'manifest' gives them.
type tenant struct {
	*aclLab
	*lab.Cluster
	t     *testing.T
	login string
}

const (
	tenantName = "app.orders"
	ownName    = "__offset_sidecar.shop"
)

var tenantFlags = []string{"--upstream-config", "--bootstrap-arbiter", "--auto-recover", "--namespace"}

// startTenant starts Kafka, and grants the application its own names and the sidecars theirs.
func startTenant(t *testing.T, pods int) *tenant {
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
	rig.CreateTopic(t, l.kafka, tenantName, 1)
	rig.Produce(t, l.kafka.Addrs(), tenantName, 0, 10)
	rig.SeedOffset(t, l.admin, tenantName, 0, tenantName)

	l.grant(t, "app", kadm.NewACLs().Groups("app.", ownName).Topics("app.").Operations(kadm.OpRead))
	l.grant(t, "app", kadm.NewACLs().Topics(ownName).Operations(kadm.OpCreate, kadm.OpRead, kadm.OpWrite))

	a := &tenant{aclLab: l, t: t, login: l.properties(t, "app", "app-secret")}
	a.Cluster = rig.NewNamedCluster(t, "shop", l.brokerAddr(1), pods, 0, "--upstream-config", a.login,
		"--bootstrap-arbiter", "upstream", "--auto-recover", "--namespace", "default")
	return a
}

// groups runs a subcommand for the application's group at a sidecar.
func (a *tenant) groups(subcommand string, args ...string) (string, error) {
	addr := rig.RunningExcept(a.Cluster, nil)[0].Addr()
	return rig.TryCLI(a.t, append([]string{"groups", subcommand, tenantName, "--bootstrap", addr}, args...)...)
}

func (a *tenant) mustRun(subcommand string) {
	a.t.Helper()
	_, err := a.groups(subcommand, "--execute")
	rig.Check(a.t, err)
}

// consume joins the group, checks whether it is paused, and if not, commits a record. It leaves again.
func (a *tenant) consume(wantPaused bool) {
	a.t.Helper()
	rig.Produce(a.t, a.kafka.Addrs(), tenantName, 0, 1)
	client := rig.NewClient(a.t, rig.RunningExcept(a.Cluster, nil)[0].Addr(), kgo.ConsumerGroup(tenantName),
		kgo.ConsumeTopics(tenantName), kgo.DisableAutoCommit())
	defer client.Close()
	wait.For(a.t, "the consumer to join", func() bool { _, generation := client.GroupMetadata(); return generation > 0 })

	out, err := a.groups("describe")
	if err != nil || strings.Contains(strings.ToLower(out), "paused") != wantPaused {
		a.t.Fatalf("want paused to be %v, got %v:\n%s", wantPaused, err, out)
	}
	if wantPaused {
		ctx, cancel := context.WithTimeout(a.t.Context(), 2*time.Second)
		defer cancel()
		if n := client.PollFetches(ctx).NumRecords(); n > 0 {
			a.t.Fatalf("the paused group has read %d records", n)
		}
		return
	}
	records := client.PollFetches(rig.Context(a.t)).Records()
	if len(records) == 0 {
		a.t.Fatal("the group reads nothing")
	}
	rig.Check(a.t, client.CommitRecords(rig.Context(a.t), records...))
}

// loseDisks replaces all pods with new ones, and calls meanwhile while there are none.
func (a *tenant) loseDisks(voters int, meanwhile func()) {
	a.t.Helper()
	a.Kill()
	for _, s := range a.Sidecars {
		rig.Check(a.t, s.Wipe())
	}
	meanwhile()
	rig.Check(a.t, a.Up(voters))
}

// waitForRows waits until a group in Kafka has exactly these offsets, by topic. One of -1 is marked "(none)", or
// "(pause)" if it has metadata.
func (a *tenant) waitForRows(group string, want ...string) {
	a.t.Helper()
	wait.NoError(a.t, func() error {
		offsets, err := a.admin.FetchOffsets(rig.Context(a.t), group)
		var rows []string
		for _, o := range offsets.Sorted() {
			switch {
			case o.At >= 0:
				rows = append(rows, o.Topic)
			case o.Metadata == "":
				rows = append(rows, o.Topic+" (none)")
			default:
				rows = append(rows, o.Topic+" (pause)")
			}
		}
		if err != nil || !slices.Equal(rows, want) {
			return fmt.Errorf("group %s has offsets in %q (%v), want %q", group, rows, err, want)
		}
		return nil
	})
}

func TestSidecarsNeedOnlyTheirOwnNames(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t, tenantFlags...)
	a := startTenant(t, 1)
	binary, err := lab.Binary()
	rig.Check(t, err)
	out, err := lab.Run(nil, binary, "doctor", "--upstream", a.brokerAddr(1), "--upstream-config", a.login, "--cluster", "shop",
		"--group", tenantName, "--data-dir", rig.TempDir(t, "doctor"), "--listen", a.freeAddr(), "--admin", a.freeAddr())
	rig.CheckContains(t, fmt.Sprint(out, err), "can save pauses")

	rig.Check(t, a.Up(1))
	a.consume(false)
	beforeLoss := time.Now()
	a.loseDisks(1, func() {})
	a.consume(false)

	// The commits before the loss are only in Kafka's history, which the login may not read.
	out, err = a.groups("undo", "--to", beforeLoss.Add(-time.Minute).Format(time.RFC3339))
	if err == nil || !strings.Contains(fmt.Sprint(out, err), "Kafka's history") {
		t.Errorf("undo does not say what it cannot know: %v\n%s", err, out)
	}

	a.mustRun("pause")
	a.waitForRows(tenantName, tenantName)
	a.waitForRows(ownName+".default", ownName+".default")

	rig.TerminateCleanly(t, a.Sidecars[0])
	a.loseDisks(1, func() {
		rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", a.kafka.Addrs(), "--group", tenantName,
			"--reset-offsets", "--all-topics", "--to-earliest", "--execute")
	})
	a.consume(true)
	a.mustRun("pause")

	a.mustRun("resume")
	a.loseDisks(1, func() {})
	a.consume(false)
}

func (a *tenant) freeAddr() string {
	port, err := loopback.Reserve(1)
	rig.Check(a.t, err)
	return fmt.Sprint("127.0.0.1:", port)
}

// Each rollout replaces one sidecar at a time, on its data directory.
func TestPauseAndLeaseSurviveUpgradeAndRollback(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t, tenantFlags...)
	a := startTenant(t, 3)
	offsetsTopic := func() *kadm.ACLBuilder { return kadm.NewACLs().Topics(rig.OffsetsTopic).Operations(kadm.OpRead) }
	a.grant(t, "app", offsetsTopic())

	binary := rig.BuildVersion(t, rig.VersionLatest)
	released := func(cmd *exec.Cmd) { cmd.Path = binary }
	for _, s := range a.Sidecars {
		s.Command = released
	}
	rig.Check(t, a.Up(3))
	rollOut := func(command func(*exec.Cmd)) {
		for _, s := range a.Sidecars {
			rig.RestartWith(t, a.Cluster, s, command)
		}
	}

	a.consume(false)
	a.mustRun("pause")
	a.waitForRows(tenantName, rig.OffsetsTopic+" (pause)", tenantName)

	// Without the Delete ACL, an empty row stays until it expires.
	rollOut(nil)
	a.consume(true)
	a.waitForRows(tenantName, rig.OffsetsTopic+" (none)", tenantName)
	a.waitForRows(ownName+".default", rig.OffsetsTopic+" (none)", ownName+".default")

	rollOut(released)
	a.consume(true)
	a.mustRun("resume")
	a.waitForRows(ownName+".default", rig.OffsetsTopic+" (none)", ownName+".default")

	rollOut(nil)
	a.consume(false)
	_, err := a.admin.DeleteACLs(rig.Context(t),
		offsetsTopic().Allow("User:app").AllowHosts().ResourcePatternType(kadm.ACLPatternPrefixed))
	rig.Check(t, err)
	a.loseDisks(3, func() {})
	a.consume(false)
}

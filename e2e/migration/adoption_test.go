//go:build e2e

package migration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// adoptionDelay is how long all of a group's members must have come through the sidecars before it is adopted.
const adoptionDelay = 15 * time.Second

// rollingGroup is a group of two members, g.A and g.B, that are replaced one at a time.
type rollingGroup struct {
	*rig.TrackedGroup
	groupType string
}

// startRollingGroup starts both members at addr. The test itself always connects to the upstream cluster.
func startRollingGroup(t *testing.T, k *lab.Kafka, c rig.Client, addr, name string) *rollingGroup {
	t.Helper()
	g := &rollingGroup{rig.NewTrackedGroup(t, k, c, k.Addrs(), name), "classic"}
	if c.Mode == rig.KIP848 {
		g.groupType = "consumer"
	}
	g.A, g.B = g.JoinAs(t, c, addr), g.JoinAs(t, c, addr)
	g.WaitAssigned(t, g.A, g.B)
	return g
}

// replace replaces a member with one that connects to addr. As in a Deployment, the old member leaves only after the
// new one is working. It returns when the upstream coordinator reports a stable group.
func (g *rollingGroup) replace(t *testing.T, m **rig.Member, addr string) {
	t.Helper()
	next := g.JoinAs(t, g.Client, addr)
	g.WaitStable(t, g.groupType, g.A, g.B, next)
	(*m).Leave(t)
	*m = next
	g.WaitStable(t, g.groupType, g.A, g.B)
}

// checkNotAdopted checks that the group stays upstream, without a rebalance, for longer than adoptionDelay.
func (g *rollingGroup) checkNotAdopted(t *testing.T, s *lab.Sidecar, reason string) {
	t.Helper()
	before := g.WaitStable(t, g.groupType, g.A, g.B)
	time.Sleep(adoptionDelay + 5*time.Second)
	rig.Check(t, rig.VerifyOwner(t, s, g.GroupID, "upstream", reason))
	if after := g.WaitStable(t, g.groupType, g.A, g.B); after != before {
		t.Errorf("before: %s\nafter:  %s", before, after)
	}
}

// Sidecars with default settings are added to running applications, and removed again. New members get partitions at
// once, no record is skipped and no partition has two owners. The cases run in parallel because each waits for
// adoptionDelay.
func TestRollingUpdateToSidecars(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	one, two := c.Sidecars[0], c.Sidecars[1]
	franzGo := rig.AllClients()["franz-go"]
	rollBack := func(t *testing.T, g *rollingGroup) {
		g.replace(t, &g.A, k.Addrs())
		g.replace(t, &g.B, k.Addrs())
	}
	adoptAndRollBack := func(name string) func(*testing.T) {
		return func(t *testing.T) {
			g := startRollingGroup(t, k, rig.AllClients()[name], k.Addrs(), "rolling-"+name)
			g.ProduceDuring(t, k, func() {
				g.replace(t, &g.A, one.Addr())
				rig.Check(t, rig.VerifyOwner(t, one, g.GroupID, "upstream", "members"))
				g.replace(t, &g.B, two.Addr())
				rig.WaitOwner(t, one, g.GroupID, "here", "")
				g.ConnectTo(t, one.Addr())
				g.WaitStable(t, "classic", g.A, g.B)
			})
			g.ConnectTo(t, k.Addrs())
			rig.WaitClaimed(t, g.Admin, g.GroupID, c.Name, rig.ActiveSidecar(t, c))
			g.ProduceDuring(t, k, func() {
				rig.RunCLI(t, []string{"handover", g.GroupID, "--execute", "--bootstrap", one.Addr()})
				rollBack(t, g)
			})
		}
	}
	cases := map[string]func(*testing.T){
		"franz-go is adopted":         adoptAndRollBack("franz-go"),
		"java-cooperative is adopted": adoptAndRollBack("java-cooperative"),
		"streams is adopted": func(t *testing.T) {
			a := newAtLeastOnceApp(t, k, "rolling-streams")
			a.start(t, k.Addrs())
			a.process(t, k.Addrs())
			a.start(t, one.Addr())
			a.stopOldest(t)
			a.process(t, k.Addrs())
			rig.WaitOwner(t, one, a.id, "here", "")
			a.process(t, one.Addr())
		},
		"rollback half-way": func(t *testing.T) {
			g := startRollingGroup(t, k, franzGo, k.Addrs(), "rolling-half-way")
			g.ProduceDuring(t, k, func() {
				g.replace(t, &g.A, one.Addr())
				g.checkNotAdopted(t, one, "members")
				g.replace(t, &g.A, k.Addrs())
				g.A.Leave(t) // the sidecars must not claim the group when it is empty for a moment
				g.B.Leave(t)
				time.Sleep(3 * time.Second)
				g.A = g.Join(t)
				g.WaitStable(t, "classic", g.A)
			})
		},
		"handover is not undone": func(t *testing.T) {
			g := startRollingGroup(t, k, franzGo, one.Addr(), "rolling-pinned")
			g.ProduceDuring(t, k, func() {
				rig.RunCLI(t, []string{"handover", g.GroupID, "--execute", "--bootstrap", one.Addr()})
				g.checkNotAdopted(t, one, "handover")
				rollBack(t, g)
			})
		},
		"handover half-way prevents adoption": func(t *testing.T) {
			g := startRollingGroup(t, k, franzGo, k.Addrs(), "rolling-pinned-early")
			g.ProduceDuring(t, k, func() {
				g.replace(t, &g.A, one.Addr())
				rig.RunCLI(t, []string{"handover", g.GroupID, "--execute", "--bootstrap", one.Addr()})
				g.replace(t, &g.B, two.Addr())
				g.checkNotAdopted(t, one, "handover")
			})
		},
		"KIP-848 waits for adopt": func(t *testing.T) {
			g := startRollingGroup(t, k, franzGo.WithMode(rig.KIP848), k.Addrs(), "rolling-kip848")
			g.ProduceDuring(t, k, func() {
				g.replace(t, &g.A, one.Addr())
				g.replace(t, &g.B, two.Addr())
				g.checkNotAdopted(t, one, "")
			})
		},
		"passthrough waits for adopt": func(t *testing.T) {
			s := rig.StartSidecar(t, k, "--upstream-offsets", "passthrough")
			g := startRollingGroup(t, k, franzGo, s.Addr(), "rolling-passthrough")
			g.ProduceDuring(t, k, func() { g.checkNotAdopted(t, s, "") })
		},
	}
	rig.RunPhase(t, "rolling", cases, func(t *testing.T, run func(*testing.T)) { run(t) })
}

const sessionTimeoutConfig = "consumer.session.timeout.ms"

// setSessionTimeout sets a group's consumer.session.timeout.ms, or deletes it if value is empty.
func setSessionTimeout(t *testing.T, cl *kgo.Client, group, value string) {
	t.Helper()
	config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: sessionTimeoutConfig, Value: &value}
	if value == "" {
		config.Op, config.Value = kmsg.IncrementalAlterConfigOpDelete, nil
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{config}}}
	resp, err := req.RequestWith(rig.Context(t), cl)
	rig.Check(t, err)
	rig.Check(t, kerr.ErrorForCode(resp.Resources[0].ErrorCode))
}

// waitSessionTimeout waits until the group's own consumer.session.timeout.ms is want. Empty means that it has none.
func waitSessionTimeout(t *testing.T, cl *kgo.Client, group, want string) {
	t.Helper()
	wait.NoError(t, func() error {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: group}}
		resp, err := req.RequestWith(rig.Context(t), cl)
		if err != nil {
			return err
		}
		got := ""
		for _, c := range resp.Resources[0].Configs {
			if c.Name == sessionTimeoutConfig && c.Source == kmsg.ConfigSourceGroupConfig {
				got = *c.Value
			}
		}
		if got != want {
			return fmt.Errorf("%s is %q, want %q", sessionTimeoutConfig, got, want)
		}
		return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	})
}

// A group's consumer.* configuration follows it in both directions. An entry that was deleted does not come back.
func TestGroupConfigMigratesWithGroup(t *testing.T) {
	t.Parallel()
	const name = "configured"
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "passthrough")
	rig.SeedOffset(t, rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, name, 1), 7, name)
	local, upstream := rig.NewClient(t, s.Addr()), rig.NewClient(t, k.Addrs())
	for _, step := range []struct {
		subcommand string
		from, to   *kgo.Client
		value      string
	}{
		{"adopt", upstream, local, "50000"},
		{"handover", local, upstream, "55000"},
		{"adopt", upstream, local, ""},
		{"handover", local, upstream, "52000"},
		{"adopt", upstream, local, "53000"},
		{"handover", local, upstream, ""},
	} {
		setSessionTimeout(t, step.from, name, step.value)
		waitSessionTimeout(t, step.from, name, step.value) // Kafka applies it asynchronously
		rig.RunCLI(t, []string{step.subcommand, name, "--execute", "--bootstrap", s.Addr()})
		waitSessionTimeout(t, step.to, name, step.value)
	}
}

// A value that the new owner does not allow is skipped. The migration succeeds, and the command says what is missing.
func TestMigrationWarnsOfConfigThatItCannotCopy(t *testing.T) {
	t.Parallel()
	const name = "misconfigured"
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "passthrough",
		"--group-consumer-min-session-timeout", "10s", "--group-consumer-max-session-timeout", "50s")
	rig.SeedOffset(t, rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, name, 1), 7, name)
	local, upstream := rig.NewClient(t, s.Addr()), rig.NewClient(t, k.Addrs())
	for _, step := range []struct {
		subcommand string
		from       *kgo.Client
		value      string
		warning    string
	}{
		{"adopt", upstream, "55000", "cannot copy the group's configuration from the upstream cluster"},
		{"handover", local, "10000", "cannot copy the group's configuration to the upstream cluster"},
		{"adopt", upstream, "48000", ""},
	} {
		setSessionTimeout(t, step.from, name, step.value)
		waitSessionTimeout(t, step.from, name, step.value)
		out, err := rig.TryCLI(t, step.subcommand, name, "--execute", "--bootstrap", s.Addr())
		rig.Check(t, err)
		if rig.CheckContains(t, out, step.warning); strings.Contains(out, "warning") != (step.warning != "") {
			t.Errorf("%s with the value %s printed:\n%s", step.subcommand, step.value, out)
		}
	}
}

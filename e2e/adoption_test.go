//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// adoptionDelay is how long all of a group's members must have come through the sidecars before it is adopted.
const adoptionDelay = 15 * time.Second

// verifyOwner returns an error unless 'groups describe' reports this home and, if reason is set, this home_reason.
func verifyOwner(t *testing.T, s *lab.Sidecar, group, home, reason string) error {
	t.Helper()
	out, err := tryCLI(t, "groups", "describe", group, "--admin", s.AdminAddr(), "-o", "json")
	if err != nil {
		return err
	}
	var got struct {
		Home   string `json:"home"`
		Reason string `json:"home_reason"`
	}
	if err := json.Unmarshal([]byte(out), &got); err != nil {
		return err
	}
	if got.Home != home || reason != "" && got.Reason != reason {
		return fmt.Errorf("group %s has home %q (%s), want %q (%s)", group, got.Home, got.Reason, home, reason)
	}
	return nil
}

// waitOwner waits until verifyOwner succeeds.
func waitOwner(t *testing.T, s *lab.Sidecar, group, home, reason string) {
	t.Helper()
	wait.NoError(t, func() error { return verifyOwner(t, s, group, home, reason) })
}

// rollingGroup is a group of two members, g.a and g.b, that are replaced one at a time.
type rollingGroup struct {
	*trackedGroup
	groupType string
}

// startRollingGroup starts both members at addr. The test itself always connects to the upstream cluster.
func startRollingGroup(t *testing.T, k *lab.Kafka, c client, addr, name string) *rollingGroup {
	t.Helper()
	g := &rollingGroup{newTrackedGroup(t, k, c, k.Addrs(), name), "classic"}
	if c.mode == kip848 {
		g.groupType = "consumer"
	}
	g.a, g.b = g.joinAs(t, c, addr), g.joinAs(t, c, addr)
	g.waitAssigned(t, g.a, g.b)
	return g
}

// replace replaces a member with one that connects to addr. As in a Deployment, the old member leaves only after the
// new one is working. It returns when the upstream coordinator reports a stable group.
func (g *rollingGroup) replace(t *testing.T, m **member, addr string) {
	t.Helper()
	next := g.joinAs(t, g.client, addr)
	g.waitStable(t, g.groupType, g.a, g.b, next)
	(*m).leave(t)
	*m = next
	g.waitStable(t, g.groupType, g.a, g.b)
}

// checkNotAdopted checks that the group stays upstream, without a rebalance, for longer than adoptionDelay.
func (g *rollingGroup) checkNotAdopted(t *testing.T, s *lab.Sidecar, reason string) {
	t.Helper()
	before := g.waitStable(t, g.groupType, g.a, g.b)
	time.Sleep(adoptionDelay + 5*time.Second)
	check(t, verifyOwner(t, s, g.group, "upstream", reason))
	if after := g.waitStable(t, g.groupType, g.a, g.b); after != before {
		t.Errorf("before: %s\nafter:  %s", before, after)
	}
}

// Sidecars with default settings are added to running applications, and removed again. New members get partitions at
// once, no record is skipped and no partition has two owners. The cases run in parallel because each waits for
// adoptionDelay.
func TestRollingUpdateToSidecars(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3)
	one, two := c.Sidecars[0], c.Sidecars[1]
	franzGo := allClients()["franz-go"]
	rollBack := func(t *testing.T, g *rollingGroup) {
		g.replace(t, &g.a, k.Addrs())
		g.replace(t, &g.b, k.Addrs())
	}
	adoptAndRollBack := func(name string) func(*testing.T) {
		return func(t *testing.T) {
			g := startRollingGroup(t, k, allClients()[name], k.Addrs(), "rolling-"+name)
			g.produceDuring(t, k, func() {
				g.replace(t, &g.a, one.Addr())
				check(t, verifyOwner(t, one, g.group, "upstream", "members"))
				g.replace(t, &g.b, two.Addr())
				waitOwner(t, one, g.group, "here", "")
				g.connectTo(t, one.Addr())
				g.waitStable(t, "classic", g.a, g.b)
			})
			g.connectTo(t, k.Addrs())
			waitClaimed(t, g.adm, g.group, c.Name, activeSidecar(t, c))
			g.produceDuring(t, k, func() {
				runCLI(t, []string{"handover", g.group, "--execute", "--bootstrap", one.Addr()})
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
			waitOwner(t, one, a.id, "here", "")
			a.process(t, one.Addr())
		},
		"rollback half-way": func(t *testing.T) {
			g := startRollingGroup(t, k, franzGo, k.Addrs(), "rolling-half-way")
			g.produceDuring(t, k, func() {
				g.replace(t, &g.a, one.Addr())
				g.checkNotAdopted(t, one, "members")
				g.replace(t, &g.a, k.Addrs())
				g.a.leave(t) // the sidecars must not claim the group when it is empty for a moment
				g.b.leave(t)
				time.Sleep(3 * time.Second)
				g.a = g.join(t)
				g.waitStable(t, "classic", g.a)
			})
		},
		"handover is not undone": func(t *testing.T) {
			g := startRollingGroup(t, k, franzGo, one.Addr(), "rolling-pinned")
			g.produceDuring(t, k, func() {
				runCLI(t, []string{"handover", g.group, "--execute", "--bootstrap", one.Addr()})
				g.checkNotAdopted(t, one, "handover")
				rollBack(t, g)
			})
		},
		"handover half-way prevents adoption": func(t *testing.T) {
			g := startRollingGroup(t, k, franzGo, k.Addrs(), "rolling-pinned-early")
			g.produceDuring(t, k, func() {
				g.replace(t, &g.a, one.Addr())
				runCLI(t, []string{"handover", g.group, "--execute", "--bootstrap", one.Addr()})
				g.replace(t, &g.b, two.Addr())
				g.checkNotAdopted(t, one, "handover")
			})
		},
		"KIP-848 waits for adopt": func(t *testing.T) {
			g := startRollingGroup(t, k, franzGo.withMode(kip848), k.Addrs(), "rolling-kip848")
			g.produceDuring(t, k, func() {
				g.replace(t, &g.a, one.Addr())
				g.replace(t, &g.b, two.Addr())
				g.checkNotAdopted(t, one, "")
			})
		},
		"passthrough waits for adopt": func(t *testing.T) {
			s := startSidecar(t, k, "--upstream-offsets", "passthrough")
			g := startRollingGroup(t, k, franzGo, s.Addr(), "rolling-passthrough")
			g.produceDuring(t, k, func() { g.checkNotAdopted(t, s, "") })
		},
	}
	runPhase(t, "rolling", cases, func(t *testing.T, run func(*testing.T)) { run(t) })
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
	resp, err := req.RequestWith(waitContext(t), cl)
	check(t, err)
	check(t, kerr.ErrorForCode(resp.Resources[0].ErrorCode))
}

// waitSessionTimeout waits until the group's own consumer.session.timeout.ms is want. Empty means that it has none.
func waitSessionTimeout(t *testing.T, cl *kgo.Client, group, want string) {
	t.Helper()
	wait.NoError(t, func() error {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: group}}
		resp, err := req.RequestWith(waitContext(t), cl)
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
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "passthrough")
	seedOffset(t, newAdmin(t, k.Addrs()), createTopic(t, k, name, 1), 7, name)
	local, upstream := newClient(t, s.Addr()), newClient(t, k.Addrs())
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
		runCLI(t, []string{step.subcommand, name, "--execute", "--bootstrap", s.Addr()})
		waitSessionTimeout(t, step.to, name, step.value)
	}
}

// A value that the new owner does not allow is skipped. The migration succeeds, and the command says what is missing.
func TestMigrationWarnsOfConfigThatItCannotCopy(t *testing.T) {
	t.Parallel()
	const name = "misconfigured"
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "passthrough",
		"--group-consumer-min-session-timeout", "10s", "--group-consumer-max-session-timeout", "50s")
	seedOffset(t, newAdmin(t, k.Addrs()), createTopic(t, k, name, 1), 7, name)
	local, upstream := newClient(t, s.Addr()), newClient(t, k.Addrs())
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
		out, err := tryCLI(t, step.subcommand, name, "--execute", "--bootstrap", s.Addr())
		check(t, err)
		if checkContains(t, out, step.warning); strings.Contains(out, "warning") != (step.warning != "") {
			t.Errorf("%s with the value %s printed:\n%s", step.subcommand, step.value, out)
		}
	}
}

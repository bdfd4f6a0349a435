//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// killRounds returns how many times a test repeats its fault: short by default, and 50 in the long form.
func killRounds(short int) int {
	if long {
		return 50
	}
	return short
}

// steadyGroup is a group that must not rebalance, with two members at different sidecars. Those two sidecars must
// keep running, because most libraries rejoin after a second without a coordinator.
type steadyGroup struct {
	*testGroup
	before string
}

// startSteadyGroups starts one group per driver, with a member at each of the first two hosts.
func startSteadyGroups(t *testing.T, k *lab.Kafka, hosts []*lab.Sidecar, drivers ...string) []*steadyGroup {
	t.Helper()
	var all []*steadyGroup
	for _, name := range drivers {
		topic := createTopic(t, k, "calm-"+name+"-"+strings.ToLower(t.Name()), partitions)
		l := &testGroup{client: allClients()[name], topic: topic, group: topic, adm: newAdmin(t, hosts[0].Addr())}
		t.Cleanup(l.killMembers)
		all = append(all, &steadyGroup{testGroup: l})
		l.addr = hosts[0].Addr()
		l.a = l.join(t)
		l.addr = hosts[1].Addr()
		l.b = l.join(t)
	}
	for _, g := range all {
		g.waitAssigned(t, g.a, g.b)
		g.addr = k.Addrs()
		g.produceAndConsume(t, false)
		g.before = g.snapshot(t)
	}
	return all
}

// startClusterWithClientHosts starts three voters, two standbys and two sidecars with --role client, which it also
// returns as hosts. A host can never become active, so a test that stops the active sidecar never stops a host.
func startClusterWithClientHosts(t *testing.T, k *lab.Kafka) (c *lab.Cluster, hosts []*lab.Sidecar) {
	t.Helper()
	c = startCluster(t, k, 5, 3, longSessionFlags...)
	for range 2 {
		s := &lab.Sidecar{Upstream: k.Addrs(), Join: c.Sidecars[0].Join,
			Args: []string{"--cluster", c.Name, "--role", "client"}}
		c.Sidecars, hosts = append(c.Sidecars, s), append(hosts, s)
		check(t, s.Up())
		wait.NoError(t, func() error { // a sidecar is ready before it has reached the upstream
			_, err := fetchMetadata(s.Addr(), "")
			return err
		})
	}
	check(t, c.WaitSettled(3))
	return c, hosts
}

// nonVoters returns the running sidecars that are not voters. There must be at least two.
func nonVoters(t *testing.T, c *lab.Cluster) (all []*lab.Sidecar) {
	t.Helper()
	for _, s := range runningExcept(c, nil) {
		m, err := s.Members()
		check(t, err)
		if !slices.ContainsFunc(m.Members, func(o lab.Member) bool { return o.Self && o.Role == "voter" }) {
			all = append(all, s)
		}
	}
	if len(all) < 2 {
		t.Fatalf("only %d sidecars are non-voters, want at least 2", len(all))
	}
	return all
}

// bootstrapAddrs returns the comma-separated addresses of all sidecars.
func bootstrapAddrs(c *lab.Cluster) string {
	var all []string
	for _, s := range c.Sidecars {
		all = append(all, s.Addr())
	}
	return strings.Join(all, ",")
}

// snapshot returns a summary that any rebalance would change: the member ids, the number of assignments, and the
// generation if the driver prints it.
func (g *steadyGroup) snapshot(t *testing.T) string {
	t.Helper()
	groups, err := g.adm.DescribeGroups(waitContext(t), g.group)
	check(t, err)
	check(t, groups.Error())
	var ids []string
	for _, m := range groups[g.group].Members {
		ids = append(ids, m.MemberID)
	}
	slices.Sort(ids)
	counts := fmt.Sprint(countAssignments(g.a), " ", countAssignments(g.b))
	if strings.HasPrefix(g.client.name, "franz") || g.client.name == "sarama" {
		counts += memberIdentity(t, g.a) + memberIdentity(t, g.b)
	}
	return fmt.Sprint(groups[g.group].State, " ", ids, " told ", counts)
}

// checkSteadyGroups checks that each group still consumes and commits, and has not rebalanced.
func checkSteadyGroups(t *testing.T, groups []*steadyGroup) {
	t.Helper()
	var disturbed []string
	for _, g := range groups {
		g.produceAndConsume(t, false)
		if after := g.snapshot(t); after != g.before {
			disturbed = append(disturbed, fmt.Sprintf("%s: before: %s\nafter: %s\n%s\n%s", g.group,
				g.before, after, recentOutput(g.a), recentOutput(g.b)))
		}
	}
	for _, g := range disturbed {
		t.Error(g)
	}
}

// recentOutput returns a member's last output lines, without records and commits.
func recentOutput(m *member) string {
	lines := slices.DeleteFunc(m.Lines(), func(l string) bool { return strings.HasPrefix(l, "got ") || l == "committed" })
	return "    " + strings.Join(lines[max(0, len(lines)-60):], "\n    ")
}

// The active sidecar is killed repeatedly. Commits through the others resume after a short pause without an error, no
// acknowledged commit is lost, and no group rebalances, whatever its client library.
func TestTheActiveSidecarIsKilledWithoutRebalance(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 5, 3)
	groups := startSteadyGroups(t, k, nonVoters(t, c), "franz-go", "sarama", "java", "kcat")
	name := createTopic(t, k, "killed-active", 1)
	all := startCommitters(t, name, c.Sidecars...)
	var pauses []time.Duration
	for range killRounds(5) {
		check(t, c.WaitSettled(3))
		victim := activeSidecar(t, c)
		survivors := slices.DeleteFunc(slices.Clone(all), func(cm *committer) bool { return cm.sidecar == victim })
		resetCommitters(t, all...)
		victim.Kill()
		pauses = append(pauses, checkCommitters(t, survivors...))
		check(t, victim.Up())
	}
	check(t, c.WaitSettled(3))
	checkLatency(t, "pause when the active sidecar is killed", pauses, 100*time.Millisecond,
		300*time.Millisecond, 5*time.Second)
	checkAckedCommits(t, c, all...)
	checkSteadyGroups(t, groups)
}

// An active sidecar that hangs (SIGSTOP) is replaced. When it resumes, it finds that it is no longer active.
func TestTheActiveSidecarIsStoppedAndReplaced(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 5, 3)
	groups := startSteadyGroups(t, k, nonVoters(t, c), "franz-go")
	name := createTopic(t, k, "stopped-active", 1)
	all := startCommitters(t, name, c.Sidecars...)
	h, nextKeys, stop := startHistoryClients(t, name, 2, c.Sidecars...)
	var pauses []time.Duration
	for range killRounds(3) {
		check(t, c.WaitSettled(3))
		victim := activeSidecar(t, c)
		survivors := slices.DeleteFunc(slices.Clone(all), func(cm *committer) bool { return cm.sidecar == victim })
		resetCommitters(t, all...)
		check(t, victim.Signal(syscall.SIGSTOP))
		pauses = append(pauses, checkCommitters(t, survivors...))
		h.waitForCalls(t, 50)
		check(t, victim.Signal(syscall.SIGCONT))
		for _, cm := range all {
			cm.waitCommit(t) // the resumed sidecar's clients continue too
		}
		checkCommitters(t, survivors...)
		nextKeys()
	}
	stop()
	h.checkLinearizable(t)
	checkLatency(t, "pause when the active sidecar hangs", pauses, 1200*time.Millisecond,
		2500*time.Millisecond, 6*time.Second)
	checkAckedCommits(t, c, all...)
	checkSteadyGroups(t, groups)
}

// A follower is killed repeatedly. The active sidecar stays the same and no commit fails.
func TestKilledFollowerBarelyDelaysCommits(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3)
	all := startCommitters(t, createTopic(t, k, "killed-follower", 1), c.Sidecars...)
	var pauses []time.Duration
	for n := range killRounds(4) {
		check(t, c.WaitSettled(3))
		leader := activeSidecar(t, c)
		victim := runningExcept(c, leader)[n%2]
		survivors := slices.DeleteFunc(slices.Clone(all), func(cm *committer) bool { return cm.sidecar == victim })
		resetCommitters(t, all...)
		victim.Kill()
		pauses = append(pauses, checkCommitters(t, survivors...))
		if now := activeSidecar(t, c); now != leader {
			t.Errorf("killing a follower changed the active sidecar")
		}
		check(t, victim.Up())
	}
	check(t, c.WaitSettled(3))
	checkLatency(t, "slowest commit when a follower is killed", pauses, 100*time.Millisecond,
		100*time.Millisecond, 3*time.Second)
	checkAckedCommits(t, c, all...)
}

// On SIGTERM the active sidecar transfers its leadership. Clients of the other sidecars barely notice, its own are
// served until it exits, and no group rebalances.
func TestTheActiveSidecarIsAskedToStopAndHandsOver(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c, hosts := startClusterWithClientHosts(t, k)
	groups := startSteadyGroups(t, k, hosts, "franz-go", "java", "kcat")
	all := startCommitters(t, createTopic(t, k, "asked-to-stop", 1), c.Sidecars...)
	var pauses []time.Duration
	for range killRounds(2) {
		check(t, c.WaitSettled(3))
		victim := activeSidecar(t, c)
		pauses = append(pauses, terminateUnderLoad(t, all, victim))
		check(t, victim.Up())
	}
	check(t, c.WaitSettled(3))
	checkLatency(t, "slowest commit when the active sidecar hands over", pauses, 200*time.Millisecond,
		200*time.Millisecond, 3*time.Second)
	checkAckedCommits(t, c, all...)
	checkSteadyGroups(t, groups)
}

// terminateUnderLoad sends SIGTERM to victim, waits for it to exit, and returns the slowest commit at the other
// sidecars.
func terminateUnderLoad(t *testing.T, all []*committer, victim *lab.Sidecar) time.Duration {
	t.Helper()
	resetCommitters(t, all...)
	code, err := victim.Terminate()
	check(t, err)
	if code != 0 {
		t.Errorf("exit status %d", code)
	}
	var survivors []*committer
	for _, cm := range all {
		if cm.sidecar != victim {
			survivors = append(survivors, cm)
		} else if _, errors, _ := cm.takeStats(); len(errors) > 0 {
			t.Errorf("clients of the terminating sidecar got errors: %v", errors)
		}
	}
	return checkCommitters(t, survivors...)
}

// All sidecars are restarted in turn under load, with no rebalance, no error and no long pause.
func TestRollingRestartCausesNoRebalance(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 5, 3)
	hosts := nonVoters(t, c)
	groups := startSteadyGroups(t, k, hosts, "franz-go", "sarama", "java", "kcat")
	name := createTopic(t, k, "rolling", 1)
	all := startCommitters(t, name, c.Sidecars...)
	h, nextKeys, stop := startHistoryClients(t, name, 1, c.Sidecars...)
	var pauses []time.Duration
	restart := func(s *lab.Sidecar) {
		check(t, c.WaitSettled(3))
		pauses = append(pauses, terminateUnderLoad(t, all, s))
		check(t, s.Up())
	}
	rounds := 1
	if long {
		rounds = 10
	}
	for range rounds {
		for _, s := range c.Sidecars {
			if !slices.Contains(hosts, s) {
				restart(s)
			}
		}
		nextKeys()
	}
	checkSteadyGroups(t, groups)
	for _, s := range hosts { // their own clients rejoin and resume from their offsets
		restart(s)
	}
	check(t, c.WaitSettled(3))
	for _, g := range groups {
		g.produceAndConsume(t, false)
	}
	stop()
	h.checkLinearizable(t)
	checkLatency(t, "slowest commit in a rolling restart", pauses, 500*time.Millisecond, 500*time.Millisecond, 4*time.Second)
	checkAckedCommits(t, c, all...)
}

// Commits and fetches through all three sidecars are linearizable while sidecars are killed or paused.
func TestHistoryIsLinearizableUnderKills(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3)
	h, nextKeys, stop := startHistoryClients(t, createTopic(t, k, "history", 1), 3, c.Sidecars...)
	for n := range killRounds(4) {
		check(t, c.WaitSettled(3))
		h.waitForCalls(t, 200)
		victim := activeSidecar(t, c)
		if n%4 == 3 {
			victim = runningExcept(c, victim)[0]
		}
		switch n % 3 {
		case 0, 1:
			victim.Kill()
			h.waitForCalls(t, 50)
			check(t, victim.Up())
		case 2:
			check(t, victim.Signal(syscall.SIGSTOP))
			h.waitForCalls(t, 50)
			check(t, victim.Signal(syscall.SIGCONT))
		}
		if n%4 == 3 {
			nextKeys()
		}
	}
	check(t, c.WaitSettled(3))
	h.waitForCalls(t, 200)
	stop()
	h.checkLinearizable(t)
	for what, times := range h.errors {
		t.Errorf("clients got this error %d times: %s", times, what)
	}
}

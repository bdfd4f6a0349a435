//go:build e2e

package e2e

import (
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Released commits that a cluster can be upgraded from.
const (
	releaseClassicOnly = "9e45027" // the last commit without the consumer protocol
	releaseWithKIP848  = "f95a1aa"
	releaseLatest      = "440e1a71"
)

// TestRollingUpgradeFromClassicOnlyRelease checks that clients are offered the consumer protocol only after the last
// old sidecar is gone, and that a member with that protocol can then join a group that read throughout the upgrade.
func TestRollingUpgradeFromClassicOnlyRelease(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := releasedCluster(t, k, releaseClassicOnly)
	g := newTrackedGroup(t, k, kip848Clients()["franz-go"].withMode("cooperative", longClassicSessionEnv),
		bootstrapAddrs(c), "upgraded")
	g.a = g.join(t)
	for _, s := range c.Sidecars {
		g.produceAndConsume(t, false)
		upgrade(t, c, s)
		for i, peer := range c.Sidecars {
			if advertised, err := advertisesKIP848(t, peer); s != c.Sidecars[2] && (advertised || err != nil) {
				t.Errorf("sidecar %d offers the consumer protocol while an old sidecar runs (%v)", i, err)
			}
		}
	}
	for _, s := range c.Sidecars {
		wait.NoError(t, func() error {
			advertised, err := advertisesKIP848(t, s)
			if err == nil && !advertised {
				err = errors.New("the consumer protocol is still hidden")
			}
			return err
		})
	}
	g.connectTo(t, bootstrapAddrs(c)) // a client asks for the API versions only once
	g.b = g.joinAs(t, kip848Clients()["java"], g.addr)
	g.waitStable(t, "consumer", g.a, g.b)
	g.produceAndConsume(t, false)
}

// That release migrates a transactional group upstream, where it stays.
func TestRollingUpgradeFromKIP848Release(t *testing.T) {
	t.Parallel()
	checkRollingUpgrade(t, releaseWithKIP848, "upstream")
}

func TestRollingUpgradeFromLatestRelease(t *testing.T) {
	t.Parallel()
	checkRollingUpgrade(t, releaseLatest, "here")
}

// checkRollingUpgrade upgrades a cluster, on the same data directories, while a group of each protocol reads. In every
// mix of versions each record is read once, a new member can join and leave, and every sidecar serves commits. A
// transactional group keeps its owner and copies each record once.
func checkRollingUpgrade(t *testing.T, release, transactionalOwner string) {
	k := sharedKafka(t, lab.Newest)
	c := releasedCluster(t, k, release)
	name := func(suffix string) string { return "upgraded-" + release + "-" + suffix }
	driver := kip848Clients()["franz-go"]
	groups := map[string]*trackedGroup{
		"classic": newTrackedGroup(t, k, driver.withMode("cooperative", longClassicSessionEnv),
			bootstrapAddrs(c), name("classic")),
		"consumer": newTrackedGroup(t, k, driver, bootstrapAddrs(c), name("consumer")),
	}
	for groupType, g := range groups {
		g.a = g.join(t)
		g.waitStable(t, groupType, g.a)
		g.produceAndConsume(t, false)
	}
	commits, offset := createTopic(t, k, name("commits"), 1), int64(0)
	copier := startContinuousCopy(t, k, c, name("copy"))
	checkOwner(t, c.Sidecars[0], copier.group, transactionalOwner, "transactions")
	for _, s := range c.Sidecars {
		before := groups["consumer"].waitStable(t, "consumer", groups["consumer"].a)
		copier.during(t, func() { upgrade(t, c, s) })
		groups["consumer"].checkNoRebalance(t, before, "consumer", groups["consumer"].a)
		for groupType, g := range groups {
			g.b = g.joinAs(t, g.client, s.Addr())
			g.waitStable(t, groupType, g.a, g.b)
			g.produceAndConsume(t, false)
			g.b.leave(t)
			g.waitStable(t, groupType, g.a)
		}
		for _, through := range c.Sidecars {
			if offset > 0 {
				checkOffsetEverywhere(t, c, name("commits"), commits, offset)
			}
			offset++
			commitEventually(t, through, name("commits"), commits, offset)
		}
	}
	checkOffsetEverywhere(t, c, name("commits"), commits, offset)
	checkOwner(t, c.Sidecars[0], copier.group, transactionalOwner, "transactions")
	copier.finish(t)
}

// A transactional group copies each record once while its sidecars are rolled back, the active one last. The old
// release then migrates the group upstream.
func TestRollbackKeepsCopyingExactlyOnce(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	binary := buildCommit(t, releaseWithKIP848)
	c := startCluster(t, k, 3, 3)
	copier := startContinuousCopy(t, k, c, "rolled-back-copy")
	active := activeSidecar(t, c)
	checkOwner(t, active, copier.group, "here", "transactions")
	for _, s := range append(runningExcept(c, active), active) {
		copier.during(t, func() { restartWith(t, c, s, func(cmd *exec.Cmd) { cmd.Path = binary }) })
	}
	checkOwner(t, active, copier.group, "upstream", "handover") // what the old release calls any reason it does not know
	copier.finish(t)
}

// continuousCopy is a transactional group with one member that is kept busy while sidecars are replaced.
type continuousCopy struct {
	*copyGroup
	kafka   *lab.Kafka
	written int
}

// startContinuousCopy starts the member and waits until it has committed transactions.
func startContinuousCopy(t *testing.T, k *lab.Kafka, c *lab.Cluster, name string) *continuousCopy {
	t.Helper()
	g := &continuousCopy{copyGroup: newCopyGroup(t, k, copiers()["franz-go"], bootstrapAddrs(c), name), kafka: k}
	g.join(t, "10")
	g.during(t, func() {})
	return g
}

// during produces records before and after it runs action, so that the member has work throughout, and waits until the
// member has copied them.
func (g *continuousCopy) during(t *testing.T, action func()) {
	t.Helper()
	feed := func(records int) {
		produce(t, g.kafka.Addrs(), g.from, g.written, g.written+records)
		g.written += records
	}
	feed(300)
	action()
	feed(20)
	// If the member's sidecar was down in the middle of a transaction, franz-go had no broker for the coordinator
	// lookup. That is fatal to the member, as it would be with a single-broker Kafka cluster, and the error may appear
	// after the sidecar is back. Any other fatal error fails the test.
	lostBroker := func(line string) bool {
		return strings.HasPrefix(line, "fatal ") && strings.Contains(line, "unable to dial")
	}
	adm := newAdmin(t, g.kafka.Addrs())
	wait.NoError(t, func() error {
		if m := g.members[0]; slices.ContainsFunc(m.Lines(), lostBroker) {
			t.Log("restarting the copier, whose only broker address was down during a transaction")
			m.Kill()
			check(t, g.start(t, 0))
		}
		return caughtUp(t, adm, g.group, g.from)
	})
}

func (g *continuousCopy) finish(t *testing.T) {
	t.Helper()
	g.leave(t)
	checkExactlyOnce(t, g.kafka.Addrs(), g.to, g.written)
}

// releasedCluster starts three voters that run the given commit.
func releasedCluster(t *testing.T, k *lab.Kafka, commit string) *lab.Cluster {
	t.Helper()
	binary := buildCommit(t, commit)
	c := newCluster(t, k.Addrs(), 3)
	for _, s := range c.Sidecars {
		s.Command = func(cmd *exec.Cmd) { cmd.Path = binary }
	}
	check(t, c.Up(3))
	return c
}

// upgrade restarts a sidecar with the current build, on the same data directory.
func upgrade(t *testing.T, c *lab.Cluster, s *lab.Sidecar) {
	t.Helper()
	restartWith(t, c, s, nil)
}

// restartWith restarts a sidecar with command as its lab.Sidecar.Command, and waits until the cluster has settled.
func restartWith(t *testing.T, c *lab.Cluster, s *lab.Sidecar, command func(*exec.Cmd)) {
	t.Helper()
	terminateCleanly(t, s)
	s.Command = command
	check(t, s.Up())
	check(t, c.WaitSettled(3))
}

// buildCommit builds the sidecar from a commit of this repository and returns the binary's path.
func buildCommit(t *testing.T, commit string) string {
	t.Helper()
	binary, err := lab.BuildCommit(commit)
	check(t, err)
	return binary
}

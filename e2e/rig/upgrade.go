package rig

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// VersionLatest is the release from which a cluster can be upgraded while it runs.
const VersionLatest = "0.10.0"

// CheckRollingUpgrade upgrades a cluster, on the same data directories, while a group of each protocol reads. In every
// mix of versions each record is read once, a new member can join and leave, and every sidecar serves commits. A
// transactional group keeps its owner and copies each record once.
func CheckRollingUpgrade(t *testing.T) {
	k := SharedKafka(t, lab.Newest)
	c := OlderCluster(t, k, VersionLatest)
	name := func(suffix string) string { return "upgraded-" + suffix }
	driver := KIP848Clients()["franz-go"]
	groups := map[string]*TrackedGroup{
		"classic": NewTrackedGroup(t, k, driver.WithMode("cooperative", LongClassicSessionEnv),
			BootstrapAddrs(c), name("classic")),
		"consumer": NewTrackedGroup(t, k, driver, BootstrapAddrs(c), name("consumer")),
	}
	for groupType, g := range groups {
		g.A = g.Join(t)
		g.WaitStable(t, groupType, g.A)
		g.ProduceAndConsume(t, false)
	}
	commits, offset := CreateTopic(t, k, name("commits"), 1), int64(0)
	copier := StartContinuousCopy(t, k, c, name("copy"))
	CheckOwner(t, c.Sidecars[0], copier.GroupID, "here", "transactions")
	for _, s := range c.Sidecars {
		before := groups["consumer"].WaitStable(t, "consumer", groups["consumer"].A)
		copier.During(t, func() { Upgrade(t, c, s) })
		groups["consumer"].CheckNoRebalance(t, before, "consumer", groups["consumer"].A)
		for groupType, g := range groups {
			g.B = g.JoinAs(t, g.Client, s.Addr())
			g.WaitStable(t, groupType, g.A, g.B)
			g.ProduceAndConsume(t, false)
			g.B.Leave(t)
			g.WaitStable(t, groupType, g.A)
		}
		for _, through := range c.Sidecars {
			if offset > 0 {
				CheckOffsetEverywhere(t, c, name("commits"), commits, offset)
			}
			offset++
			CommitEventually(t, through, name("commits"), commits, offset)
		}
	}
	CheckOffsetEverywhere(t, c, name("commits"), commits, offset)
	CheckOwner(t, c.Sidecars[0], copier.GroupID, "here", "transactions")
	copier.Finish(t)
}

// ContinuousCopy is a transactional group with one member that is kept busy while sidecars are replaced.
type ContinuousCopy struct {
	*CopyGroup
	kafka   *lab.Kafka
	written int
}

// StartContinuousCopy starts the member and waits until it has committed transactions.
func StartContinuousCopy(t *testing.T, k *lab.Kafka, c *lab.Cluster, name string) *ContinuousCopy {
	t.Helper()
	g := &ContinuousCopy{CopyGroup: NewCopyGroup(t, k, Copiers()["franz-go"], BootstrapAddrs(c), name), kafka: k}
	g.Join(t, "10")
	g.During(t, func() {})
	return g
}

// During produces records before and after it runs action, so that the member has work throughout, and waits until the
// member has copied them.
func (g *ContinuousCopy) During(t *testing.T, action func()) {
	t.Helper()
	feed := func(records int) {
		Produce(t, g.kafka.Addrs(), g.From, g.written, g.written+records)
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
	adm := NewAdmin(t, g.kafka.Addrs())
	wait.NoError(t, func() error {
		if m := g.Members[0]; slices.ContainsFunc(m.Lines(), lostBroker) {
			t.Log("restarting the copier, whose only broker address was down during a transaction")
			m.Kill()
			Check(t, g.Start(t, 0))
		}
		return CaughtUp(t, adm, g.GroupID, g.From)
	})
}

// Finish stops the member and checks that each record was copied once.
func (g *ContinuousCopy) Finish(t *testing.T) {
	t.Helper()
	g.Leave(t)
	CheckExactlyOnce(t, g.kafka.Addrs(), g.To, g.written)
}

// OlderCluster starts three voters that run the given version.
func OlderCluster(t *testing.T, k *lab.Kafka, version string) *lab.Cluster {
	t.Helper()
	binary := BuildVersion(t, version)
	c := NewCluster(t, k.Addrs(), 3)
	for _, s := range c.Sidecars {
		s.Command = func(cmd *exec.Cmd) { cmd.Path = binary }
	}
	Check(t, c.Up(3))
	return c
}

// Upgrade restarts a sidecar with the current build, on the same data directory.
func Upgrade(t *testing.T, c *lab.Cluster, s *lab.Sidecar) {
	t.Helper()
	RestartWith(t, c, s, nil)
}

// RestartWith restarts a sidecar with command as its lab.Sidecar.Command, and waits until the cluster has settled.
func RestartWith(t *testing.T, c *lab.Cluster, s *lab.Sidecar, command func(*exec.Cmd)) {
	t.Helper()
	TerminateCleanly(t, s)
	s.Command = command
	Check(t, s.Up())
	Check(t, c.WaitSettled(3))
}

// BuildVersion builds the sidecar of an earlier version and returns the binary's path.
func BuildVersion(t *testing.T, version string) string {
	t.Helper()
	binary, err := lab.BuildVersion(version)
	Check(t, err)
	return binary
}

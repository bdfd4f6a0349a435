//go:build e2e

package e2e

import (
	"errors"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// Released commits that a cluster can be upgraded from.
const (
	releaseClassicOnly = "9e45027" // the last commit without the consumer protocol
	releaseWithKIP848  = "f95a1aa"
)

// TestRollingUpgradeFromClassicOnlyRelease checks that clients are offered the consumer protocol only after the last
// old sidecar is gone, and that a member with that protocol can then join a group that read throughout the upgrade.
func TestRollingUpgradeFromClassicOnlyRelease(t *testing.T) {
	k := sharedKafka(t, lab.Newest, 1)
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
		check(t, lab.Eventually(waitTimeout, func() error {
			advertised, err := advertisesKIP848(t, s)
			if err == nil && !advertised {
				err = errors.New("the consumer protocol is still hidden")
			}
			return err
		}))
	}
	g.connectTo(t, bootstrapAddrs(c)) // a client asks for the API versions only once
	g.b = g.joinAs(t, kip848Clients()["java"], g.addr)
	g.waitStable(t, "consumer", g.a, g.b)
	g.produceAndConsume(t, false)
}

// TestRollingUpgradeFromKIP848Release upgrades a cluster while a group of each protocol reads. In every mix of versions
// each record is read once, a new member can join and leave, and every sidecar serves commits.
func TestRollingUpgradeFromKIP848Release(t *testing.T) {
	k := sharedKafka(t, lab.Newest, 1)
	c := releasedCluster(t, k, releaseWithKIP848)
	driver := kip848Clients()["franz-go"]
	groups := map[string]*trackedGroup{
		"classic": newTrackedGroup(t, k, driver.withMode("cooperative", longClassicSessionEnv),
			bootstrapAddrs(c), "upgraded-classic"),
		"consumer": newTrackedGroup(t, k, driver, bootstrapAddrs(c), "upgraded-consumer"),
	}
	for groupType, g := range groups {
		g.a = g.join(t)
		g.waitStable(t, groupType, g.a)
		g.produceAndConsume(t, false)
	}
	commits, offset := createTopic(t, k, "upgraded-commits", 1), int64(0)
	for _, s := range c.Sidecars {
		before := groups["consumer"].waitStable(t, "consumer", groups["consumer"].a)
		upgrade(t, c, s)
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
				checkOffsetEverywhere(t, c, "upgraded-commits", commits, offset)
			}
			offset++
			commitEventually(t, through, "upgraded-commits", commits, offset)
		}
	}
	checkOffsetEverywhere(t, c, "upgraded-commits", commits, offset)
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
	terminateCleanly(t, s)
	s.Command = nil
	check(t, s.Up())
	check(t, c.WaitSettled(60*time.Second, 3))
}

// buildCommit builds the sidecar from a commit of this repository and returns the binary's path.
func buildCommit(t *testing.T, commit string) string {
	t.Helper()
	source := tempDir(t, commit)
	archive, binary := filepath.Join(source, "source.tar"), filepath.Join(source, "offset-sidecar")
	if _, err := lab.Run(time.Minute, nil, "git", "-C", labPaths(t).Root, "archive", "-o", archive, commit); err != nil {
		t.Fatalf("this test needs commit %s in the git history; in a shallow clone run 'git fetch --unshallow': %v",
			commit, err)
	}
	_, err := lab.Run(time.Minute, nil, "tar", "-C", source, "-xf", archive)
	check(t, err)
	_, err = lab.Run(10*time.Minute, nil, "go", "-C", source, "build", "-buildvcs=false", "-o", binary,
		"./cmd/offset-sidecar")
	check(t, err)
	return binary
}

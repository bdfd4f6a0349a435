//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// maxRecoveryTime is how soon a group must be served after the last replacement sidecar has started.
const maxRecoveryTime = 10 * time.Second

// startFleet starts a cluster of three sidecars with new addresses and empty data directories.
func startFleet(t *testing.T, k *lab.Kafka, name string) *lab.Cluster {
	t.Helper()
	c := newFleet(t, k, name)
	startAll(t, c)
	return c
}

// newFleet is like startFleet, but does not start the sidecars.
func newFleet(t *testing.T, k *lab.Kafka, name string) *lab.Cluster {
	t.Helper()
	return newNamedCluster(t, name, k.Addrs(), 3, 3, fastMirrorFlags...)
}

// startAll starts all sidecars of a cluster at once and waits until they are ready.
func startAll(t *testing.T, c *lab.Cluster) {
	t.Helper()
	for _, s := range c.Sidecars {
		check(t, s.Start())
	}
	for _, s := range c.Sidecars {
		check(t, s.Ready())
	}
}

// destroyCluster kills the sidecars and wipes their data directories.
func destroyCluster(t *testing.T, c *lab.Cluster) {
	t.Helper()
	c.Kill()
	for _, s := range c.Sidecars {
		check(t, s.Wipe())
	}
}

// waitPreviousClusterLogged waits until a sidecar logs that a cluster of its name was "stopped" or "lost".
func waitPreviousClusterLogged(t *testing.T, c *lab.Cluster, how string) {
	t.Helper()
	wait.NoError(t, func() error {
		for _, s := range c.Sidecars {
			for _, line := range s.Lines() {
				if strings.Contains(line, "previous sidecar cluster was "+how) && strings.Contains(line, c.Name) {
					return nil
				}
			}
		}
		return errors.New("no sidecar logged that a cluster of this name existed before")
	})
}

// resumeOn starts a consumer at the last sidecar of c, produces a batch, and checks that every record is read once
// within maxRecoveryTime.
func (g *testGroup) resumeOn(t *testing.T, k *lab.Kafka, c *lab.Cluster) {
	t.Helper()
	start := time.Now()
	g.addr, g.adm = c.Sidecars[2].Addr(), newAdmin(t, c.Sidecars[2].Addr())
	g.a = g.join(t)
	produce(t, k.Addrs(), g.topic, g.produced, g.produced+batchSize)
	g.produced += batchSize
	g.waitConsumed(t)
	checkTime(t, "serving the group", time.Since(start), maxRecoveryTime)
}

// checkOffsetInRange checks that the offset of p's group is between lowest and the last one sent.
func checkOffsetInRange(t *testing.T, s *lab.Sidecar, cm *committer, lowest int64) {
	t.Helper()
	got, err := dialRaw(t, s.Addr()).committed(cm.group, cm.topic)
	if err != nil || got < lowest || got > cm.sent {
		t.Errorf("got offset %d (%v), want %d to %d; last acknowledged %d", got, err, lowest, cm.sent, cm.acked)
	}
}

// All sidecars and their disks are lost, and new ones start at other addresses. A group resumes without operator
// action: exactly where it was after SIGTERM, and from the last mirrored offset after a kill.
func TestGroupsResumeAfterTotalLoss(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	upstream := newAdmin(t, k.Addrs())
	const name = "phoenix"
	c := startFleet(t, k, name)
	newGroup := func(t *testing.T, group string) *testGroup {
		g := &testGroup{client: allClients()["franz-go"], topic: createTopic(t, k, group, partitions), group: group}
		t.Cleanup(g.killMembers)
		g.resumeOn(t, k, c)
		check(t, c.WaitSettled(3))
		return g
	}
	parent := t // the cluster of one subtest is used by the next

	t.Run("terminated", func(t *testing.T) {
		g := newGroup(t, "scaled-to-zero")
		last := startCommitters(t, g.topic, c.Sidecars[0])[0]
		g.a.leave(t)
		g.adm.Close()
		for _, s := range c.Sidecars {
			check(t, s.Signal(syscall.SIGTERM))
		}
		for i, s := range c.Sidecars {
			if code, err := s.Wait(); err != nil || code != 0 {
				t.Errorf("sidecar %d: exit status %d (%v)", i, code, err)
			}
		}
		last.halt()
		if ids, err := memberClientIDs(t, upstream, g.group); err != nil || len(ids) > 0 {
			t.Errorf("after the last sidecar exited, the upstream group still has the members %q (%v)", ids, err)
		}
		destroyCluster(t, c)
		c = startFleet(parent, k, name)
		g.resumeOn(t, k, c)
		waitPreviousClusterLogged(t, c, "stopped")
		checkOffsetInRange(t, c.Sidecars[0], last, last.acked)
	})

	t.Run("killed", func(t *testing.T) {
		g := newGroup(t, "killed-all")
		first := activeSidecar(t, c)
		waitClaimed(t, upstream, g.group, name, first)
		first.Kill()
		waitClaimed(t, upstream, g.group, name, activeSidecar(t, c)) // the claim follows the active sidecar

		last := startCommitters(t, g.topic, runningExcept(c, nil)[0])[0]
		last.mu.Lock()
		safe := last.acked
		last.mu.Unlock()
		wait.NoError(t, func() error {
			all, err := upstream.FetchOffsets(waitContext(t), last.group)
			if mirrored, _ := all.Lookup(last.topic, 0); err == nil && mirrored.At < safe {
				err = fmt.Errorf("offset %d is mirrored, want at least %d", mirrored.At, safe)
			}
			return err
		})
		waitCaughtUp(t, upstream, g.group, g.topic)
		g.a.Kill()
		destroyCluster(t, c)
		last.halt()
		c = startFleet(parent, k, name) // the dead cluster's claim has not expired yet
		g.resumeOn(t, k, c)
		waitPreviousClusterLogged(t, c, "lost")
		checkOffsetInRange(t, c.Sidecars[0], last, safe)
	})
}

//go:build e2e

package cluster

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// maxRecoveryTime is how soon a group must be served after the last replacement sidecar has started. It includes
// the initial rebalance delay of 3 s.
const maxRecoveryTime = 13 * time.Second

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
	return rig.NewNamedCluster(t, name, k.Addrs(), 3, 3)
}

// startAll starts all sidecars of a cluster at once and waits until they are ready.
func startAll(t *testing.T, c *lab.Cluster) {
	t.Helper()
	for _, s := range c.Sidecars {
		rig.Check(t, s.Start())
	}
	for _, s := range c.Sidecars {
		rig.Check(t, s.Ready())
	}
}

// destroyCluster kills the sidecars and wipes their data directories.
func destroyCluster(t *testing.T, c *lab.Cluster) {
	t.Helper()
	c.Kill()
	for _, s := range c.Sidecars {
		rig.Check(t, s.Wipe())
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
func resumeOn(t *testing.T, g *rig.Group, k *lab.Kafka, c *lab.Cluster) {
	t.Helper()
	g.Addr = c.Sidecars[len(c.Sidecars)-1].Addr()
	g.Admin = rig.NewAdmin(t, g.Addr)
	g.A = g.Join(t)

	// The first Join also compiles the driver, which must not count.
	start := time.Now()
	rig.Produce(t, k.Addrs(), g.Topic, g.Produced, g.Produced+rig.BatchSize)
	g.Produced += rig.BatchSize
	g.WaitConsumed(t)
	rig.CheckTime(t, "serving the group", time.Since(start), maxRecoveryTime)
}

// checkOffsetInRange checks that the offset of p's group is between lowest and the last one sent.
func checkOffsetInRange(t *testing.T, s *lab.Sidecar, cm *rig.Committer, lowest int64) {
	t.Helper()
	got, err := rig.DialRaw(t, s.Addr()).Committed(cm.GroupID, cm.Topic)
	if err != nil || got < lowest || got > cm.Sent {
		t.Errorf("got offset %d (%v), want %d to %d; last acknowledged %d", got, err, lowest, cm.Sent, cm.Acked)
	}
}

// All sidecars and their disks are lost, and new ones start at other addresses. A group resumes without operator
// action: exactly where it was after SIGTERM, and from the last mirrored offset after a kill.
func TestGroupsResumeAfterTotalLoss(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	upstream := rig.NewAdmin(t, k.Addrs())
	const name = "phoenix"
	c := startFleet(t, k, name)
	newGroup := func(t *testing.T, group string) *rig.Group {
		g := &rig.Group{Client: rig.AllClients()["franz-go"], Topic: rig.CreateTopic(t, k, group, rig.Partitions),
			GroupID: group}
		t.Cleanup(g.KillMembers)
		resumeOn(t, g, k, c)
		rig.Check(t, c.WaitSettled(3))
		return g
	}
	parent := t // the cluster of one subtest is used by the next

	t.Run("terminated", func(t *testing.T) {
		g := newGroup(t, "scaled-to-zero")
		last := rig.StartCommitters(t, g.Topic, c.Sidecars[0])[0]
		g.A.Leave(t)
		g.Admin.Close()
		for _, s := range c.Sidecars {
			rig.Check(t, s.Signal(syscall.SIGTERM))
		}
		for i, s := range c.Sidecars {
			if code, err := s.Wait(); err != nil || code != 0 {
				t.Errorf("sidecar %d: exit status %d (%v)", i, code, err)
			}
		}
		last.Halt()
		if ids, err := rig.MemberClientIDs(t, upstream, g.GroupID); err != nil || len(ids) > 0 {
			t.Errorf("after the last sidecar exited, the upstream group still has the members %q (%v)", ids, err)
		}
		destroyCluster(t, c)
		c = startFleet(parent, k, name)
		resumeOn(t, g, k, c)
		waitPreviousClusterLogged(t, c, "stopped")
		checkOffsetInRange(t, c.Sidecars[0], last, last.Acked)
	})

	t.Run("killed", func(t *testing.T) {
		g := newGroup(t, "killed-all")
		first := rig.ActiveSidecar(t, c)
		rig.WaitClaimed(t, upstream, g.GroupID, name, first)
		first.Kill()
		rig.WaitClaimed(t, upstream, "__offset_sidecar."+name, name, rig.ActiveSidecar(t, c)) // the lease follows the active sidecar

		last := rig.StartCommitters(t, g.Topic, rig.RunningExcept(c, nil)[0])[0]
		last.Mu.Lock()
		safe := last.Acked
		last.Mu.Unlock()
		wait.NoError(t, func() error {
			all, err := upstream.FetchOffsets(rig.Context(t), last.GroupID)
			if mirrored, _ := all.Lookup(last.Topic, 0); err == nil && mirrored.At < safe {
				err = fmt.Errorf("offset %d is mirrored, want at least %d", mirrored.At, safe)
			}
			return err
		})
		rig.WaitCaughtUp(t, upstream, g.GroupID, g.Topic)
		g.A.Kill()
		destroyCluster(t, c)
		last.Halt()
		c = startFleet(parent, k, name) // the dead cluster's claim has not expired yet
		resumeOn(t, g, k, c)
		waitPreviousClusterLogged(t, c, "lost")
		checkOffsetInRange(t, c.Sidecars[0], last, safe)
	})
}

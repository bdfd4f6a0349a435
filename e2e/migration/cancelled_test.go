//go:build e2e

package migration

import (
	"errors"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// startMigration runs 'adopt' or 'handover' in the background.
func startMigration(t *testing.T, command, group string, s *lab.Sidecar) {
	t.Helper()
	binary, err := lab.Binary()
	rig.Check(t, err)
	rig.StartBackground(t, command, exec.Command(binary, command, group, "--execute", "--bootstrap", s.Addr()))
}

// passthroughCluster starts three sidecars that leave groups to the upstream cluster.
func passthroughCluster(t *testing.T, upstream string) (c *lab.Cluster, active, follower *lab.Sidecar) {
	t.Helper()
	c = rig.NewCluster(t, upstream, 3, "--upstream-offsets", "passthrough")
	rig.Check(t, c.Up(3))
	active, err := c.Active()
	rig.Check(t, err)
	if follower = c.Sidecars[0]; follower == active {
		follower = c.Sidecars[1]
	}
	return c, active, follower
}

// The sidecar removes a member upstream for 'adopt', which is then cancelled. The LeaveGroup takes longer than the
// commit timeout to arrive, and its sender may be dead by then.
func TestLateLeaveGroupDoesNotGivePartitionTwoOwners(t *testing.T) {
	t.Parallel()
	t.Run("same active sidecar", func(t *testing.T) { testLateLeaveGroup(t, "late-leave", false) })
	if rig.Long { // the member waits for 45 s
		t.Run("after a failover", func(t *testing.T) { testLateLeaveGroup(t, "late-leave-failover", true) })
	}
}

func testLateLeaveGroup(t *testing.T, name string, failover bool) {
	k := rig.SharedKafka(t, lab.Newest)
	sent, cancelled, arrived := make(chan struct{}), make(chan struct{}), make(chan struct{})
	var first sync.Once
	relay := &lab.Relay{OnRequest: func(e *lab.Exchange) error {
		if e.Key == kmsg.LeaveGroup && e.ClientID == "relayed" {
			first.Do(func() {
				close(sent)
				select {
				case <-cancelled:
				case <-t.Context().Done():
				}
				time.Sleep(8 * time.Second) // the commit timeout, and time for the member to rejoin if it may
				close(arrived)
			})
		}
		return nil
	}}
	rig.Check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	c, active, s := passthroughCluster(t, relay.Addr())

	g := rig.NewTrackedGroup(t, k, rig.KIP848Clients()["librdkafka"], k.Addrs(), name)
	g.A, g.B = g.Join(t), g.JoinAs(t, g.Client.WithMode(rig.KIP848, "E2E_CLIENT_ID=relayed"), s.Addr())
	g.WaitStable(t, "consumer", g.A, g.B)
	startMigration(t, "adopt", g.GroupID, s)
	rig.Await(t, "the sidecar sends a LeaveGroup", sent)
	rig.RunCLI(t, []string{"handover", g.GroupID, "--execute", "--bootstrap", s.Addr()})
	if failover {
		active.Kill()
		rig.Check(t, c.WaitSettled(2))
	}
	close(cancelled)
	rig.Await(t, "the LeaveGroup arrives", arrived)
	if owned := g.B.OwnedPartitions(); len(owned) > 0 {
		t.Errorf("the member still owns %v when it is removed", owned)
	}
	wait.NoError(t, func() error {
		if len(g.B.OwnedPartitions()) == 0 {
			return errors.New("the removed member has not rejoined")
		}
		return nil
	})
	g.WaitStable(t, "consumer", g.A, g.B)
	g.ProduceAndConsume(t, false)
}

// A member revokes its partitions for 'adopt'. Before it has reported that, the migration is cancelled and the active
// sidecar dies. The upstream coordinator still believes that the member owns them.
func TestCancelledAdoptThenFailoverLeavesNoMemberIdle(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c, active, follower := passthroughCluster(t, k.Addrs())
	var blocking atomic.Bool
	revoked := make(chan struct{})
	signalRevoked := sync.OnceFunc(func() { close(revoked) })
	relay := &lab.Relay{OnRequest: func(e *lab.Exchange) error {
		req, _ := e.DecodeRequest()
		heartbeat, ok := req.(*kmsg.ConsumerGroupHeartbeatRequest)
		if ok && blocking.Load() && heartbeat.Topics != nil && len(heartbeat.Topics) == 0 {
			signalRevoked()
			e.Request = nil // librdkafka times out, and repeats it without the other fields
		}
		return nil
	}}
	rig.Check(t, relay.Start(follower.Addr()))
	t.Cleanup(relay.Close)

	g := rig.NewTrackedGroup(t, k, rig.KIP848Clients()["librdkafka"], k.Addrs(), "cancelled-adopt")
	g.A = g.JoinAs(t, g.Client, relay.Addr())
	g.WaitStable(t, "consumer", g.A)
	blocking.Store(true)
	startMigration(t, "adopt", g.GroupID, follower)
	rig.Await(t, "the member revokes its partitions", revoked)
	rig.RunCLI(t, []string{"handover", g.GroupID, "--execute", "--bootstrap", follower.Addr()})
	active.Kill()
	rig.Check(t, c.WaitSettled(2))
	blocking.Store(false)
	g.WaitStable(t, "consumer", g.A)
	g.ProduceAndConsume(t, false)
}

//go:build e2e

package e2e

import (
	"errors"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// startMigration runs 'adopt' or 'handover' in the background.
func startMigration(t *testing.T, command, group string, s *lab.Sidecar) {
	t.Helper()
	binary, err := lab.Binary()
	check(t, err)
	startBackground(t, command, exec.Command(binary, command, group, "--execute", "--bootstrap", s.Addr()))
}

func await(t *testing.T, what string, happened <-chan struct{}) {
	t.Helper()
	select {
	case <-happened:
	case <-time.After(wait.Timeout):
		t.Fatalf("timed out waiting until %s", what)
	}
}

// passthroughCluster starts three sidecars that leave groups to the upstream cluster.
func passthroughCluster(t *testing.T, upstream string) (c *lab.Cluster, active, follower *lab.Sidecar) {
	t.Helper()
	c = newCluster(t, upstream, 3, "--upstream-offsets", "passthrough")
	check(t, c.Up(3))
	active, err := c.Active()
	check(t, err)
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
	if long { // the member waits for 45 s
		t.Run("after a failover", func(t *testing.T) { testLateLeaveGroup(t, "late-leave-failover", true) })
	}
}

func testLateLeaveGroup(t *testing.T, name string, failover bool) {
	k := sharedKafka(t, lab.Newest)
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
	check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	c, active, s := passthroughCluster(t, relay.Addr())

	g := newTrackedGroup(t, k, kip848Clients()["librdkafka"], k.Addrs(), name)
	g.a, g.b = g.join(t), g.joinAs(t, g.client.withMode(kip848, "E2E_CLIENT_ID=relayed"), s.Addr())
	g.waitStable(t, "consumer", g.a, g.b)
	startMigration(t, "adopt", g.group, s)
	await(t, "the sidecar sends a LeaveGroup", sent)
	runCLI(t, []string{"handover", g.group, "--execute", "--bootstrap", s.Addr()})
	if failover {
		active.Kill()
		check(t, c.WaitSettled(2))
	}
	close(cancelled)
	await(t, "the LeaveGroup arrives", arrived)
	if owned := g.b.ownedPartitions(); len(owned) > 0 {
		t.Errorf("the member still owns %v when it is removed", owned)
	}
	wait.NoError(t, func() error {
		if len(g.b.ownedPartitions()) == 0 {
			return errors.New("the removed member has not rejoined")
		}
		return nil
	})
	g.waitStable(t, "consumer", g.a, g.b)
	g.produceAndConsume(t, false)
}

// A member revokes its partitions for 'adopt'. Before it has reported that, the migration is cancelled and the active
// sidecar dies. The upstream coordinator still believes that the member owns them.
func TestCancelledAdoptThenFailoverLeavesNoMemberIdle(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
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
	check(t, relay.Start(follower.Addr()))
	t.Cleanup(relay.Close)

	g := newTrackedGroup(t, k, kip848Clients()["librdkafka"], k.Addrs(), "cancelled-adopt")
	g.a = g.joinAs(t, g.client, relay.Addr())
	g.waitStable(t, "consumer", g.a)
	blocking.Store(true)
	startMigration(t, "adopt", g.group, follower)
	await(t, "the member revokes its partitions", revoked)
	runCLI(t, []string{"handover", g.group, "--execute", "--bootstrap", follower.Addr()})
	active.Kill()
	check(t, c.WaitSettled(2))
	blocking.Store(false)
	g.waitStable(t, "consumer", g.a)
	g.produceAndConsume(t, false)
}

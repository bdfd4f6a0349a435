//go:build e2e

package e2e

import (
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// A consumer of either protocol is killed and restarted, and the group continues without waiting for its session to
// time out. The first member connects to the active sidecar and leads the classic group; the second connects to
// another sidecar. A third consumer with the same client id replaces neither.
func TestRestartedConsumerTakesOverItsOwnMembership(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3, longSessionFlags...)
	leader := activeSidecar(t, c)
	follower := runningExcept(c, leader)[0]
	cases := map[string]client{}
	for name, c := range kip848Clients() {
		for _, mode := range []string{kip848, "eager"} {
			// A sidecar identifies a process by its client id, so each group needs its own.
			cases[name+"-"+mode] = c.withMode(mode, longClassicSessionEnv, "E2E_CLIENT_ID="+name+"-"+mode)
		}
	}
	runPhase(t, "back", newTrackedGroups(t, k, cases, leader.Addr(), "back"), func(t *testing.T, g *trackedGroup) {
		groupType := "classic"
		if g.client.mode == kip848 {
			groupType = "consumer"
		}
		peer := g.client
		if peer.name == "java" && !long { // Java is slow to start
			peer = kip848Clients()["franz-go"].withMode(peer.mode, peer.env...)
		}
		g.a = g.joinAs(t, peer, leader.Addr())
		g.waitStable(t, groupType, g.a)
		g.b = g.joinAs(t, g.client, follower.Addr())
		g.waitStable(t, groupType, g.a, g.b)
		g.produceAndConsume(t, false)

		// restart reports whether the other member's assignment changed.
		restart := func(m **member, via *lab.Sidecar, other *member) bool {
			changesBefore := len(other.ownershipChanges())
			g.interrupt(t, *m, syscall.SIGKILL)
			*m = g.joinAs(t, (*m).client, via.Addr())
			g.waitStable(t, groupType, g.a, g.b)
			g.produceAndConsume(t, false)
			return len(other.ownershipChanges()) != changesBefore
		}
		if restart(&g.b, follower, g.a) {
			t.Error("the first member was rebalanced when the second restarted")
		}
		if restart(&g.a, leader, g.b) && groupType == "consumer" {
			t.Error("the second member was rebalanced when the first restarted")
		}

		twin := g.joinAs(t, peer, follower.Addr())
		g.waitStable(t, groupType, g.a, g.b, twin)
		g.produceAndConsume(t, false)
	})
}

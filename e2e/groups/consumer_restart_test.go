//go:build e2e

package groups

import (
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// A consumer of either protocol is killed and restarted, and the group continues without waiting for its session to
// time out. The first member connects to the active sidecar and leads the classic group; the second connects to
// another sidecar. A third consumer with the same client id replaces neither.
func TestRestartedConsumerTakesOverItsOwnMembership(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3, rig.LongSessionFlags...)
	leader := rig.ActiveSidecar(t, c)
	follower := rig.RunningExcept(c, leader)[0]
	cases := map[string]rig.Client{}
	for name, c := range rig.KIP848Clients() {
		for _, mode := range []string{rig.KIP848, "eager"} {
			// A sidecar identifies a process by its client id, so each group needs its own.
			cases[name+"-"+mode] = c.WithMode(mode, rig.LongClassicSessionEnv, "E2E_CLIENT_ID="+name+"-"+mode)
		}
	}
	rig.RunPhase(t, "back", rig.NewTrackedGroups(t, k, cases, leader.Addr(), "back"),
		func(t *testing.T, g *rig.TrackedGroup) {
			groupType := "classic"
			if g.Client.Mode == rig.KIP848 {
				groupType = "consumer"
			}
			peer := g.Client
			if peer.Name == "java" && !rig.Long { // Java is slow to start
				peer = rig.KIP848Clients()["franz-go"].WithMode(peer.Mode, peer.Env...)
			}
			g.A = g.JoinAs(t, peer, leader.Addr())
			g.WaitStable(t, groupType, g.A)
			g.B = g.JoinAs(t, g.Client, follower.Addr())
			g.WaitStable(t, groupType, g.A, g.B)
			g.ProduceAndConsume(t, false)

			// restart reports whether the other member's assignment changed.
			restart := func(m **rig.Member, via *lab.Sidecar, other *rig.Member) bool {
				changesBefore := len(other.OwnershipChanges())
				g.Interrupt(t, *m, syscall.SIGKILL)
				*m = g.JoinAs(t, (*m).Client, via.Addr())
				g.WaitStable(t, groupType, g.A, g.B)
				g.ProduceAndConsume(t, false)
				return len(other.OwnershipChanges()) != changesBefore
			}
			if restart(&g.B, follower, g.A) {
				t.Error("the first member was rebalanced when the second restarted")
			}
			if restart(&g.A, leader, g.B) && groupType == "consumer" {
				t.Error("the second member was rebalanced when the first restarted")
			}

			twin := g.JoinAs(t, peer, follower.Addr())
			g.WaitStable(t, groupType, g.A, g.B, twin)
			g.ProduceAndConsume(t, false)
		})
}

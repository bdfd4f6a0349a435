//go:build e2e

package groups

import (
	"fmt"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The sidecar of a follower, and then that of the leader, is killed and stays down until the franz-go members have
// given up their partitions. The leader's sidecar is the active one. Each member gets its partitions back, and the
// other one notices nothing. Partitions that are added while the leader is away are still assigned.
func TestMemberKeepsItsPartitionsWhenItsSidecarRestarts(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	first := rig.ActiveSidecar(t, c)
	sidecars := []*lab.Sidecar{first, rig.RunningExcept(c, first)[0]}
	libraries := []string{"franz-go"}
	if rig.Long {
		libraries = append(libraries, "java", "librdkafka")
	}
	cases := map[string]rig.Client{}
	for _, name := range libraries {
		for _, mode := range []string{"eager", "cooperative"} {
			cases[name+"-"+mode] = rig.KIP848Clients()[name].WithMode(mode, rig.LongClassicSessionEnv)
		}
	}
	groups := rig.NewTrackedGroups(t, k, cases, rig.RunningExcept(c, first)[1].Addr(), "resume")
	rig.RunPhase(t, "join", groups, func(t *testing.T, g *rig.TrackedGroup) {
		for _, s := range sidecars {
			g.JoinAs(t, g.Client, s.Addr())
			g.WaitStable(t, "classic", g.Members...)
		}
		g.ProduceAndConsume(t, false)
	})
	if t.Failed() {
		return
	}

	// restart restarts the sidecar of every group's i-th member.
	restart := func(i int, meanwhile func(*rig.TrackedGroup)) {
		sidecars[i].Kill()
		for _, g := range groups {
			wait.NoError(t, func() error {
				if owned := g.Members[i].OwnedPartitions(); g.Client.Name == "franz-go" && len(owned) > 0 {
					return fmt.Errorf("%s: the member still owns %v", g.GroupID, owned)
				}
				return nil
			})
			meanwhile(g)
		}
		rig.Check(t, sidecars[i].Up())
		rig.Check(t, c.WaitSettled(3))
	}
	for _, i := range []int{1, 0} {
		state := func(t *testing.T, g *rig.TrackedGroup) string {
			other := g.Members[1-i]
			text := fmt.Sprint(g.Members[i].OwnedPartitions(), ", other: ", len(other.OwnershipChanges()), " changes")
			if g.Client.Name == "franz-go" { // the generation shows even a rebalance that moves nothing
				text += ", " + rig.MemberIdentity(t, other)
			}
			return text
		}
		before := map[*rig.TrackedGroup]string{}
		for _, g := range groups {
			before[g] = state(t, g)
		}
		restart(i, func(*rig.TrackedGroup) {})
		rig.RunPhase(t, fmt.Sprint("member-", i), groups, func(t *testing.T, g *rig.TrackedGroup) {
			g.WaitStable(t, "classic", g.Members...)
			g.ProduceDuring(t, k, func() {})
			if after := state(t, g); after != before[g] {
				t.Errorf("before: %s\nafter:  %s", before[g], after)
			}
		})
	}

	restart(0, func(g *rig.TrackedGroup) {
		resp, err := rig.NewAdmin(t, k.Addrs()).CreatePartitions(rig.Context(t), 1, g.Topic)
		rig.Check(t, err)
		rig.Check(t, resp.Error())
	})
	for _, g := range groups {
		wait.NoError(t, func() error {
			owned := slices.Concat(g.Members[0].OwnedPartitions(), g.Members[1].OwnedPartitions())
			if len(owned) != rig.Partitions+1 {
				return fmt.Errorf("%s: the members own %v", g.GroupID, owned)
			}
			return nil
		})
	}
}

//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The sidecar of a follower, and then that of the leader, is killed and stays down until the franz-go members have
// given up their partitions. The leader's sidecar is the active one. Each member gets its partitions back, and the
// other one notices nothing. Partitions that are added while the leader is away are still assigned.
func TestMemberKeepsItsPartitionsWhenItsSidecarRestarts(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3)
	first := activeSidecar(t, c)
	sidecars := []*lab.Sidecar{first, runningExcept(c, first)[0]}
	libraries := []string{"franz-go"}
	if long {
		libraries = append(libraries, "java", "librdkafka")
	}
	cases := map[string]client{}
	for _, name := range libraries {
		for _, mode := range []string{"eager", "cooperative"} {
			cases[name+"-"+mode] = kip848Clients()[name].withMode(mode, longClassicSessionEnv)
		}
	}
	groups := newTrackedGroups(t, k, cases, runningExcept(c, first)[1].Addr(), "resume")
	runPhase(t, "join", groups, func(t *testing.T, g *trackedGroup) {
		for _, s := range sidecars {
			g.joinAs(t, g.client, s.Addr())
			g.waitStable(t, "classic", g.members...)
		}
		g.produceAndConsume(t, false)
	})
	if t.Failed() {
		return
	}

	// restart restarts the sidecar of every group's i-th member.
	restart := func(i int, meanwhile func(*trackedGroup)) {
		sidecars[i].Kill()
		for _, g := range groups {
			wait.NoError(t, func() error {
				if owned := g.members[i].ownedPartitions(); g.client.name == "franz-go" && len(owned) > 0 {
					return fmt.Errorf("%s: the member still owns %v", g.group, owned)
				}
				return nil
			})
			meanwhile(g)
		}
		check(t, sidecars[i].Up())
		check(t, c.WaitSettled(3))
	}
	for _, i := range []int{1, 0} {
		state := func(t *testing.T, g *trackedGroup) string {
			other := g.members[1-i]
			text := fmt.Sprint(g.members[i].ownedPartitions(), ", other: ", len(other.ownershipChanges()), " changes")
			if g.client.name == "franz-go" { // the generation shows even a rebalance that moves nothing
				text += ", " + memberIdentity(t, other)
			}
			return text
		}
		before := map[*trackedGroup]string{}
		for _, g := range groups {
			before[g] = state(t, g)
		}
		restart(i, func(*trackedGroup) {})
		runPhase(t, fmt.Sprint("member-", i), groups, func(t *testing.T, g *trackedGroup) {
			g.waitStable(t, "classic", g.members...)
			g.produceDuring(t, k, func() {})
			if after := state(t, g); after != before[g] {
				t.Errorf("before: %s\nafter:  %s", before[g], after)
			}
		})
	}

	restart(0, func(g *trackedGroup) {
		resp, err := newAdmin(t, k.Addrs()).CreatePartitions(waitContext(t), 1, g.topic)
		check(t, err)
		check(t, resp.Error())
	})
	for _, g := range groups {
		wait.NoError(t, func() error {
			owned := slices.Concat(g.members[0].ownedPartitions(), g.members[1].ownedPartitions())
			if len(owned) != partitions+1 {
				return fmt.Errorf("%s: the members own %v", g.group, owned)
			}
			return nil
		})
	}
}

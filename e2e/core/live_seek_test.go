//go:build e2e

package core

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// shortLiveMatrix has a client for each way to lose a seek: keeping the position (cooperative, kafka-python), stale
// commits (franz-go, kafka-go), and revoking a single partition (KIP-848).
var shortLiveMatrix = []string{"franz-go-cooperative-batch", "java-kip848-auto", "kafka-go-eager-batch",
	"kafka-python-eager-batch", "librdkafka-cooperative-batch", "mixed"}

// Two running members follow an undo, seeks in both directions, the undo of a seek, a pause, a seek during the pause
// and a resume. They neither exit nor skip any other record.
func TestRunningConsumersFollowSeeksAndPauses(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	workers, cases := rig.AllWorkers(), map[string][2]rig.Worker{}
	for name, w := range workers {
		cases[name] = [2]rig.Worker{w, w}
	}
	cases["mixed"] = [2]rig.Worker{workers["franz-go-kip848-batch"], workers["librdkafka-cooperative-auto"]}
	cases["mixed-java"] = [2]rig.Worker{workers["java-kip848-auto"], workers["java-eager-batch"]}
	maps.DeleteFunc(cases, func(name string, _ [2]rig.Worker) bool {
		return !rig.Long && !slices.Contains(shortLiveMatrix, name)
	})
	rig.RunEach(t, cases, 10, func(t *testing.T, name string, pair [2]rig.Worker) {
		g := rig.NewLiveGroup(t, k, s.Addr(), "live-"+name)
		members := g.Start(t, pair[:]...)
		g.Undo(t, s)
		g.SeekBack(t, 1, nil)
		g.SkipBacklog(t, 0, s)
		g.PauseAndSeek(t, 2, func() {
			members = append(members, g.Join(t, pair[1]))
			waitMembers(t, g, len(members))
		})
		g.Finish(t, members...)
	})
}

// waitMembers waits until the group is stable with n members.
func waitMembers(t *testing.T, g *rig.LiveGroup, n int) {
	t.Helper()
	adm := rig.NewAdmin(t, g.Addr)
	wait.NoError(t, func() error {
		classic, err := adm.DescribeGroups(t.Context(), g.Name)
		state, members := classic[g.Name].State, len(classic[g.Name].Members)
		if modern, _ := adm.DescribeConsumerGroups(t.Context(), g.Name); len(modern[g.Name].Members) > 0 {
			state, members = modern[g.Name].State, len(modern[g.Name].Members)
		}
		if state != "Stable" || members != n {
			return fmt.Errorf("the group is %s with %d members, want %d (%v)", state, members, n, err)
		}
		return nil
	})
}

//go:build e2e

package limits

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// machineStall is the shortest stall that the CPU quota cannot explain. The quota throttles a process for one or two
// periods of 100ms; raft's election timeout is 1s.
const machineStall = 350 * time.Millisecond

// TestStarvedSidecarsKeepTheirLeader limits each sidecar to a tenth of a core while clients commit and a group reads.
// It passes only after a whole minute (an hour in the long form) without an election. If the machine itself stalls the
// leader, replacing the leader is correct and the minute starts again, at most twice.
func TestStarvedSidecarsKeepTheirLeader(t *testing.T) {
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3, "--auto-recover") // must not mistake slowness for quorum loss
	groups := rig.StartSteadyGroups(t, k, c.Sidecars, "franz-go")
	for i, s := range c.Sidecars {
		g, err := lab.NewCPULimit(fmt.Sprint(i), 100)
		rig.Check(t, err)
		t.Cleanup(func() { s.Kill(); g.Remove() })
		rig.Check(t, g.AddProcess(s.Process))
		defer func() {
			if n, err := g.Throttled(); err == nil {
				t.Logf("sidecar %d was throttled %d times", i, n)
			}
		}()
	}
	all := rig.StartCommitters(t, rig.CreateTopic(t, k, "starved", 1), c.Sidecars...)
	length := time.Minute
	if rig.Long {
		length = time.Hour
	}
	for attempt := 1; ; attempt++ {
		before, after, stall := watchTerm(t, rig.ActiveSidecar(t, c), length)
		if after == before {
			break
		}
		report := fmt.Sprintf("attempt %d: the term went from %d to %d; the leader's longest stall was %s",
			attempt, before, after, stall)
		if stall < machineStall || attempt == 3 {
			t.Fatal(report)
		}
		t.Log(report)
		rig.Check(t, c.WaitSettled(3))
	}
	pause := rig.CheckCommitters(t, all...)
	t.Logf("slowest commit: %s", pause)
	rig.CheckAckedCommits(t, c, all...)
	rig.CheckSteadyGroups(t, groups)
}

// watchTerm waits until length has passed or the term has changed. It returns the first and the last term, and the
// leader's longest stall.
func watchTerm(t *testing.T, leader *lab.Sidecar, length time.Duration) (before, after uint64, stall time.Duration) {
	t.Helper()
	term := func() uint64 {
		var m lab.Members
		wait.NoError(t, func() (err error) { m, err = leader.Members(); return err })
		return m.Term
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	longestStall := leader.WatchStalls(ctx)
	before = term()
	after = before
	for end := time.Now().Add(length); after == before && time.Now().Before(end); after = term() {
		time.Sleep(time.Second)
	}
	return before, after, longestStall()
}

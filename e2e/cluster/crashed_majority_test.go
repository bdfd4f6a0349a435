//go:build e2e

package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The only surviving sidecar has a stale replica. The two with the newest commits restart after 45 seconds, as under
// a kubelet's crash backoff. With --auto-recover-wait, it must wait for them and lose none of their commits.
func TestAutoRecoverWaitsForCrashedMajority(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes a minute")
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewNamedCluster(t, "crashed", k.Addrs(), 3, 3, "--auto-recover", "--auto-recover-wait", "5m30s",
		"--mirror-every", "1h")
	rig.Check(t, c.Up(3))
	name := rig.CreateTopic(t, k, "crashed", 1)
	rig.CommitEventually(t, c.Sidecars[0], "crashed", name, 1)
	upstream := rig.NewAdmin(t, k.Addrs())
	rig.WaitClaimed(t, upstream, "__offset_sidecar.crashed", c.Name, rig.ActiveSidecar(t, c))
	rig.WaitAnyOffset(t, upstream, "__offset_sidecar.crashed")
	stale := rig.RunningExcept(c, rig.ActiveSidecar(t, c))[0]
	stale.Kill()
	majority := rig.RunningExcept(c, stale)
	rig.CommitEventually(t, majority[0], "crashed", name, 2)
	for _, s := range majority {
		s.Kill()
	}
	rig.Check(t, stale.Up())
	wait.NoError(t, func() error { // logged twice a minute
		if n := strings.Count(strings.Join(stale.Lines(), "\n"), "newer offsets; waiting for"); n < 2 {
			return fmt.Errorf("the sidecar logged %d times that it is waiting for its peers, want 2", n)
		}
		return nil
	})
	for _, s := range majority {
		rig.Check(t, s.Up())
	}
	rig.Check(t, c.WaitSettled(3))
	rig.CheckOffsetEverywhere(t, c, "crashed", name, 2)
	for _, line := range stale.Lines() {
		if strings.Contains(line, "recovering from the local replica") ||
			strings.Contains(line, "recovering from the upstream offsets") {
			t.Error(line)
		}
	}
}

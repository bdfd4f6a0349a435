//go:build e2e

package seek

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// The first rollout replays the raft log of the last release to new sidecars. The second follows a snapshot.
func TestRolloutKeepsHistory(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	c := rig.OlderCluster(t, k, rig.VersionLatest)
	addr := c.Sidecars[0].Addr()
	h := history{t, k, rig.NewAdmin(t, addr), rig.CreateTopic(t, k, "rolled-out", 12)}
	rig.Produce(t, k.Addrs(), h.name, 0, 1000)
	for offset := range int64(10) {
		h.commit(offset)
	}
	const show = "history --source sidecars -o csv"
	before := h.expect(addr, show, "rolled-out,0,0", "rolled-out,0,9")

	for _, mebibytes := range []int{2, 20} {
		rig.GrowLog(t, addr, "busy", h.name, 12, mebibytes)
		for _, s := range c.Sidecars {
			replace(t, c, s)
		}

		// A clean stop flushes what each sidecar has replayed.
		for _, s := range c.Sidecars {
			rig.Upgrade(t, c, s)
		}
		if after := h.try(addr, show); after != before {
			t.Fatalf("after %d MiB and a rollout, the history is %q, want %q", mebibytes, after, before)
		}
	}
}

// replace restarts a sidecar with the current build and an empty disk.
func replace(t *testing.T, c *lab.Cluster, s *lab.Sidecar) {
	rig.TerminateCleanly(t, s)
	rig.Check(t, s.Wipe())
	s.Command = nil
	rig.Check(t, s.Up())
	rig.Check(t, c.WaitSettled(3))
}

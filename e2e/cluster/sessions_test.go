//go:build e2e

package cluster

import (
	"encoding/json"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A dead member's session still counts from its last heartbeat after a crash, and if the successor then steps down.
func TestFailoversDoNotRestartSessions(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	first := rig.ActiveSidecar(t, c)
	client := rig.AllClients()["franz-go"].WithMode("eager", rig.LongClassicSessionEnv)
	g := rig.NewTrackedGroup(t, k, client, first.Addr(), "sessions-continue")
	g.A = g.Join(t)
	g.WaitStable(t, "classic", g.A)
	g.Interrupt(t, g.A, syscall.SIGSTOP)
	describe := func() (r report.Report) {
		out, err := rig.ActiveSidecar(t, c).Admin("groups", "describe", g.GroupID, "-o", "json")
		rig.Check(t, err)
		rig.Check(t, json.Unmarshal([]byte(out), &r))
		return r
	}
	heard := describe().Members[0].LastSeen
	wait.For(t, "the member counts as silent", func() bool { return time.Since(heard) > 10*time.Second })
	failedOverAt := time.Now()
	rig.BounceActive(t, c)
	_, err := rig.ActiveSidecar(t, c).Admin("handover")
	rig.Check(t, err)
	if r := describe(); r.ActiveSince.Before(failedOverAt) || r.Members[0].LastSeen.Sub(heard) > 5*time.Second {
		t.Errorf("last heard at %v, but the sidecar active since %v says %v", heard, r.ActiveSince, r.Members[0].LastSeen)
	}
}

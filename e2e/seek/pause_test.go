//go:build e2e

package seek

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestPauseSurvivesLossOfEveryDisk(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g, w := rig.NewLiveGroup(t, k, s.Addr(), "pause-disk-loss"), rig.AllWorkers()["franz-go-eager-batch"]
	worker := g.Start(t, w)[0]
	replacePod := func(stop func()) {
		worker.Kill()
		stop()
		rig.Check(t, s.Wipe())
		rig.Check(t, s.Up())
		worker = g.Join(t, w)
	}
	describeUpstream := func() string {
		return rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", k.Addrs(), "--describe", "--group", g.Name)
	}
	if out := g.Run(t, "pause", g.Topic(3)); strings.Contains(out, "warning") {
		t.Error(out)
	}
	pausedAt := g.Append(t, 3, 1, "record")
	for _, stop := range []func(){func() { s.Kill() }, func() { rig.TerminateCleanly(t, s) }} {
		replacePod(stop)
		g.WaitFlowing(t, 0, 1, 2)
		g.CheckUnread(t, 3, time.Time{}, pausedAt, rig.NoLimit)
	}
	rig.CheckContains(t, describeUpstream(), "CURRENT-OFFSET")
	g.Run(t, "resume")
	replacePod(s.Kill)
	g.Finish(t, worker)
	if out := describeUpstream(); strings.Contains(out, "__consumer_offsets") {
		t.Errorf("the resume has left the copy behind:\n%s", out)
	}
}

func TestPauseWarnsIfItIsNotKeptUpstream(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	g := rig.NewLiveGroup(t, k, rig.StartSidecar(t, k, "--upstream-offsets", "off").Addr(), "pause-private")
	g.Join(t, rig.AllWorkers()["franz-go-eager-batch"])
	g.WaitFlowing(t, 0)
	rig.CheckContains(t, g.Run(t, "pause"), "warning: the pause is in force, but stored only in the sidecars", "--upstream-offsets")
}

//go:build e2e

package seek

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func probeConsumers(t *testing.T, s *lab.Sidecar) (passes bool, body string) {
	resp, err := http.Get("http://" + s.HTTPAddr() + "/livez?consumers")
	rig.Check(t, err)
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	rig.Check(t, err)
	return resp.StatusCode == http.StatusOK, string(text)
}

// Each follower has one consumer that hangs: in a local group, and in a relayed one.
func TestLivenessProbeFailsOnlyBehindHungConsumer(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	c := rig.StartCluster(t, k, 3, 3, "--liveness-stall", "30s")
	active := rig.ActiveSidecar(t, c)
	followers := rig.RunningExcept(c, active)
	var workers []*lab.Process
	for i, variant := range []string{"franz-go-kip848-batch", "librdkafka-eager-batch"} {
		g := rig.NewLiveGroup(t, k, followers[i].Addr(), fmt.Sprint("liveness-", i))
		workers = append(workers, g.Start(t, rig.AllWorkers()[variant])...)
		if i == 1 {
			rig.RunCLI(t, []string{"handover", g.Name, "--bootstrap", g.Addr, "--execute"})
			g.WaitFlowing(t, 3) // the probe fails only after progress
			g.WaitCommitted(t)
		}
		g.Poison(t, 3, "hang")
	}
	expectPass := func(s *lab.Sidecar) error {
		if passes, body := probeConsumers(t, s); !passes {
			return fmt.Errorf("the probe fails: %s", body)
		}
		return nil
	}
	for i, s := range followers {
		var passes bool
		var body string
		wait.For(t, "the probe fails", func() bool { passes, body = probeConsumers(t, s); return !passes })
		rig.CheckContains(t, body, "stalled at offset", fmt.Sprintf("of liveness-%d-", i))
		rig.Check(t, expectPass(active))
		workers[i].Kill()
		wait.NoError(t, func() error { return expectPass(s) })
	}
}

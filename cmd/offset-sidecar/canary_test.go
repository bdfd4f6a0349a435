package main

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// A canary is ended by deleting all its pods, and a bad one may also crash in all of them.
func TestLosingTwoCanariesAtOnceCostsNoQuorum(t *testing.T) {
	for name, end := range map[string]func(canaries []*sidecartest.Pod){
		"deleted": func(canaries []*sidecartest.Pod) {
			for _, p := range canaries {
				p.Terminate()
			}
			for _, p := range canaries {
				p.AwaitExit()
			}
		},
		"killed": func(canaries []*sidecartest.Pod) {
			for _, p := range canaries {
				p.Host.Down()
			}
			for _, p := range canaries {
				p.Kill()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			memnet.Test(t, func(t *testing.T) {
				// The canaries' zones make them better voters than two of the old pods.
				cluster := program.StartCluster(t, 3, "--revision", "old", "--zone", "a")
				old := slices.Clone(cluster.Pods)
				var canaries []*sidecartest.Pod
				for _, zone := range []string{"b", "c"} {
					cluster.AddFlags("--revision", "new", "--zone", zone)
					canaries = append(canaries, cluster.AddPod())
				}
				time.Sleep(time.Minute)
				id := cluster.Active().Sidecar.Status().ClusterID

				end(canaries)
				time.Sleep(3 * time.Second) // for an election, but not for a recovery
				if !slices.ContainsFunc(old, func(p *sidecartest.Pod) bool { return p.Sidecar.Status().Active }) {
					t.Error("no sidecar is active 3s after the canaries have ended")
				}
				cluster.AwaitHealthy()
				if now := cluster.Active().Sidecar.Status().ClusterID; now != id {
					t.Errorf("the cluster %s was recovered as %s", id, now)
				}
			})
		})
	}
}

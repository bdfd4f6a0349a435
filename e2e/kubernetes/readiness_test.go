//go:build kubernetes && long

package kubernetes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func podNames(pods []pod) (names []string) {
	for _, p := range pods {
		names = append(names, p.Metadata.Name)
	}
	return names
}

// podsOtherThan returns the application's pods that are not among known.
func (a *app) podsOtherThan(known []pod) []pod {
	return slices.DeleteFunc(a.pods(), func(p pod) bool { return slices.Contains(podNames(known), p.Metadata.Name) })
}

// expectStoppedRollout deploys a release with a wrong assignor, and checks that it replaces no pod. It then rolls back.
func (a *app) expectStoppedRollout(deploy func()) {
	a.t.Helper()
	old := a.pods()
	a.lossless("a release with a wrong assignor", len(old), func() {
		deploy()
		wait.NoError(a.t, func() error {
			if !strings.Contains(join(a.logs.since(0)), "its assignors (range) include none that all members have") {
				return errors.New("no sidecar has logged why its pod is not ready")
			}
			return nil
		})

		// Between two crashes of the application, its pod would be ready but for the probe.
		a.waitForPods(1, func(p pod) bool { return p.container("app").RestartCount >= 2 })
		mark := a.records.produced()
		wait.NoError(a.t, func() error {
			readers, err := a.records.readers(mark)
			if err == nil && !slices.Equal(readers, podNames(old)) {
				err = fmt.Errorf("the partitions are read by %v, want %v", readers, podNames(old))
			}
			return err
		})
		if added := a.podsOtherThan(old); len(added) != 1 || added[0].ready() {
			a.t.Errorf("the new pods are %+v, want one that is not ready", added)
		}
		a.kubectl("rollout", "undo", "deployment/"+a.name)
	})
	if added := a.podsOtherThan(old); len(added) > 0 {
		a.t.Errorf("the old pods were replaced by %v", podNames(added))
	}
}

func TestReleaseWithWrongAssignorStopsItsRollout(t *testing.T) {
	a := newApp(t)
	a.install("--consumer-readiness")
	a.expectStoppedRollout(func() {
		a.apply(a.manifest(current, a.deploymentOf(a.name, "app: "+a.name, 3, "-range"), "--consumer-readiness"))
	})
	a.orderly("a good release", 3, a.restart)
}

// With anchors, the pods' sidecars have no data directory.
func TestChartStopsRolloutWithWrongAssignor(t *testing.T) {
	a := newApp(t)
	a.installChart("--set", "consumerReadiness=true,anchors.enabled=true", "--wait")
	labels := "app: " + a.name + ", offset-sidecar/cluster: " + a.name
	a.lossless("install", 3, func() { a.rollOut(a.deploymentOf(a.name, labels, 3)) })
	a.expectStoppedRollout(func() { a.apply(a.deploymentOf(a.name, labels, 3, "-range")) })

	// A frozen consumer sends no heartbeat from which the sidecar could learn again that it has joined.
	victim := a.pods()[0]
	a.signal(victim, "app", "STOP")
	a.signal(victim, "offset-sidecar", "KILL")
	a.waitForPods(1, func(p pod) bool { return p.container("offset-sidecar").RestartCount > 0 && p.ready() })
	a.signal(victim, "app", "CONT")
}

func TestLosingTwoCanariesAtOnceCostsNoQuorum(t *testing.T) {
	a := newApp(t)
	a.install("--consumer-readiness")
	old := a.pods()
	cluster := a.members(old[0]).ClusterID

	// On one node, only zones can make the canaries better voters than the old pods.
	addCanaries := func() {
		for _, zone := range []string{"b", "c"} {
			canary := a.deploymentOf(a.name+"-"+zone, "app: "+a.name+", track: "+zone, 1, "-session-timeout=6s")
			canary = a.manifest(current, canary, "--share-sidecars", a.name, "--consumer-readiness")
			a.apply(strings.Replace(canary, "--data-dir=/data", "--data-dir=/data\n            - --zone="+zone, 1))
		}
		a.waitForPods(5, pod.ready)
		time.Sleep(25 * time.Second) // a vote moves after 10s, and a second one must not
	}
	deleteCanaries := func() { a.kubectl("delete", "deployment", a.name+"-b", a.name+"-c") }

	a.orderly("add two canaries", 5, addCanaries)
	a.orderly("delete both", 3, deleteCanaries)
	a.orderly("add them again", 5, addCanaries)
	a.step("lose both", 3, func() {
		canaries := a.podsOtherThan(old)
		a.signalPods("STOP", canaries...)
		deleteCanaries()
		a.forceDelete(canaries...)
	})
	if now := a.members(old[0]).ClusterID; now != cluster {
		t.Errorf("the cluster %s lost its quorum, and was recovered as %s", cluster, now)
	}
}

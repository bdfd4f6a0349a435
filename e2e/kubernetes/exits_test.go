//go:build kubernetes && long

package kubernetes

import (
	"errors"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// podFault is a way in which consumers stop without leaving their group.
type podFault struct {
	name     string
	pods     int
	onTerm   string // the counter's -on-term
	cause    func(*app)
	probe    bool // only the liveness probe ends it, so without sidecars it lasts forever
	vanishes bool // the sidecar is lost too, so the session must expire
}

var podFaults = []podFault{
	{name: "rollout", pods: 3, onTerm: "exit", cause: (*app).restart},
	{name: "rollout-killed", pods: 3, onTerm: "ignore", cause: (*app).restart},
	{name: "delete", pods: 3, onTerm: "exit", cause: func(a *app) { a.kubectl("delete", "pod", a.victim().Metadata.Name) }},
	{name: "vanish", pods: 2, onTerm: "exit", cause: (*app).vanish, vanishes: true},
	{name: "hang", pods: 3, onTerm: "leave", cause: (*app).hang, probe: true},
}

// victim returns the active pod, or any pod if there are no sidecars.
func (a *app) victim() pod {
	if a.direct {
		return a.pods()[0]
	}
	return a.activePod()
}

// vanish removes a pod whose containers get no chance to react.
func (a *app) vanish() {
	p := a.victim()
	a.signalPods("STOP", p)
	a.forceDelete(p)
}

// signalPods sends a signal to all containers of the pods. The sidecars come first, so that they cannot react.
func (a *app) signalPods(signal string, pods ...pod) {
	for _, container := range []string{"offset-sidecar", "app"} {
		for _, p := range pods {
			if container == "app" || !a.direct {
				a.signal(p, container, signal)
			}
		}
	}
}

func (a *app) forceDelete(pods ...pod) {
	args := []string{"delete", "pod", "--force", "--grace-period=0"}
	for _, p := range pods {
		args = append(args, p.Metadata.Name)
	}
	a.kubectl(args...)
}

// hang makes a consumer hang, and waits until the kubelet starts to restart it.
func (a *app) hang() {
	a.signal(a.pods()[0], "app", "USR1")
	wait.NoError(a.t, func() error {
		time.Sleep(time.Second) // kubectl is expensive
		if a.kubectl("get", "events", "--field-selector=reason=Killing", "-o", "name") == "" {
			return errors.New("the kubelet has stopped no container")
		}
		return nil
	})
}

// installWith installs a Deployment whose counters have the given arguments. flags are for 'manifest'.
func (a *app) installWith(pods int, args []string, flags ...string) {
	a.t.Helper()
	file := a.deploymentOf(a.name, "app: "+a.name, pods, args...)
	if !a.direct {
		a.createSecret()
		file = a.manifest(current, file, flags...)
	}
	a.lossless("install", pods, func() { a.rollOut(file) })
}

// longestDelay causes the fault in a new application, checks that no record is lost, and returns the longest time that a
// record has waited.
func (f podFault) longestDelay(t testing.TB, direct bool, args ...string) (longest time.Duration) {
	a := newApp(t)
	defer a.stop()
	var flags []string
	if f.probe {
		flags = []string{"--liveness-probe"}
	}
	a.direct = direct
	a.installWith(f.pods, append(args, "-on-term="+f.onTerm), flags...)
	before := a.checkedReports
	a.abrupt(f.name, f.pods, func() { f.cause(a) })
	for _, r := range a.records.since(before) {
		longest = max(longest, r.delay)
	}
	return longest
}

// The session timeout outlasts the test, so the group settles only if it does not wait for one.
func TestExitedPodsLeaveTheirGroup(t *testing.T) {
	for _, f := range podFaults {
		if !f.vanishes && !f.probe {
			t.Run(f.name, func(t *testing.T) { f.longestDelay(t, false, "-session-timeout=20m", "-rebalance-timeout=20m") })
		}
	}
}

// The slow and the paused consumer are behind for longer than the hung one, which takes a grace period to kill.
func TestLivenessProbeRestartsOnlyHungConsumer(t *testing.T) {
	slow, paused, hung := newApp(t), newApp(t), newApp(t)
	for _, a := range []*app{slow, paused} {
		a.installWith(1, nil, "--liveness-probe", "--liveness-stall=30s")
	}
	slow.signal(slow.pods()[0], "app", "USR2")
	_, err := paused.sidecarCommand(paused.pods()[0], "groups", "pause", paused.namespace, "--execute")
	check(t, err)
	hung.installChart("--set", "livenessProbe.enabled=true")
	hung.orderly("install", 3, func() { hung.rollOut(hung.deploymentOf(hung.name, "offset-sidecar/cluster: "+hung.name, 3)) })
	hung.abrupt("hang", 3, hung.hang)
	hung.waitForPods(1, func(p pod) bool { return p.container("app").RestartCount > 0 }) // the kubelet reports it late
	for a, want := range map[*app]int{slow: 0, paused: 0, hung: 1} {
		restarts := 0
		for _, p := range a.pods() {
			restarts += p.container("app").RestartCount
		}
		if restarts != want {
			t.Errorf("%s: %d restarts, want %d", a.name, restarts, want)
		}
	}
}

// BenchmarkPodFaults reports the median of each fault's longest delay in seconds, with and without sidecars.
func BenchmarkPodFaults(b *testing.B) {
	for _, f := range podFaults {
		b.Run(f.name, func(b *testing.B) {
			samples := map[string][]time.Duration{}
			for b.Loop() {
				samples["sidecar"] = append(samples["sidecar"], f.longestDelay(b, false))
				if !f.probe {
					samples["direct"] = append(samples["direct"], f.longestDelay(b, true))
				}
			}
			reportMedians(b, samples)
		})
	}
}

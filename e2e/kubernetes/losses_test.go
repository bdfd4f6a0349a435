//go:build kubernetes && long

package kubernetes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// loss is an event that costs the sidecars their quorum.
type loss struct {
	name          string
	before, after int // pods
	// cause gets the pods, those with a replica first, and returns the ones that it leaves alone.
	cause func(a *app, pods []pod) (survivors []pod)
}

var losses = []loss{
	{"disk-returns-first", 3, 3, func(a *app, pods []pod) []pod {
		defer a.cordon()()
		a.signalPods("STOP", pods...)
		a.forceDelete(pods[1:]...)
		a.signalPods("KILL", pods[0])
		a.waitForPods(1, func(p pod) bool { return p.container("app").RestartCount > 0 })
		return nil
	}},
	{"disk-returns-last", 3, 3, func(a *app, pods []pod) []pod {
		a.signalPods("STOP", pods...)
		a.forceDelete(pods[1:]...)
		a.waitForPods(2, func(p pod) bool { return p.ready() && p.Metadata.Name != pods[0].Metadata.Name })
		a.signalPods("KILL", pods[0])
		return nil
	}},
	{"5-of-8", 8, 8, func(a *app, pods []pod) []pod {
		defer a.cordon()()
		a.signalPods("STOP", pods[:5]...)
		a.forceDelete(pods[:5]...)
		mark := a.records.produced()
		wait.NoError(a.t, func() error { _, err := a.records.readers(mark); return err })
		return pods[5:]
	}},
	{"2-of-3", 3, 3, func(a *app, pods []pod) []pod {
		a.signalPods("STOP", pods[:2]...)
		a.forceDelete(pods[:2]...)
		return pods[2:]
	}},
	{"starved-first-start", 0, 3, func(a *app, _ []pod) []pod {
		a.setReplicas(1)
		container, started := "offset-sidecar", "coordinator is active"
		if a.direct {
			container, started = "app", "assigned"
		}
		wait.NoError(a.t, func() error {
			if !strings.Contains(join(a.logs.since(0)), started) || a.pods()[0].container(container).ContainerID == "" {
				return errors.New("the first pod has not started")
			}
			return nil
		})
		first := a.pods()[0]
		a.signal(first, container, "STOP")
		a.setReplicas(3)
		time.Sleep(40 * time.Second)
		a.signal(first, container, "CONT")
		return nil
	}},
}

// cordon keeps new pods pending until uncordon is called.
func (a *app) cordon() (uncordon func()) {
	node := strings.TrimSpace(a.kubectl("get", "nodes", "-o", "name"))
	a.kubectl("cordon", node)
	return func() { a.kubectl("uncordon", node) }
}

func (a *app) waitForPods(n int, matches func(pod) bool) {
	wait.NoError(a.t, func() error {
		if found := slices.DeleteFunc(a.pods(), func(p pod) bool { return !matches(p) }); len(found) < n {
			return fmt.Errorf("%d pods are in the expected state, want %d", len(found), n)
		}
		return nil
	})
}

// replicasFirst returns the pods, once as many of them as possible have a replica.
func (a *app) replicasFirst() (pods []pod) {
	wait.NoError(a.t, func() error {
		var replicas, forwarders []pod
		for _, p := range a.pods() {
			forwards := func(m lab.Member) bool { return m.Self && m.Role == "forwarder" }
			if !a.direct && slices.ContainsFunc(a.members(p).Members, forwards) {
				forwarders = append(forwarders, p)
			} else {
				replicas = append(replicas, p)
			}
		}
		if pods = append(replicas, forwarders...); len(replicas) < min(len(pods), 5) {
			return fmt.Errorf("only %d pods have a replica", len(replicas))
		}
		return nil
	})
	return pods
}

// longestDelays causes the loss in a new application, and checks that it ends with one cluster, in which every pod
// reads, and that no record is lost. It returns the longest wait of any record, and of one in a survivor's partition.
func (l loss) longestDelays(t testing.TB, direct bool) (all, ofSurvivors time.Duration) {
	a := newApp(t)
	defer a.stop()
	a.direct = direct
	a.installWith(l.before, nil)
	pods, readers := a.replicasFirst(), map[int]string{}
	a.settle(l.before)
	earlier := a.records.since(0)
	for _, r := range earlier {
		readers[r.record%partitions] = r.pod
	}
	var survivors []pod
	a.step(l.name, l.after, func() { survivors = l.cause(a, pods) })
	for _, r := range a.records.since(len(earlier)) {
		if r.repeat {
			continue
		}
		all = max(all, r.delay)
		if slices.ContainsFunc(survivors, func(p pod) bool { return p.Metadata.Name == readers[r.record%partitions] }) {
			ofSurvivors = max(ofSurvivors, r.delay)
		}
	}
	return all, ofSurvivors
}

// BenchmarkQuorumLosses reports the median of each loss's longest delay in seconds, with and without sidecars.
func BenchmarkQuorumLosses(b *testing.B) {
	for _, l := range losses {
		b.Run(l.name, func(b *testing.B) {
			samples := map[string][]time.Duration{}
			for b.Loop() {
				for _, variant := range []string{"sidecar", "direct"} {
					all, ofSurvivors := l.longestDelays(b, variant == "direct")
					if samples[variant] = append(samples[variant], all); ofSurvivors > 0 {
						samples[variant+"-survivors"] = append(samples[variant+"-survivors"], ofSurvivors)
					}
				}
			}
			reportMedians(b, samples)
		})
	}
}

//go:build kubernetes && long

package kubernetes

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// BenchmarkDeployment compares a Deployment of three pods with and without sidecars, and reports medians in seconds:
//
//	start     from kubectl apply to the first record
//	0to3      from kubectl scale to the first record
//	rollout   from kubectl rollout restart to the end of kubectl rollout status
//	settled   from kubectl rollout restart until the old pods are gone and all new pods read
//
// The variant "idle" connects directly, and has a native sidecar that does nothing and has no probes. It shows what the
// kubelet takes to start any second container.
//
// Each iteration measures all variants, so that they see the same load.
func BenchmarkDeployment(b *testing.B) {
	samples := map[string][]time.Duration{}
	for b.Loop() {
		for _, variant := range []string{"direct", "idle", "sidecar"} {
			for name, d := range measure(b, variant) {
				samples[name+"-"+variant] = append(samples[name+"-"+variant], d)
			}
		}
	}
	reportMedians(b, samples)
}

func reportMedians(b *testing.B, samples map[string][]time.Duration) {
	for _, name := range slices.Sorted(maps.Keys(samples)) {
		values := slices.Sorted(slices.Values(samples[name]))
		b.Log(name, values)
		b.ReportMetric((values[(len(values)-1)/2]+values[len(values)/2]).Seconds()/2, "s/"+name)
	}
	b.ReportMetric(0, "ns/op")
}

func measure(b *testing.B, variant string) map[string]time.Duration {
	a := newApp(b)
	defer a.stop()
	a.direct = variant != "sidecar"
	file := a.deployment()
	switch variant {
	case "idle":
		idle := strings.NewReplacer("name: app", "name: idle, restartPolicy: Always", upstream, "127.0.0.1:1")
		file += "      initContainers: [" + idle.Replace(a.container()) + "]\n"
	case "sidecar":
		a.createSecret()
		file = a.manifest(current, file)
	}
	settle := func() {
		a.settle(3)
		if !a.direct {
			a.waitForVoters()
		}
	}
	timeToFirstRecord := func(action func()) (d time.Duration) {
		start := time.Now()
		action()
		wait.NoError(a.t, func() error {
			for _, r := range a.records.since(0) {
				if d = r.time.Sub(start); d > 0 {
					return nil
				}
			}
			return errors.New("no record was processed")
		})
		settle()
		return d
	}
	scaleToZero := func() {
		a.setReplicas(0)
		a.settle(0)
	}

	times := map[string]time.Duration{"start": timeToFirstRecord(func() { a.apply(file) })}
	scaleToZero()
	times["0to3"] = timeToFirstRecord(func() { a.setReplicas(3) })
	start := time.Now()
	a.restart()
	times["rollout"] = time.Since(start)
	a.settle(3)
	times["settled"] = time.Since(start)
	scaleToZero()
	return times
}

// BenchmarkWorkingSet reports the least and the most memory that the kubelet counts for the sidecars of ten pods.
func BenchmarkWorkingSet(b *testing.B) {
	a := newApp(b)
	a.install()
	a.setReplicas(10)
	node := strings.TrimSpace(a.kubectl("get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"))
	a.waitForRollout("deployment/" + a.name)
	var sizes []float64
	for b.Loop() {
		time.Sleep(time.Minute)
		var summary struct {
			Pods []struct {
				PodRef     struct{ Namespace string }
				Containers []struct {
					Name   string
					Memory struct{ WorkingSetBytes float64 }
				}
			}
		}
		check(b, get("/api/v1/nodes/"+node+"/proxy/stats/summary", &summary))
		for _, p := range summary.Pods {
			for _, c := range p.Containers {
				if p.PodRef.Namespace == a.namespace && c.Name == "offset-sidecar" {
					sizes = append(sizes, c.Memory.WorkingSetBytes/(1<<20))
				}
			}
		}
	}
	if b.Logf("%.1f", sizes); len(sizes) < 10 {
		b.Fatal("the kubelet reports fewer than ten sidecars")
	}
	b.ReportMetric(slices.Min(sizes), "MiB/least")
	b.ReportMetric(slices.Max(sizes), "MiB/most")
	b.ReportMetric(0, "ns/op")
}

//go:build full

package main

import (
	"runtime"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/scaletest"
	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// scaleCost adds the bytes that the whole process has allocated, which stand in for CPU time.
type scaleCost struct {
	scaletest.Cost
	allocated int
}

// measureOperations returns the cost of each of scaletest.Operations.
func measureOperations(t *testing.T, size scaletest.Size) (costs []scaleCost) {
	memnet.Test(t, func(t *testing.T) {
		workload, err := scaletest.Start(memnet.Net(t), size, t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(workload.Close)

		_, s := run(t, t.TempDir(), []string{workload.Kafka.Addr()})
		status := s.Status()
		command := func(args []string) (int, string, string) { return call(t, nil, args...) }
		err = workload.Load(scaletest.Sidecar{Listen: status.Listen, Admin: status.Admin, HTTP: status.HTTP, Command: command})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // for the claims and the first measurement of lag

		for _, op := range scaletest.Operations {
			var before, after runtime.MemStats
			cost, err := workload.Measure(op, func(perform func()) {
				runtime.ReadMemStats(&before)
				perform()
				runtime.ReadMemStats(&after)
			})
			if err != nil {
				t.Error(err)
			}
			costs = append(costs, scaleCost{cost, int(after.TotalAlloc - before.TotalAlloc)})
		}
	})
	return costs
}

func TestNothingGrowsFasterThanItsJob(t *testing.T) {
	size := scaletest.Size{
		Cluster: bigkafka.Size{Brokers: 3, Topics: 100, Groups: 30},
		Topics:  5, Partitions: 20, Groups: 20, Members: 5, Commits: 4,
	}
	usual := measureOperations(t, size)
	if t.Failed() {
		return
	}

	for _, dimension := range scaletest.Dimensions {
		t.Run(dimension.String(), func(t *testing.T) {
			for i, grown := range measureOperations(t, size.Grown(dimension)) {
				allocated := scaletest.Quantity{Name: "allocated bytes", Usual: usual[i].allocated, Grown: grown.allocated, Noise: 2 << 20}
				counts := append(scaletest.BrokerCounts(usual[i].Cost, grown.Cost), scaletest.Counts(usual[i].Cost, grown.Cost)...)
				for _, quantity := range append(counts, allocated) {
					if err := scaletest.Operations[i].Check(dimension, quantity); err != nil {
						t.Errorf("%v\n%v", err, grown.Brokers)
					}
				}
			}
		})
	}
}

//go:build !race || full

package main

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestRateLimitHoldsAndSkipsNoRecord(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		r := startLimitedReader(t, cluster, protocol, "20", allAt(2000))
		r.expectRate(20)
		if at := r.positions(); slices.Contains(at[:], 0) {
			t.Errorf("a partition has had no turn: the group is at %v", at)
		}

		r.expectNoRebalance(cluster.Pods, func() {
			r.throttle("--rate", "100")
			r.expectRate(100)
		})
		r.throttle("--rate", "10")
		r.expectRate(10)

		r.throttle("--rate", "off")
		time.Sleep(2 * time.Second)
		if at := r.positions(); at != allAt(2000) {
			t.Errorf("soon after the limit, the group is only at %v", at)
		}
	})
}

func TestOnePodWithABacklogGetsTheWholeRate(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "classic", func(t *testing.T, cluster *sidecartest.Cluster) {
		r := startLimitedReader(t, cluster, classicProtocol, "200", groupOffsets{10_000})
		r.expectRate(200)

		// New records in the other pods do not wait for that backlog, and do not take half of the rate either.
		got := r.expectAtMost(200, func() {
			for range 20 {
				r.produce(groupOffsets{0, 3, 3, 3, 3, 3})
				time.Sleep(time.Second)
			}
		})
		if at := r.positions(); got < 18*200 || slices.Min(at[:]) < 57 {
			t.Errorf("%d records arrived in 20 s, and the group is at %v", got, at)
		}

		r.produce(groupOffsets{120_000})
		r.throttle("--rate", "5000")
		r.expectRate(5000)
	})
}

func TestRateLimitSurvivesTheRestartOfASidecarWithoutADisk(t *testing.T) {
	if _, err := os.Stat("/dev/shm"); err != nil {
		t.Skip("this system has no /dev/shm")
	}
	t.Parallel()
	runOnCluster(t, "classic", func(t *testing.T, cluster *sidecartest.Cluster) {
		pod := cluster.AddPodWithRole("client")
		t.Cleanup(func() { _ = os.Remove("/dev/shm/offset-sidecar-limits-" + pod.UID) })
		r := newBacklogReader(t, cluster, classicProtocol)
		r.start(pod)
		r.awaitBalance()
		r.throttle("--rate", "20")
		r.produce(allAt(1000))

		r.expectAtMost(20, func() {
			time.Sleep(5 * time.Second)
			pod.Kill()
			pod.Start()
			time.Sleep(time.Minute)
		})
		r.expectRate(20)
		r.throttle("--rate", "off")
	})
}

// The new cluster knows the limit only once the member has rejoined.
func TestRateLimitHoldsInAPodThatOutlivesEveryReplica(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "classic", func(t *testing.T, cluster *sidecartest.Cluster) {
		replicas := slices.Clone(cluster.Pods)
		survivor := cluster.AddPodWithRole("client")
		r := newBacklogReader(t, cluster, classicProtocol)
		r.joinAll([]*sidecartest.Pod{survivor}, kgo.HeartbeatInterval(20*time.Second))
		r.throttle("--rate", "20")
		r.produce(allAt(2000))
		r.stops[survivor] = goUntilStopped(func(ctx context.Context) {
			for ctx.Err() == nil {
				r.process(r.members[survivor].PollFetches(ctx).Records())
			}
		})

		r.expectAtMost(20, func() {
			cluster.Destroy(replicas...)
			cluster.Replenish(4)
			time.Sleep(2 * time.Minute)
		})
		r.expectRate(20)
		r.throttle("--rate", "off") // which removes the pod's file
	})
}

func TestRateLimitSurvivesFailoversRestartsAndRollouts(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		r := startLimitedReader(t, cluster, protocol, "40", allAt(5000))
		r.expectAtMost(40, func() {
			time.Sleep(5 * time.Second)
			cluster.FailOver()
			for _, pod := range cluster.Pods {
				time.Sleep(10 * time.Second)
				pod.Kill()
				pod.Start()
				cluster.AwaitHealthy()
			}

			// Without a majority, each sidecar has only its disk to go by.
			cluster.Kill(cluster.Pods...)
			for _, pod := range cluster.Pods {
				pod.Start()
				time.Sleep(10 * time.Second)
			}
			cluster.AwaitHealthy()

			for _, old := range slices.Clone(cluster.Pods) {
				r.start(cluster.AddPod())
				time.Sleep(15 * time.Second)
				r.stop(old)
				old.Stop()
				old.Delete()
				cluster.AwaitHealthy()
			}
			r.awaitBalance()
		})
		r.expectRate(40)
	})
}

func TestRateLimitSurvivesTheLossOfEveryDisk(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		r := startLimitedReader(t, cluster, protocol, "20", allAt(1000))
		scaleToZeroAndBack := func() {
			for _, pod := range cluster.Pods {
				r.stop(pod)
			}
			cluster.Destroy(cluster.Pods...)
			cluster.Replenish(3)
			r.start(cluster.Pods...)
			r.awaitBalance()
		}
		r.expectAtMost(20, scaleToZeroAndBack)
		r.expectRate(20)

		r.throttle("--rate", "off")
		scaleToZeroAndBack()
		if out := cluster.Pods[0].Output("groups", "describe", r.name); strings.Contains(out, "limited") {
			t.Errorf("a limit that was ended has come back:\n%s", out)
		}
	})
}

func TestRateLimitThatIsSetInAPauseCoversTheReplay(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		r := newBacklogReader(t, cluster, protocol)
		r.produce(allAt(1000))
		r.start(cluster.Pods...)
		wait.For(t, "the backlog to be read", func() bool { return r.positions() == allAt(1000) })

		pod := cluster.Pods[1]
		pod.Output("groups", "pause", r.name, "--execute")
		r.throttle("--rate", "20", "--until", "2m")
		endsAt := time.Now().Add(2 * time.Minute)
		pod.Output("groups", "seek", r.name, "--all-topics", "--to", "0", "--live", "--execute")
		r.expectAtMost(20, func() { pod.Output("groups", "resume", r.name, "--execute") })
		r.expectRate(20)

		time.Sleep(time.Until(endsAt) + 2*time.Second)
		if got := len(r.arrivals); got != 2*groupPartitions*1000 {
			t.Errorf("soon after --until, %d records have arrived, want each twice", got)
		}
		out := pod.Output("groups", "history", r.name, "--events")
		if !strings.Contains(out, "no limit, automatically; ends the limit of 20 records a second") {
			t.Errorf("the end of the limit has no event:\n%s", out)
		}
	})
}

// The other group has the client id of a member, and is in the same pod.
func TestRateLimitLeavesOtherGroupsAlone(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "classic", func(t *testing.T, cluster *sidecartest.Cluster) {
		startLimitedReader(t, cluster, classicProtocol, "10", allAt(1000))
		other := newBacklogReader(t, cluster, groupProtocol{"other", "classic", []kgo.Opt{kgo.Balancers(kgo.RangeBalancer())}})
		other.start(cluster.Pods...)
		other.awaitBalance()

		other.produce(allAt(1000))
		time.Sleep(time.Second)
		if at := other.positions(); at != allAt(1000) {
			t.Errorf("after a second, the other group is only at %v", at)
		}
	})
}

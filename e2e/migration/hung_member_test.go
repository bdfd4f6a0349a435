//go:build e2e

package migration

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	shortestStop = 10 * time.Second // without a record; a postponed handover stops the members for 15 s
	longestStop  = 25 * time.Second
	probeTimeout = 800 * time.Millisecond
	untilRestart = time.Minute // from the first to the last of the failed probes that make a kubelet restart a container
)

// The others stop once, the probe fails for long enough to restart the member, and the handover follows that restart.
func TestDirectConsumerJoinsWhileMemberHangs(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	workers := map[string]rig.Worker{"librdkafka": rig.AllWorkers()["librdkafka-kip848-batch"]}
	if rig.Long {
		workers["java"] = rig.AllWorkers()["java-kip848-batch"]
		workers["java-static"] = rig.AllWorkers()["java-kip848-instance-batch"]
	}

	rig.RunEach(t, workers, len(workers), func(t *testing.T, name string, worker rig.Worker) {
		s := rig.StartSidecar(t, k, "--cluster", "hung-"+name)
		g := rig.NewLiveGroup(t, k, s.Addr(), "hung-"+name)
		members := g.Start(t, worker, worker)
		g.WaitFlowing(t, 0, 1, 2, 3)
		hang := g.Poison(t, 3, "hang")
		direct := startBlockingConsumer(t, k.Addrs(), g.Name)

		wait.For(t, "the probe fails", func() bool { return !probePasses(t, s) })
		for failedAt := time.Now(); time.Since(failedAt) < untilRestart; time.Sleep(time.Second) {
			// A probe that runs out of time passes by design, which can happen on a busy machine.
			sentAt := time.Now()
			if probePasses(t, s) && time.Since(sentAt) < probeTimeout {
				t.Errorf("the probe passes again after %v", time.Since(failedAt))
				break
			}
		}
		checkStops(t, g, 1-hang.Worker, hang.At, 1)

		// The next reader must not hang on the same record.
		var through kadm.Offsets
		through.AddOffset(g.Name, 3, hang.Offset+1, -1)
		_, err := rig.NewAdmin(t, k.Addrs()).DeleteRecords(rig.Context(t), through)
		rig.Check(t, err)

		members[hang.Worker].Kill()
		g.Join(t, worker)
		direct.waitReading(t)
		rig.WaitOwner(t, s, g.Name, "upstream", "members")
		g.WaitCommitted(t)
	})
}

// franz-go never leaves its group by itself. It sends no heartbeats while a revocation is blocked, so its rebalance
// timeout matters only if that is shorter than its session.
func TestHungMemberIsFencedForDirectConsumer(t *testing.T) {
	t.Parallel()
	const timeout = 25 * time.Second
	s, g, hung := startGroupWithBlockingConsumer(t, "hung-fenced", kgo.RebalanceTimeout(timeout))
	hung.hang(t)
	hungAt := time.Now()

	direct := startBlockingConsumer(t, s.Upstream, g.Name)
	direct.waitReading(t)
	if waited := time.Since(hungAt); waited < timeout {
		t.Errorf("the member was removed after only %v", waited)
	}
	rig.CheckContains(t, s.Tail(100), "did not revoke partitions within "+timeout.String())

	g.WaitCommitted(t)
	hung.resume()
	hung.waitReading(t)
}

func TestAdoptionWaitsForHungMember(t *testing.T) {
	t.Parallel()
	s, g, hung := startGroupWithBlockingConsumer(t, "hung-adoption")
	direct := startBlockingConsumer(t, s.Upstream, g.Name)
	direct.waitReading(t)

	// If franz-go hung with a partition still to revoke, it would stop its heartbeats, and Kafka would remove it.
	waitStable(t, s.Upstream, g.Name, 3)
	hung.waitReading(t)
	g.WaitCommitted(t)

	hung.hang(t)
	wait.For(t, "the sidecar knows of the stall", func() bool {
		out, _ := s.Admin("groups", "describe", g.Name, "-o", "json")
		return strings.Contains(out, `"stopped_at"`)
	})

	leftAt := time.Now()
	direct.leave()
	time.Sleep(adoptionDelay + 2*shortestStop)
	checkStops(t, g, 0, leftAt, 0)
	rig.Check(t, rig.VerifyOwner(t, s, g.Name, "upstream", "members"))

	// The exit status says that the group is unhealthy.
	explanation, _ := s.Admin("groups", "explain", g.Name)
	rig.CheckContains(t, explanation, "offset-sidecar adopt", "--execute "+g.Name)

	startMigration(t, "adopt", g.Name, s)
	rig.WaitOwner(t, s, g.Name, "adopting", "")
	hung.resume()
	rig.WaitOwner(t, s, g.Name, "here", "")
	g.WaitCommitted(t)
}

// startGroupWithBlockingConsumer starts a sidecar, and a KIP-848 group of one worker and one blockingConsumer.
func startGroupWithBlockingConsumer(t *testing.T, name string,
	opts ...kgo.Opt) (*lab.Sidecar, *rig.LiveGroup, *blockingConsumer) {
	t.Helper()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g := rig.NewLiveGroup(t, k, s.Addr(), name)
	g.Start(t, rig.AllWorkers()["librdkafka-kip848-batch"])

	consumer := startBlockingConsumer(t, s.Addr(), name, opts...)
	consumer.waitReading(t)
	rig.WaitClaimed(t, rig.NewAdmin(t, k.Addrs()), name, rig.ClusterName(t), s)
	return s, g, consumer
}

// waitStable waits until a KIP-848 group has this many members, and each has its final partitions.
func waitStable(t *testing.T, addr, name string, members int) {
	t.Helper()
	admin := rig.NewAdmin(t, addr)
	wait.For(t, "the group is stable", func() bool {
		groups, _ := admin.DescribeConsumerGroups(t.Context(), name)
		return groups[name].State == "Stable" && len(groups[name].Members) == members
	})
}

func probePasses(t *testing.T, s *lab.Sidecar) bool {
	t.Helper()
	resp, err := http.Get("http://" + s.HTTPAddr() + "/livez?consumers")
	rig.Check(t, err)
	rig.Check(t, resp.Body.Close())
	return resp.StatusCode == http.StatusOK
}

// checkStops checks how often, and for how long, a worker has stopped reading since a time.
func checkStops(t *testing.T, g *rig.LiveGroup, worker int, since time.Time, allowed int) {
	t.Helper()
	times := []time.Time{since, time.Now()}
	for partition := range rig.Partitions {
		for _, read := range g.Reads(partition, since) {
			if read.Worker == worker {
				times = append(times, read.At)
			}
		}
	}
	slices.SortFunc(times, time.Time.Compare)

	stops := 0
	for i := 1; i < len(times); i++ {
		if gap := times[i].Sub(times[i-1]); gap >= shortestStop {
			stops++
			rig.CheckTime(t, "a stop of the healthy member", gap, longestStop)
		}
	}
	if stops > allowed {
		t.Errorf("the healthy member has stopped %d times, want at most %d", stops, allowed)
	}
}

// blockingConsumer is a KIP-848 member that revokes partitions only between batches. Unlike a worker, it can recover
// from a hang, and leave its group.
type blockingConsumer struct {
	batches    atomic.Int64
	shouldHang atomic.Bool
	isHung     atomic.Bool
	leave      func()
}

// startBlockingConsumer joins the group with this name, which is also that of its topic.
func startBlockingConsumer(t *testing.T, addr, name string, opts ...kgo.Opt) *blockingConsumer {
	t.Helper()
	opts = append(opts, kgo.SeedBrokers(addr), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name),
		kgo.ServerSideBalancer(), kgo.BlockRebalanceOnPoll(), kgo.DisableAutoCommit())
	client, err := kgo.NewClient(opts...)
	rig.Check(t, err)

	c := &blockingConsumer{leave: sync.OnceFunc(client.CloseAllowingRebalance)}
	t.Cleanup(c.leave)
	rig.Repeat(t, func() {
		defer client.AllowRebalance()
		if client.PollFetches(t.Context()).NumRecords() == 0 {
			return
		}

		c.batches.Add(1)
		for c.shouldHang.Load() && t.Context().Err() == nil {
			c.isHung.Store(true)
			time.Sleep(100 * time.Millisecond)
		}

		// A commit fails after the member was fenced, and those records are read again.
		_ = client.CommitUncommittedOffsets(t.Context())
	})
	return c
}

func (c *blockingConsumer) hang(t *testing.T) {
	t.Helper()
	c.shouldHang.Store(true)
	wait.For(t, "the consumer hangs", c.isHung.Load)
}

func (c *blockingConsumer) resume() { c.shouldHang.Store(false) }

// waitReading waits until the consumer has read a few more batches.
func (c *blockingConsumer) waitReading(t *testing.T) {
	t.Helper()
	target := c.batches.Load() + 3
	wait.For(t, "the consumer reads", func() bool { return c.batches.Load() >= target })
}

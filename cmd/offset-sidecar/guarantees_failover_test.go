package main

import (
	"crypto/rand"
	"encoding/base64"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The active sidecar is cut off from its peers before the last commit, so it must not acknowledge that one. Kafka cannot
// be reached, and so only the other voters' disks can keep the one before.
func TestAcknowledgedCommitSurvivesCrashesAndALostDisk(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3)
		g := newConsumerGroup(t, cluster, classicProtocol)
		active := cluster.Active()
		admin := kadm.NewClient(active.Client())
		defer admin.Close()
		g.awaitCommit(active, 1)
		g.awaitOffsetsInKafka(allAt(1))

		cluster.RefuseKafka()
		if err := g.commitWithoutJoining(admin, allAt(2)); err != nil {
			t.Fatal(err)
		}
		cluster.Split(active, cluster.Except(active)...)
		if g.commitWithoutJoining(admin, allAt(3)) == nil {
			t.Fatal("a sidecar that reaches no other voter has acknowledged a commit")
		}

		cluster.Kill(cluster.Pods...)
		active.Delete()
		cluster.Network.Heal()
		for _, pod := range cluster.Pods {
			pod.Start()
		}
		cluster.Replenish(3)
		g.expectOffsets(allAt(2))
	})
}

// The members retry nothing, so they would see any error. They commit just as the active sidecar fails.
func TestFailoverIsHiddenFromTheOtherSidecarsClients(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := newConsumerGroup(t, cluster, protocol)
		faults := []func(*sidecartest.Pod){
			(*sidecartest.Pod).Kill,
			func(pod *sidecartest.Pod) { cluster.Network.Isolate(pod.Host) },
		}
		for i, fail := range faults {
			old := cluster.Active()
			others := cluster.Except(old)
			g.joinAll(others, kgo.RequestRetries(0))

			g.expectNoRebalance(others, func() {
				fail(old)
				g.commitAll(int64(i))
			})
			cluster.Destroy(old)
			g.expectOffsets(allAt(int64(i)))

			for _, pod := range others {
				g.leave(pod)
			}
			cluster.Replenish(3)
		}
	})
}

// Each member has its turn, so the group's leader is among them. A sidecar is down for so long that a classic member
// reports its partitions as lost, and joins again.
func TestConsumerKeepsItsPartitionsAcrossRestartsOfItsSidecar(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		app := startApplication(t, cluster, protocol)
		restart := func(pod *sidecartest.Pod, stop func()) {
			before := app.partitionsOf(pod)
			app.expectNoRebalance(cluster.Except(pod), func() {
				stop()
				time.Sleep(20 * time.Second)
				pod.Start()
			})
			if after := app.partitionsOf(pod); !slices.Equal(after, before) {
				t.Fatalf("the consumer in %s had the partitions %v, and has %v", pod.Name, before, after)
			}
			app.awaitProgress()
		}

		for _, pod := range cluster.Pods {
			restart(pod, pod.Kill)
		}
		active := cluster.Active()
		restart(active, active.Stop)
	})
}

// The active sidecar fails while a seek waits for a busy member.
func TestLiveSeekContinuesAfterAFailover(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		app := startApplication(t, cluster, protocol)
		pod := cluster.Except(cluster.Active())[0]
		partition := int(app.partitionsOf(pod)[0])

		var seek *sidecartest.Invocation
		app.whileBusy(pod, func() {
			seek = pod.Command(append(app.planRewind(partition, 2), "--live")...)
			time.Sleep(heartbeatTime)
			if !seek.IsRunning() {
				t.Fatalf("the seek has not waited for the member\n%s%s", seek.Stdout.String(), seek.Stderr.String())
			}
			cluster.FailOver()
		})

		seek.AwaitCleanExit(t)
		if err := app.checkRewound(); err != nil {
			t.Fatalf("the seek has finished, but %v", err)
		}
		app.awaitProgress()
	})
}

// An application may commit its old position after a seek. The new active sidecar must ignore that, like the old one.
func TestLateCommitDoesNotUndoASeekAfterAFailover(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := newConsumerGroup(t, cluster, protocol)
		pod := cluster.Except(cluster.Active())[0]
		g.joinAll([]*sidecartest.Pod{pod})
		g.commitAll(50)

		pod.Output("groups", "seek", g.name, "--all-topics", "--to", "0", "--live", "--execute")
		g.awaitBalance()
		cluster.FailOver()
		g.commitAll(50)
		g.expectOffsets(allAt(0))
	})
}

// One partition is paused and rewound, and another has a pause that ends by itself. Each failure is followed by a
// rebalance, which could assign them again.
func TestPausesAndTheirSeeksOutlastFailovers(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		const rewound, timed = 0, 1
		const pauseTime = 90 * time.Second
		app := startApplication(t, cluster, protocol)
		pod := cluster.Pods[0]

		app.pause(pod, rewound)
		pod.Output(append(app.planRewind(rewound, 2), "--live")...)
		pauseEnds := time.Now().Add(pauseTime)
		app.pause(pod, timed, "--until", pauseTime.String())

		restartAll := func() {
			cluster.Kill(cluster.Pods...)
			for _, pod := range cluster.Pods {
				pod.Start()
			}
		}
		for _, fail := range []func(){cluster.FailOver, restartAll} {
			fail()
			cluster.AwaitHealthy()
			app.stopConsumer(pod)
			app.startConsumer(pod)
			app.awaitProgress()
		}

		time.Sleep(time.Until(pauseEnds) - time.Second)
		app.update(timed, func(p *partitionLog) { p.isPaused = false })
		app.awaitProgress()

		app.resume(pod)
		app.awaitProgress()
		if err := app.checkRewound(); err != nil {
			t.Fatal(err)
		}
	})
}

// New sidecars get the history from the raft log in the first rollout, and from a snapshot in the second.
func TestHistoryIsTheSameAfterFailoversAndRollouts(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3)
		g := newConsumerGroup(t, cluster, classicProtocol)
		g.joinAll(cluster.Pods[:1])
		const commits = 10
		for offset := range int64(commits) {
			g.commitAll(offset)
			time.Sleep(time.Second)
		}
		g.leave(cluster.Pods[0])

		want := g.history(cluster.Active(), 0)
		if len(want) != commits {
			t.Fatalf("the history is %+v, want %d commits", want, commits)
		}
		expectHistory := func(after string) {
			if got := g.history(cluster.Active(), 0); !reflect.DeepEqual(got, want) {
				t.Fatalf("after %s, the history is\n%+v\nwant\n%+v", after, got, want)
			}
		}
		rollOut := func() {
			for _, old := range slices.Clone(cluster.Pods) {
				cluster.Replenish(4)
				old.Stop()
				old.Delete()
			}
			cluster.AwaitHealthy()
		}

		cluster.FailOver()
		expectHistory("a failover")
		rollOut()
		expectHistory("a rollout")

		outgrowRaftLog(t, cluster.Active())
		rollOut()
		expectHistory("a rollout with snapshots")
	})
}

// outgrowRaftLog commits to a group of its own until the raft log has dropped its oldest entries. The offset
// stays at 0, so that these commits take no space in the history.
func outgrowRaftLog(t *testing.T, pod *sidecartest.Pod) {
	const logBytes = 18 << 20 // above replicate's maxLogBytes
	const partitions, metadataBytes = 50, 4000
	client := pod.Client()
	defer client.Close()
	admin := kadm.NewClient(client)
	if _, err := admin.CreateTopic(t.Context(), partitions, 1, nil, "filler"); err != nil {
		t.Fatal(err)
	}

	noise := make([]byte, base64.StdEncoding.DecodedLen(metadataBytes)) // which the log cannot compress
	for range logBytes / partitions / metadataBytes {
		var offsets kadm.Offsets
		for partition := range int32(partitions) {
			_, _ = rand.Read(noise)
			metadata := base64.StdEncoding.EncodeToString(noise)
			offsets.Add(kadm.Offset{Topic: "filler", Partition: partition, LeaderEpoch: -1, Metadata: metadata})
		}
		if err := admin.CommitAllOffsets(t.Context(), "filler", offsets); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(10 * time.Second) // for the replicas to trim their logs
}

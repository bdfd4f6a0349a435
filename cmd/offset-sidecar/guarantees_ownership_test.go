package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The consumers would start at the end if they were served without the offsets.
func TestNoRecordIsSkippedWhileKafkaWithholdsTheOffsets(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		app := newApplication(t, cluster, protocol)
		loaded := time.Now().Add(time.Minute)
		cluster.Kafka.ControlKey(int16(kmsg.OffsetFetch), func(r kmsg.Request) (kmsg.Response, error, bool) {
			cluster.Kafka.KeepControl()
			if time.Now().After(loaded) {
				return nil, nil, false
			}
			return offsetsAreLoading(r.(*kmsg.OffsetFetchRequest)), nil, true
		})

		app.startConsumers()
		app.awaitProgress()
		if time.Now().Before(loaded) {
			t.Error("the group has started before Kafka has loaded its offsets")
		}
	})
}

func offsetsAreLoading(request *kmsg.OffsetFetchRequest) kmsg.Response {
	code := kerr.CoordinatorLoadInProgress.Code
	response := request.ResponseKind().(*kmsg.OffsetFetchResponse)
	response.ErrorCode = code
	for _, g := range request.Groups {
		response.Groups = append(response.Groups, kmsg.OffsetFetchResponseGroup{Group: g.Group, ErrorCode: code})
	}
	return response
}

// Each migration has to wait for a member that is busy with a batch, and meets a fault meanwhile. The application checks
// that no partition has two members, and that each one starts at its last commit.
//
// Migrations of KIP-848 groups need real Kafka, because kfake cannot convert a group that has members.
func TestMigrationsSkipNoRecordAndShareNoPartition(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3)
		app := newApplication(t, cluster, classicProtocol)
		app.startConsumers(bypassSidecar)
		app.awaitProgress()
		for _, pod := range cluster.Pods {
			app.stopConsumer(pod)
			app.startConsumer(pod)
			app.awaitBalance()
		}

		outage := func() {
			cluster.RefuseKafka()
			time.Sleep(10 * time.Second)
			cluster.Network.Heal()
		}
		for _, fault := range []func(){cluster.FailOver, outage} {
			app.migrate("adopt", fault)
			app.expectOwner("sidecars")
			app.migrate("handover", fault)
			app.expectOwner("upstream")
		}
	})
}

// migrate runs adopt or handover, with a fault while it waits for a busy member.
func (a *application) migrate(command string, fault func()) {
	a.t.Helper()
	pod := a.cluster.Except(a.cluster.Active())[0]
	var migration *sidecartest.Invocation
	a.whileBusy(pod, func() {
		migration = pod.Command(command, a.name, "--execute")
		time.Sleep(heartbeatTime)
		fault()
		time.Sleep(heartbeatTime)
	})

	migration.AwaitCleanExit(a.t)
	a.awaitBalance()
	a.awaitProgress()
}

// expectOwner checks the column OWNER of 'groups list'.
func (g *consumerGroup) expectOwner(want string) {
	g.t.Helper()
	if list := g.cluster.Pods[0].Output("groups", "list"); !slices.Contains(strings.Fields(list), want) {
		g.t.Fatalf("want the owner %s, got\n%s", want, list)
	}
}

// The sidecars' claim keeps Kafka from giving the partitions to the new consumer, until the busy one has given them up.
func TestDirectConsumerSharesNoPartitionWithTheSidecarsConsumers(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3)
		app := startApplication(t, cluster, classicProtocol)
		direct, busy := cluster.Pods[0], cluster.Pods[1]
		app.stopConsumer(direct)
		app.awaitBalance()

		app.whileBusy(busy, func() {
			app.startConsumer(direct, bypassSidecar)
			time.Sleep(10 * time.Second)
		})
		app.awaitBalance()
		app.awaitProgress()
		app.expectOwner("upstream")
	})
}

// The reset goes back to an offset that the sidecars have copied to Kafka before, in each of the ways in which their
// claim can end.
func TestGroupResumesAtAResetMadeInKafka(t *testing.T) {
	t.Parallel()
	claimEnds := map[string]func(*sidecartest.Pod){
		"the group is unused":     func(*sidecartest.Pod) {},
		"the sidecars are killed": (*sidecartest.Pod).Kill,
		"the sidecars stop":       (*sidecartest.Pod).Stop,
	}
	for name, endClaim := range claimEnds {
		runOnCluster(t, name, func(t *testing.T, cluster *sidecartest.Cluster) {
			app := startApplication(t, cluster, classicProtocol)
			earlier := app.acknowledged()
			app.awaitProgress()
			app.stopConsumers()
			app.awaitOffsetsInKafka(app.acknowledged())
			time.Sleep(mirrorTime)
			for _, pod := range cluster.Pods {
				endClaim(pod)
			}

			// Kafka refuses the reset while the group is claimed.
			wait.NoError(t, func() error { return app.commitWithoutJoining(app.kafka, earlier) })
			for partition, offset := range earlier {
				app.allowRewind(partition, offset)
			}

			for _, pod := range cluster.Except(cluster.Running()...) {
				pod.Start()
			}
			time.Sleep(15 * time.Second)
			if err := app.checkOffsets(app.kafka, earlier); err != nil {
				t.Fatalf("the sidecars have overwritten the reset: %v", err)
			}
			app.startConsumers()
			wait.NoError(t, app.checkRewound)
		})
	}
}

// A group without members is never claimed, so Kafka accepts a reset at any time.
func TestAssignConsumerSeesResetsMadeInKafka(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3)
		g := newConsumerGroup(t, cluster, classicProtocol)
		for _, reset := range []int64{10, 90} {
			for _, offset := range []int64{10, 40} {
				g.awaitCommit(cluster.Pods[0], offset)
				g.awaitOffsetsInKafka(allAt(offset))
			}
			time.Sleep(mirrorTime)

			if err := g.commitWithoutJoining(g.kafka, allAt(reset)); err != nil {
				t.Fatal(err)
			}
			g.expectOffsets(allAt(reset))
			g.awaitOffsetsInKafka(allAt(reset))
		}
	})
}

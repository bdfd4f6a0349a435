package main

import (
	"cmp"
	"regexp"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The sidecar is killed with commits that Kafka lacks in half of the partitions, and returns with its disk.
func TestGroupThatIsDeletedInKafkaHasNoOffsetsUntilAnUndo(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 2, "--mirror-every", "1h")
		g := newConsumerGroup(t, cluster, classicProtocol)
		g.fill(50)
		g.joinAll(cluster.Pods)
		g.commitAll(10)
		g.awaitOffsetsInKafka(allAt(10))
		time.Sleep(10 * time.Second)

		pod := cluster.Pods[0]
		last := allAt(10)
		for _, partition := range g.partitionsOf(pod) {
			last[partition] = 20
		}
		if err := g.commit(pod, 20); err != nil {
			t.Fatal(err)
		}
		g.awaitOffsetsInKafka(allAt(10))
		cluster.Kill(cluster.Pods...)
		for pod := range g.members {
			g.leave(pod)
		}

		wait.NoError(t, func() error {
			deleted, err := g.kafka.DeleteGroup(t.Context(), g.name)
			return cmp.Or(err, deleted.Err)
		})
		for _, pod := range cluster.Pods {
			pod.Start()
		}
		cluster.AwaitHealthy()
		time.Sleep(time.Minute)
		g.expectOffsets(allAt(-1))
		g.awaitOffsetsInKafka(allAt(-1))

		events := pod.Output("groups", "history", g.name, "--events")
		undo := regexp.MustCompile(`discard .* from 20 to no offset.* undo --to (\S+)`).FindStringSubmatch(events)
		if undo == nil {
			t.Fatalf("the events lack the discarded offsets:\n%s", events)
		}
		pod.Output("groups", "undo", g.name, "--to", undo[1], "--execute")
		g.expectOffsets(last)
		g.awaitOffsetsInKafka(last)
	})
}

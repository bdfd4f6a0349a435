//go:build !race || full

package main

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The application commits its old position, and begins the replay only minutes later. Meanwhile another consumer with
// the same client id reads at the end of the same partitions.
func TestStaleCommitNeverEndsAReplay(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startCaughtUpGroup(t, cluster, protocol)
		other := g.pod.Client(kgo.ClientID(g.pod.Name), kgo.ConsumeTopics(g.name),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
		defer other.Close()

		seek := g.startSeek("10")
		g.commitAll(caughtUpAt)
		expectSeekResult(t, seek, exit.OK, "6 of 6 partitions followed")
		time.Sleep(3 * time.Minute)
		g.expectOffsets(allAt(10))

		cluster.FailOver()
		time.Sleep(3 * time.Minute)
		g.expectOffsets(allAt(10))

		g.read(groupPartitions * (caughtUpAt - 10))
		time.Sleep(3 * time.Minute)
		g.expectOffsets(allAt(10))

		g.commitAll(20)
		g.commitAll(caughtUpAt)
		g.expectOffsets(allAt(caughtUpAt))
	})
}

// The application has nothing to read, so it commits nothing.
func TestSeekFailsIfTheApplicationKeepsItsOwnOffsets(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		var own atomic.Int64
		useOwn := func(_ context.Context, fetched map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			for _, partitions := range fetched {
				for partition := range partitions {
					partitions[partition] = kgo.NewOffset().At(own.Load())
				}
			}
			return fetched, nil
		}
		g := startCaughtUpGroup(t, cluster, protocol, kgo.AdjustFetchOffsetsFn(useOwn))

		own.Store(caughtUpAt)
		expectSeekResult(t, g.startSeek("10"), exit.Failed, "does not read from the new offset")
		g.commitAll(caughtUpAt)
		g.expectShownLag(0)

		// A skip to the end leaves nothing to read either.
		own.Store(20)
		g.commitAll(20)
		expectSeekResult(t, g.startSeek("latest"), exit.Failed, "does not read from the new offset")
	})
}

// The member gets further between the lookup of the log's end and the write.
func TestSeekToLatestNeverMovesBack(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startCaughtUpGroup(t, cluster, protocol, kgo.BlockRebalanceOnPoll())
		seek := g.pod.Command("groups", "seek", g.name, "--all-topics", "--to", "latest", "--live", "--execute")
		time.Sleep(time.Second)

		g.produce(1)
		g.commitAll(caughtUpAt + 1)
		g.members[g.pod].AllowRebalance()

		expectSeekResult(t, seek, exit.OK, "nothing to read yet")
		g.expectOffsets(allAt(caughtUpAt + 1))
	})
}

// At an offset that has expired, a consumer with latest would skip the rest of the replay.
func TestStoredOffsetOfARewindStaysWithinTheLog(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startCaughtUpGroup(t, cluster, protocol)
		seek := g.startSeek("earliest")
		g.commitAll(caughtUpAt)
		expectSeekResult(t, seek, exit.OK, "6 of 6 partitions followed")

		for partition := range int32(groupPartitions) {
			if err := cluster.Kafka.DeleteRecords(g.name, partition, 20); err != nil {
				t.Fatal(err)
			}
		}
		g.awaitOffsetsInKafka(allAt(20))
		g.expectOffsets(allAt(20))
	})
}

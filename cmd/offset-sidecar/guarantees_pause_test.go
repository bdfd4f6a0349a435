package main

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The partitions of a quietGroup.
const (
	committedPartition = iota // is the only one with a committed offset
	emptyPartition
	shortPartition // has old records, few enough for a pause to store the oldest offset
	longPartition  // has too many for that
)

// oldRecords is how many records each partition has before the consumer starts.
var oldRecords = groupOffsets{shortPartition: 3, longPartition: 1001}

// Records arrive during a pause in partitions that have never had a commit. The consumer would start those at the end.
func TestPauseSkipsNoRecordInPartitionsWithoutAnOffset(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startQuietGroup(t, cluster, protocol)
		pod := cluster.Pods[0]
		pause := pod.Command("groups", "pause", g.name, "--execute")
		pause.AwaitCleanExit(t)
		g.produce(allAt(10))

		// The first seek of the warning goes to where the log ended before the pause.
		printed := pause.Stdout.String() + pause.Stderr.String()
		_, warning, _ := strings.Cut(printed, "will skip")
		seek := regexp.MustCompile(`groups seek .*`).FindString(warning)
		if !strings.Contains(seek, g.selection(longPartition)) {
			t.Fatalf("want a warning with a seek for partition %d, got\n%s", longPartition, printed)
		}
		pod.Output(strings.Fields(seek)...)

		cluster.FailOver()
		pod.Output("groups", "resume", g.name, "--execute")
		g.expectFirstRecords(pod, groupOffsets{committedPartition: 1, longPartition: oldRecords[longPartition]})
	})
}

// The offsets that a pause stores must be in Kafka with the pause itself.
func TestPauseSkipsNoRecordAfterEveryDiskIsLost(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3)
		g := startQuietGroup(t, cluster, classicProtocol)
		old := cluster.Pods[0]
		old.Output("groups", "pause", g.name, "--topic", g.name+":0,1,2", "--until", "1m", "--execute")
		cluster.Destroy(cluster.Pods...)
		g.leave(old)
		g.produce(groupOffsets{committedPartition: 10, emptyPartition: 10, shortPartition: 10})

		cluster.Replenish(3)
		g.join(cluster.Pods[0])
		g.expectFirstRecords(cluster.Pods[0], groupOffsets{1, 0, 0, -1, -1, -1})
	})
}

// quietGroup has one member, in the first pod. Like librdkafka, it commits only where it has read a record.
type quietGroup struct {
	*consumerGroup
	producer *kgo.Client
}

func startQuietGroup(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) quietGroup {
	g := quietGroup{
		consumerGroup: newConsumerGroup(t, cluster, protocol),
		producer:      cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner())),
	}
	g.produce(oldRecords)
	g.joinAll(cluster.Pods[:1])

	g.produce(groupOffsets{committedPartition: 1})
	member := g.members[cluster.Pods[0]]
	if err := member.CommitRecords(t.Context(), g.poll(member)...); err != nil {
		t.Fatal(err)
	}
	g.expectOffsets(groupOffsets{1, -1, -1, -1, -1, -1})
	return g
}

// produce adds a number of records to each partition.
func (g quietGroup) produce(counts groupOffsets) {
	g.t.Helper()
	var records []*kgo.Record
	for partition, count := range counts {
		for range count {
			records = append(records, &kgo.Record{Topic: g.name, Partition: int32(partition)})
		}
	}
	if err := g.producer.ProduceSync(g.t.Context(), records...).FirstErr(); err != nil {
		g.t.Fatal(err)
	}
}

// poll returns the member's next records, or none after wait.Timeout.
func (g quietGroup) poll(member *kgo.Client) []*kgo.Record {
	ctx, cancel := context.WithTimeout(g.t.Context(), wait.Timeout)
	defer cancel()
	return member.PollFetches(ctx).Records()
}

// expectFirstRecords checks the offset of the next record that the member in a pod gets in each partition, with
// -1 for none.
func (g quietGroup) expectFirstRecords(pod *sidecartest.Pod, want groupOffsets) {
	g.t.Helper()
	got := allAt(-1)
	for deadline := time.Now().Add(wait.Timeout); got != want && time.Now().Before(deadline); {
		for _, r := range g.poll(g.members[pod]) {
			if got[r.Partition] < 0 {
				got[r.Partition] = r.Offset
			}
		}
	}
	if got != want {
		g.t.Fatalf("the partitions start at %v, want %v", got, want)
	}
}

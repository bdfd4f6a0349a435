package main

import (
	"context"
	"maps"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The partitions of a quietGroup.
const (
	committedPartition = iota // is the only one with a committed offset
	emptyPartition
	shortPartition // has a few old records
	longPartition  // has many
)

// oldRecords is how many records each partition has before the consumer starts.
var oldRecords = groupOffsets{shortPartition: 3, longPartition: 1001}

// Records arrive during a pause in partitions that have never had a commit. The consumer would start those at the end.
func TestPauseSkipsNoRecordInPartitionsWithoutAnOffset(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startQuietGroup(t, cluster, protocol)
		pod := cluster.Pods[0]
		pod.Output("groups", "pause", g.name, "--execute")
		g.produce(allAt(10))
		cluster.FailOver()

		pod.Output("groups", "resume", g.name, "--execute")
		want := oldRecords
		want[committedPartition] = 1
		g.expectFirstRecords(pod, want)
	})
}

// A sidecar that has restarted does not know where its consumer began.
func TestPauseSkipsNoRecordIfTheBeginningIsUnknown(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startQuietGroup(t, cluster, protocol)
		pod := cluster.Pods[0]
		g.restartSidecar(pod)
		pod.Output("groups", "pause", g.name, "--execute")
		g.produce(allAt(10))
		cluster.FailOver()

		resume := pod.Command("groups", "resume", g.name, "--execute")
		if code := resume.Wait(t); code != exit.Partial {
			t.Fatalf("the resume has exited with %d, want %d", code, exit.Partial)
		}
		g.expectFirstRecords(pod, groupOffsets{committedPartition: 1, shortPartition: -1, longPartition: -1})

		// The first seek goes to where the logs ended before the pause.
		seek := regexp.MustCompile(`groups seek .*`).FindString(resume.Stderr.String())
		if !strings.Contains(seek, g.selection(shortPartition)+",3") {
			t.Fatalf("want a seek for the partitions with old records, got\n%s", resume.Stderr.String())
		}
		pod.Output(strings.Fields(seek)...)
		if got := g.firstRecordsWithin(pod, time.Minute)[longPartition]; got != oldRecords[longPartition] {
			t.Errorf("partition %d starts at %d, want %d", longPartition, got, oldRecords[longPartition])
		}
	})
}

// Nobody is there to see a message when a pause ends by itself.
func TestTimedPauseSkipsNoRecord(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startQuietGroup(t, cluster, protocol)
		pod := cluster.Pods[0]
		g.restartSidecar(pod)
		pod.Output("groups", "pause", g.name, "--until", "1m", "--execute")
		g.produce(allAt(10))

		added := int32(len(oldRecords))
		if _, err := kadm.NewClient(g.producer).CreatePartitions(t.Context(), 1, g.name); err != nil {
			t.Fatal(err)
		}
		producer := cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: g.name, Partition: added}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		cluster.FailOver()
		g.members[pod].ForceMetadataRefresh()

		first := g.firstRecordsWithin(pod, 2*time.Minute)
		want := map[int32]int64{committedPartition: 1, emptyPartition: 0, 4: 0, 5: 0, added: 0}
		if !maps.Equal(first, want) {
			t.Errorf("the partitions start at %v, want %v", first, want)
		}
		if out := pod.Output("groups", "describe", g.name); !strings.Contains(out, "until it has an offset") {
			t.Errorf("describe does not show that partition %d is still paused:\n%s", longPartition, out)
		}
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
		g.expectFirstRecords(cluster.Pods[0], groupOffsets{1, 0, oldRecords[shortPartition], -1, -1, -1})
	})
}

// quietGroup has one member, in the first pod. Like librdkafka, it commits only where it has read a record.
type quietGroup struct {
	*consumerGroup
	producer *kgo.Client
}

func startQuietGroup(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol, options ...kgo.Opt) quietGroup {
	g := quietGroup{
		consumerGroup: newConsumerGroup(t, cluster, protocol),
		producer:      cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner())),
	}
	g.produce(oldRecords)
	g.joinAll(cluster.Pods[:1], options...)

	g.produce(groupOffsets{committedPartition: 1})
	member := g.members[cluster.Pods[0]]
	if err := member.CommitRecords(t.Context(), g.poll(member)...); err != nil {
		t.Fatal(err)
	}
	g.expectOffsets(groupOffsets{1, -1, -1, -1, -1, -1})
	return g
}

// restartSidecar leaves the member running. The sidecar then does not know where the member began.
func (g quietGroup) restartSidecar(pod *sidecartest.Pod) {
	pod.Stop()
	pod.Start()
	g.cluster.AwaitHealthy()
	time.Sleep(3 * heartbeatTime)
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

// firstRecordsWithin polls the member in a pod for a while, and returns the first offset that it gets in each partition.
func (g quietGroup) firstRecordsWithin(pod *sidecartest.Pod, period time.Duration) map[int32]int64 {
	first := map[int32]int64{}
	for deadline := time.Now().Add(period); time.Now().Before(deadline); {
		for _, r := range g.poll(g.members[pod]) {
			if _, isRead := first[r.Partition]; !isRead {
				first[r.Partition] = r.Offset
			}
		}
	}
	return first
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

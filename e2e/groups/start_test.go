//go:build e2e

package groups

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Producers can notice an added partition minutes before a group does. With auto.offset.reset=latest, the group skips
// what they have written by then.
func TestStartRuleKeepsFirstRecordsOfAddedPartition(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t, "--start")
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--start", "grows-with-rule*/*=earliest")

	if first := firstOffsetInAddedPartition(t, k, k.Addrs(), "grows-direct"); first == 0 {
		t.Error("Kafka alone skipped no record, so the test shows nothing")
	}
	if first := firstOffsetInAddedPartition(t, k, s.Addr(), "grows-with-rule"); first != 0 {
		t.Errorf("the consumer skipped %d records", first)
	}
}

// firstOffsetInAddedPartition adds a partition to the topic of a running consumer that resets to the latest offset, and
// writes to it before the consumer is assigned to it. It returns the first offset that the consumer reads there.
func firstOffsetInAddedPartition(t *testing.T, k *lab.Kafka, addr, name string) int64 {
	const added = 1
	topic := rig.CreateTopic(t, k, name, 1)

	written, markWritten := context.WithCancel(t.Context())
	defer markWritten()
	joined, markJoined := context.WithCancel(t.Context())
	defer markJoined()
	consumer := rig.NewClient(t, addr, kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
			markJoined()
			if slices.Contains(assigned[topic], added) {
				<-written.Done()
			}
		}))
	rig.Await(t, "the first assignment", joined.Done())

	grown, err := rig.NewAdmin(t, k.Addrs()).CreatePartitions(rig.Context(t), 1, topic)
	rig.Check(t, errors.Join(err, grown.Error()))
	producer := rig.NewClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	write := func() error {
		producer.ForceMetadataRefresh()
		return producer.ProduceSync(rig.Context(t), &kgo.Record{Topic: topic, Partition: added}).FirstErr()
	}
	wait.NoError(t, write)
	markWritten()

	// A consumer that starts at the end reads only later records, so keep writing.
	var records []*kgo.Record
	wait.For(t, "a record of the added partition", func() bool {
		rig.Check(t, write())
		consumer.ForceMetadataRefresh()
		records = consumer.PollFetches(rig.AttemptContext(t, time.Second)).Records()
		return len(records) > 0
	})
	return records[0].Offset
}

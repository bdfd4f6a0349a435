//go:build e2e

package limits

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	slowConsumers     = 48
	backlogPartitions = 5
	backlogRecords    = 600 // of 10 kB, so that each partition fills a fetch
)

// 48 consumers with a backlog stop reading behind a sidecar with 128 MiB. Meanwhile a Java consumer reads everything.
func TestSlowConsumersInLittleMemory(t *testing.T) {
	k := rig.SharedLiveKafka(t)
	topic := createBacklog(t, k, "slow-consumers")
	s, cgroup := startSidecarWithMemory(t, k, 128<<20)
	slow := stallConsumers(t, s, topic)

	java := rig.AllClients()["java"].Consume(t, s.Addr(), topic, topic)
	wait.For(t, "the Java consumer has read the backlog", func() bool { return len(java.Received()) >= backlogRecords })
	for _, conn := range slow {
		if response, err := conn.ReadFrame(); err != nil || len(response) < 4<<20 {
			t.Fatalf("a slow consumer got %d bytes (%v), want about 5 MiB", len(response), err)
		}
	}
	checkSurvived(t, s, cgroup, new(lab.LoadResult))
}

func createBacklog(t *testing.T, k *lab.Kafka, topic string) string {
	t.Helper()
	rig.CreateTopic(t, k, topic, backlogPartitions)
	producer := rig.NewClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(100_000))

	var records []*kgo.Record
	for range backlogRecords {
		records = append(records, &kgo.Record{Topic: topic, Key: []byte("k0"), Value: make([]byte, 10_000)})
	}
	rig.Check(t, producer.ProduceSync(rig.Context(t), records...).FirstErr())
	return topic
}

// stallConsumers imitates Java consumers that are busy with their records: each has read one response of 5 MiB, has
// requested the next, and does not read its socket.
func stallConsumers(t *testing.T, s *lab.Sidecar, topic string) []*rig.RawConn {
	t.Helper()
	fetch := lab.OffsetsTopicFetch()
	fetch.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: fetch.Topics[0].Partitions[:backlogPartitions]}}

	var conns []*rig.RawConn
	for range slowConsumers {
		conn := rig.DialRaw(t, s.Addr())
		conn.MustCall(t, fetch)
		rig.Check(t, conn.Send(fetch, time.Hour))
		conns = append(conns, conn)
	}
	return conns
}

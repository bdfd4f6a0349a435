package proxy

import (
	"hash/crc32"
	"testing"
	"testing/synctest"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func batchOf(records int32) []byte {
	b := kmsg.RecordBatch{Magic: 2, LastOffsetDelta: records - 1, NumRecords: records}
	encoded := b.AppendTo(nil)
	b.Length = int32(len(encoded) - 12)
	b.CRC = int32(crc32.Checksum(encoded[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

// The first batch uses up the request's bytes, but not the turn's records. Kafka then lists the other partitions empty.
func TestEveryPartitionGetsItsTurnIfOnlyOneBatchFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, pacer := &conn{ctx: t.Context(), proxy: &Proxy{}}, newPacer()
		pacer.SetRate(200, 200)

		served := map[fetchedPartition]bool{}
		for range 6 {
			req := &kmsg.FetchRequest{Topics: []kmsg.FetchRequestTopic{
				{Topic: "a", Partitions: []kmsg.FetchRequestTopicPartition{{Partition: 0}, {Partition: 1}, {Partition: 2}, {Partition: 3}}},
				{Topic: "b", Partitions: []kmsg.FetchRequestTopicPartition{{Partition: 0}, {Partition: 1}}},
			}}
			fetch := &limitedFetch{conn: c, pacer: pacer}
			fetch.prepare(req)

			resp := &kmsg.FetchResponse{Version: 12}
			for _, asked := range req.Topics {
				topic := kmsg.FetchResponseTopic{Topic: asked.Topic}
				for _, p := range asked.Partitions {
					topic.Partitions = append(topic.Partitions, kmsg.FetchResponseTopicPartition{Partition: p.Partition, LastStableOffset: 900})
				}
				resp.Topics = append(resp.Topics, topic)
			}
			first := &resp.Topics[0].Partitions[0]
			first.RecordBatches = batchOf(30)
			fetch.trim(resp)()
			served[fetchedPartition{topic: resp.Topics[0].Topic, index: first.Partition}] = len(first.RecordBatches) > 0
		}
		if len(served) != 6 {
			t.Errorf("six turns have gone to %v", served)
		}
	})
}

// Such a sidecar would never say that the limit has ended.
func TestActiveSidecarOfTheLastReleaseEndsTheLimits(t *testing.T) {
	p := &Proxy{}
	p.setLimits([]core.LimitedGroup{{Group: "g", Rate: 1}})
	lists := watchReceiver{proxy: p}
	if err := lists.receive(&wire.PeerMessage{Kind: wire.PeerWatches, Frame: []byte("[]")}); err != nil || p.limits.hasLimits() {
		t.Errorf("the limit is still in force (%v)", err)
	}
}

package offsetslog

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// startBroker returns a cluster whose offsets topic has 16 partitions, and one commit of a group in the given one.
func startBroker(t *testing.T, clusterID, id string, partition int32) (*kgo.Client, *kfake.Cluster) {
	cluster := kfake.MustCluster(kfake.ClusterID(clusterID), kfake.SeedTopics(16, group.OffsetsTopic))
	t.Cleanup(cluster.Close)
	seeds := kgo.SeedBrokers(cluster.ListenAddrs()...)
	client := must(kgo.NewClient(seeds, kgo.RecordPartitioner(kgo.ManualPartitioner())))
	t.Cleanup(client.Close)

	record := commit(id, "t", 7, 10)
	record.Topic = group.OffsetsTopic
	record.Partition = partition
	must(0, client.ProduceSync(t.Context(), record).FirstErr())
	return client, cluster
}

func TestGroupIsFoundWhereRedpandaPlacesIt(t *testing.T) {
	for id, partition := range map[string]int32{"panda3": 13, "orders": 14, "my-group": 4, "заказы": 11} {
		for clusterID, want := range map[string]bool{"redpanda.1": true, "kafka": false} {
			client, _ := startBroker(t, clusterID, id, partition)
			l := must(Open(t.Context(), client, id))
			if found := must(l.SearchGroup(t.Context())); found != want {
				t.Errorf("%s on %s: found is %v in partition %d", id, clusterID, found, l.Partition)
			}
		}
	}
}

func TestEmptyResponseEndsOnlyRedpandasLog(t *testing.T) {
	for name, c := range map[string]struct {
		clusterID      string
		partition      int32
		watermark      int64
		throttleMillis int32
		wantRecords    int
	}{
		"hidden batch":   {clusterID: "redpanda.1", partition: 14, watermark: 1},
		"throttled":      {clusterID: "redpanda.1", partition: 14, watermark: 1, throttleMillis: 1, wantRecords: 1},
		"lagging leader": {clusterID: "redpanda.1", partition: 14, wantRecords: 1},
		"Kafka":          {clusterID: "kafka", partition: 11, watermark: 1, wantRecords: 1},
	} {
		client, cluster := startBroker(t, c.clusterID, "orders", c.partition)
		cluster.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			resp := req.ResponseKind().(*kmsg.FetchResponse)
			resp.ThrottleMillis = c.throttleMillis
			resp.Topics = []kmsg.FetchResponseTopic{
				{Partitions: []kmsg.FetchResponseTopicPartition{{HighWatermark: c.watermark}}},
			}
			return resp, nil, true
		})

		records, next, err := must(Open(t.Context(), client, "orders")).fetch(t.Context(), 0)
		if err != nil || next != 1 || len(records) != c.wantRecords {
			t.Errorf("%s: got %d records up to offset %d: %v", name, len(records), next, err)
		}
	}
}

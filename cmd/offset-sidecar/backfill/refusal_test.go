package backfill

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRecordsWithKeysNeedAnyOrder(t *testing.T) {
	addr, _ := keyedKafka(t, 10, 3)
	path := writeRanges(t, orders(5, 30))
	const refusal = "orders-0 has records with keys"
	plan := expectRun(t, []string{path, "--upstream", addr}, 0, "would be refused: "+refusal, "--by-key", "groups undo", "--any-order")
	cmdtest.AssertLacks(t, plan, "add --execute")
	expectProcessed(t, expectRun(t, scriptArgs(path, addr, plain, "--force"), 1, refusal), nil)

	expectProcessed(t, expectRun(t, scriptArgs(path, addr, plain, "--any-order"), 0), orders(5, 30))
}

func TestKeysOutsideTheRangesDoNotCount(t *testing.T) {
	addr, _ := keyedKafka(t, 10, 3)
	expectProcessed(t, expectRun(t, scriptArgs(writeRanges(t, orders(5, 20)), addr, plain), 0), orders(5, 20))
}

func TestPlanFindsASingleKeyAnywhere(t *testing.T) {
	addr, admin := startKafka(t)
	if _, err := admin.CreateTopic(t.Context(), 3, 1, nil, "clicks"); err != nil {
		t.Fatal(err)
	}
	var records []*kgo.Record
	var ranges rangefile.Ranges
	for partition := range int32(3) {
		ranges = append(ranges, rangefile.Range{Topic: "clicks", Partition: partition, Stop: 3000})
		for range 3000 {
			records = append(records, &kgo.Record{Topic: "clicks", Partition: partition, Value: make([]byte, 500)})
		}
	}
	records[3000+2877].Key = []byte{}
	producer := cmdtest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(8<<10))
	if err := producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	expectRun(t, []string{writeRanges(t, ranges), "--upstream", addr}, 0, "clicks-1 has records with keys, as at offset 2877")
}

// denyingKafka returns the address of a broker with 20 records in topic orders, and the broker.
func denyingKafka(t *testing.T) (string, *kfake.Cluster) {
	kafka := cmdtest.Kafka(t, "", 1<<20)
	if err := kafka.Cluster.CreateTopic("orders", 1, nil); err != nil {
		t.Fatal(err)
	}
	cmdtest.Produce(t, kafka.Addrs()[0], "orders", 0, 20)
	return kafka.Addrs()[0], kafka.Cluster
}

func TestRecordsThatMayHaveKeysAreRefused(t *testing.T) {
	addr, kafka := denyingKafka(t)
	kafka.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		kafka.KeepControl()
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		denied := []kmsg.FetchResponseTopicPartition{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}
		resp.Topics = []kmsg.FetchResponseTopic{{Partitions: denied}}
		return resp, nil, true
	})
	expectRun(t, scriptArgs(writeRanges(t, orders(5, 15)), addr, plain), 1, "cannot tell whether", "TOPIC_AUTHORIZATION_FAILED")
}

func TestBackfillNeedsNoDescribeConfigs(t *testing.T) {
	addr, kafka := denyingKafka(t)
	kafka.ControlKey(kmsg.DescribeConfigs.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		kafka.KeepControl()
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		resp.Resources = []kmsg.DescribeConfigsResponseResource{
			{ResourceName: "orders", ErrorCode: kerr.TopicAuthorizationFailed.Code},
		}
		return resp, nil, true
	})
	expectRun(t, scriptArgs(writeRanges(t, orders(5, 15)), addr, plain), 0, "Retention of orders: unknown", "Done: 10 offsets")
}

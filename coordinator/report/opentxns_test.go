package report

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The transactional ID comes from a client and may contain anything.
func TestAbortCommandIsShellQuoted(t *testing.T) {
	hanging := &Transaction{ID: "it's; reboot"}
	var p problem
	hanging.adviseAbort(time.Hour, 7, p.advise)
	if hint := p.steps[0].Line; !strings.HasSuffix(hint, `--transactionalId 'it'\''s; reboot'`) {
		t.Error(hint)
	}
}

// redpandaInTransaction is a Redpanda cluster in which producer 100+N has an open transaction in partition N.
type redpandaInTransaction struct{ api.Upstream }

func (redpandaInTransaction) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	response := req.ResponseKind()
	switch resp := response.(type) {
	case *kmsg.MetadataResponse:
		resp.ClusterID = new("redpanda.1")
		resp.Topics = []kmsg.MetadataResponseTopic{{Partitions: make([]kmsg.MetadataResponseTopicPartition, 16)}}
	case *kmsg.OffsetFetchResponse:
		pending := []kmsg.OffsetFetchResponseTopicPartition{{ErrorCode: kerr.UnstableOffsetCommit.Code}}
		resp.Topics = []kmsg.OffsetFetchResponseTopic{{Topic: "t", Partitions: pending}}
	case *kmsg.DescribeProducersResponse:
		partition := req.(*kmsg.DescribeProducersRequest).Topics[0].Partitions[0]
		producers := []kmsg.DescribeProducersResponseTopicPartitionActiveProducer{{ProducerID: 100 + int64(partition)}}
		resp.Topics = []kmsg.DescribeProducersResponseTopic{
			{Partitions: []kmsg.DescribeProducersResponseTopicPartition{{ActiveProducers: producers}}},
		}
	}
	return response, nil
}

func TestOpenTransactionIsFoundOnRedpanda(t *testing.T) {
	r := &Report{}
	r.Group = "orders"
	if err := r.addPendingOffsets(t.Context(), redpandaInTransaction{}, map[string][]int32{"t": {0}}); err != nil {
		t.Fatal(err)
	}
	if found := r.PendingOffsets.Transactions; len(found) != 1 || found[0].Producer != 114 {
		t.Errorf("got %+v, want the transaction in partition 14", found)
	}
}

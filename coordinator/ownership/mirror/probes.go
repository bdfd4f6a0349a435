package mirror

import (
	"context"
	"errors"
	"strconv"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CheckConsumerProtocol returns kerr.UnsupportedVersion if the upstream cluster does not support KIP-848. It sends a
// request, because Kafka 3.7 to 3.9 advertise the APIs but reject them.
func (m *Mirror) CheckConsumerProtocol(ctx context.Context, id string) error {
	_, err := lookup.DescribeAs(ctx, m.upstream, id, api.ConsumerGroup)
	return err
}

func (m *Mirror) lacksConsumerProtocol(ctx context.Context, id string) bool {
	return errors.Is(m.CheckConsumerProtocol(ctx, id), kerr.UnsupportedVersion)
}

// lacksOffsetsTopic reports whether the upstream cluster has no __consumer_offsets, or hides it as managed services do.
func (m *Mirror) lacksOffsetsTopic(ctx context.Context) bool {
	_, missing := m.lookUpOffsetsTopic(ctx)
	return missing
}

// cannotCreateOffsetsTopic reports whether the upstream cluster certainly has no offsets: it lacks __consumer_offsets,
// and has fewer brokers than that topic needs.
func (m *Mirror) cannotCreateOffsetsTopic(ctx context.Context) bool {
	brokers, missing := m.lookUpOffsetsTopic(ctx)
	if !missing || len(brokers) == 0 {
		return false
	}
	return len(brokers) < m.offsetsReplicas(ctx, brokers[0].NodeID)
}

// lookUpOffsetsTopic returns the brokers, and whether they deny having __consumer_offsets. After an error, the topic
// does not count as missing.
func (m *Mirror) lookUpOffsetsTopic(ctx context.Context) (brokers []kmsg.MetadataResponseBroker, missing bool) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new(group.OffsetsTopic)}}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return nil, false
	}

	resp := response.(*kmsg.MetadataResponse)
	missing = len(resp.Topics) == 1 && resp.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code
	return resp.Brokers, missing
}

// offsetsReplicas returns a broker's offsets.topic.replication.factor, or 0 if it cannot be read.
func (m *Mirror) offsetsReplicas(ctx context.Context, broker int32) (replicas int) {
	const name = "offsets.topic.replication.factor"
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: strconv.Itoa(int(broker)), ConfigNames: []string{name}},
	}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return 0
	}

	for _, resource := range response.(*kmsg.DescribeConfigsResponse).Resources {
		for _, c := range resource.Configs {
			if c.Name == name && c.Value != nil {
				replicas, _ = strconv.Atoi(*c.Value)
			}
		}
	}
	return replicas
}

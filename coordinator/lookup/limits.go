package lookup

import (
	"context"
	"errors"
	"strconv"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// BrokerLimits returns those of the named integer settings that a broker reveals, which is none if the login lacks
// DescribeConfigs on the cluster. The map is nil only after an error.
func BrokerLimits(ctx context.Context, upstream api.Requester, names []string) (map[string]int32, error) {
	metadata := kmsg.NewPtrMetadataRequest()
	metadata.Topics = []kmsg.MetadataRequestTopic{}
	response, err := upstream.Request(ctx, metadata)
	if api.IsDenied(err) {
		return map[string]int32{}, nil
	}
	if err != nil {
		return nil, err
	}

	err = errors.New("the upstream cluster lists no broker")
	for _, broker := range response.(*kmsg.MetadataResponse).Brokers {
		var values map[string]int32
		if values, err = limitsOf(ctx, upstream, broker.NodeID, names); err == nil {
			return values, nil
		}
	}
	return nil, err
}

// limitsOf is BrokerLimits for one broker.
func limitsOf(ctx context.Context, upstream api.Requester, broker int32, names []string) (map[string]int32, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: strconv.Itoa(int(broker)), ConfigNames: names},
	}

	values := map[string]int32{}
	response, err := upstream.Request(ctx, req)
	if api.IsRejection(err) || errors.Is(err, kerr.UnsupportedVersion) {
		return values, nil
	}
	if err != nil {
		return nil, err
	}

	for _, resource := range response.(*kmsg.DescribeConfigsResponse).Resources {
		if err := kerr.ErrorForCode(resource.ErrorCode); kerr.IsRetriable(err) {
			return nil, err
		}
		for _, c := range resource.Configs {
			if c.Value == nil {
				continue
			}
			if value, err := strconv.ParseInt(*c.Value, 10, 32); err == nil {
				values[c.Name] = int32(value)
			}
		}
	}
	return values, nil
}

package upstream

import (
	"context"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// fetchByName emulates an OffsetFetch for all topics by naming every partition in the cluster. It is the fallback for
// an upstream whose response to a null topic list cannot be decoded (Tansu 0.6.0).
func (c *Client) fetchByName(ctx context.Context, all *kmsg.OffsetFetchRequest) (kmsg.Response, error) {
	cluster, err := c.listAllTopics(ctx, func(wire.ListedTopic) bool { return true })
	if err != nil {
		return nil, err
	}

	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = all.Group
	req.RequireStable = all.RequireStable
	req.Topics = []kmsg.OffsetFetchRequestTopic{}
	for _, t := range cluster.Topics {
		if t.Topic == nil {
			continue
		}
		topic := kmsg.OffsetFetchRequestTopic{Topic: *t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, p.Partition)
		}
		req.Topics = append(req.Topics, topic)
	}
	response, err := c.Request(ctx, req)
	if err != nil {
		return nil, err
	}

	// A fetch of all topics omits partitions without an offset and topics that we are not authorized to see.
	fetched := response.(*kmsg.OffsetFetchResponse)
	for i := range fetched.Topics {
		t := &fetched.Topics[i]
		t.Partitions = slices.DeleteFunc(t.Partitions, func(p kmsg.OffsetFetchResponseTopicPartition) bool {
			hasNoOffset := p.ErrorCode == 0 && p.Offset < 0
			isUnknown := p.ErrorCode == kerr.UnknownTopicOrPartition.Code
			isDenied := p.ErrorCode == kerr.TopicAuthorizationFailed.Code
			return hasNoOffset || isUnknown || isDenied
		})
	}
	fetched.Topics = slices.DeleteFunc(fetched.Topics, func(t kmsg.OffsetFetchResponseTopic) bool {
		return len(t.Partitions) == 0
	})
	return fetched, nil
}

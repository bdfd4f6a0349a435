package remote

import (
	"context"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// AllTopics lists all topics, including the internal ones, with the operations that the login may perform on them. It
// omits their partitions, which on a large cluster would take more memory than a sidecar's container has.
func (k *Kafka) AllTopics(ctx context.Context) (kadm.TopicDetails, error) {
	req := new(wire.TopicListRequest)
	req.IncludeTopicAuthorizedOperations = true
	response, err := k.Raw.Request(ctx, req)
	if err != nil {
		return nil, k.WrapErr("listing topics", err)
	}

	topics := kadm.TopicDetails{}
	for _, t := range response.(*wire.TopicList).Topics {
		if t.Topic != nil {
			topics[*t.Topic] = kadm.TopicDetail{
				Topic: *t.Topic, ID: t.TopicID, IsInternal: t.IsInternal, Err: kerr.ErrorForCode(t.ErrorCode),
				AuthorizedOperations: kadm.DecodeACLOperations(t.AuthorizedOperations),
			}
		}
	}
	return topics, nil
}

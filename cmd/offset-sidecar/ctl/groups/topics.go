package groups

import (
	"cmp"
	"context"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// describeSelected describes the topics that --topic names. It fails unless every named topic and partition exists.
func describeSelected(ctx context.Context, k *remote.Kafka, targets selection) (kadm.TopicDetails, error) {
	topics, err := k.DescribeTopics(ctx, targets.topics())
	if err != nil {
		return nil, err
	}
	return topics, checkExist(ctx, k, targets, topics)
}

// checkExist returns an error if the topic or partition of a --topic does not exist, or could not be described.
func checkExist(ctx context.Context, k *remote.Kafka, targets selection, topics kadm.TopicDetails) error {
	for _, target := range targets {
		topic := topics[target.Topic]
		if remote.DescribeFailed(topic) {
			return k.WrapErr("describing topic "+target.Topic, topic.Err)
		}
		if remote.IsMissingTopic(topic) || int(target.Partition) >= len(topic.Partitions) {
			return notFoundError(ctx, k, target.Topic, target.Partition, topic)
		}
	}
	return nil
}

// notFoundError returns the error for a --topic whose topic or partition does not exist.
func notFoundError(ctx context.Context, k *remote.Kafka, topic string, partition int32, found kadm.TopicDetail) error {
	if partition >= 0 && found.Err == nil {
		return fmt.Errorf("partition %s does not exist at %s: the topic has %s",
			phrase.Partition(topic, partition), k.Label, phrase.Quantity(len(found.Partitions), "partition"))
	}

	hint := partitionHint(topic)
	if hint != "" {
		hint = "; " + hint
	}
	return fmt.Errorf("topic %s does not exist at %s%s",
		phrase.Escape(topic), k.Label, cmp.Or(hint, phrase.DidYouMean(topic, k.UserTopics(ctx).Names())))
}

// deletedTopics returns the topics that are known to be missing, or to have another id than the given one unless that
// is nil. It bypasses the client's metadata cache.
func deletedTopics(ctx context.Context, k *remote.Kafka, ids map[string][]byte) map[string]bool {
	// A request without topics would ask for all of them.
	if len(ids) == 0 {
		return nil
	}

	req := kmsg.NewPtrMetadataRequest()
	for name := range ids {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, k.Raw)
	if err != nil {
		return nil
	}

	deleted := map[string]bool{}
	for _, topic := range resp.Topics {
		if topic.Topic == nil {
			continue
		}
		name := *topic.Topic
		isMissing := topic.ErrorCode == kerr.UnknownTopicOrPartition.Code
		deleted[name] = isMissing || remote.IsRecreated(ids[name], topic.TopicID)
	}
	return deleted
}

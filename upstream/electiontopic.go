package upstream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// withoutElections is the fix for an upstream cluster that cannot have the topic.
const withoutElections = "use --bootstrap-expect instead of --bootstrap-arbiter, and omit --auto-recover"

// IsTopicRefused reports whether an error of [Client.Decide] or [CheckElectionTopic] is due to ACLs or a policy, which
// may allow a topic with another name.
func IsTopicRefused(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.ClusterAuthorizationFailed) ||
		errors.Is(err, kerr.PolicyViolation)
}

// CheckElectionTopic returns the error, with its fix, that would keep [Client.Decide] from using a topic. It changes
// nothing.
func CheckElectionTopic(ctx context.Context, kafka *kgo.Client, topic string) error {
	admin := kadm.NewClient(kafka)
	if err := createElectionTopic(ctx, admin, admin.ValidateCreateTopics, topic); err != nil {
		return err
	}

	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	req.IncludeTopicAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, kafka)
	if err != nil {
		return err
	}

	const readWrite = 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationWrite
	for _, t := range resp.Topics {
		// Kafka also lists the operations on a topic that does not exist.
		lacksReadWrite := t.AuthorizedOperations > 0 && t.AuthorizedOperations&readWrite != readWrite
		if t.ErrorCode == kerr.TopicAuthorizationFailed.Code || lacksReadWrite {
			return fmt.Errorf("%w; grant Read and Write on the topic", kerr.TopicAuthorizationFailed)
		}
		if len(t.Partitions) > 1 {
			return partitionCountError(len(t.Partitions))
		}
	}
	return nil
}

// CreateOwnTopic creates a topic as [Client.Decide] would, unless it exists.
func (c *Client) CreateOwnTopic(ctx context.Context, topic string) error {
	admin := kadm.NewClient(c.kafka)
	return createElectionTopic(ctx, admin, admin.CreateTopics, topic)
}

func partitionCountError(count int) error {
	return fmt.Errorf("the topic has %d partitions but must have exactly one; have an administrator delete it, "+
		"or choose another --cluster", count)
}

// prepareElectionTopic creates the topic if needed, checks that it is usable, and returns its start and end offsets.
func prepareElectionTopic(ctx context.Context, kafka *kgo.Client, topic string) (start, end int64, err error) {
	admin := kadm.NewClient(kafka)
	if err := createElectionTopic(ctx, admin, admin.CreateTopics, topic); err != nil {
		return 0, 0, err
	}
	var starts, ends kadm.ListedOffsets
	for { // a new topic takes a moment to reach all brokers
		if starts, err = admin.ListStartOffsets(ctx, topic); err == nil {
			err = starts.Error()
		}
		if err == nil {
			if ends, err = admin.ListEndOffsets(ctx, topic); err == nil {
				err = ends.Error()
			}
		}
		if err == nil {
			break
		}
		if !kerr.IsRetriable(err) || !sleep.For(ctx, initialBackoff) {
			return 0, 0, err
		}
	}
	if len(ends[topic]) != 1 {
		return 0, 0, partitionCountError(len(ends[topic]))
	}
	return starts[topic][0].Offset, ends[topic][0].Offset, nil
}

// createFunc is kadm's CreateTopics or ValidateCreateTopics.
type createFunc func(ctx context.Context, partitions int32, replicationFactor int16, configs map[string]*string,
	topics ...string) (kadm.CreateTopicResponses, error)

// createElectionTopic creates the topic if it does not exist. Compaction and retention are off, so that all callers
// read the same records. Timestamps come from the broker, so that the writers' clocks do not matter.
//
// min.insync.replicas=2 keeps an isolated broker from deciding alone. It is left to the upstream cluster if that has
// fewer than three brokers or rejects the setting, and then so is the replication factor.
func createElectionTopic(ctx context.Context, admin *kadm.Client, create createFunc, topic string) error {
	var rejection error
	var reasons []string
	for _, replication := range []struct {
		factor int16
		minISR string
	}{{3, "2"}, {3, ""}, {-1, ""}} {
		config := map[string]*string{
			"cleanup.policy": new("delete"), "retention.ms": new("-1"), "retention.bytes": new("-1"),
			"message.timestamp.type": new("LogAppendTime"),
		}
		if replication.minISR != "" {
			config["min.insync.replicas"] = &replication.minISR
		}
		responses, err := create(ctx, 1, replication.factor, config, topic)
		if err != nil {
			return fmt.Errorf("create the topic: %w", err)
		}
		if rejection = responses[topic].Err; rejection == nil || errors.Is(rejection, kerr.TopicAlreadyExists) {
			return nil
		}
		if reason := responses[topic].ErrMessage; reason != "" && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
		if !errors.Is(rejection, kerr.InvalidReplicationFactor) && !errors.Is(rejection, kerr.InvalidConfig) &&
			!errors.Is(rejection, kerr.PolicyViolation) {
			break
		}
	}
	// Without the Create ACL we can still use an existing topic.
	if topics, err := admin.ListTopics(ctx, topic); err == nil && len(topics[topic].Partitions) > 0 {
		return nil
	}
	return creationError(rejection, reasons)
}

// creationError adds the broker's messages and the fix to the error code of a CreateTopics response.
func creationError(rejection error, reasons []string) error {
	fix := "create it yourself (one partition, not compacted, message.timestamp.type LogAppendTime, and if allowed " +
		"retention.ms and retention.bytes -1), or " + withoutElections
	switch {
	case errors.Is(rejection, kerr.InvalidTopicException):
		fix = "the topic's prefix cannot be changed, so " + withoutElections
	case errors.Is(rejection, kerr.TopicAuthorizationFailed), errors.Is(rejection, kerr.ClusterAuthorizationFailed):
		fix = "grant Create, Read and Write on the topic, or " + fix
	}
	said := ""
	if len(reasons) > 0 {
		said = " (broker: " + strings.Join(reasons, "; ") + ")"
	}
	return fmt.Errorf("create the topic: %w%s; %s", rejection, said, fix)
}

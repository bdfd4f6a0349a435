package remote

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/internal/slowlock"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The timestamps that stand for the ends of a log.
const (
	LogEnd   int64 = -1
	LogStart int64 = -2
	// LastStable is the end for a read_committed consumer. Unlike the others, it is not a value of the protocol.
	LastStable int64 = math.MinInt64
)

// ListOffsetsTimeout is how long ListOffsets waits for a partition's leader.
const ListOffsetsTimeout = 8 * time.Second

// timestampLookupTimeout is how long a leader that does respond may then take to find a time. With tiered storage it
// reads remote indexes, by default for up to 30 s (remote.list.offsets.request.timeout.ms).
const timestampLookupTimeout = 30 * time.Second

// DescribeTopics returns the ids, partitions and leaders of the named topics. A missing or unauthorized topic has its
// Err set.
func (k *Kafka) DescribeTopics(ctx context.Context, names []string) (kadm.TopicDetails, error) {
	if len(names) == 0 {
		return nil, nil
	}
	resp, err := metadataRequest(names...).RequestWith(ctx, k.Raw)
	if err != nil {
		return nil, k.WrapErr("describing topics", err)
	}

	topics := kadm.TopicDetails{}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		name := *t.Topic
		partitions := kadm.PartitionDetails{}
		for _, p := range t.Partitions {
			partitions[p.Partition] = kadm.PartitionDetail{Topic: name, Partition: p.Partition, Leader: p.Leader}
		}
		topics[name] = kadm.TopicDetail{
			Topic: name, ID: t.TopicID, Partitions: partitions, Err: kerr.ErrorForCode(t.ErrorCode),
		}
	}
	return topics, nil
}

// OffsetLookup returns a partition's offset. It waits only for the leader of that partition.
type OffsetLookup func(topic string, partition int32) (int64, error)

// ListOffsets asks the leaders of the topics for each partition's first offset at or after a timestamp, or else for its
// end. The timestamp is in Unix milliseconds, or is LogStart, LogEnd or LastStable.
func (k *Kafka) ListOffsets(ctx context.Context, timestamp int64, topics ...string) (OffsetLookup, error) {
	return k.listOffsetsUntil(ctx, time.Now().Add(ListOffsetsTimeout), timestamp, topics)
}

func (k *Kafka) listOffsetsUntil(
	ctx context.Context, deadline time.Time, timestamp int64, names []string,
) (OffsetLookup, error) {
	topics, byLeader, err := k.findLeaders(ctx, names)
	if err != nil {
		return nil, err
	}

	responses := map[int32]func() OffsetLookup{}
	for node, partitions := range byLeader {
		responses[node] = slowlock.OnceValue(func() OffsetLookup { return k.askLeader(ctx, node, timestamp, partitions) })
		go responses[node]()
	}

	// The partitions whose leader has just changed share one more round.
	nextRound := sync.OnceValues(func() (OffsetLookup, error) {
		sleep.For(ctx, retryInterval)
		return k.listOffsetsUntil(ctx, deadline, timestamp, names)
	})

	return func(topic string, partition int32) (int64, error) {
		leader, exists := topics[topic].leaders[partition]
		if !exists {
			return 0, cmp.Or[error](topics[topic].err, kerr.UnknownTopicOrPartition)
		}
		if leader < 0 {
			return 0, errors.New("the partition has no leader, so its offset range is unknown; is a broker down?")
		}

		offsetOf := responses[leader]()
		offset, err := offsetOf(topic, partition)
		if !kerr.IsRetriable(err) || time.Now().After(deadline) {
			return offset, err
		}
		offsetOf, err = nextRound()
		if err != nil {
			return 0, err
		}
		return offsetOf(topic, partition)
	}, nil
}

// topicLeaders is what ListOffsets keeps of a topic. A list of all groups can need it for a whole cluster, for which
// kadm.TopicDetails would take too much memory.
type topicLeaders struct {
	leaders map[int32]int32 // by partition; negative if there is none
	err     error
}

// partitionsByLeader has each broker's partitions. Add them topic by topic.
type partitionsByLeader map[int32][]group.Partition

func (b partitionsByLeader) add(topic string, partition, leader int32) {
	if leader >= 0 {
		b[leader] = append(b[leader], group.Partition{Topic: topic, Index: partition})
	}
}

// findLeaders describes the named topics.
func (k *Kafka) findLeaders(
	ctx context.Context, names []string,
) (topics map[string]topicLeaders, byLeader partitionsByLeader, err error) {
	if len(names) == 0 {
		return nil, nil, nil
	}
	resp, err := metadataRequest(names...).RequestWith(ctx, k.Raw)
	if err != nil {
		return nil, nil, k.WrapErr("describing topics", err)
	}

	topics = map[string]topicLeaders{}
	byLeader = partitionsByLeader{}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		if _, isRepeated := topics[*t.Topic]; isRepeated {
			continue
		}

		leaders := make(map[int32]int32, len(t.Partitions))
		for _, p := range t.Partitions {
			leaders[p.Partition] = p.Leader
			byLeader.add(*t.Topic, p.Partition, p.Leader)
		}
		topics[*t.Topic] = topicLeaders{leaders, kerr.ErrorForCode(t.ErrorCode)}
	}
	return topics, byLeader, nil
}

// askLeader lists the offsets of one broker's partitions.
func (k *Kafka) askLeader(ctx context.Context, node int32, timestamp int64, partitions []group.Partition) OffsetLookup {
	const unreachable = "the partition leader is unreachable"
	if timestamp < 0 {
		response, err := k.Raw.askBrokerWithin(ctx, ListOffsetsTimeout, node, listOffsetsRequest(timestamp, partitions))
		if err != nil {
			return failedLookup(unreachable, err)
		}
		return lookupIn(response, nil)
	}

	// The end comes first, or a seek would skip the records that arrive between the two requests.
	ends, err := k.Raw.askBrokerWithin(ctx, ListOffsetsTimeout, node, listOffsetsRequest(LogEnd, partitions))
	if err != nil {
		return failedLookup(unreachable, err)
	}

	timeout := timestampLookupTimeout + ListOffsetsTimeout
	response, err := k.Raw.askBrokerWithin(ctx, timeout, node, listOffsetsRequest(timestamp, partitions))
	if err != nil {
		return failedLookup("the partition leader has not found that time", err)
	}
	return lookupIn(response, lookupIn(ends, nil))
}

func failedLookup(problem string, cause error) OffsetLookup {
	return func(string, int32) (int64, error) { return 0, fmt.Errorf("%s (%w)", problem, cause) }
}

// lookupIn returns the offsets of a response. endOf is for the partitions that have none, and may be nil.
func lookupIn(response kmsg.Response, endOf OffsetLookup) OffsetLookup {
	type result struct {
		offset    int64
		errorCode int16
	}
	listed := map[group.Partition]result{}
	for _, t := range response.(*kmsg.ListOffsetsResponse).Topics {
		for _, p := range t.Partitions {
			listed[group.Partition{Topic: t.Topic, Index: p.Partition}] = result{p.Offset, p.ErrorCode}
		}
	}

	return func(topic string, partition int32) (int64, error) {
		p, found := listed[group.Partition{Topic: topic, Index: partition}]
		switch {
		case !found:
			return 0, kerr.UnknownTopicOrPartition
		case p.errorCode != 0:
			return 0, kerr.ErrorForCode(p.errorCode)
		case p.offset < 0 && endOf != nil:
			return endOf(topic, partition)
		}
		return p.offset, nil
	}
}

func listOffsetsRequest(timestamp int64, partitions []group.Partition) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.TimeoutMillis = int32(timestampLookupTimeout.Milliseconds())
	if timestamp == LastStable {
		timestamp = LogEnd
		req.IsolationLevel = lag.ReadCommitted
	}
	for _, p := range partitions {
		listoffsets.Add(req, p.Topic, p.Index, timestamp)
	}
	return req
}

// IsMissingTopic reports whether the cluster has said that a topic does not exist.
func IsMissingTopic(topic kadm.TopicDetail) bool {
	return errors.Is(topic.Err, kerr.UnknownTopicOrPartition)
}

// DescribeFailed reports whether an error, such as a denial, leaves it unknown whether a topic exists.
func DescribeFailed(topic kadm.TopicDetail) bool {
	return topic.Err != nil && !IsMissingTopic(topic)
}

// IsRecreated reports whether a topic's id has changed. It reports false if either id is unknown.
func IsRecreated(oldID []byte, currentID kadm.TopicID) bool {
	areKnown := oldID != nil && currentID != kadm.TopicID{}
	return areKnown && !bytes.Equal(oldID, currentID[:])
}

// UserTopics returns the topics that a hint may suggest. It returns none if they cannot be listed.
func (k *Kafka) UserTopics(ctx context.Context) kadm.TopicDetails {
	topics, _ := k.AllTopics(ctx)
	topics.FilterInternal()
	return topics
}

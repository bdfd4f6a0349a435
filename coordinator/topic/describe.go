package topic

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// authorizedOperations are the operations that every client may perform on the topic.
	authorizedOperations = 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs
	// maxPagePartitions is Kafka's max.request.partition.size.limit.
	maxPagePartitions = 2000
)

// ListsAll reports whether a Metadata request asks for all topics.
func ListsAll(req *kmsg.MetadataRequest) bool {
	if req.Version == 0 {
		return len(req.Topics) == 0
	}
	return req.Topics == nil
}

// splitMetadata always keeps an upstream request, because its response lists the brokers.
func splitMetadata(ours, theirs *kmsg.MetadataRequest) (_, _ *kmsg.MetadataRequest) {
	if theirs == nil {
		theirs = new(*ours)
		if ours.Version > 0 { // version 0 cannot ask for no topic
			theirs.Topics = []kmsg.MetadataRequestTopic{}
		}
	}
	return ours, theirs
}

// available reports whether this sidecar knows its cluster and a broker.
func (a *call) available() bool { return a.ID() != [16]byte{} && a.leader(0) >= 0 }

// placement returns a partition's leader, replicas and error. While the topic is unavailable its partitions have no
// leader: librdkafka and sarama take a topic without partitions for one that does not exist.
func (a *call) placement(partition int32) (leader int32, replicas []int32, code int16) {
	if !a.available() {
		return -1, []int32{}, kerr.LeaderNotAvailable.Code
	}
	leader = a.leader(partition)
	return leader, []int32{leader}, 0
}

func metadata(a *call, req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	if !a.available() && ListsAll(req) {
		return // some clients fail on any topic's error, even one they do not use
	}

	t := kmsg.NewMetadataResponseTopic()
	t.Topic = new(Name)
	t.TopicID = a.ID()
	t.IsInternal = true
	if req.IncludeTopicAuthorizedOperations {
		t.AuthorizedOperations = authorizedOperations
	}
	for p := range int32(Partitions) {
		leader, replicas, code := a.placement(p)
		t.Partitions = append(t.Partitions, kmsg.MetadataResponseTopicPartition{
			Partition: p, ErrorCode: code, Leader: leader, LeaderEpoch: leaderEpoch, Replicas: replicas, ISR: replicas,
		})
	}
	resp.Topics = append(resp.Topics, t)
}

// splitPage adjusts the cursor of DescribeTopicPartitions (KIP-966). Kafka rejects a cursor whose topic is not in the
// request.
func splitPage(ours, theirs *kmsg.DescribeTopicPartitionsRequest) (_, _ *kmsg.DescribeTopicPartitionsRequest) {
	if ours.Cursor == nil {
		return ours, theirs
	}

	cursor := ours.Cursor
	startsAfterTopic := cursor.Topic > Name
	namesUnrequestedTopic := cursor.Topic < Name && theirs == nil
	isInvalid := cursor.Partition < 0 || namesUnrequestedTopic
	switch {
	case startsAfterTopic || isInvalid:
		// The whole request goes to Kafka, which rejects an invalid cursor.
		return nil, nil
	case cursor.Topic < Name || theirs == nil:
		// Kafka accepts the cursor as it is, or gets no request.
	case len(theirs.Topics) == 0:
		theirs.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: Name + "-"} // the next possible topic name
	default:
		theirs.Cursor = nil
		theirs.Topics = slices.DeleteFunc(theirs.Topics, func(t kmsg.DescribeTopicPartitionsRequestTopic) bool {
			return t.Topic < Name
		})
		if len(theirs.Topics) == 0 {
			theirs = nil
		}
	}
	return ours, theirs
}

func describeTopicPartitions(
	a *call, req *kmsg.DescribeTopicPartitionsRequest, resp *kmsg.DescribeTopicPartitionsResponse,
) {
	t := kmsg.DescribeTopicPartitionsResponseTopic{
		Topic:                new(Name),
		TopicID:              a.ID(),
		IsInternal:           true,
		AuthorizedOperations: authorizedOperations,
	}
	p := int32(0)
	if req.Cursor != nil && req.Cursor.Topic == Name {
		p = req.Cursor.Partition
	}
	for ; p < Partitions; p++ {
		leader, replicas, code := a.placement(p)
		t.Partitions = append(t.Partitions, kmsg.DescribeTopicPartitionsResponseTopicPartition{
			Partition:              p,
			ErrorCode:              code,
			LeaderID:               leader,
			LeaderEpoch:            leaderEpoch,
			Replicas:               replicas,
			ISR:                    replicas,
			EligibleLeaderReplicas: []int32{},
			LastKnownELR:           []int32{},
		})
	}
	resp.Topics = append(resp.Topics, t)
	truncatePage(req, resp)
}

// joinPages inserts this topic into the upstream's page in sorted order, if the page extends that far.
func joinPages(req *kmsg.DescribeTopicPartitionsRequest, ours, theirs *kmsg.DescribeTopicPartitionsResponse) {
	switch next := theirs.NextCursor; {
	case next != nil && next.Topic < Name:
		return
	case ours.NextCursor != nil:
		theirs.NextCursor = ours.NextCursor
	case next != nil && next.Topic == Name: // the page ends inside the upstream's own __consumer_offsets
		theirs.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: Name + "-"}
	}

	theirs.Topics = slices.DeleteFunc(theirs.Topics, func(t kmsg.DescribeTopicPartitionsResponseTopic) bool {
		name := stringValue(t.Topic)
		isOnLaterPage := name > Name && ours.NextCursor != nil
		return name == Name || isOnLaterPage
	})
	theirs.Topics = append(theirs.Topics, ours.Topics...)
	slices.SortStableFunc(theirs.Topics, func(a, b kmsg.DescribeTopicPartitionsResponseTopic) int {
		return strings.Compare(stringValue(a.Topic), stringValue(b.Topic))
	})
	truncatePage(req, theirs)
}

// truncatePage cuts a page to the request's partition limit and sets the next cursor.
func truncatePage(req *kmsg.DescribeTopicPartitionsRequest, resp *kmsg.DescribeTopicPartitionsResponse) {
	space := int(min(max(req.ResponsePartitionLimit, 1), maxPagePartitions))
	for i := range resp.Topics {
		t := &resp.Topics[i]
		if len(t.Partitions) > space {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{
				Topic:     stringValue(t.Topic),
				Partition: t.Partitions[space].Partition,
			}
			t.Partitions, resp.Topics = t.Partitions[:space], resp.Topics[:i+min(space, 1)]
			return
		}
		space -= len(t.Partitions)
	}
}

// configs describes the log's behavior as Kafka topic configs.
var configs = []struct {
	name, value string
	typ         kmsg.ConfigType
}{
	{"cleanup.policy", "compact", kmsg.ConfigTypeList},
	{"compression.type", "uncompressed", kmsg.ConfigTypeString},
	{"delete.retention.ms", "86400000", kmsg.ConfigTypeLong},
	{"max.message.bytes", "1048588", kmsg.ConfigTypeInt},
	{"message.timestamp.type", "CreateTime", kmsg.ConfigTypeString},
	{"min.compaction.lag.ms", "0", kmsg.ConfigTypeLong},
	{"min.insync.replicas", "1", kmsg.ConfigTypeInt},
	{"retention.bytes", "-1", kmsg.ConfigTypeLong},
	{"retention.ms", "-1", kmsg.ConfigTypeLong},
}

func describeConfigs(_ *call, req *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
	for _, asked := range req.Resources {
		r := kmsg.DescribeConfigsResponseResource{ResourceType: asked.ResourceType, ResourceName: Name}
		for _, c := range configs {
			if len(asked.ConfigNames) > 0 && !slices.Contains(asked.ConfigNames, c.name) {
				continue
			}
			one := kmsg.DescribeConfigsResponseResourceConfig{
				Name:       c.name,
				Value:      &c.value,
				ReadOnly:   true,
				Source:     kmsg.ConfigSourceDynamicTopicConfig,
				ConfigType: c.typ,
			}
			if req.IncludeSynonyms {
				one.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{{
					Name:   one.Name,
					Value:  one.Value,
					Source: one.Source,
				}}
			}
			r.Configs = append(r.Configs, one)
		}
		resp.Resources = append(resp.Resources, r)
	}
}

// describeProducers returns no producers, because the log has no transactions.
func describeProducers(_ *call, req *kmsg.DescribeProducersRequest, resp *kmsg.DescribeProducersResponse) {
	topic := kmsg.DescribeProducersResponseTopic{Topic: Name}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.DescribeProducersResponseTopicPartition{
				Partition: p,
				ErrorCode: checkPartition(p, leaderEpoch),
			})
		}
	}
	resp.Topics = append(resp.Topics, topic)
}

// splitLogDirs always keeps an upstream request, because the Java client treats a response without directories as an
// authorization failure.
func splitLogDirs(ours, theirs *kmsg.DescribeLogDirsRequest) (_, _ *kmsg.DescribeLogDirsRequest) {
	if theirs == nil {
		return ours, ours
	}
	return ours, theirs
}

// hideInLogDirs removes the topic from the broker's directories.
func hideInLogDirs(_ *kmsg.DescribeLogDirsRequest, _, theirs *kmsg.DescribeLogDirsResponse) {
	for i := range theirs.Dirs {
		dir := &theirs.Dirs[i]
		dir.Topics = slices.DeleteFunc(dir.Topics, func(t kmsg.DescribeLogDirsResponseDirTopic) bool {
			return t.Topic == Name
		})
	}
}

func stringValue(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

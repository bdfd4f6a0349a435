package topic

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// rows lists the APIs that name topics, by API key. It omits Produce, which the upstream rejects for this topic, and
// the group APIs, which the coordinator serves.
var rows [kmsg.MaxKey + 1]*row

// Requests that read the log.
func init() {
	rows[kmsg.Fetch] = entry[kmsg.FetchRequest, kmsg.FetchResponse]{
		divide: func(t *Topic, ours, theirs *kmsg.FetchRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.FetchRequestTopic) bool {
				return t.matches(e.Topic, e.TopicID)
			})
		},
		adjust: splitFetch, answer: fetch, fail: failFetch,
		empty: func(r *kmsg.FetchResponse) bool { return len(r.Topics) == 0 },
		join: func(_ *kmsg.FetchRequest, ours, theirs *kmsg.FetchResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
	rows[kmsg.ListOffsets] = entry[kmsg.ListOffsetsRequest, kmsg.ListOffsetsResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.ListOffsetsRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.ListOffsetsRequestTopic) bool {
				return e.Topic == Name
			})
		},
		answer: listOffsets, fail: failListOffsets,
		empty: func(r *kmsg.ListOffsetsResponse) bool { return len(r.Topics) == 0 },
		join: func(_ *kmsg.ListOffsetsRequest, ours, theirs *kmsg.ListOffsetsResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
	rows[kmsg.OffsetForLeaderEpoch] = entry[kmsg.OffsetForLeaderEpochRequest, kmsg.OffsetForLeaderEpochResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.OffsetForLeaderEpochRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.OffsetForLeaderEpochRequestTopic) bool {
				return e.Topic == Name
			})
		},
		answer: offsetForLeaderEpoch, fail: failEpochs,
		empty: func(r *kmsg.OffsetForLeaderEpochResponse) bool { return len(r.Topics) == 0 },
		join: func(_ *kmsg.OffsetForLeaderEpochRequest, ours, theirs *kmsg.OffsetForLeaderEpochResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
}

// Requests that describe the topic.
func init() {
	rows[kmsg.Metadata] = entry[kmsg.MetadataRequest, kmsg.MetadataResponse]{
		listsAll: ListsAll,
		divide: func(t *Topic, ours, theirs *kmsg.MetadataRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.MetadataRequestTopic) bool {
				return t.matches(stringValue(e.Topic), e.TopicID)
			})
		},
		adjust: splitMetadata, answer: metadata,
		join: func(_ *kmsg.MetadataRequest, ours, theirs *kmsg.MetadataResponse) {
			theirs.Topics = append(slices.DeleteFunc(theirs.Topics, func(e kmsg.MetadataResponseTopic) bool {
				return stringValue(e.Topic) == Name
			}), ours.Topics...)
		},
	}.row()
	rows[kmsg.DescribeTopicPartitions] = entry[kmsg.DescribeTopicPartitionsRequest, kmsg.DescribeTopicPartitionsResponse]{
		listsAll: func(q *kmsg.DescribeTopicPartitionsRequest) bool { return len(q.Topics) == 0 },
		divide: func(_ *Topic, ours, theirs *kmsg.DescribeTopicPartitionsRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.DescribeTopicPartitionsRequestTopic) bool {
				return e.Topic == Name
			})
		},
		adjust: splitPage, answer: describeTopicPartitions,
		join: joinPages,
	}.row()
	rows[kmsg.DescribeConfigs] = entry[kmsg.DescribeConfigsRequest, kmsg.DescribeConfigsResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.DescribeConfigsRequest) (_, _ int) {
			return divide(&ours.Resources, &theirs.Resources, func(e *kmsg.DescribeConfigsRequestResource) bool {
				return isResource(e.ResourceType, e.ResourceName)
			})
		},
		answer: describeConfigs,
		join: func(_ *kmsg.DescribeConfigsRequest, ours, theirs *kmsg.DescribeConfigsResponse) {
			theirs.Resources = append(theirs.Resources, ours.Resources...)
		},
	}.row()
	rows[kmsg.DescribeLogDirs] = entry[kmsg.DescribeLogDirsRequest, kmsg.DescribeLogDirsResponse]{
		listsAll: func(q *kmsg.DescribeLogDirsRequest) bool { return q.Topics == nil },
		divide: func(_ *Topic, ours, theirs *kmsg.DescribeLogDirsRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.DescribeLogDirsRequestTopic) bool {
				return e.Topic == Name
			})
		},
		adjust: splitLogDirs,
		join:   hideInLogDirs,
	}.row()
	rows[kmsg.ListPartitionReassignments] = entry[kmsg.ListPartitionReassignmentsRequest, kmsg.ListPartitionReassignmentsResponse]{
		listsAll: func(q *kmsg.ListPartitionReassignmentsRequest) bool { return q.Topics == nil },
		divide: func(_ *Topic, ours, theirs *kmsg.ListPartitionReassignmentsRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.ListPartitionReassignmentsRequestTopic) bool {
				return e.Topic == Name
			})
		},
		join: func(_ *kmsg.ListPartitionReassignmentsRequest, ours, theirs *kmsg.ListPartitionReassignmentsResponse) {
			theirs.Topics = append(slices.DeleteFunc(theirs.Topics, func(e kmsg.ListPartitionReassignmentsResponseTopic) bool {
				return e.Topic == Name
			}), ours.Topics...)
		},
	}.row()
	rows[kmsg.DescribeProducers] = entry[kmsg.DescribeProducersRequest, kmsg.DescribeProducersResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.DescribeProducersRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.DescribeProducersRequestTopic) bool {
				return e.Topic == Name
			})
		},
		answer: describeProducers,
		join: func(_ *kmsg.DescribeProducersRequest, ours, theirs *kmsg.DescribeProducersResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
}

// Requests that would alter the topic.
func init() {
	rows[kmsg.CreateTopics] = entry[kmsg.CreateTopicsRequest, kmsg.CreateTopicsResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.CreateTopicsRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.CreateTopicsRequestTopic) bool {
				return e.Topic == Name
			})
		},
		answer: createTopic,
		join: func(_ *kmsg.CreateTopicsRequest, ours, theirs *kmsg.CreateTopicsResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
	rows[kmsg.DeleteTopics] = entry[kmsg.DeleteTopicsRequest, kmsg.DeleteTopicsResponse]{
		divide: divideDeletions,
		answer: deleteTopic,
		join: func(_ *kmsg.DeleteTopicsRequest, ours, theirs *kmsg.DeleteTopicsResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
	rows[kmsg.DeleteRecords] = entry[kmsg.DeleteRecordsRequest, kmsg.DeleteRecordsResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.DeleteRecordsRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.DeleteRecordsRequestTopic) bool {
				return e.Topic == Name
			})
		},
		answer: deleteRecords,
		join: func(_ *kmsg.DeleteRecordsRequest, ours, theirs *kmsg.DeleteRecordsResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
	rows[kmsg.AlterConfigs] = entry[kmsg.AlterConfigsRequest, kmsg.AlterConfigsResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.AlterConfigsRequest) (_, _ int) {
			return divide(&ours.Resources, &theirs.Resources, func(e *kmsg.AlterConfigsRequestResource) bool {
				return isResource(e.ResourceType, e.ResourceName)
			})
		},
		answer: alterConfigs,
		join: func(_ *kmsg.AlterConfigsRequest, ours, theirs *kmsg.AlterConfigsResponse) {
			theirs.Resources = append(theirs.Resources, ours.Resources...)
		},
	}.row()
	rows[kmsg.IncrementalAlterConfigs] = entry[kmsg.IncrementalAlterConfigsRequest, kmsg.IncrementalAlterConfigsResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.IncrementalAlterConfigsRequest) (_, _ int) {
			return divide(&ours.Resources, &theirs.Resources, func(e *kmsg.IncrementalAlterConfigsRequestResource) bool {
				return isResource(e.ResourceType, e.ResourceName)
			})
		},
		answer: incrementalAlterConfigs,
		join: func(_ *kmsg.IncrementalAlterConfigsRequest, ours, theirs *kmsg.IncrementalAlterConfigsResponse) {
			theirs.Resources = append(theirs.Resources, ours.Resources...)
		},
	}.row()
}

// Requests that would alter its partitions.
func init() {
	rows[kmsg.CreatePartitions] = entry[kmsg.CreatePartitionsRequest, kmsg.CreatePartitionsResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.CreatePartitionsRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.CreatePartitionsRequestTopic) bool {
				return e.Topic == Name
			})
		},
		answer: createPartitions,
		join: func(_ *kmsg.CreatePartitionsRequest, ours, theirs *kmsg.CreatePartitionsResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
	rows[kmsg.ElectLeaders] = entry[kmsg.ElectLeadersRequest, kmsg.ElectLeadersResponse]{
		listsAll: func(q *kmsg.ElectLeadersRequest) bool { return q.Topics == nil },
		divide: func(_ *Topic, ours, theirs *kmsg.ElectLeadersRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.ElectLeadersRequestTopic) bool {
				return e.Topic == Name
			})
		},
		answer: electLeaders,
		join: func(_ *kmsg.ElectLeadersRequest, ours, theirs *kmsg.ElectLeadersResponse) {
			theirs.Topics = append(slices.DeleteFunc(theirs.Topics, func(e kmsg.ElectLeadersResponseTopic) bool {
				return e.Topic == Name
			}), ours.Topics...)
		},
	}.row()
	rows[kmsg.AlterPartitionAssignments] = entry[kmsg.AlterPartitionAssignmentsRequest, kmsg.AlterPartitionAssignmentsResponse]{
		divide: func(_ *Topic, ours, theirs *kmsg.AlterPartitionAssignmentsRequest) (_, _ int) {
			return divide(&ours.Topics, &theirs.Topics, func(e *kmsg.AlterPartitionAssignmentsRequestTopic) bool {
				return e.Topic == Name
			})
		},
		answer: alterReassignments,
		join: func(_ *kmsg.AlterPartitionAssignmentsRequest, ours, theirs *kmsg.AlterPartitionAssignmentsResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
	rows[kmsg.AlterReplicaLogDirs] = entry[kmsg.AlterReplicaLogDirsRequest, kmsg.AlterReplicaLogDirsResponse]{
		divide: divideDirs,
		answer: alterReplicaLogDirs,
		join: func(_ *kmsg.AlterReplicaLogDirsRequest, ours, theirs *kmsg.AlterReplicaLogDirsResponse) {
			theirs.Topics = append(theirs.Topics, ours.Topics...)
		},
	}.row()
}

package topic

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The topic is read-only. Forwarding these requests would change or delete the upstream's topic, which the client
// cannot even see.

var (
	invalidRequest  = kerr.InvalidRequest.Code
	readOnlyMessage = Name + " is served by the sidecars and cannot be altered; " +
		"to alter the upstream topic, connect to the upstream cluster directly"
)

func createTopic(_ *call, _ *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
	t := kmsg.NewCreateTopicsResponseTopic()
	t.Topic = Name
	t.ErrorCode = kerr.TopicAlreadyExists.Code
	t.ErrorMessage = new("Topic '" + Name + "' already exists.")
	resp.Topics = append(resp.Topics, t)
}

// divideDeletions is divide for DeleteTopics, which uses a different list up to version 5.
func divideDeletions(t *Topic, ours, theirs *kmsg.DeleteTopicsRequest) (_, _ int) {
	ours.TopicNames, theirs.TopicNames = api.Partition(ours.TopicNames, func(name *string) bool {
		return *name == Name
	})
	ours.Topics, theirs.Topics = api.Partition(ours.Topics, func(e *kmsg.DeleteTopicsRequestTopic) bool {
		return t.matches(stringValue(e.Topic), e.TopicID)
	})
	return len(ours.TopicNames) + len(ours.Topics), len(theirs.TopicNames) + len(theirs.Topics)
}

func deleteTopic(a *call, _ *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
	resp.Topics = []kmsg.DeleteTopicsResponseTopic{{
		Topic:        new(Name),
		TopicID:      a.ID(),
		ErrorCode:    invalidRequest,
		ErrorMessage: &readOnlyMessage,
	}}
}

func deleteRecords(_ *call, req *kmsg.DeleteRecordsRequest, resp *kmsg.DeleteRecordsResponse) {
	resp.Topics = []kmsg.DeleteRecordsResponseTopic{{Topic: Name}}
	out := &resp.Topics[0]
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			out.Partitions = append(out.Partitions, kmsg.DeleteRecordsResponseTopicPartition{
				Partition:    p.Partition,
				LowWatermark: -1,
				ErrorCode:    invalidRequest,
			})
		}
	}
}

func alterConfigs(_ *call, _ *kmsg.AlterConfigsRequest, resp *kmsg.AlterConfigsResponse) {
	resp.Resources = []kmsg.AlterConfigsResponseResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: Name,
		ErrorCode:    invalidRequest,
		ErrorMessage: &readOnlyMessage,
	}}
}

func incrementalAlterConfigs(
	_ *call, _ *kmsg.IncrementalAlterConfigsRequest, resp *kmsg.IncrementalAlterConfigsResponse,
) {
	resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: Name,
		ErrorCode:    invalidRequest,
		ErrorMessage: &readOnlyMessage,
	}}
}

func createPartitions(_ *call, _ *kmsg.CreatePartitionsRequest, resp *kmsg.CreatePartitionsResponse) {
	resp.Topics = []kmsg.CreatePartitionsResponseTopic{{
		Topic:        Name,
		ErrorCode:    invalidRequest,
		ErrorMessage: &readOnlyMessage,
	}}
}

func electLeaders(_ *call, req *kmsg.ElectLeadersRequest, resp *kmsg.ElectLeadersResponse) {
	for _, t := range req.Topics {
		topic := kmsg.ElectLeadersResponseTopic{Topic: Name}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.ElectLeadersResponseTopicPartition{
				Partition:    p,
				ErrorCode:    invalidRequest,
				ErrorMessage: &readOnlyMessage,
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

func alterReassignments(
	_ *call, req *kmsg.AlterPartitionAssignmentsRequest, resp *kmsg.AlterPartitionAssignmentsResponse,
) {
	resp.Topics = []kmsg.AlterPartitionAssignmentsResponseTopic{{Topic: Name}}
	out := &resp.Topics[0]
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			out.Partitions = append(out.Partitions, kmsg.AlterPartitionAssignmentsResponseTopicPartition{
				Partition:    p.Partition,
				ErrorCode:    invalidRequest,
				ErrorMessage: &readOnlyMessage,
			})
		}
	}
}

// divideDirs is divide for AlterReplicaLogDirs, which has one list of topics per directory.
func divideDirs(_ *Topic, ours, theirs *kmsg.AlterReplicaLogDirsRequest) (own, others int) {
	dirs := ours.Dirs
	ours.Dirs, theirs.Dirs = nil, nil
	for _, dir := range dirs {
		local, remote := dir, dir
		local.Topics, remote.Topics = api.Partition(dir.Topics, func(t *kmsg.AlterReplicaLogDirsRequestDirTopic) bool {
			return t.Topic == Name
		})
		ours.Dirs, theirs.Dirs = append(ours.Dirs, local), append(theirs.Dirs, remote)
		own, others = own+len(local.Topics), others+len(remote.Topics)
	}
	return own, others
}

func alterReplicaLogDirs(_ *call, req *kmsg.AlterReplicaLogDirsRequest, resp *kmsg.AlterReplicaLogDirsResponse) {
	resp.Topics = []kmsg.AlterReplicaLogDirsResponseTopic{{Topic: Name}}
	out := &resp.Topics[0]
	for _, dir := range req.Dirs {
		for _, t := range dir.Topics {
			for _, p := range t.Partitions {
				out.Partitions = append(out.Partitions, kmsg.AlterReplicaLogDirsResponseTopicPartition{
					Partition: p,
					ErrorCode: invalidRequest,
				})
			}
		}
	}
}

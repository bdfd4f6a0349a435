package topic

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Nobody alters the topic. Passed on, these requests would change or delete the upstream's, which the client does not even see.

var (
	invalid  = kerr.InvalidRequest.Code
	readOnly = Name + " is the sidecars' own log and cannot be altered; for your Kafka's topic of that name, connect to your Kafka"
)

func create(_ *asking, _ *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
	t := kmsg.NewCreateTopicsResponseTopic()
	t.Topic, t.ErrorCode, t.ErrorMessage = Name, kerr.TopicAlreadyExists.Code, new("Topic '"+Name+"' already exists.")
	resp.Topics = append(resp.Topics, t)
}

// divideDeletions is divide for a request that has another list up to version 5.
func divideDeletions(t *Topic, ours, theirs *kmsg.DeleteTopicsRequest) (_, _ int) {
	ours.TopicNames, theirs.TopicNames = api.Partition(ours.TopicNames, func(name *string) bool { return *name == Name })
	ours.Topics, theirs.Topics = api.Partition(ours.Topics, func(e *kmsg.DeleteTopicsRequestTopic) bool { return t.is(text(e.Topic), e.TopicID) })
	return len(ours.TopicNames) + len(ours.Topics), len(theirs.TopicNames) + len(theirs.Topics)
}

func deleteTopic(a *asking, _ *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
	resp.Topics = []kmsg.DeleteTopicsResponseTopic{{Topic: new(Name), TopicID: a.ID(), ErrorCode: invalid, ErrorMessage: &readOnly}}
}

func deleteRecords(_ *asking, req *kmsg.DeleteRecordsRequest, resp *kmsg.DeleteRecordsResponse) {
	resp.Topics = []kmsg.DeleteRecordsResponseTopic{{Topic: Name}}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, kmsg.DeleteRecordsResponseTopicPartition{Partition: p.Partition, LowWatermark: -1, ErrorCode: invalid})
		}
	}
}

func alterConfigs(_ *asking, _ *kmsg.AlterConfigsRequest, resp *kmsg.AlterConfigsResponse) {
	resp.Resources = []kmsg.AlterConfigsResponseResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: Name, ErrorCode: invalid, ErrorMessage: &readOnly}}
}

func alterSomeConfigs(_ *asking, _ *kmsg.IncrementalAlterConfigsRequest, resp *kmsg.IncrementalAlterConfigsResponse) {
	resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: Name, ErrorCode: invalid, ErrorMessage: &readOnly}}
}

func createPartitions(_ *asking, _ *kmsg.CreatePartitionsRequest, resp *kmsg.CreatePartitionsResponse) {
	resp.Topics = []kmsg.CreatePartitionsResponseTopic{{Topic: Name, ErrorCode: invalid, ErrorMessage: &readOnly}}
}

func electLeaders(_ *asking, req *kmsg.ElectLeadersRequest, resp *kmsg.ElectLeadersResponse) {
	for _, t := range req.Topics {
		of := kmsg.ElectLeadersResponseTopic{Topic: Name}
		for _, p := range t.Partitions {
			of.Partitions = append(of.Partitions, kmsg.ElectLeadersResponseTopicPartition{Partition: p, ErrorCode: invalid, ErrorMessage: &readOnly})
		}
		resp.Topics = append(resp.Topics, of)
	}
}

func reassign(_ *asking, req *kmsg.AlterPartitionAssignmentsRequest, resp *kmsg.AlterPartitionAssignmentsResponse) {
	resp.Topics = []kmsg.AlterPartitionAssignmentsResponseTopic{{Topic: Name}}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, kmsg.AlterPartitionAssignmentsResponseTopicPartition{Partition: p.Partition, ErrorCode: invalid, ErrorMessage: &readOnly})
		}
	}
}

// divideDirs is divide for a request that has a list of topics for each directory.
func divideDirs(_ *Topic, ours, theirs *kmsg.AlterReplicaLogDirsRequest) (own, others int) {
	dirs := ours.Dirs
	ours.Dirs, theirs.Dirs = nil, nil
	for _, dir := range dirs {
		here, there := dir, dir
		here.Topics, there.Topics = api.Partition(dir.Topics, func(t *kmsg.AlterReplicaLogDirsRequestDirTopic) bool { return t.Topic == Name })
		ours.Dirs, theirs.Dirs = append(ours.Dirs, here), append(theirs.Dirs, there)
		own, others = own+len(here.Topics), others+len(there.Topics)
	}
	return own, others
}

func moveReplicas(_ *asking, req *kmsg.AlterReplicaLogDirsRequest, resp *kmsg.AlterReplicaLogDirsResponse) {
	resp.Topics = []kmsg.AlterReplicaLogDirsResponseTopic{{Topic: Name}}
	for _, dir := range req.Dirs {
		for _, t := range dir.Topics {
			for _, p := range t.Partitions {
				resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, kmsg.AlterReplicaLogDirsResponseTopicPartition{Partition: p, ErrorCode: invalid})
			}
		}
	}
}

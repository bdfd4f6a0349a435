package acl

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// refused marks a request that needs no ACL, because the sidecars reject it or hide their topic from every client.
const refused = kmsg.ACLOperationAny

// offsetsTopicOperations is the operation on __consumer_offsets that each request of coordinator/topic requires.
var offsetsTopicOperations = map[kmsg.Key]kmsg.ACLOperation{
	kmsg.Fetch:                      read,
	kmsg.DescribeProducers:          read,
	kmsg.ListOffsets:                describe,
	kmsg.OffsetForLeaderEpoch:       describe,
	kmsg.Metadata:                   describe,
	kmsg.DescribeTopicPartitions:    describe,
	kmsg.DescribeConfigs:            describeConfigs,
	kmsg.AlterConfigs:               alterConfigs,
	kmsg.IncrementalAlterConfigs:    alterConfigs,
	kmsg.DeleteTopics:               remove,
	kmsg.DeleteRecords:              remove,
	kmsg.CreatePartitions:           alter,
	kmsg.CreateTopics:               refused,
	kmsg.DescribeLogDirs:            refused,
	kmsg.ListPartitionReassignments: refused,
	kmsg.ElectLeaders:               refused,
	kmsg.AlterPartitionAssignments:  refused,
	kmsg.AlterReplicaLogDirs:        refused,
}

// TopicAccess limits a request for the sidecars' __consumer_offsets. The zero value sets no limit.
type TopicAccess struct {
	Denied           bool
	deniedOperations int32
}

// OffsetsTopic checks a request for the sidecars' __consumer_offsets against the upstream topic's ACLs.
func (c *Check) OffsetsTopic(req kmsg.Request) (access TopicAccess) {
	op := offsetsTopicOperations[kmsg.Key(req.Key())]
	if op == refused {
		c.RequireLogin()
		return access
	}
	access.Denied = !c.authorize(onTopic(op, group.OffsetsTopic))
	metadata, _ := req.(*kmsg.MetadataRequest)
	asksForOperations := metadata != nil && metadata.IncludeTopicAuthorizedOperations

	// A DescribeTopicPartitions response always has the authorized operations.
	if asksForOperations || req.Key() == kmsg.DescribeTopicPartitions.Int16() {
		access.deniedOperations = ^c.operations(topicResource, group.OffsetsTopic, read, describe, describeConfigs)
	}
	return access
}

// Restrict reduces the topic's authorized operations in the sidecars' response to those of the client.
func (a TopicAccess) Restrict(response kmsg.Response) {
	switch resp := response.(type) {
	case *kmsg.MetadataResponse:
		for i := range resp.Topics {
			resp.Topics[i].AuthorizedOperations &^= a.deniedOperations
		}
	case *kmsg.DescribeTopicPartitionsResponse:
		for i := range resp.Topics {
			resp.Topics[i].AuthorizedOperations &^= a.deniedOperations
		}
	}
}

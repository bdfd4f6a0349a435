package coordinatortest

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Commit returns a non-member commit for partition 0 of a topic.
func Commit(topic string, offset int64) kmsg.Request {
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Version, r.Group, r.Generation = 8, "g", -1
	partition := kmsg.NewOffsetCommitRequestTopicPartition()
	partition.Offset = offset
	rt := kmsg.NewOffsetCommitRequestTopic()
	rt.Topic, rt.Partitions = topic, append(rt.Partitions, partition)
	r.Topics = append(r.Topics, rt)
	return r
}

// Fetch returns an offset fetch for partition 0 of orders.
func Fetch() kmsg.Request {
	r := kmsg.NewPtrOffsetFetchRequest()
	r.Version = 8
	rg := kmsg.NewOffsetFetchRequestGroup()
	rg.Group = "g"
	rt := kmsg.NewOffsetFetchRequestGroupTopic()
	rt.Topic, rt.Partitions = "orders", []int32{0}
	rg.Topics = append(rg.Topics, rt)
	r.Groups = append(r.Groups, rg)
	return r
}

// IsCommit reports whether req is an OffsetCommit request.
func IsCommit(req kmsg.Request) bool { _, ok := req.(*kmsg.OffsetCommitRequest); return ok }

// Names of group configs.
const (
	SessionConfig   = "consumer.session.timeout.ms"
	HeartbeatConfig = "consumer.heartbeat.interval.ms"
	ShareConfig     = "share.auto.offset.reset"
)

// ResourceType returns the config resource type of a name: "orders" is a topic, and any other name a group.
func ResourceType(name string) kmsg.ConfigResourceType {
	if name == "orders" {
		return kmsg.ConfigResourceTypeTopic
	}
	return kmsg.ConfigResourceTypeGroupConfig
}

// AlterConfigs builds a request from resources written as "g name=value name". A name without a value is deleted.
func AlterConfigs(resources ...string) *kmsg.IncrementalAlterConfigsRequest {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	for _, text := range resources {
		words := strings.Split(text, " ")
		r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: ResourceType(words[0]), ResourceName: words[0]}
		for _, word := range words[1:] {
			c := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: word, Op: kmsg.IncrementalAlterConfigOpDelete}
			if name, value, sets := strings.Cut(word, "="); sets {
				c.Name, c.Value, c.Op = name, &value, kmsg.IncrementalAlterConfigOpSet
			}
			r.Configs = append(r.Configs, c)
		}
		req.Resources = append(req.Resources, r)
	}
	return req
}

// ConsumerHeartbeat is a heartbeat with all fields, as clients send it when they join and after an error.
func ConsumerHeartbeat(member string, epoch int32, owned ...int32) *kmsg.ConsumerGroupHeartbeatRequest {
	req := ShortHeartbeat(member, epoch)
	req.RebalanceTimeoutMillis, req.SubscribedTopicNames = 20_000, []string{"orders"}
	req.Topics = OwnedPartitions(owned)
	return req
}

// ShortHeartbeat returns a KIP-848 heartbeat without the optional fields.
func ShortHeartbeat(member string, epoch int32) *kmsg.ConsumerGroupHeartbeatRequest {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.MemberEpoch = 1, "g", member, epoch
	return req
}

// OwnedPartitions converts partitions of orders to the form that a heartbeat uses.
func OwnedPartitions(partitions []int32) []kmsg.ConsumerGroupHeartbeatRequestTopic {
	if len(partitions) == 0 {
		return []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	return []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: ordersID, Partitions: partitions}}
}

// DeleteGroup returns a DeleteGroups request.
func DeleteGroup() *kmsg.DeleteGroupsRequest {
	r := kmsg.NewPtrDeleteGroupsRequest()
	r.Version, r.Groups = 2, []string{"g"}
	return r
}

// ShareHeartbeat returns the heartbeat of a share group member.
func ShareHeartbeat() *kmsg.ShareGroupHeartbeatRequest {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.Version, req.GroupID, req.MemberID = 1, "g", "m"
	return req
}

// StreamsHeartbeat returns the heartbeat of a streams group member.
func StreamsHeartbeat() *kmsg.StreamsGroupHeartbeatRequest {
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group, req.MemberID = "g", "m"
	return req
}

// JoinOrders returns the JoinGroup request of a new member that subscribes to orders.
func JoinOrders() *kmsg.JoinGroupRequest {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType = "g", "consumer"
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 1800000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{
		Name:     "range",
		Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}).AppendTo(nil),
	}}
	return join
}

// CommitWide returns a commit of the same offset for many partitions of orders.
func CommitWide(id string, partitions int, offset int64) kmsg.Request {
	req := Commit("orders", offset).(*kmsg.OffsetCommitRequest)
	req.Group, req.Topics[0].Partitions = id, nil
	for p := range partitions {
		one := kmsg.NewOffsetCommitRequestTopicPartition()
		one.Partition, one.Offset = int32(p), offset
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, one)
	}
	return req
}

// TxnCommit returns a transactional non-member commit for partition 0 of orders.
func TxnCommit(producer int64, epoch int16, offset int64) *kmsg.TxnOffsetCommitRequest {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.Version, req.Group, req.Generation = 3, "g", -1
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = "copier", producer, epoch
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{
		Topic:      "orders",
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
	}}
	return req
}

package coordinatortest

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Commit returns a non-member commit for partition 0 of a topic.
func Commit(topic string, offset int64) kmsg.Request {
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Version = 8
	r.Group = "g"
	r.Generation = -1
	partition := kmsg.NewOffsetCommitRequestTopicPartition()
	partition.Offset = offset
	rt := kmsg.NewOffsetCommitRequestTopic()
	rt.Topic = topic
	rt.Partitions = append(rt.Partitions, partition)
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
	rt.Topic = "orders"
	rt.Partitions = []int32{0}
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
				c.Name = name
				c.Value = &value
				c.Op = kmsg.IncrementalAlterConfigOpSet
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
	req.RebalanceTimeoutMillis = 20_000
	req.SubscribedTopicNames = []string{"orders"}
	req.Topics = OwnedPartitions(owned)
	return req
}

// ShortHeartbeat returns a KIP-848 heartbeat without the optional fields.
func ShortHeartbeat(member string, epoch int32) *kmsg.ConsumerGroupHeartbeatRequest {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version = 1
	req.Group = "g"
	req.MemberID = member
	req.MemberEpoch = epoch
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
	r.Version = 2
	r.Groups = []string{"g"}
	return r
}

// ShareHeartbeat returns the heartbeat of a share group member.
func ShareHeartbeat() *kmsg.ShareGroupHeartbeatRequest {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.Version = 1
	req.GroupID = "g"
	req.MemberID = "m"
	return req
}

// StreamsHeartbeat returns the heartbeat of a streams group member.
func StreamsHeartbeat() *kmsg.StreamsGroupHeartbeatRequest {
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group = "g"
	req.MemberID = "m"
	return req
}

// JoinOrders returns the JoinGroup request of a new member that subscribes to orders.
func JoinOrders() *kmsg.JoinGroupRequest {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = "g"
	join.ProtocolType = "consumer"
	join.SessionTimeoutMillis = 1800000
	join.RebalanceTimeoutMillis = 10000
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
		one.Partition = int32(p)
		one.Offset = offset
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, one)
	}
	return req
}

// TxnCommit returns a transactional non-member commit for partition 0 of orders.
func TxnCommit(producer int64, epoch int16, offset int64) *kmsg.TxnOffsetCommitRequest {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.Version = 3
	req.Group = "g"
	req.Generation = -1
	req.TransactionalID = "copier"
	req.ProducerID = producer
	req.ProducerEpoch = epoch
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{
		Topic:      "orders",
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
	}}
	return req
}

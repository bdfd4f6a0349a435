//go:build e2e

package security

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// aclCase is a request that TestClientACLs sends to Kafka and to a sidecar.
type aclCase struct {
	name string
	req  kmsg.Request
	// onlyDenials ignores all other results, for a request that cannot succeed or whose success depends on timing.
	onlyDenials bool
}

// aclTopics are the topics of TestClientACLs. The users may read the first, describe the second, and not see the third.
var aclTopics = []string{"open", "visible", "secret"}

func commitAll(version int16, group string, ids map[string][16]byte) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group = version, group
	for _, name := range aclTopics {
		req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: name, TopicID: ids[name],
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: int64(version), LeaderEpoch: -1}}})
	}
	return req
}

// aclCases returns the requests in the order in which they are sent. The users' ACLs cover the groups whose names start
// with app, and not the group other. Both have offsets in all topics.
func aclCases(app, other string, ids map[string][16]byte) []aclCase {
	return slices.Concat(offsetCases(app, other, ids), memberCases(app, other), relayedCases(app, other),
		configCases(app, other), offsetsTopicCases(), deletionCases(app, other))
}

func offsetCases(app, other string, ids map[string][16]byte) (cases []aclCase) {
	add := func(name string, req kmsg.Request) { cases = append(cases, aclCase{name: name, req: req}) }
	both := []string{app, other}
	add("app", &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: app})
	add("other", &kmsg.FindCoordinatorRequest{Version: 0, CoordinatorKey: other})
	add("both", &kmsg.FindCoordinatorRequest{Version: 6, CoordinatorKeys: both})
	add("all", &kmsg.ListGroupsRequest{Version: 5})
	for _, version := range []int16{2, 9, 10} {
		add("app", commitAll(version, app, ids))
		add("other", commitAll(version, other, ids))
	}
	add("unknown id", commitAll(10, app, map[string][16]byte{"open": ids["open"], "visible": {1}, "secret": {2}}))
	var topics []kmsg.OffsetFetchRequestTopic
	var groupTopics []kmsg.OffsetFetchRequestGroupTopic
	for _, name := range aclTopics {
		topics = append(topics, kmsg.OffsetFetchRequestTopic{Topic: name, Partitions: []int32{0}})
		groupTopics = append(groupTopics,
			kmsg.OffsetFetchRequestGroupTopic{Topic: name, TopicID: ids[name], Partitions: []int32{0}})
	}
	for _, version := range []int16{1, 7} {
		add("app", &kmsg.OffsetFetchRequest{Version: version, Group: app, Topics: topics})
		add("other", &kmsg.OffsetFetchRequest{Version: version, Group: other, Topics: topics})
	}
	add("all topics", &kmsg.OffsetFetchRequest{Version: 7, Group: app})
	for _, version := range []int16{8, 10} {
		for _, topics := range [][]kmsg.OffsetFetchRequestGroupTopic{groupTopics, nil} {
			add(fmt.Sprint(len(topics), " topics"),
				&kmsg.OffsetFetchRequest{Version: version, Groups: []kmsg.OffsetFetchRequestGroup{
					{Group: app, Topics: topics, MemberEpoch: -1}, {Group: other, Topics: topics, MemberEpoch: -1}}})
		}
	}
	return cases
}

func memberCases(app, other string) (cases []aclCase) {
	add := func(name string, req kmsg.Request) { cases = append(cases, aclCase{name: name, req: req}) }
	for i, group := range []string{app + "-classic", other} {
		name := []string{"app", "other"}[i]
		add(name, &kmsg.JoinGroupRequest{Version: 9, Group: group, MemberID: "nobody", SessionTimeoutMillis: 10_000,
			RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}})
		add(name, &kmsg.SyncGroupRequest{Version: 3, Group: group, MemberID: "nobody"})
		add(name, &kmsg.HeartbeatRequest{Version: 4, Group: group, MemberID: "nobody"})
		add(name, &kmsg.LeaveGroupRequest{Version: 1, Group: group, MemberID: "nobody"})
	}
	join := func(group string, topics ...string) kmsg.Request {
		return &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: group, MemberID: "m", RebalanceTimeoutMillis: 10_000,
			SubscribedTopicNames: topics, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
	}
	add("app", join(app+"-next", "open", "visible"))
	add("secret", join(app+"-next", "open", "secret"))
	add("other", join(other, "open"))
	add("both", &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{app, other}, IncludeAuthorizedOperations: true})
	add("both", &kmsg.DescribeGroupsRequest{Version: 6, Groups: []string{app, other, app + "-unknown"}})
	add("assigned", &kmsg.ConsumerGroupDescribeRequest{Version: 1, IncludeAuthorizedOperations: true,
		Groups: []string{app + "-reads-open", app + "-reads-secret", other}})
	return cases
}

// relayedCases returns the requests that the sidecars relay with their own login.
func relayedCases(app, other string) (cases []aclCase) {
	add := func(name string, req kmsg.Request) { cases = append(cases, aclCase{name, req, true}) }
	for _, c := range [][3]string{{"app", app, app + "-txn"}, {"group", app, other}, {"id", other, app + "-txn"}} {
		req := &kmsg.TxnOffsetCommitRequest{Version: 3, TransactionalID: c[1], Group: c[2], ProducerID: 1 << 40,
			Generation: -1}
		for _, name := range aclTopics {
			req.Topics = append(req.Topics, kmsg.TxnOffsetCommitRequestTopic{Topic: name,
				Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{LeaderEpoch: -1}}})
		}
		add(c[0], req)
		add(c[0], &kmsg.AddOffsetsToTxnRequest{Version: 3, TransactionalID: c[1], Group: c[2], ProducerID: 1 << 40})
	}
	share, streams := app+"-share", app+"-streams"
	for _, c := range [][4]string{
		{"app", share, streams, "open"}, {"secret", share, streams, "secret"}, {"other", other, other, "open"},
	} {
		name, topic := c[0], c[3]
		add(name, &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: c[1], MemberID: "m",
			SubscribedTopicNames: []string{topic}})
		add(name, &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: c[1],
			Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}}}}})
		add(name, &kmsg.AlterShareGroupOffsetsRequest{GroupID: c[1] + "-idle", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
			Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}}}}})
		add(name, &kmsg.DeleteShareGroupOffsetsRequest{GroupID: c[1] + "-idle",
			Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: topic}}})
		add(name, &kmsg.StreamsGroupHeartbeatRequest{Group: c[2], MemberID: "m", RebalanceTimeoutMillis: 10_000,
			ProcessID:   new("p"),
			ActiveTasks: []kmsg.TaskIDs{}, StandbyTasks: []kmsg.TaskIDs{}, WarmupTasks: []kmsg.TaskIDs{},
			Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
				{SubtopologyID: "0", SourceTopics: []string{topic}}}}})
		add(name, &kmsg.StreamsGroupTopologyDescriptionUpdateRequest{Group: c[2], MemberID: "m"})
	}
	add("both", &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{share, other}})
	add("both", &kmsg.StreamsGroupDescribeRequest{Groups: []string{streams, other}})
	return cases
}

// configCases mixes groups with a topic, which must not be served with the sidecar's permissions.
func configCases(app, other string) []aclCase {
	const groupType, topicType = kmsg.ConfigResourceType(32), kmsg.ConfigResourceTypeTopic
	timeout := []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "consumer.session.timeout.ms",
		Value: new("50000")}}
	return []aclCase{
		{name: "mixed", req: &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: groupType, ResourceName: app}, {ResourceType: groupType, ResourceName: other},
			{ResourceType: topicType, ResourceName: "secret"}, {ResourceType: topicType, ResourceName: "open"}}}},
		{name: "mixed", req: &kmsg.IncrementalAlterConfigsRequest{Version: 1,
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{
				{ResourceType: groupType, ResourceName: app, Configs: timeout},
				{ResourceType: groupType, ResourceName: other, Configs: timeout},
				{ResourceType: topicType, ResourceName: "secret"}}}},
		{name: "mixed", req: &kmsg.AlterConfigsRequest{Version: 2, ValidateOnly: true,
			Resources: []kmsg.AlterConfigsRequestResource{
				{ResourceType: groupType, ResourceName: app}, {ResourceType: groupType, ResourceName: other},
				{ResourceType: topicType, ResourceName: "secret"}}}},
	}
}

func offsetsTopicCases() []aclCase {
	const name = "__consumer_offsets"
	fetch := kmsg.NewPtrFetchRequest()
	fetch.Version, fetch.Topics = 11, []kmsg.FetchRequestTopic{{Topic: name,
		Partitions: []kmsg.FetchRequestTopicPartition{kmsg.NewFetchRequestTopicPartition()}}}
	return []aclCase{
		{"offsets topic", fetch, true},
		{"offsets topic", &kmsg.ListOffsetsRequest{Version: 1, ReplicaID: -1,
			Topics: []kmsg.ListOffsetsRequestTopic{{Topic: name,
				Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}}}}, true},
		{"offsets topic", &kmsg.DescribeProducersRequest{
			Topics: []kmsg.DescribeProducersRequestTopic{{Topic: name, Partitions: []int32{0}}}}, true},
		{"offsets topic", &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}}}, false},
		{"offsets topic", &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: name,
			Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{}}}}}, true},
		{"offsets topic", &kmsg.MetadataRequest{Version: 12, IncludeTopicAuthorizedOperations: true,
			Topics: []kmsg.MetadataRequestTopic{{Topic: new(name)}, {Topic: new("secret")}}}, false},
		{"all topics", &kmsg.MetadataRequest{Version: 12}, false},
		{"all topics", &kmsg.DescribeTopicPartitionsRequest{ResponsePartitionLimit: 1000}, false},
	}
}

func deletionCases(app, other string) (cases []aclCase) {
	for i, group := range []string{app, other} {
		req := &kmsg.OffsetDeleteRequest{Group: group}
		for _, name := range aclTopics {
			req.Topics = append(req.Topics,
				kmsg.OffsetDeleteRequestTopic{Topic: name, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}})
		}
		cases = append(cases, aclCase{name: []string{"app", "other"}[i], req: req})
	}
	return append(cases,
		aclCase{name: "what is left", req: &kmsg.OffsetFetchRequest{Version: 7, Group: app}},
		aclCase{name: "both", req: &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{app, other}}})
}

func (c aclCase) title() string {
	return fmt.Sprintf("%s v%d (%s)", kmsg.NameForKey(c.req.Key()), c.req.GetVersion(), c.name)
}

// outcome lists the error codes, offsets and authorized operations in a response, each with the resource it is for.
func (c aclCase) outcome(resp kmsg.Response) []string {
	denials := []int64{int64(kerr.TopicAuthorizationFailed.Code), int64(kerr.GroupAuthorizationFailed.Code),
		int64(kerr.TransactionalIDAuthorizationFailed.Code)}
	var lines []string
	var walk func(path string, v reflect.Value)
	walk = func(path string, v reflect.Value) {
		for _, key := range []string{"Group", "GroupID", "Key", "Topic", "ResourceName"} {
			if f := reflect.Indirect(v.FieldByName(key)); f.IsValid() {
				path += "/" + f.String()
			}
		}
		if id := v.FieldByName("TopicID"); id.IsValid() && strings.HasSuffix(path, "/") {
			path += fmt.Sprintf("%x", id.Interface())
		}
		for i := range v.NumField() {
			switch name, f := v.Type().Field(i).Name, v.Field(i); {
			case name == "Partitions" && strings.HasSuffix(path, "/__consumer_offsets") && !c.onlyDenials:
				// Skip them: the sidecar's __consumer_offsets has 50 partitions, which may differ from Kafka's.
			case f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct:
				for j := range f.Len() {
					walk(path, f.Index(j))
				}
			case c.onlyDenials && (name != "ErrorCode" || !slices.Contains(denials, f.Int())):
			case name == "ErrorCode", name == "Offset", name == "AuthorizedOperations", name == "GroupState":
				lines = append(lines, fmt.Sprintf("%s %s=%v", path, name, f))
			}
		}
	}
	walk("", reflect.ValueOf(resp).Elem())
	slices.Sort(lines)
	return lines
}

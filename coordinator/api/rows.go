package api

import (
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The operations of the acl column.
const (
	read            = kmsg.ACLOperationRead
	write           = kmsg.ACLOperationWrite
	remove          = kmsg.ACLOperationDelete
	describe        = kmsg.ACLOperationDescribe
	describeConfigs = kmsg.ACLOperationDescribeConfigs
	alterConfigs    = kmsg.ACLOperationAlterConfigs
)

// rows describes every request that the coordinator handles, by API key.
var rows = map[int16]*row{
	8: entry[*kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse]{
		Traits: Traits{Deduplicated: true, WritesOffsets: true, Commits: true, Intent: "to commit"},
		acl:    ACL{Group: read, Topics: read},
		group:  func(q *kmsg.OffsetCommitRequest) string { return q.Group },
		nextTopic: func(q *kmsg.OffsetCommitRequest, at cursor) (t Topic, next cursor, more bool) {
			if at.outer == len(q.Topics) {
				return t, at, false
			}
			asked := &q.Topics[at.outer]
			t = offsetTopic(q.Group, asked.Topic, asked.TopicID, q.Version)
			for i := range asked.Partitions {
				t.Highest = max(t.Highest, asked.Partitions[i].Partition)
			}
			return t, cursor{outer: at.outer + 1}, true
		},
		fillError: func(q *kmsg.OffsetCommitRequest, r *kmsg.OffsetCommitResponse, _ int16) {
			for _, t := range q.Topics {
				rt := kmsg.OffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
				for _, p := range t.Partitions {
					rt.Partitions = append(rt.Partitions, kmsg.OffsetCommitResponseTopicPartition{
						Partition: p.Partition,
					})
				}
				r.Topics = append(r.Topics, rt)
			}
		},
		nextCode: func(r *kmsg.OffsetCommitResponse, at cursor) (*int16, cursor) {
			for ; at.outer < len(r.Topics); at = (cursor{outer: at.outer + 1}) {
				if p := r.Topics[at.outer].Partitions; at.inner < len(p) {
					return &p[at.inner].ErrorCode, cursor{at.outer, at.inner + 1}
				}
			}
			return nil, at
		},
	}.row(),
	9: entry[*kmsg.OffsetFetchRequest, *kmsg.OffsetFetchResponse]{
		Traits:         Traits{Strategy: Batched, Fetches: true, Intent: "to fetch offsets"},
		acl:            ACL{Group: describe, Topics: describe},
		timeoutCode:    kerr.NotCoordinator.Code,
		group:          func(q *kmsg.OffsetFetchRequest) string { return q.Group },
		minListVersion: 8,
		list: groupList[kmsg.OffsetFetchRequest, kmsg.OffsetFetchRequestGroup]{
			field: func(q *kmsg.OffsetFetchRequest) *[]kmsg.OffsetFetchRequestGroup { return &q.Groups },
			name:  func(g *kmsg.OffsetFetchRequestGroup) string { return g.Group },
			partitionCount: func(g *kmsg.OffsetFetchRequestGroup) (partitions int) {
				if g.Topics == nil {
					return -1
				}
				for i := range g.Topics {
					partitions += len(g.Topics[i].Partitions)
				}
				return partitions
			},
		},
		nextTopic: func(q *kmsg.OffsetFetchRequest, at cursor) (t Topic, next cursor, more bool) {
			if q.Version < 8 {
				if at.outer == len(q.Topics) {
					return t, at, false
				}
				t = offsetTopic(q.Group, q.Topics[at.outer].Topic, [16]byte{}, q.Version)
				return t, cursor{outer: at.outer + 1}, true
			}
			for ; at.outer < len(q.Groups); at = (cursor{outer: at.outer + 1}) {
				if g := &q.Groups[at.outer]; at.inner < len(g.Topics) {
					t = offsetTopic(g.Group, g.Topics[at.inner].Topic, g.Topics[at.inner].TopicID, q.Version)
					return t, cursor{at.outer, at.inner + 1}, true
				}
			}
			return t, at, false
		},
		// v8 and later have an error per group, v2 to v7 a top-level error, and v1 only per-partition errors.
		// Unlike Kafka: some clients get a retriable top-level error in each partition too.
		fillError: func(q *kmsg.OffsetFetchRequest, r *kmsg.OffsetFetchResponse, code int16) {
			for _, g := range q.Groups {
				r.Groups = append(r.Groups, kmsg.OffsetFetchResponseGroup{Group: g.Group})
			}
			repeatsError := quirks.IgnoresGroupError(q) && IsCoordinatorMoving(kerr.ErrorForCode(code))
			if q.Version >= 2 && !repeatsError {
				return
			}
			for _, t := range q.Topics {
				rt := kmsg.OffsetFetchResponseTopic{Topic: t.Topic}
				for _, p := range t.Partitions {
					rt.Partitions = append(rt.Partitions, kmsg.OffsetFetchResponseTopicPartition{
						Partition: p, Offset: -1, LeaderEpoch: -1, Metadata: new(string), ErrorCode: code,
					})
				}
				r.Topics = append(r.Topics, rt)
			}
		},
		nextCode: func(r *kmsg.OffsetFetchResponse, at cursor) (*int16, cursor) {
			switch {
			case r.Version >= 8 && at.outer < len(r.Groups):
				return &r.Groups[at.outer].ErrorCode, cursor{outer: at.outer + 1}
			case r.Version >= 2 && r.Version < 8:
				return singleCode(&r.ErrorCode, at)
			}
			return nil, at
		},
		merge: func(whole, part *kmsg.OffsetFetchResponse) { whole.Groups = append(whole.Groups, part.Groups...) },
	}.row(),
	11: entry[*kmsg.JoinGroupRequest, *kmsg.JoinGroupResponse]{
		Traits: Traits{Waits: true, Intent: "to join"},
		acl:    ACL{Group: read},
		joins:  func(q *kmsg.JoinGroupRequest) (joins, isNew bool) { return true, q.MemberID == "" },
		group:  func(q *kmsg.JoinGroupRequest) string { return q.Group },
		fillError: func(q *kmsg.JoinGroupRequest, r *kmsg.JoinGroupResponse, _ int16) {
			if q.Version < 7 { // the field is nullable from v7 on (JoinGroupResponse)
				r.Protocol = new(string)
			}
		},
		nextCode: func(r *kmsg.JoinGroupResponse, at cursor) (*int16, cursor) { return singleCode(&r.ErrorCode, at) },
	}.row(),
	12: entry[*kmsg.HeartbeatRequest, *kmsg.HeartbeatResponse]{
		Traits:   Traits{Heartbeat: true, Intent: "to send a heartbeat"},
		acl:      ACL{Group: read},
		group:    func(q *kmsg.HeartbeatRequest) string { return q.Group },
		nextCode: func(r *kmsg.HeartbeatResponse, at cursor) (*int16, cursor) { return singleCode(&r.ErrorCode, at) },
	}.row(),
	13: entry[*kmsg.LeaveGroupRequest, *kmsg.LeaveGroupResponse]{
		Traits: Traits{Deduplicated: true},
		acl:    ACL{Group: read},
		group:  func(q *kmsg.LeaveGroupRequest) string { return q.Group },
		nextCode: func(r *kmsg.LeaveGroupResponse, at cursor) (*int16, cursor) {
			if at.outer < len(r.Members) {
				return &r.Members[at.outer].ErrorCode, cursor{outer: at.outer + 1}
			}
			if at.outer > len(r.Members) {
				return nil, at
			}
			return &r.ErrorCode, cursor{outer: at.outer + 1}
		},
	}.row(),
	14: entry[*kmsg.SyncGroupRequest, *kmsg.SyncGroupResponse]{
		Traits:    Traits{Waits: true, Intent: "to get its assignment"},
		acl:       ACL{Group: read},
		group:     func(q *kmsg.SyncGroupRequest) string { return q.Group },
		fillError: func(_ *kmsg.SyncGroupRequest, r *kmsg.SyncGroupResponse, _ int16) { r.MemberAssignment = []byte{} },
		nextCode:  func(r *kmsg.SyncGroupResponse, at cursor) (*int16, cursor) { return singleCode(&r.ErrorCode, at) },
	}.row(),
	15: entry[*kmsg.DescribeGroupsRequest, *kmsg.DescribeGroupsResponse]{
		Traits: Traits{Strategy: Batched},
		acl:    ACL{Group: describe},
		list:   groupIDs(func(q *kmsg.DescribeGroupsRequest) *[]string { return &q.Groups }),
		fillError: func(q *kmsg.DescribeGroupsRequest, r *kmsg.DescribeGroupsResponse, _ int16) {
			for _, id := range q.Groups {
				g := kmsg.NewDescribeGroupsResponseGroup()
				g.Group = id
				r.Groups = append(r.Groups, g)
			}
		},
		nextCode: func(r *kmsg.DescribeGroupsResponse, at cursor) (*int16, cursor) {
			if at.outer == len(r.Groups) {
				return nil, at
			}
			return &r.Groups[at.outer].ErrorCode, cursor{outer: at.outer + 1}
		},
		merge: func(whole, part *kmsg.DescribeGroupsResponse) { whole.Groups = append(whole.Groups, part.Groups...) },
	}.row(),
	16: entry[*kmsg.ListGroupsRequest, *kmsg.ListGroupsResponse]{
		Traits:   Traits{Strategy: List},
		acl:      ACL{Group: describe},
		nextCode: func(r *kmsg.ListGroupsResponse, at cursor) (*int16, cursor) { return singleCode(&r.ErrorCode, at) },
	}.row(),
	28: entry[*kmsg.TxnOffsetCommitRequest, *kmsg.TxnOffsetCommitResponse]{
		Traits: Traits{Strategy: Transaction, WritesOffsets: true, Commits: true, Intent: "to commit in a transaction"},
		acl:    ACL{TransactionalID: write, Group: read, Topics: read},
		group:  func(q *kmsg.TxnOffsetCommitRequest) string { return q.Group },
		fillError: func(q *kmsg.TxnOffsetCommitRequest, r *kmsg.TxnOffsetCommitResponse, _ int16) {
			for _, t := range q.Topics {
				rt := kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
				for _, p := range t.Partitions {
					rt.Partitions = append(rt.Partitions, kmsg.TxnOffsetCommitResponseTopicPartition{
						Partition: p.Partition,
					})
				}
				r.Topics = append(r.Topics, rt)
			}
		},
		nextCode: func(r *kmsg.TxnOffsetCommitResponse, at cursor) (*int16, cursor) {
			for ; at.outer < len(r.Topics); at = (cursor{outer: at.outer + 1}) {
				if p := r.Topics[at.outer].Partitions; at.inner < len(p) {
					return &p[at.inner].ErrorCode, cursor{at.outer, at.inner + 1}
				}
			}
			return nil, at
		},
	}.row(),
	32: entry[*kmsg.DescribeConfigsRequest, *kmsg.DescribeConfigsResponse]{
		Traits: Traits{Strategy: Config},
		acl:    ACL{Group: describeConfigs},
		fillError: func(q *kmsg.DescribeConfigsRequest, r *kmsg.DescribeConfigsResponse, code int16) {
			for _, c := range q.Resources {
				r.Resources = append(r.Resources, kmsg.DescribeConfigsResponseResource{
					ResourceType: c.ResourceType,
					ResourceName: c.ResourceName,
					ErrorCode:    code,
				})
			}
		},
	}.row(),
	33: entry[*kmsg.AlterConfigsRequest, *kmsg.AlterConfigsResponse]{
		Traits: Traits{Strategy: Config},
		acl:    ACL{Group: alterConfigs},
		fillError: func(q *kmsg.AlterConfigsRequest, r *kmsg.AlterConfigsResponse, code int16) {
			for _, c := range q.Resources {
				r.Resources = append(r.Resources, kmsg.AlterConfigsResponseResource{
					ResourceType: c.ResourceType,
					ResourceName: c.ResourceName,
					ErrorCode:    code,
				})
			}
		},
	}.row(),
	42: entry[*kmsg.DeleteGroupsRequest, *kmsg.DeleteGroupsResponse]{
		Traits: Traits{Deduplicated: true, WritesOffsets: true},
		acl:    ACL{Group: remove},
		list:   groupIDs(func(q *kmsg.DeleteGroupsRequest) *[]string { return &q.Groups }),
		fillError: func(q *kmsg.DeleteGroupsRequest, r *kmsg.DeleteGroupsResponse, _ int16) {
			for _, id := range q.Groups {
				r.Groups = append(r.Groups, kmsg.DeleteGroupsResponseGroup{Group: id})
			}
		},
		nextCode: func(r *kmsg.DeleteGroupsResponse, at cursor) (*int16, cursor) {
			if at.outer == len(r.Groups) {
				return nil, at
			}
			return &r.Groups[at.outer].ErrorCode, cursor{outer: at.outer + 1}
		},
		merge: func(whole, part *kmsg.DeleteGroupsResponse) { whole.Groups = append(whole.Groups, part.Groups...) },
	}.row(),
	44: entry[*kmsg.IncrementalAlterConfigsRequest, *kmsg.IncrementalAlterConfigsResponse]{
		Traits: Traits{Strategy: Config},
		acl:    ACL{Group: alterConfigs},
		fillError: func(q *kmsg.IncrementalAlterConfigsRequest, r *kmsg.IncrementalAlterConfigsResponse, code int16) {
			for _, c := range q.Resources {
				r.Resources = append(r.Resources, kmsg.IncrementalAlterConfigsResponseResource{
					ResourceType: c.ResourceType,
					ResourceName: c.ResourceName,
					ErrorCode:    code,
				})
			}
		},
	}.row(),
	47: entry[*kmsg.OffsetDeleteRequest, *kmsg.OffsetDeleteResponse]{
		Traits: Traits{Deduplicated: true, WritesOffsets: true},
		acl:    ACL{Group: remove, Topics: read},
		group:  func(q *kmsg.OffsetDeleteRequest) string { return q.Group },
		nextTopic: func(q *kmsg.OffsetDeleteRequest, at cursor) (t Topic, next cursor, more bool) {
			if at.outer == len(q.Topics) {
				return t, at, false
			}
			t = offsetTopic(q.Group, q.Topics[at.outer].Topic, [16]byte{}, q.Version)
			for _, p := range q.Topics[at.outer].Partitions {
				t.Highest = max(t.Highest, p.Partition)
			}
			return t, cursor{outer: at.outer + 1}, true
		},
		nextCode: func(r *kmsg.OffsetDeleteResponse, at cursor) (*int16, cursor) { return singleCode(&r.ErrorCode, at) },
	}.row(),
	68: entry[*kmsg.ConsumerGroupHeartbeatRequest, *kmsg.ConsumerGroupHeartbeatResponse]{
		Traits:      Traits{Heartbeat: true, Intent: "to join or send a heartbeat"},
		acl:         ACL{Group: read, Topics: describe},
		timeoutCode: kerr.CoordinatorLoadInProgress.Code,
		joins: func(q *kmsg.ConsumerGroupHeartbeatRequest) (joins, isNew bool) {
			return q.MemberEpoch == 0, q.MemberEpoch == 0
		},
		group: func(q *kmsg.ConsumerGroupHeartbeatRequest) string { return q.Group },
		// Only a join waits, briefly, for topic metadata. A member that changes its subscription gets the new topics a
		// moment later.
		nextTopic: func(q *kmsg.ConsumerGroupHeartbeatRequest, at cursor) (t Topic, next cursor, more bool) {
			if q.MemberEpoch != 0 || at.outer == len(q.SubscribedTopicNames) {
				return t, at, false
			}
			t = offsetTopic(q.Group, q.SubscribedTopicNames[at.outer], [16]byte{}, 0)
			return t, cursor{outer: at.outer + 1}, true
		},
		nextCode: func(r *kmsg.ConsumerGroupHeartbeatResponse, at cursor) (*int16, cursor) {
			return singleCode(&r.ErrorCode, at)
		},
	}.row(),
	69: entry[*kmsg.ConsumerGroupDescribeRequest, *kmsg.ConsumerGroupDescribeResponse]{
		Traits: Traits{Strategy: Batched},
		acl:    ACL{Group: describe, Topics: describe},
		list:   groupIDs(func(q *kmsg.ConsumerGroupDescribeRequest) *[]string { return &q.Groups }),
		fillError: func(q *kmsg.ConsumerGroupDescribeRequest, r *kmsg.ConsumerGroupDescribeResponse, _ int16) {
			for _, id := range q.Groups {
				g := kmsg.NewConsumerGroupDescribeResponseGroup()
				g.Group = id
				r.Groups = append(r.Groups, g)
			}
		},
		nextCode: func(r *kmsg.ConsumerGroupDescribeResponse, at cursor) (*int16, cursor) {
			if at.outer == len(r.Groups) {
				return nil, at
			}
			return &r.Groups[at.outer].ErrorCode, cursor{outer: at.outer + 1}
		},
		merge: func(whole, part *kmsg.ConsumerGroupDescribeResponse) {
			whole.Groups = append(whole.Groups, part.Groups...)
		},
	}.row(),
	76: entry[*kmsg.ShareGroupHeartbeatRequest, *kmsg.ShareGroupHeartbeatResponse]{
		Traits:      Traits{Strategy: AsShare, Heartbeat: true, Intent: "to join as a share group"},
		acl:         ACL{Group: read, Topics: describe},
		timeoutCode: kerr.CoordinatorLoadInProgress.Code,
		group:       func(q *kmsg.ShareGroupHeartbeatRequest) string { return q.GroupID },
		nextCode: func(r *kmsg.ShareGroupHeartbeatResponse, at cursor) (*int16, cursor) {
			return singleCode(&r.ErrorCode, at)
		},
	}.row(),
	77: entry[*kmsg.ShareGroupDescribeRequest, *kmsg.ShareGroupDescribeResponse]{
		Traits: Traits{Strategy: Relay},
		acl:    ACL{Group: describe, Topics: describe},
		list:   groupIDs(func(q *kmsg.ShareGroupDescribeRequest) *[]string { return &q.GroupIDs }),
		fillError: func(q *kmsg.ShareGroupDescribeRequest, r *kmsg.ShareGroupDescribeResponse, _ int16) {
			for _, id := range q.GroupIDs {
				g := kmsg.NewShareGroupDescribeResponseGroup()
				g.GroupID = id
				r.Groups = append(r.Groups, g)
			}
		},
		nextCode: func(r *kmsg.ShareGroupDescribeResponse, at cursor) (*int16, cursor) {
			if at.outer == len(r.Groups) {
				return nil, at
			}
			return &r.Groups[at.outer].ErrorCode, cursor{outer: at.outer + 1}
		},
		merge: func(whole, part *kmsg.ShareGroupDescribeResponse) {
			whole.Groups = append(whole.Groups, part.Groups...)
		},
	}.row(),
	88: entry[*kmsg.StreamsGroupHeartbeatRequest, *kmsg.StreamsGroupHeartbeatResponse]{
		Traits:      Traits{Strategy: AsStreams, Heartbeat: true, Intent: "to join as a streams group"},
		acl:         ACL{Group: read, Topics: describe},
		timeoutCode: kerr.CoordinatorLoadInProgress.Code,
		group:       func(q *kmsg.StreamsGroupHeartbeatRequest) string { return q.Group },
		nextCode: func(r *kmsg.StreamsGroupHeartbeatResponse, at cursor) (*int16, cursor) {
			return singleCode(&r.ErrorCode, at)
		},
	}.row(),
	89: entry[*kmsg.StreamsGroupDescribeRequest, *kmsg.StreamsGroupDescribeResponse]{
		Traits: Traits{Strategy: Relay},
		acl:    ACL{Group: describe, Topics: describe},
		list:   groupIDs(func(q *kmsg.StreamsGroupDescribeRequest) *[]string { return &q.Groups }),
		fillError: func(q *kmsg.StreamsGroupDescribeRequest, r *kmsg.StreamsGroupDescribeResponse, _ int16) {
			for _, id := range q.Groups {
				g := kmsg.NewStreamsGroupDescribeResponseGroup()
				g.Group = id
				r.Groups = append(r.Groups, g)
			}
		},
		nextCode: func(r *kmsg.StreamsGroupDescribeResponse, at cursor) (*int16, cursor) {
			if at.outer == len(r.Groups) {
				return nil, at
			}
			return &r.Groups[at.outer].ErrorCode, cursor{outer: at.outer + 1}
		},
		merge: func(whole, part *kmsg.StreamsGroupDescribeResponse) {
			whole.Groups = append(whole.Groups, part.Groups...)
		},
	}.row(),
	90: entry[*kmsg.DescribeShareGroupOffsetsRequest, *kmsg.DescribeShareGroupOffsetsResponse]{
		Traits: Traits{Strategy: Relay},
		acl:    ACL{Group: describe, Topics: describe},
		list: groupList[kmsg.DescribeShareGroupOffsetsRequest, kmsg.DescribeShareGroupOffsetsRequestGroup]{
			field: func(q *kmsg.DescribeShareGroupOffsetsRequest) *[]kmsg.DescribeShareGroupOffsetsRequestGroup {
				return &q.Groups
			},
			name:           func(g *kmsg.DescribeShareGroupOffsetsRequestGroup) string { return g.GroupID },
			partitionCount: func(g *kmsg.DescribeShareGroupOffsetsRequestGroup) int { return len(g.Topics) },
		},
		fillError: func(q *kmsg.DescribeShareGroupOffsetsRequest, r *kmsg.DescribeShareGroupOffsetsResponse, _ int16) {
			for _, asked := range q.Groups {
				g := kmsg.NewDescribeShareGroupOffsetsResponseGroup()
				g.GroupID = asked.GroupID
				r.Groups = append(r.Groups, g)
			}
		},
		nextCode: func(r *kmsg.DescribeShareGroupOffsetsResponse, at cursor) (*int16, cursor) {
			if at.outer == len(r.Groups) {
				return nil, at
			}
			return &r.Groups[at.outer].ErrorCode, cursor{outer: at.outer + 1}
		},
		merge: func(whole, part *kmsg.DescribeShareGroupOffsetsResponse) {
			whole.Groups = append(whole.Groups, part.Groups...)
		},
	}.row(),
	91: entry[*kmsg.AlterShareGroupOffsetsRequest, *kmsg.AlterShareGroupOffsetsResponse]{
		Traits: Traits{Strategy: AsShare},
		acl:    ACL{Group: read, Topics: read},
		group:  func(q *kmsg.AlterShareGroupOffsetsRequest) string { return q.GroupID },
		nextCode: func(r *kmsg.AlterShareGroupOffsetsResponse, at cursor) (*int16, cursor) {
			return singleCode(&r.ErrorCode, at)
		},
	}.row(),
	92: entry[*kmsg.DeleteShareGroupOffsetsRequest, *kmsg.DeleteShareGroupOffsetsResponse]{
		Traits: Traits{Strategy: Relay},
		acl:    ACL{Group: remove, Topics: read},
		group:  func(q *kmsg.DeleteShareGroupOffsetsRequest) string { return q.GroupID },
		nextCode: func(r *kmsg.DeleteShareGroupOffsetsResponse, at cursor) (*int16, cursor) {
			return singleCode(&r.ErrorCode, at)
		},
	}.row(),
	93: entry[*kmsg.StreamsGroupTopologyDescriptionUpdateRequest, *kmsg.StreamsGroupTopologyDescriptionUpdateResponse]{
		Traits: Traits{Strategy: Relay},
		acl:    ACL{Group: read},
		group:  func(q *kmsg.StreamsGroupTopologyDescriptionUpdateRequest) string { return q.Group },
		nextCode: func(r *kmsg.StreamsGroupTopologyDescriptionUpdateResponse, at cursor) (*int16, cursor) {
			return singleCode(&r.ErrorCode, at)
		},
	}.row(),
}

// singleCode iterates over a response that has only one error code.
func singleCode(code *int16, at cursor) (*int16, cursor) {
	if at.outer > 0 {
		return nil, at
	}
	return code, cursor{outer: 1}
}

// offsetTopic returns the Topic for an offset request, which has topic ids instead of names from version 10 on.
func offsetTopic(group, name string, id [16]byte, version int16) Topic {
	if version >= 10 {
		name = ""
	}
	return Topic{Group: group, Name: name, ID: id, Highest: -1}
}

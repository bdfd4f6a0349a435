package acl

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// hiddenTopics is Kafka's message for a group whose description would name a topic that the client may not describe.
const hiddenTopics = "The group has described topic(s) that the client is not authorized to describe."

// Response removes from the response to req what the client may not see. If the check is not complete afterwards, it
// must be repeated with a new copy of the response.
func (k *Check) Response(req kmsg.Request, response kmsg.Response) {
	need := api.ACLOf(req)
	switch resp := response.(type) {
	case *kmsg.FindCoordinatorResponse:
		k.hideCoordinators(req.(*kmsg.FindCoordinatorRequest), resp)
	case *kmsg.ListGroupsResponse:
		resp.Groups = slices.DeleteFunc(resp.Groups, func(g kmsg.ListGroupsResponseGroup) bool {
			return !k.allows(onGroup(need.Group, g.Group))
		})
	case *kmsg.OffsetFetchResponse:
		k.hideOffsets(req.(*kmsg.OffsetFetchRequest), resp, need.Topics)
	case *kmsg.DescribeShareGroupOffsetsResponse:
		k.hideShareOffsets(req.(*kmsg.DescribeShareGroupOffsetsRequest), resp, need.Topics)
	case *kmsg.ConsumerGroupHeartbeatResponse:
		// Unlike Kafka: a pattern matches the topics that the sidecar may describe. Those that the member may not
		// describe are hidden. The coordinator repeats the assignment, so a new ACL takes effect.
		if a := resp.Assignment; a != nil {
			a.Topics = slices.DeleteFunc(a.Topics, func(t kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic) bool {
				return k.topicError(need.Topics, "", t.TopicID) == errTopicDenied
			})
		}
	case *kmsg.IncrementalAlterConfigsResponse:
		for i := range resp.Resources {
			if r := &resp.Resources[i]; r.ErrorCode == 0 && r.ErrorMessage != nil {
				r.ErrorMessage = k.hideInDescription(*r.ErrorMessage)
			}
		}
	case *kmsg.DescribeGroupsResponse:
		for i := range resp.Groups {
			g := &resp.Groups[i]
			k.setOperations(&g.AuthorizedOperations, g.Group, g.ErrorCode == 0)
		}
	case *kmsg.ConsumerGroupDescribeResponse:
		k.hideConsumerGroups(req.(*kmsg.ConsumerGroupDescribeRequest), resp, need.Topics)
	case *kmsg.ShareGroupDescribeResponse:
		k.hideShareGroups(req.(*kmsg.ShareGroupDescribeRequest), resp, need.Topics)
	case *kmsg.StreamsGroupDescribeResponse:
		k.hideStreamsGroups(req.(*kmsg.StreamsGroupDescribeRequest), resp, need.Topics)
	}
}

// setOperations replaces a group's authorized operations with the client's, if the response has them.
func (k *Check) setOperations(field *int32, group string, included bool) {
	if included {
		*field = k.operations(groupResource, group, read, remove, describe, describeConfigs, alterConfigs)
	}
}

func (k *Check) hideCoordinators(req *kmsg.FindCoordinatorRequest, resp *kmsg.FindCoordinatorResponse) {
	if req.Version < 4 && !k.allows(onGroup(describe, req.CoordinatorKey)) {
		resp.NodeID, resp.Host, resp.Port = -1, "", -1
		resp.ErrorCode, resp.ErrorMessage = errGroupDenied, message(errGroupDenied)
	}
	for i := range resp.Coordinators {
		if c := &resp.Coordinators[i]; !k.allows(onGroup(describe, c.Key)) {
			c.NodeID, c.Host, c.Port, c.ErrorCode = -1, "", -1, errGroupDenied
		}
	}
}

// hideOffsets omits hidden topics if the request is for all topics, and otherwise replaces their offsets with errors.
func (k *Check) hideOffsets(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse, op kmsg.ACLOperation) {
	resp.Topics = without(resp.Topics, func(t *kmsg.OffsetFetchResponseTopic) bool {
		if k.allows(onTopic(op, t.Topic)) {
			return false
		}
		for i, p := range t.Partitions {
			t.Partitions[i] = kmsg.OffsetFetchResponseTopicPartition{
				Partition: p.Partition, Offset: -1, LeaderEpoch: -1, Metadata: new(""), ErrorCode: errTopicDenied,
			}
		}
		return req.Topics == nil
	})
	allTopics := map[string]bool{}
	for _, g := range req.Groups {
		allTopics[g.Group] = allTopics[g.Group] || g.Topics == nil
	}
	for i := range resp.Groups {
		g := &resp.Groups[i]
		g.Topics = without(g.Topics, func(t *kmsg.OffsetFetchResponseGroupTopic) bool {
			code := k.topicError(op, t.Topic, t.TopicID)
			if code == 0 {
				return false
			}
			for i, p := range t.Partitions {
				t.Partitions[i] = kmsg.OffsetFetchResponseGroupTopicPartition{
					Partition: p.Partition, Offset: -1, LeaderEpoch: -1, Metadata: new(""), ErrorCode: code,
				}
			}
			return allTopics[g.Group]
		})
	}
}

// hideShareOffsets is hideOffsets for share groups.
func (k *Check) hideShareOffsets(
	req *kmsg.DescribeShareGroupOffsetsRequest, resp *kmsg.DescribeShareGroupOffsetsResponse, op kmsg.ACLOperation,
) {
	allTopics := map[string]bool{}
	for _, g := range req.Groups {
		allTopics[g.GroupID] = allTopics[g.GroupID] || g.Topics == nil
	}
	for i := range resp.Groups {
		g := &resp.Groups[i]
		g.Topics = without(g.Topics, func(t *kmsg.DescribeShareGroupOffsetsResponseGroupTopic) bool {
			if k.allows(onTopic(op, t.Topic)) {
				return false
			}
			t.TopicID = [16]byte{}
			for i, p := range t.Partitions {
				hidden := kmsg.NewDescribeShareGroupOffsetsResponseGroupTopicPartition()
				hidden.Partition, hidden.StartOffset = p.Partition, -1
				hidden.ErrorCode, hidden.ErrorMessage = errTopicDenied, message(errTopicDenied)
				t.Partitions[i] = hidden
			}
			return allTopics[g.GroupID]
		})
	}
}

func (k *Check) hideConsumerGroups(
	req *kmsg.ConsumerGroupDescribeRequest, resp *kmsg.ConsumerGroupDescribeResponse, op kmsg.ACLOperation,
) {
	for i := range resp.Groups {
		g := &resp.Groups[i]
		visible := true
		for j := range g.Members {
			m := &g.Members[j]
			visible = visible && k.showAssignment(m, &m.Assignment, op) && k.showAssignment(m, &m.TargetAssignment, op)
		}
		if !visible {
			hidden := kmsg.NewConsumerGroupDescribeResponseGroup()
			hidden.Group, hidden.ErrorCode, hidden.ErrorMessage = g.Group, errTopicDenied, new(hiddenTopics)
			*g = hidden
		}
		k.setOperations(&g.AuthorizedOperations, g.Group, req.IncludeAuthorizedOperations && g.ErrorCode == 0)
	}
}

// showAssignment reports whether the client may see an assignment. It first removes the hidden topics that only the
// member's pattern matches, as long as others remain: Kafka would not have assigned them to a member like this client.
func (k *Check) showAssignment(
	m *kmsg.ConsumerGroupDescribeResponseGroupMember, a *kmsg.Assignment, op kmsg.ACLOperation,
) bool {
	hasPattern := m.SubscribedTopicRegex != nil && *m.SubscribedTopicRegex != ""
	visible, hidden := api.Partition(a.TopicPartitions, func(t *kmsg.AssignmentTopicPartition) bool {
		return k.topicError(op, t.Topic, t.TopicID) == 0
	})
	a.TopicPartitions = visible
	return !slices.ContainsFunc(hidden, func(t kmsg.AssignmentTopicPartition) bool {
		return !hasPattern || len(visible) == 0 || slices.Contains(m.SubscribedTopics, t.Topic)
	})
}

func (k *Check) hideShareGroups(
	req *kmsg.ShareGroupDescribeRequest, resp *kmsg.ShareGroupDescribeResponse, op kmsg.ACLOperation,
) {
	for i := range resp.Groups {
		g := &resp.Groups[i]
		var topics []string
		for _, m := range g.Members {
			for _, t := range m.Assignment.TopicPartitions {
				topics = append(topics, t.Topic)
			}
		}
		if !k.allowsTopics(op, topics) {
			hidden := kmsg.NewShareGroupDescribeResponseGroup()
			hidden.GroupID, hidden.ErrorCode, hidden.ErrorMessage = g.GroupID, errTopicDenied, new(hiddenTopics)
			*g = hidden
		}
		k.setOperations(&g.AuthorizedOperations, g.GroupID, req.IncludeAuthorizedOperations && g.ErrorCode == 0)
	}
}

func (k *Check) hideStreamsGroups(
	req *kmsg.StreamsGroupDescribeRequest, resp *kmsg.StreamsGroupDescribeResponse, op kmsg.ACLOperation,
) {
	for i := range resp.Groups {
		g := &resp.Groups[i]
		var topics []string
		if g.Topology != nil {
			for _, s := range g.Topology.Subtopologies {
				internal := topicNames(s.RepartitionSourceTopics, s.StateChangelogTopics)
				topics = slices.Concat(topics, s.SourceTopics, s.RepartitionSinkTopics, internal)
			}
		}
		if !k.allowsTopics(op, topics) {
			hidden := kmsg.NewStreamsGroupDescribeResponseGroup()
			hidden.Group, hidden.ErrorCode, hidden.ErrorMessage = g.Group, errTopicDenied, new(hiddenTopics)
			*g = hidden
		}
		k.setOperations(&g.AuthorizedOperations, g.Group, req.IncludeAuthorizedOperations && g.ErrorCode == 0)
	}
}

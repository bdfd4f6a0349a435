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
func (c *Check) Response(req kmsg.Request, response kmsg.Response) {
	need := api.ACLOf(req)
	switch resp := response.(type) {
	case *kmsg.FindCoordinatorResponse:
		c.hideCoordinators(req.(*kmsg.FindCoordinatorRequest), resp)
	case *kmsg.ListGroupsResponse:
		resp.Groups = slices.DeleteFunc(resp.Groups, func(g kmsg.ListGroupsResponseGroup) bool {
			return !c.authorize(onGroup(need.Group, g.Group))
		})
	case *kmsg.OffsetFetchResponse:
		c.hideOffsets(req.(*kmsg.OffsetFetchRequest), resp, need.Topics)
	case *kmsg.DescribeShareGroupOffsetsResponse:
		c.hideShareOffsets(req.(*kmsg.DescribeShareGroupOffsetsRequest), resp, need.Topics)
	case *kmsg.ConsumerGroupHeartbeatResponse:
		// Unlike Kafka: a pattern matches the topics that the sidecar may describe. Those that the member may not
		// describe are hidden. The coordinator repeats the assignment, so a new ACL takes effect.
		if a := resp.Assignment; a != nil {
			a.Topics = slices.DeleteFunc(a.Topics, func(t kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic) bool {
				return c.topicError(need.Topics, "", t.TopicID) == errTopicDenied
			})
		}
	case *kmsg.IncrementalAlterConfigsResponse:
		for i := range resp.Resources {
			if r := &resp.Resources[i]; r.ErrorCode == 0 && r.ErrorMessage != nil {
				r.ErrorMessage = c.hideInDescription(*r.ErrorMessage)
			}
		}
	case *kmsg.DescribeGroupsResponse:
		for i := range resp.Groups {
			g := &resp.Groups[i]
			if g.ErrorCode == 0 {
				g.AuthorizedOperations = c.groupOperations(g.Group)
			}
		}
	case *kmsg.ConsumerGroupDescribeResponse:
		c.hideConsumerGroups(req.(*kmsg.ConsumerGroupDescribeRequest), resp, need.Topics)
	case *kmsg.ShareGroupDescribeResponse:
		c.hideShareGroups(req.(*kmsg.ShareGroupDescribeRequest), resp, need.Topics)
	case *kmsg.StreamsGroupDescribeResponse:
		c.hideStreamsGroups(req.(*kmsg.StreamsGroupDescribeRequest), resp, need.Topics)
	}
}

// hideCoordinators replaces with an error the coordinator of each group that the client may not describe.
func (c *Check) hideCoordinators(req *kmsg.FindCoordinatorRequest, resp *kmsg.FindCoordinatorResponse) {
	if req.Version < 4 && !c.authorize(onGroup(describe, req.CoordinatorKey)) {
		resp.NodeID = -1
		resp.Host = ""
		resp.Port = -1
		resp.ErrorCode = errGroupDenied
		resp.ErrorMessage = message(errGroupDenied)
	}

	for i := range resp.Coordinators {
		if found := &resp.Coordinators[i]; !c.authorize(onGroup(describe, found.Key)) {
			found.NodeID = -1
			found.Host = ""
			found.Port = -1
			found.ErrorCode = errGroupDenied
		}
	}
}

// hideOffsets omits hidden topics if the request is for all topics, and otherwise replaces their offsets with errors.
func (c *Check) hideOffsets(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse, op kmsg.ACLOperation) {
	resp.Topics = without(resp.Topics, func(t *kmsg.OffsetFetchResponseTopic) bool {
		if c.authorize(onTopic(op, t.Topic)) {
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
			code := c.topicError(op, t.Topic, t.TopicID)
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
func (c *Check) hideShareOffsets(
	req *kmsg.DescribeShareGroupOffsetsRequest, resp *kmsg.DescribeShareGroupOffsetsResponse, op kmsg.ACLOperation,
) {
	allTopics := map[string]bool{}
	for _, g := range req.Groups {
		allTopics[g.GroupID] = allTopics[g.GroupID] || g.Topics == nil
	}

	for i := range resp.Groups {
		g := &resp.Groups[i]
		g.Topics = without(g.Topics, func(t *kmsg.DescribeShareGroupOffsetsResponseGroupTopic) bool {
			if c.authorize(onTopic(op, t.Topic)) {
				return false
			}
			t.TopicID = [16]byte{}
			for i, p := range t.Partitions {
				hidden := kmsg.NewDescribeShareGroupOffsetsResponseGroupTopicPartition()
				hidden.Partition = p.Partition
				hidden.StartOffset = -1
				hidden.ErrorCode = errTopicDenied
				hidden.ErrorMessage = message(errTopicDenied)
				t.Partitions[i] = hidden
			}
			return allTopics[g.GroupID]
		})
	}
}

// hideConsumerGroups replaces with an error each group whose assignments the client may not see.
func (c *Check) hideConsumerGroups(
	req *kmsg.ConsumerGroupDescribeRequest, resp *kmsg.ConsumerGroupDescribeResponse, op kmsg.ACLOperation,
) {
	for i := range resp.Groups {
		g := &resp.Groups[i]
		visible := true
		for j := range g.Members {
			m := &g.Members[j]
			visible = visible && c.showAssignment(m, &m.Assignment, op) && c.showAssignment(m, &m.TargetAssignment, op)
		}

		if !visible {
			hidden := kmsg.NewConsumerGroupDescribeResponseGroup()
			hidden.Group = g.Group
			hidden.ErrorCode = errTopicDenied
			hidden.ErrorMessage = new(hiddenTopics)
			*g = hidden
		}

		if req.IncludeAuthorizedOperations && g.ErrorCode == 0 {
			g.AuthorizedOperations = c.groupOperations(g.Group)
		}
	}
}

// showAssignment reports whether the client may see an assignment. It first removes the hidden topics that only the
// member's pattern matches, as long as others remain: Kafka would not have assigned them to a member like this client.
func (c *Check) showAssignment(
	m *kmsg.ConsumerGroupDescribeResponseGroupMember, a *kmsg.Assignment, op kmsg.ACLOperation,
) bool {
	hasPattern := m.SubscribedTopicRegex != nil && *m.SubscribedTopicRegex != ""
	visible, hidden := api.Partition(a.TopicPartitions, func(t *kmsg.AssignmentTopicPartition) bool {
		return c.topicError(op, t.Topic, t.TopicID) == 0
	})
	a.TopicPartitions = visible
	if len(hidden) == 0 {
		return true
	}

	isSubscribedByName := func(t kmsg.AssignmentTopicPartition) bool {
		return slices.Contains(m.SubscribedTopics, t.Topic)
	}
	return hasPattern && len(visible) > 0 && !slices.ContainsFunc(hidden, isSubscribedByName)
}

func (c *Check) hideShareGroups(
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

		if !c.authorizeTopics(op, topics) {
			hidden := kmsg.NewShareGroupDescribeResponseGroup()
			hidden.GroupID = g.GroupID
			hidden.ErrorCode = errTopicDenied
			hidden.ErrorMessage = new(hiddenTopics)
			*g = hidden
		}

		if req.IncludeAuthorizedOperations && g.ErrorCode == 0 {
			g.AuthorizedOperations = c.groupOperations(g.GroupID)
		}
	}
}

func (c *Check) hideStreamsGroups(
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

		if !c.authorizeTopics(op, topics) {
			hidden := kmsg.NewStreamsGroupDescribeResponseGroup()
			hidden.Group = g.Group
			hidden.ErrorCode = errTopicDenied
			hidden.ErrorMessage = new(hiddenTopics)
			*g = hidden
		}

		if req.IncludeAuthorizedOperations && g.ErrorCode == 0 {
			g.AuthorizedOperations = c.groupOperations(g.Group)
		}
	}
}

// groupOperations returns the client's authorized operations on a group, which replace those in a response.
func (c *Check) groupOperations(group string) int32 {
	return c.operations(groupResource, group, read, remove, describe, describeConfigs, alterConfigs)
}

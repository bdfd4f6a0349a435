package group

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Member types in a ConsumerGroupDescribe response (KIP-1099).
const (
	ClassicMemberType  = 0
	ConsumerMemberType = 1
)

// state returns Kafka's name for the state of the group.
func (g *consumerGroup) state() string {
	switch {
	case len(g.byID) == 0:
		return "Empty"
	case g.isAssigning():
		return "Assigning"
	case !g.allReconciled():
		return "Reconciling"
	}
	return "Stable"
}

func (g *consumerGroup) info() groupInfo {
	isEmpty := len(g.byID) == 0
	return groupInfo{
		groupType:      ConsumerType,
		state:          g.state(),
		protocolType:   consumerType,
		protocol:       g.assignor,
		generation:     g.epoch,
		stateTimestamp: g.stateTimestamp,
		members:        len(g.byID),
		empty:          isEmpty,
		idle:           isEmpty,
	}
}

func (g *consumerGroup) eachMember() iter.Seq[memberInfo] {
	return func(yield func(memberInfo) bool) {
		for _, m := range g.sortedMembers() {
			if !yield(memberInfo{&m.identity, nil, g.classicAssignment(m, m.owned()), m.firstCommit}) {
				return
			}
		}
	}
}

// namedPartitions groups a sorted partition list by topic name. Topics whose name is unknown are omitted.
func namedPartitions[T any](all *groupTopics, catalog Catalog, list []T, id func(T) partitionID) []TopicPartitions {
	named := []TopicPartitions{}
	for topic, partitions := range byTopic(list, id) {
		if name, known := all.nameOf(catalog, topic); known {
			named = append(named, TopicPartitions{name, partitions})
		}
	}
	slices.SortFunc(named, func(a, b TopicPartitions) int { return cmp.Compare(a.Topic, b.Topic) })
	return named
}

func (g *consumerGroup) addDetails(s *State, desc *Description) {
	for i, m := range g.sortedMembers() {
		g.addMemberDetails(s, m, &desc.Members[i])
		g.addActivity(s, m, &desc.Members[i], desc.Began)
	}
}

func (g *consumerGroup) addMemberDetails(s *State, m *consumerMember, d *MemberDescription) {
	d.Type = ConsumerType
	if m.isClassic() {
		d.Type = ClassicType
	}

	d.Epoch = m.epoch
	d.Pattern = m.subscription.pattern
	d.Topics = append(d.Topics, m.subscription.names...)
	d.Partitions = namedPartitions(&g.topics, s.catalog, m.assigned, assignedPartition.id)

	d.SessionTimeout = millis(m.sessionTimer.timeout)
	d.RebalanceTimeout = millis(m.rebalanceTimeout)
	d.LastSeen = m.sessionTimer.at.Add(-m.sessionTimer.timeout)
	m.consumerActivity.addTo(d)
}

// addActivity describes what a member is doing, unless it is simply consuming.
func (g *consumerGroup) addActivity(s *State, m *consumerMember, d *MemberDescription, rebalanceBegan time.Time) {
	switch {
	case m.epoch == StaticLeaveEpoch:
		d.Activity = Away
		d.Since = m.changedAt
	case m.state == unrevokedPartitions:
		d.Activity = Revoking
		d.Since = m.changedAt
		d.Moving = namedPartitions(&g.topics, s.catalog, m.revoking, assignedPartition.id)
	case m.state == unreleasedPartitions:
		missing := slices.DeleteFunc(slices.Clone(m.target), func(p partitionID) bool { return g.owners[p] == m })
		d.Activity = Expecting
		d.Since = m.changedAt
		d.Moving = namedPartitions(&g.topics, s.catalog, missing, partitionID.id)
	case m.epoch < g.epoch:
		d.Activity = NotNotified
		d.Since = rebalanceBegan
	}
}

func (g *consumerGroup) explainRejection(_ *State, req kmsg.Request, reason RejectReason) (why, hint string) {
	if join, _ := req.(*kmsg.JoinGroupRequest); join != nil && reason == RejectAssignor {
		return explainProtocolMismatch(join, consumerType, g.protocolCounts, g.classicMembers)
	}
	return "", ""
}

// describeConsumerGroups handles ConsumerGroupDescribe (GroupMetadataManager.consumerGroupDescribe).
func (s *State) describeConsumerGroups(in *Input, req *kmsg.ConsumerGroupDescribeRequest) {
	resp := req.ResponseKind().(*kmsg.ConsumerGroupDescribeResponse)
	budget := in.responseBudget()
	for _, id := range req.Groups {
		d := kmsg.NewConsumerGroupDescribeResponseGroup()
		d.Group = id
		switch g, ok := s.findAndLoad(id).machine().(*consumerGroup); {
		case id == "":
			d.ErrorCode = errInvalidGroup
		case !ok:
			d.ErrorCode = errGroupNotFound
			d.ErrorMessage = new("Group " + id + " is not found, or is not a consumer group.")
		case g.describedSize() > *budget:
			d.ErrorCode = errServer
		default:
			*budget -= g.describedSize()
			g.describe(s, &d, budget)
			if req.IncludeAuthorizedOperations {
				d.AuthorizedOperations = groupOperations
			}
		}
		resp.Groups = append(resp.Groups, d)
	}
	s.respond(in.Call, resp)
}

// describedSize returns the approximate size of the group in a response, excluding the topic entries of its
// assignments.
func (g *consumerGroup) describedSize() int { return 64 + g.bytes + 16*len(g.owners) }

// describe fills in the group's description, and charges the topic entries to the response budget.
func (g *consumerGroup) describe(s *State, d *kmsg.ConsumerGroupDescribeResponseGroup, budget *int) {
	d.State = g.state()
	d.Epoch = g.epoch
	d.AssignmentEpoch = g.assignmentEpoch
	d.AssignorName = g.assignorName(&s.cfg.Consumer)

	for _, m := range g.sortedMembers() {
		dm := kmsg.ConsumerGroupDescribeResponseGroupMember{
			MemberID:             m.id,
			InstanceID:           m.instance,
			RackID:               m.rack,
			MemberEpoch:          m.epoch,
			ClientID:             m.clientID,
			ClientHost:           m.clientHost,
			SubscribedTopics:     m.subscription.names,
			SubscribedTopicRegex: &m.subscription.pattern,
			MemberType:           ConsumerMemberType,
			Assignment:           g.describeAssignment(s, byTopic(m.owned(), assignedPartition.id), budget),
			TargetAssignment:     g.describeAssignment(s, byTopic(m.target, partitionID.id), budget),
		}
		if m.isClassic() {
			dm.MemberType = ClassicMemberType
		}
		d.Members = append(d.Members, dm)
	}
}

// describeAssignment lists partitions in the order of their topics' names, and charges the topics to the response
// budget. It omits topics whose name is unknown.
func (g *consumerGroup) describeAssignment(s *State, topics iter.Seq2[[16]byte, []int32], budget *int) kmsg.Assignment {
	var described []kmsg.AssignmentTopicPartition
	for id, partitions := range topics {
		name, known := g.topics.nameOf(s.catalog, id)
		if !known {
			continue
		}
		*budget -= topicEntryBytes + len(name)
		described = append(described, kmsg.AssignmentTopicPartition{TopicID: id, Topic: name, Partitions: partitions})
	}

	slices.SortFunc(described, func(a, b kmsg.AssignmentTopicPartition) int { return cmp.Compare(a.Topic, b.Topic) })
	return kmsg.Assignment{TopicPartitions: described}
}

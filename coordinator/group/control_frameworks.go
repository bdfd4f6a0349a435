package group

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file has the rules for the frameworks that cannot simply lose a partition. See [quirks.Framework].

// checksAssignment reports whether any member of a group fails if its assignment is filtered.
func checksAssignment(m machine) bool {
	g, isClassic := m.(*classicGroup)
	if !isClassic {
		return false
	}

	for assignor, members := range g.protocolCounts {
		if members > 0 && quirks.FrameworkWithAssignor(assignor).ChecksAssignment {
			return true
		}
	}
	return false
}

// removeAllMembers takes the partitions from a group that checks its assignment, for a seek or pause.
func (c *control) removeAllMembers(s *State, action Action) {
	if c.fenced == nil {
		c.fenced = map[string]bool{}
	}
	for m := range c.group.machine().eachMember() {
		c.fenced[m.clientID] = true
	}

	reason := allForPauseReason
	if action == SeekAction {
		reason = allForSeekReason
	}
	Editor{s}.RemoveMembers(c.group.id, reason)
	c.delayAssignment(s.now)
}

// fencesCommit reports whether a commit without a generation comes from a member that removeAllMembers has removed. An
// empty group would take it for an administrator's, and let it replace a seek. c may be nil.
func (c *control) fencesCommit(from *Client) bool { return c != nil && c.fenced[from.ID] }

// refusesJoin reports whether a pause, and nothing else, refuses a join. A member that checks its assignment is kept out
// while the group has any pause. c may be nil.
func (c *control) refusesJoin(j *joinRequest) bool {
	if c == nil || len(c.Pauses) == 0 || conflictsWithMembers(c.group.machine(), j) {
		return false
	}
	return slices.ContainsFunc(j.protocols, func(p protocol) bool {
		return quirks.FrameworkWithAssignor(p.name).ChecksAssignment
	})
}

// conflictsWithMembers reports whether a join has no protocol in common with a group's members.
func conflictsWithMembers(m machine, j *joinRequest) bool {
	switch g := m.(type) {
	case *classicGroup:
		return !g.supports(j.ProtocolType, j.protocols)
	case *consumerGroup:
		return len(g.byID) > 0 && !g.supports(j)
	}
	return false
}

// isChangelog reports whether the group's framework keeps its state in a topic. No command withholds such a topic, or
// stores an offset in it.
func (c *control) isChangelog(topic string) bool {
	return quirks.IsChangelog(assignorOf(c.group), c.group.id, topic)
}

// frameworkOf returns the framework of a group's members, or the zero value.
func frameworkOf(g *group) quirks.Framework {
	return quirks.FrameworkOf(assignorOf(g), g.id, slices.Collect(g.machine().subscription()))
}

// assignorOf returns the assignor of a classic group, and "" for any other.
func assignorOf(g *group) string {
	if classic, isClassic := g.machine().(*classicGroup); isClassic {
		return classic.protocolName()
	}
	return ""
}

// keepCommonPartitions reduces the topics of an assignment to the partitions that all of them have.
func keepCommonPartitions(topics []kmsg.ConsumerMemberAssignmentTopic) []kmsg.ConsumerMemberAssignmentTopic {
	topicsWith := map[int32]int{}
	for _, topic := range topics {
		for _, index := range topic.Partitions {
			topicsWith[index]++
		}
	}

	var kept []kmsg.ConsumerMemberAssignmentTopic
	for _, topic := range topics {
		topic.Partitions = slices.DeleteFunc(topic.Partitions, func(index int32) bool {
			return topicsWith[index] < len(topics)
		})
		if len(topic.Partitions) > 0 {
			kept = append(kept, topic)
		}
	}
	return kept
}

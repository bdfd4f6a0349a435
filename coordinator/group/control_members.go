package group

import (
	"bytes"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file has what seeks and pauses need to know about the members of a group, whichever its type.

// ownsAny reports whether a member's assignment, or what it has yet to revoke, has a partition that matches. This is
// the coordinator's view: a classic member may still be following an earlier assignment.
func (g *group) ownsAny(member string, matches func(Partition) bool) bool {
	switch g := g.machine().(type) {
	case *classicGroup:
		if m := g.byID[member]; m != nil {
			return assignsAny(m.assignment, matches)
		}
	case *consumerGroup:
		if m := g.byID[member]; m != nil {
			return slices.ContainsFunc(m.owned(), func(p assignedPartition) bool { return matches(g.named(p.id())) })
		}
	}
	return false
}

// owns is ownsAny for one partition. A commit asks that for each of its partitions, so it does not search.
func (c *control) owns(member string, p Partition) bool {
	switch g := c.group.machine().(type) {
	case *classicGroup:
		if m := g.byID[member]; m != nil {
			return c.decodedAssignment(m).partitions[p]
		}
	case *consumerGroup:
		if m, topic := g.byID[member], g.topics.byName[p.Topic]; m != nil && topic != nil {
			_, isOwned := m.assignmentEpochOf(partitionID{topic.id, p.Index})
			return isOwned
		}
	}
	return false
}

// decodedAssignment is the assignment of a classic member as a set.
type decodedAssignment struct {
	encoded    []byte
	partitions map[Partition]bool
}

func (c *control) decodedAssignment(m *member) decodedAssignment {
	decoded := c.assignments[m.id]
	if bytes.Equal(decoded.encoded, m.assignment) {
		return decoded
	}

	decoded = decodedAssignment{m.assignment, map[Partition]bool{}}
	for _, p := range c.ownedBy(m.id) {
		decoded.partitions[p] = true
	}
	c.assignments[m.id] = decoded
	return decoded
}

// ownedBy returns the partitions for which owns is true.
func (c *control) ownedBy(member string) (owned []Partition) {
	c.group.ownsAny(member, func(p Partition) bool {
		owned = append(owned, p)
		return false
	})
	return owned
}

// connectionHistories iterates over the members' ids and connections. It omits the members that have not been heard from
// since the failover.
func (g *group) connectionHistories() iter.Seq2[string, *connectionHistory] {
	return func(yield func(string, *connectionHistory) bool) {
		visit := func(id string, history *connectionHistory) bool {
			return len(history.connections) == 0 || yield(id, history)
		}

		switch g := g.machine().(type) {
		case *classicGroup:
			for _, m := range g.members {
				if !visit(m.id, &m.connectionHistory) {
					return
				}
			}
		case *consumerGroup:
			for _, m := range g.byID {
				if !visit(m.id, &m.connectionHistory) {
					return
				}
			}
		}
	}
}

// hasOwner reports whether any member owns a partition.
func (c *control) hasOwner(p Partition) bool {
	for m := range c.group.machine().eachMember() {
		if c.owns(m.id, p) {
			return true
		}
	}
	return false
}

// assignsAny reports whether a classic member's assignment has a partition that matches.
func assignsAny(assignment []byte, matches func(Partition) bool) bool {
	for _, topic := range Assignment(assignment) {
		for _, index := range topic.Partitions {
			if matches(Partition{topic.Topic, index}) {
				return true
			}
		}
	}
	return false
}

// reportsOwned reports whether a join lists a partition that matches as owned.
func reportsOwned(protocols []protocol, matches func(Partition) bool) bool {
	for p := range ownedPartitions(protocols) {
		if matches(p) {
			return true
		}
	}
	return false
}

// named returns a partition by topic name. The name is empty if the topic is gone.
func (g *consumerGroup) named(p partitionID) Partition {
	name, _ := g.topicName(p.topic)
	return Partition{name, p.index}
}

// possibleSenders returns the members that may have sent the current OffsetFetch, starting with the id in the request.
// A classic member sends no id, so it is recognized by its sidecar, host and client id, which several may share.
func (c *control) possibleSenders(s *State, member string) []string {
	ids := []string{member}
	if member != "" {
		return ids
	}

	switch g := c.group.machine().(type) {
	case *classicGroup:
		for _, m := range g.members {
			if mayBeSender(&s.in.Client, &m.identity, &m.connectionHistory) {
				ids = append(ids, m.id)
			}
		}
	case *consumerGroup:
		for _, m := range g.byID {
			if mayBeSender(&s.in.Client, &m.identity, &m.connectionHistory) {
				ids = append(ids, m.id)
			}
		}
	}
	return ids
}

// mayBeSender reports whether a client looks like a member. The member's last request counts rather than its identity,
// because a static member keeps its first client id and host when it restarts elsewhere.
func mayBeSender(client *Client, who *identity, history *connectionHistory) bool {
	if len(history.connections) > 0 {
		return history.sender == senderOf(client)
	}

	// The member has not been heard from since the failover, so its sidecar is unknown.
	return who.clientID == client.ID && who.clientHost == client.Host
}

// removeMembers removes the members that match, including static ones, and returns them.
func (c *control) removeMembers(s *State, reason string, matches func(member string) bool) (removed []*identity) {
	var leaving []kmsg.LeaveGroupRequestMember
	for m := range c.group.machine().eachMember() {
		if matches(m.id) {
			removed = append(removed, m.identity)
			leaving = append(leaving, kmsg.LeaveGroupRequestMember{
				MemberID:   m.id,
				InstanceID: m.instance,
				Reason:     &reason,
			})
		}
	}

	if len(leaving) > 0 {
		c.group.machine().leave(s, leaving)
	}
	return removed
}

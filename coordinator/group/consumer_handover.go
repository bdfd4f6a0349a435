package group

import (
	"slices"
	"time"
)

// A handover asks the members of a KIP-848 group for their partitions by rewriting their responses, so the group has
// no deadline for them. Package ownership keeps its own, with the methods in this file.

// HandoverWaitsFor returns the members that hold up the handover of a KIP-848 group. Its classic members leave first.
// The others then revoke their partitions, and leave once all have done so.
func (s *State) HandoverWaitsFor(id string) []MemberName {
	g, isConsumer := s.groups[id].machine().(*consumerGroup)
	if !isConsumer {
		return nil
	}

	var classic, reading, revoked []MemberName
	for _, m := range g.sortedMembers() {
		switch {
		case m.isClassic():
			classic = append(classic, m.name())
		case m.reportedNone:
			revoked = append(revoked, m.name())
		default:
			reading = append(reading, m.name())
		}
	}

	switch {
	case len(classic) > 0:
		return classic
	case len(reading) > 0:
		return reading
	}
	return revoked
}

// RebalanceTimeoutOf returns how long a member of a KIP-848 group may take to revoke partitions. It reports false if
// there is no such member.
func (s *State) RebalanceTimeoutOf(id, member string) (timeout time.Duration, isMember bool) {
	g, isConsumer := s.groups[id].machine().(*consumerGroup)
	if !isConsumer || g.byID[member] == nil {
		return 0, false
	}
	return g.byID[member].rebalanceTimeout, true
}

// FenceUnrevoked removes members of a KIP-848 group because they have exceeded their rebalance timeout.
func (e Editor) FenceUnrevoked(id string, members []string) {
	g, isConsumer := e.s.groups[id].machine().(*consumerGroup)
	if !isConsumer {
		return
	}

	departing := slices.DeleteFunc(g.sortedMembers(), func(m *consumerMember) bool {
		return !slices.Contains(members, m.id)
	})

	for _, m := range departing {
		g.addCause(e.s, NotRevoked, &m.identity, m.rebalanceTimeout, nil)
	}
	if len(departing) > 0 {
		g.fenceMembers(e.s, departing...)
	}
}

package group

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// rejoinCause returns the reason why an existing member's join triggers a rebalance.
func (c *classicGroup) rejoinCause(m *member, protocols []protocol) RebalanceReason {
	switch {
	case m.matches(protocols):
		return LeaderRejoined
	case c.protocolTypeName() == consumerType && !slices.Equal(sortedTopics(m.protocols), sortedTopics(protocols)):
		return Resubscribed
	case c.protocolTypeName() == consumerType && m.revokedPartitions(protocols):
		return PartitionsRevoked
	case c.protocolTypeName() == consumerType && m.id == c.leader:
		// Its metadata includes the generation, so it always differs.
		return LeaderRejoined
	}
	return MetadataChanged
}

// revokedPartitions reports whether a cooperative consumer has revoked any partitions since its previous join.
func (m *member) revokedPartitions(protocols []protocol) bool {
	owned := ownedPartitions(protocols)
	return reportsOwned(m.protocols, func(p Partition) bool { return !owned[p] })
}

// ownedPartitions returns the partitions that a consumer reports as owned in its join. Eager consumers report none.
func ownedPartitions(protocols []protocol) map[Partition]bool {
	metadata := kmsg.NewConsumerMemberMetadata()
	owned := map[Partition]bool{}
	if len(protocols) == 0 || metadata.ReadFrom(protocols[0].metadata) != nil {
		return nil
	}

	for _, t := range metadata.OwnedPartitions {
		for _, p := range t.Partitions {
			owned[Partition{t.Topic, p}] = true
		}
	}
	return owned
}

// sortedTopics returns the sorted topics in the subscription of a consumer's first protocol.
func sortedTopics(protocols []protocol) []string {
	if len(protocols) == 0 {
		return nil
	}
	topics, _ := parseSubscription(protocols[0].metadata)
	slices.Sort(topics)
	return topics
}

// recordJoinPhaseEnd fills in the current Rebalance at the end of the join phase.
func (s *State) recordJoinPhaseEnd(c *classicGroup) {
	c.recordGeneration(s, c.generation, len(c.members))
	if c.awaitingJoin < 2 || c.inInitialDelay {
		return
	}
	last := slices.MaxFunc(c.members, func(a, b *member) int { return a.join.parkedAt.Compare(b.join.parkedAt) })
	c.rebalance.Last = new(last.name())
	c.rebalance.LastMillis = last.join.parkedAt.Sub(c.rebalance.Began).Milliseconds()
}

func (c *classicGroup) explainRejection(s *State, req kmsg.Request, reason RejectReason) (why, hint string) {
	join, _ := req.(*kmsg.JoinGroupRequest)
	switch {
	case join == nil:
	case reason == RejectAssignor:
		return explainProtocolMismatch(join, c.protocolTypeName(), c.protocolCounts, len(c.members))
	case reason == RejectSessionTimeout:
		minTimeout := s.cfg.MinSessionTimeout
		maxTimeout := s.cfg.MaxSessionTimeout
		why = fmt.Sprintf("session.timeout.ms=%d is outside the allowed range of %d to %d",
			join.SessionTimeoutMillis, minTimeout.Milliseconds(), maxTimeout.Milliseconds())
		if duration(join.SessionTimeoutMillis) > maxTimeout {
			return why, fmt.Sprintf("lower the client's session.timeout.ms, "+
				"or raise --group-max-session-timeout on the sidecars (currently %v)", maxTimeout)
		}
		return why, fmt.Sprintf("raise the client's session.timeout.ms, "+
			"or lower --group-min-session-timeout on the sidecars (currently %v)", minTimeout)
	}
	return "", ""
}

// explainProtocolMismatch explains why a join is incompatible with the protocol type or protocols of the existing
// members.
func explainProtocolMismatch(
	join *kmsg.JoinGroupRequest, protocolType string, supported map[string]int, members int,
) (why, hint string) {
	if len(join.Protocols) == 0 || join.ProtocolType == "" {
		return "the client offers no assignor", "set partition.assignment.strategy on the client"
	}

	if protocolType != join.ProtocolType {
		why = fmt.Sprintf("the client's protocol type is %s, but the group's is %s",
			displayName(join.ProtocolType), displayName(protocolType))
		return why, "use a different group.id for each application"
	}

	var offered, common []string
	for _, p := range join.Protocols {
		offered = append(offered, displayName(p.Name))
	}

	for _, name := range slices.Sorted(maps.Keys(supported)) {
		if supported[name] == members {
			common = append(common, displayName(name))
		}
	}

	why = fmt.Sprintf("the client's assignor is %s, but the group's members use %s",
		joinNames(offered), joinNames(common))
	return why, "use the same partition.assignment.strategy on all consumers; " +
		"to change it in a rolling restart, first list both assignors on every consumer"
}

package group

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// whyAgain is the reason why a member's join makes all others join again.
func (c *classic) whyAgain(m *member, protocols []protocol) Why {
	switch {
	case m.matches(protocols):
		return LeaderRejoined
	case c.typeName() == consumerType && !slices.Equal(topicsOf(m.protocols), topicsOf(protocols)):
		return Resubscribed
	case c.typeName() == consumerType && m.gaveUp(protocols):
		return GaveUp
	case c.typeName() == consumerType && m.id == c.leader:
		return LeaderRejoined // its metadata contains its generation, and so differs each time
	}
	return MetadataChanged
}

// gaveUp says whether a consumer has lost some partitions since it last joined: a cooperative one, which had to give them up.
func (m *member) gaveUp(protocols []protocol) bool {
	has := ownedBy(protocols)
	for p := range ownedBy(m.protocols) {
		if !has[p] {
			return true
		}
	}
	return false
}

type ownedPartition struct {
	topic     string
	partition int32
}

// ownedBy gives the partitions that a consumer owns as it joins; eager ones have none then.
func ownedBy(protocols []protocol) map[ownedPartition]bool {
	said, owned := kmsg.NewConsumerMemberMetadata(), map[ownedPartition]bool{}
	if len(protocols) == 0 || said.ReadFrom(protocols[0].metadata) != nil {
		return nil
	}
	for _, t := range said.OwnedPartitions {
		for _, p := range t.Partitions {
			owned[ownedPartition{t.Topic, p}] = true
		}
	}
	return owned
}

// topicsOf gives a consumer's topics by the first protocol that it supports, sorted.
func topicsOf(protocols []protocol) []string {
	if len(protocols) == 0 {
		return nil
	}
	topics, _ := subscription(protocols[0].metadata)
	slices.Sort(topics)
	return topics
}

// joinedAll notes that the join phase is over.
func (s *State) joinedAll(c *classic) {
	r := c.rebalance
	r.Generation, r.Members, r.Joined = c.generation, len(c.members), s.now
	r.Causes, c.causes = c.causes, nil
	if c.awaitingJoin < 2 || c.initial {
		return
	}
	last := slices.MaxFunc(c.members, func(a, b *member) int { return a.join.at.Compare(b.join.at) })
	name := last.name()
	r.Last, r.LastMillis = &name, last.join.at.Sub(r.Began).Milliseconds()
}

func (c *classic) objection(s *State, req kmsg.Request, on Ground) (why, wayOut string) {
	join, _ := req.(*kmsg.JoinGroupRequest)
	switch {
	case join == nil:
	case on == OtherAssignor:
		return disagreement(join, c.typeName(), c.supported, len(c.members))
	case on == SessionRange:
		least, most := s.cfg.MinSessionTimeout, s.cfg.MaxSessionTimeout
		why = fmt.Sprintf("it asks for session.timeout.ms=%d, and %d to %d are allowed", join.SessionTimeoutMillis, least.Milliseconds(), most.Milliseconds())
		if duration(join.SessionTimeoutMillis) > most {
			return why, fmt.Sprintf("lower that setting of the client, or raise --group-max-session-timeout of the sidecars (now %v)", most)
		}
		return why, fmt.Sprintf("raise that setting of the client, or lower --group-min-session-timeout of the sidecars (now %v)", least)
	}
	return "", ""
}

// disagreement says why a join does not fit so many members with that protocol type and those protocols.
func disagreement(join *kmsg.JoinGroupRequest, had string, supported map[string]int, members int) (why, wayOut string) {
	if len(join.Protocols) == 0 || join.ProtocolType == "" {
		return "it names no assignor", "set its partition.assignment.strategy"
	}
	if had != join.ProtocolType {
		return fmt.Sprintf("its type is %s, and that of the group's members is %s", brief(join.ProtocolType), brief(had)), "give one of them another group.id"
	}
	var has, common []string
	for _, p := range join.Protocols {
		has = append(has, brief(p.Name))
	}
	for _, name := range slices.Sorted(maps.Keys(supported)) {
		if supported[name] == members {
			common = append(common, brief(name))
		}
	}
	return fmt.Sprintf("its assignor is %s, and that of the group's members is %s", listed(has), listed(common)),
		"give all the same partition.assignment.strategy; to change it one by one, first have all list both"
}

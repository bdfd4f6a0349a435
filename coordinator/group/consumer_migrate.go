package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group's type follows its members. The first KIP-848 member upgrades a classic group, and the group is downgraded
// when only classic members remain. While records of both types exist the classic ones win, so a single record commits
// the conversion.

// firstEpoch is the epoch of a new group.
const firstEpoch = 1

// builtinAssignors are the assignors of Kafka's clients, whose assignments carry nothing of importance besides
// partitions.
var builtinAssignors = []string{"range", "roundrobin", "sticky", "cooperative-sticky"}

// prepareUpgrade builds the consumer group that a classic group would become (ConsumerGroup.fromClassicGroup).
func (s *State) prepareUpgrade(c *classicGroup) (*consumerGroup, *rejection) {
	if len(c.members) == 0 {
		return newConsumerGroup(firstEpoch), nil
	}
	const stopFirstHint = "stop the classic members first, or use a different group.id"
	switch cfg := &s.cfg.Consumer; {
	case !cfg.Upgrades:
		return nil, rejectf(errGroupNotFound,
			"the group uses the classic protocol, and --group-consumer-migration-policy does not allow upgrades").
			withHint(stopFirstHint)
	case c.protocolTypeName() != consumerType:
		return nil, rejectf(errGroupNotFound,
			"the group's protocol type is %s, not consumer", displayName(c.protocolTypeName())).
			withHint("use a different group.id")
	case len(c.members) > cfg.MaxSize:
		return nil, rejectf(errGroupNotFound, "the group has more members than --group-consumer-max-size allows").
			withHint("stop some members, or raise the limit")
	}
	g := newConsumerGroup(max(c.generation, firstEpoch))
	var members []*consumerMember
	var subscriptions []*kmsg.ConsumerMemberMetadata
	var assignments []kmsg.ConsumerMemberAssignment
	for _, m := range c.members {
		if m.isNew { // it has no partitions yet, and will retry its join
			continue
		}
		metadata, assignment := new(kmsg.NewConsumerMemberMetadata()), kmsg.NewConsumerMemberAssignment()
		if metadata.ReadFrom(m.protocols[0].metadata) != nil ||
			len(m.assignment) > 0 && assignment.ReadFrom(m.assignment) != nil {
			return nil, rejectf(errGroupNotFound,
				"cannot decode the subscription or assignment of %s, which uses the classic protocol", m.name()).
				withHint(stopFirstHint)
		}
		if len(assignment.UserData) > 0 && !slices.Contains(builtinAssignors, c.protocolName()) {
			return nil, rejectf(errGroupNotFound,
				"the group uses the custom assignor %s, whose user data an upgrade would lose",
				displayName(c.protocolName())).withHint(stopFirstHint)
		}
		p := classicProfile(m.identity, metadata, m.protocols, m.rebalanceTimeout, m.sessionTimeout)
		if rej := g.checkLimits(s, nil, &p); rej != nil {
			return nil, rej
		}
		next := &consumerMember{
			profile:           p,
			epoch:             c.generation,
			previousEpoch:     c.generation,
			connectionHistory: m.connectionHistory,
			consumerActivity:  m.consumerActivity,
		}
		g.add(next)
		members = append(members, next)
		subscriptions = append(subscriptions, metadata)
		assignments = append(assignments, assignment)
	}
	for name, t := range g.topics.changes(s.catalog, false) {
		g.topics.set(name, t)
	}
	return g, g.inheritAssignments(s, members, subscriptions, assignments)
}

// inheritAssignments assigns each member the partitions that the classic leader assigned to it.
//
// Unlike Kafka: a cooperative member also keeps the partitions that it owned at its last join and that have no new
// owner, because it may still be consuming them.
func (g *consumerGroup) inheritAssignments(
	s *State,
	members []*consumerMember,
	subscriptions []*kmsg.ConsumerMemberMetadata,
	assignments []kmsg.ConsumerMemberAssignment,
) (rej *rejection) {
	assign := func(m *consumerMember, topic string, partitions []int32) {
		id, known, certain := s.catalog.Watch(topic)
		// Without the topic id, the topic's partitions could be assigned twice.
		if known == 0 && !certain && len(partitions) > 0 {
			rej = rejectf(errLoading, "metadata for the assigned topic %s is not loaded yet", displayName(topic))
		}
		for _, index := range partitions {
			if p := (partitionID{id, index}); known > 0 && index >= 0 && g.owners[p] == nil {
				g.owners[p], m.assigned = m, append(m.assigned, assignedPartition{p, m.epoch})
			}
		}
	}
	for i, m := range members {
		for _, t := range assignments[i].Topics {
			assign(m, t.Topic, t.Partitions)
		}
	}
	for i, m := range members {
		for _, t := range subscriptions[i].OwnedPartitions {
			assign(m, t.Topic, t.Partitions)
		}
		sortOwned(m.assigned)
		size := 0
		for _, p := range m.assigned {
			size += partitionEntryBytes(m.target, p.partitionID)
			m.target = append(m.target, p.partitionID)
		}
		if size > maxTargetBytes {
			return rejectf(errGroupNotFound, "the assignment of %s exceeds the record size limit", m.name()).
				withHint("start more classic members before upgrading")
		}
	}
	return rej
}

// install makes a new or upgraded state machine the group's, and writes its records.
func (g *consumerGroup) install(s *State, id string) {
	entry := s.addGroup(id)
	entry.lastUsed, g.stateTimestamp = s.now.UnixMilli(), s.now.UnixMilli()
	if entry.runtime != nil {
		c := entry.runtime.impl.(*classicGroup)
		for _, m := range c.members {
			s.failParked(c, m, m.id, errRebalance)
		}
		c.stop(s)
		c.interruptRebalance(s)
	}
	g.start(s, entry)
	s.deleteRecords(entry, consumerGroupType) // left over if an older version made the group classic
	s.putGroupRecord(entry, keyEpochs, g.encodeEpochs())
	g.putTopics(s, g.topics.byName)
	for _, m := range g.sortedMembers() {
		g.putMember(s, m)
	}
	s.deleteRecords(entry, groupTypes[0])
	g.needsReassignment = !g.targetsAreComplete()
}

// convertEmptyToClassic turns an empty consumer group into a classic group.
func (g *consumerGroup) convertEmptyToClassic(s *State) *classicGroup {
	g.stop(s)
	c := newClassicGroup()
	c.stateTimestamp = s.now.UnixMilli()
	s.installClassic(g.group, c)
	s.putGroupRecord(g.group, keyGroup, encodeEmptyGroup(c.stateTimestamp))
	s.deleteRecords(g.group, consumerGroupType)
	return c
}

// mayDowngrade reports whether the group should become a classic group once the given members are removed
// (validateOnlineDowngradeWithFencedMembers).
func (g *consumerGroup) mayDowngrade(s *State, departing []*consumerMember) bool {
	remaining, classics := len(g.byID)-len(departing), g.classicMembers
	for _, m := range departing {
		if m.isClassic() {
			classics--
		}
	}
	if !s.cfg.Consumer.Downgrades || remaining == 0 || classics < remaining || remaining > s.cfg.MaxSize {
		return false
	}
	c := g.asClassic(departing)
	fitsInRecords := c.size.nameBytes <= maxRoundBytes && groupKeySize(g.group.id)+c.baseRecordSize() <= maxRecordBytes
	return fitsInRecords && c.size.largestMetadata <= maxLeaderMetadataBytes
}

// asClassic builds the equivalent classic group. Departing members are included as stubs and then removed in the usual
// way, because the record of their departure is what makes the next active sidecar resume the rebalance.
func (g *consumerGroup) asClassic(departing []*consumerMember) *classicGroup {
	c := newClassicGroup()
	c.state, c.generation, c.protocolType = stable, g.epoch, new(consumerType)
	for _, m := range g.sortedMembers() {
		if !slices.Contains(departing, m) {
			c.add(&member{
				identity:          m.identity,
				rebalanceTimeout:  m.rebalanceTimeout,
				sessionTimeout:    m.sessionTimeout,
				protocols:         slices.Clone(m.protocols),
				assignment:        g.classicAssignment(m, m.assigned),
				connectionHistory: m.connectionHistory,
				consumerActivity:  m.consumerActivity,
			})
		}
	}
	c.protocol = new(c.selectProtocol())
	c.subscribed = c.subscribedTopics()
	for _, m := range departing {
		c.add(&member{identity: identity{m.id, nil, m.clientID, m.clientHost}})
	}
	return c
}

// isDowngradeStub reports whether m is a stub that asClassic added for a departing member. A stub has only an identity.
// It is loaded from records only if a downgrade was truncated before the departed record.
func (m *member) isDowngradeStub() bool {
	return m.sessionTimeout == 0 && m.rebalanceTimeout == 0 && m.size().totalMetadata == 0
}

// downgrade converts the group to a classic group (GroupMetadataManager.convertToClassicGroup). It starts a rebalance
// if any members are departing.
func (g *consumerGroup) downgrade(s *State, departing []*consumerMember) *classicGroup {
	c, entry := g.asClassic(departing), g.group
	g.stop(s)
	s.installClassic(entry, c)
	c.stateTimestamp = s.now.UnixMilli()
	c.causes, c.rebalance, g.causes = g.causes, g.rebalance, nil
	c.interruptRebalance(s)
	s.putGroupRecord(entry, keyGroup, c.encode())
	s.putRound(c)
	for _, m := range departing {
		s.removeMember(c, c.byID[m.id])
	}
	for _, m := range c.members {
		s.resetSession(m)
	}
	if len(departing) > 0 {
		s.prepareRebalance(c)
		s.flushGroups()
	}
	s.deleteRecords(entry, consumerGroupType)
	return c
}

package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group changes its kind with its members: the first of the consumer protocol upgrades it, and when the last has gone, classic
// ones get it back. While there are records of both kinds the classic ones count, so a single record decides.

// firstEpoch is a new group's.
const firstEpoch = 1

// builtinAssignors are those of Kafka's clients, whose assignments mean nothing but their partitions.
var builtinAssignors = []string{"range", "roundrobin", "sticky", "cooperative-sticky"}

// prepareUpgrade gives the consumer group that a classic one would become (ConsumerGroup.fromClassicGroup).
func (s *State) prepareUpgrade(c *classicGroup) (*consumerGroup, *rejection) {
	if len(c.members) == 0 {
		return newConsumerGroup(firstEpoch), nil
	}
	const apart = "stop them first, or choose another group.id"
	switch cfg := &s.cfg.Consumer; {
	case !cfg.Upgrades:
		return nil, rejectf(errGroupNotFound, "the group has members of the classic protocol, and --group-consumer-migration-policy allows no upgrade").withHint(apart)
	case c.protocolTypeName() != consumerType:
		return nil, rejectf(errGroupNotFound, "the group's members are no consumers, but of the type %s", displayName(c.protocolTypeName())).
			withHint("choose another group.id")
	case len(c.members) > cfg.MaxSize:
		return nil, rejectf(errGroupNotFound, "the group has more members than --group-consumer-max-size allows").
			withHint("stop some, or raise it")
	}
	n := newConsumerGroup(max(c.generation, firstEpoch))
	var members []*consumerMember
	var said []*kmsg.ConsumerMemberMetadata
	var given []kmsg.ConsumerMemberAssignment
	for _, m := range c.members {
		if m.isNew { // it has no partitions, and joins anew
			continue
		}
		metadata, assignment := new(kmsg.NewConsumerMemberMetadata()), kmsg.NewConsumerMemberAssignment()
		if metadata.ReadFrom(m.protocols[0].metadata) != nil || len(m.assignment) > 0 && assignment.ReadFrom(m.assignment) != nil {
			return nil, rejectf(errGroupNotFound, "the subscription or assignment of %s, a member of the classic protocol, cannot be read", m.name()).withHint(apart)
		}
		if len(assignment.UserData) > 0 && !slices.Contains(builtinAssignors, c.protocolName()) {
			return nil, rejectf(errGroupNotFound, "the group's members have an assignor of their own, %s, whose data would be lost", displayName(c.protocolName())).withHint(apart)
		}
		p := classicProfile(m.identity, metadata, m.protocols, m.rebalanceTimeout, m.sessionTimeout)
		if rej := n.checkLimits(s, nil, &p); rej != nil {
			return nil, rej
		}
		next := &consumerMember{profile: p, epoch: c.generation, previousEpoch: c.generation, connectionHistory: m.connectionHistory, consumerActivity: m.consumerActivity}
		n.add(next)
		members, said, given = append(members, next), append(said, metadata), append(given, assignment)
	}
	for name, t := range n.topics.changes(s.catalog, false) {
		n.topics.set(name, t)
	}
	return n, n.inheritAssignments(s, members, said, given)
}

// inheritAssignments gives the members the partitions that they have from their leader.
//
// Unlike Kafka: also those that a cooperative member had when it last joined and that nobody has got since. It may still read them.
func (n *consumerGroup) inheritAssignments(s *State, members []*consumerMember, said []*kmsg.ConsumerMemberMetadata, given []kmsg.ConsumerMemberAssignment) (rej *rejection) {
	own := func(m *consumerMember, topic string, partitions []int32) {
		id, known, certain := s.catalog.Watch(topic)
		if known == 0 && !certain && len(partitions) > 0 { // it may exist: without its id its partitions would get second owners
			rej = rejectf(errLoading, "the topic %s, which the group's members read, is not known yet", displayName(topic))
		}
		for _, index := range partitions {
			if p := (partitionID{id, index}); known > 0 && index >= 0 && n.owners[p] == nil {
				n.owners[p], m.assigned = m, append(m.assigned, assignedPartition{p, m.epoch})
			}
		}
	}
	for i, m := range members {
		for _, t := range given[i].Topics {
			own(m, t.Topic, t.Partitions)
		}
	}
	for i, m := range members {
		for _, t := range said[i].OwnedPartitions {
			own(m, t.Topic, t.Partitions)
		}
		sortOwned(m.assigned)
		room := 0
		for _, p := range m.assigned {
			room += partitionEntryBytes(m.target, p.partitionID)
			m.target = append(m.target, p.partitionID)
		}
		if room > maxTargetBytes {
			return rejectf(errGroupNotFound, "%s has more partitions than a record holds", m.name()).
				withHint("start more members of the classic protocol first")
		}
	}
	return rej
}

// install makes a new or upgraded machine the group's.
func (n *consumerGroup) install(s *State, id string) {
	g := s.addGroup(id)
	g.lastUsed, n.stateTimestamp = s.now.UnixMilli(), s.now.UnixMilli()
	if g.runtime != nil {
		c := g.runtime.impl.(*classicGroup)
		for _, m := range c.members {
			s.completeParkedJoin(c, m, joinError(m.join.version, m.id, errRebalance))
			s.completeParkedSync(m, syncError(m.sync.version, errRebalance))
		}
		c.stop(s)
		c.interruptRebalance(s)
	}
	n.start(s, g)
	s.deleteRecords(g, consumerGroupType) // an older version may have made the group a classic one, and left these
	s.putGroupRecord(g, keyEpochs, n.encodeEpochs())
	n.putTopics(s, n.topics.byName)
	for _, m := range n.sortedMembers() {
		n.putMember(s, m)
	}
	s.deleteRecords(g, groupTypes[0])
	n.needsReassignment = !n.targetsAreComplete()
}

// convertEmptyToClassic makes an empty group a classic one.
func (n *consumerGroup) convertEmptyToClassic(s *State) *classicGroup {
	n.stop(s)
	c := newClassicGroup()
	c.stateTimestamp = s.now.UnixMilli()
	s.installClassic(n.group, c)
	s.putGroupRecord(n.group, keyGroup, encodeEmptyGroup(c.stateTimestamp))
	s.deleteRecords(n.group, consumerGroupType)
	return c
}

// mayDowngrade says whether the group is to be a classic one without those members (validateOnlineDowngradeWithFencedMembers).
func (n *consumerGroup) mayDowngrade(s *State, gone []*consumerMember) bool {
	left, classics := len(n.byID)-len(gone), n.classicMembers
	for _, m := range gone {
		if m.isClassic() {
			classics--
		}
	}
	if !s.cfg.Consumer.Downgrades || left == 0 || classics < left || left > s.cfg.MaxSize {
		return false
	}
	c := n.asClassic(gone)
	return c.size.names <= maxRoundBytes && c.size.largest <= maxLeaderMetadataBytes && len(n.group.id)+c.baseRecordSize()+4 <= maxRecord
}

// asClassic gives the classic group with these members' partitions. Those that have gone are in it, to be removed as from any classic
// group: their departure is what makes the next active sidecar go on with the rebalance.
func (n *consumerGroup) asClassic(gone []*consumerMember) *classicGroup {
	c := newClassicGroup()
	c.state, c.generation, c.protocolType = stable, n.epoch, new(consumerType)
	for _, m := range n.sortedMembers() {
		if !slices.Contains(gone, m) {
			c.add(&member{
				identity: m.identity, rebalanceTimeout: m.rebalanceTimeout, sessionTimeout: m.sessionTimeout, protocols: slices.Clone(m.protocols),
				assignment: n.classicAssignment(m, m.assigned), connectionHistory: m.connectionHistory, consumerActivity: m.consumerActivity,
			})
		}
	}
	c.protocol = new(c.selectProtocol())
	c.subscribed = c.subscribedTopics()
	for _, m := range gone {
		c.add(&member{identity: identity{m.id, nil, m.clientID, m.clientHost}})
	}
	return c
}

// isDowngradeStub says that asClassic has added the member for one that has gone. It has only a name. It is in the records of a downgrade
// that was cut off before that of its departure.
func (m *member) isDowngradeStub() bool {
	return m.sessionTimeout == 0 && m.rebalanceTimeout == 0 && m.size().all == 0
}

// downgrade is GroupMetadataManager.convertToClassicGroup. The group rebalances if members have gone.
func (n *consumerGroup) downgrade(s *State, gone []*consumerMember) *classicGroup {
	c, g := n.asClassic(gone), n.group
	n.stop(s)
	s.installClassic(g, c)
	c.stateTimestamp = s.now.UnixMilli()
	c.causes, c.rebalance, n.causes = n.causes, n.rebalance, nil
	c.interruptRebalance(s)
	key, value := c.record()
	s.put(g.partition, key, value)
	s.putRound(c)
	for _, m := range gone {
		s.removeMember(c, c.byID[m.id])
	}
	for _, m := range c.members {
		s.resetSession(m)
	}
	if len(gone) > 0 {
		s.prepareRebalance(c)
		s.flushMachines()
	}
	s.deleteRecords(g, consumerGroupType)
	return c
}

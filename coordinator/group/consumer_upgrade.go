package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group's type follows its members. The first KIP-848 member upgrades a classic group, and the group is downgraded
// when only classic members remain. While records of both types exist the classic ones win, so a single record commits
// the conversion.

// builtinAssignors are the assignors of Kafka's clients, whose assignments carry nothing of importance besides
// partitions.
var builtinAssignors = []string{"range", "roundrobin", "sticky", "cooperative-sticky"}

// prepareUpgrade builds the consumer group that a classic group would become (ConsumerGroup.fromClassicGroup). It
// leaves the classic group unchanged, because the heartbeat may still be rejected.
func (s *State) prepareUpgrade(classic *classicGroup) (*consumerGroup, *rejection) {
	if len(classic.members) == 0 {
		return newConsumerGroup(firstEpoch), nil
	}
	if rejected := classic.checkUpgrade(&s.cfg.Consumer); rejected != nil {
		return nil, rejected
	}

	g := newConsumerGroup(max(classic.generation, firstEpoch))
	var members []*upgradedMember
	for _, m := range classic.members {
		// A new member has no partitions yet, and will retry its join.
		if m.isNew {
			continue
		}

		upgraded, rejected := classic.upgradeMember(m)
		if rejected != nil {
			return nil, rejected
		}
		if rejected := g.checkLimits(s, nil, &upgraded.profile); rejected != nil {
			return nil, rejected
		}
		g.add(upgraded.consumerMember)
		members = append(members, upgraded)
	}

	for name, topic := range g.topics.refresh(s.catalog, keepMatches) {
		g.topics.set(name, topic)
	}
	if rejected := g.inheritAssignments(s.catalog, members); rejected != nil {
		return nil, rejected
	}
	return g, nil
}

const stopClassicMembersHint = "stop the classic members first, or use a different group.id"

// checkUpgrade returns why the group cannot be upgraded while it has members, or nil.
func (c *classicGroup) checkUpgrade(cfg *ConsumerConfig) *rejection {
	switch {
	case !cfg.Upgrades:
		return rejectf(errGroupNotFound,
			"the group uses the classic protocol, and --group-consumer-migration-policy does not allow upgrades").
			withHint(stopClassicMembersHint)
	case c.protocolTypeName() != consumerType:
		return rejectf(errGroupNotFound,
			"the group's protocol type is %s, not consumer", displayName(c.protocolTypeName())).
			withHint("use a different group.id")
	case len(c.members) > cfg.MaxSize:
		return rejectf(errGroupNotFound, "the group has more members than --group-consumer-max-size allows").
			withHint("stop some members, or raise the limit")
	}
	return nil
}

// upgradedMember is a member of a group that is being upgraded, with its partitions in the classic group.
type upgradedMember struct {
	*consumerMember
	assignedByLeader []kmsg.ConsumerMemberAssignmentTopic
	ownedAtJoin      []kmsg.ConsumerMemberMetadataOwnedPartition
}

// upgradeMember converts a member, except for its partitions. Its generation becomes its epoch, so that its requests
// stay valid.
func (c *classicGroup) upgradeMember(m *member) (*upgradedMember, *rejection) {
	metadata := kmsg.NewConsumerMemberMetadata()
	assignment := kmsg.NewConsumerMemberAssignment()

	// Some clients report the partitions that they own only for the protocol that needs them (KAFKA-21719).
	selected := slices.IndexFunc(m.protocols, func(p protocol) bool { return p.name == c.protocolName() })
	err := metadata.ReadFrom(m.protocols[max(selected, 0)].metadata)
	if err == nil && len(m.assignment) > 0 {
		err = assignment.ReadFrom(m.assignment)
	}

	if err != nil {
		return nil, rejectf(errGroupNotFound,
			"cannot decode the subscription or assignment of %s, which uses the classic protocol", m.name()).
			withHint(stopClassicMembersHint)
	}

	if len(assignment.UserData) > 0 && !slices.Contains(builtinAssignors, c.protocolName()) {
		return nil, rejectf(errGroupNotFound,
			"the group uses the custom assignor %s, whose user data an upgrade would lose",
			displayName(c.protocolName())).withHint(stopClassicMembersHint)
	}

	return &upgradedMember{
		consumerMember: &consumerMember{
			profile:           classicProfile(m.identity, &metadata, m.protocols, m.rebalanceTimeout, m.sessionTimeout),
			memberAssignment:  memberAssignment{epoch: c.generation},
			previousEpoch:     c.generation,
			connectionHistory: m.connectionHistory,
			consumerActivity:  m.consumerActivity,
		},
		assignedByLeader: assignment.Topics,
		ownedAtJoin:      metadata.OwnedPartitions,
	}, nil
}

// inheritAssignments assigns each member the partitions that the classic leader assigned to it.
//
// Unlike Kafka: a cooperative member also keeps the partitions that it owned at its last join and that have no new
// owner, because it may still be consuming them.
func (g *consumerGroup) inheritAssignments(catalog Catalog, members []*upgradedMember) *rejection {
	// A topic that is still loading does not end the loops, so that the Catalog is asked for the others too.
	var loading *rejection
	inherit := func(m *upgradedMember, topic string, partitions []int32) {
		if rejected := g.inheritPartitions(catalog, m.consumerMember, topic, partitions); rejected != nil {
			loading = rejected
		}
	}

	for _, m := range members {
		for _, topic := range m.assignedByLeader {
			inherit(m, topic.Topic, topic.Partitions)
		}
	}

	for _, m := range members {
		for _, topic := range m.ownedAtJoin {
			inherit(m, topic.Topic, topic.Partitions)
		}
		sortOwned(m.assigned)

		// Until the first assignment, a member's target is what it has.
		var target targetBuilder
		for _, p := range m.assigned {
			target.add(p.partitionID)
		}
		if target.isTruncated() {
			return rejectf(errGroupNotFound, "the assignment of %s exceeds the record size limit", m.name()).
				withHint("start more classic members before upgrading")
		}
		m.target = target.partitions
	}
	return loading
}

// inheritPartitions assigns a member those of the partitions that have no owner yet. It ignores a deleted topic.
func (g *consumerGroup) inheritPartitions(
	catalog Catalog, m *consumerMember, topic string, partitions []int32,
) *rejection {
	id, partitionCount, certain := catalog.Watch(topic)
	if partitionCount == 0 {
		// The topic may exist. Without its id the owner cannot be recorded, so the partitions could be assigned twice.
		if !certain && len(partitions) > 0 {
			return rejectf(errLoading, "metadata for the assigned topic %s is not loaded yet", displayName(topic))
		}
		return nil
	}

	for _, index := range partitions {
		p := partitionID{id, index}
		if index >= 0 && g.owners[p] == nil {
			g.owners[p] = m
			m.assigned = append(m.assigned, assignedPartition{p, m.epoch})
		}
	}
	return nil
}

// isInstalled is false for a result of prepareUpgrade, until install is called.
func (g *consumerGroup) isInstalled() bool { return g.group != nil }

// install makes a new or upgraded state machine the group's, and writes its records.
func (g *consumerGroup) install(s *State, id string) {
	entry := s.addGroup(id)
	entry.lastUsed = s.now.UnixMilli()
	g.stateTimestamp = s.now.UnixMilli()

	// A consumer group parks no requests, so the members that wait for a response are told to rejoin.
	if entry.runtime != nil {
		classic := entry.runtime.impl.(*classicGroup)
		for _, m := range classic.members {
			s.failParked(classic, m, m.id, errRebalance)
		}
		classic.stop(s)
		classic.interruptRebalance(s)
	}
	g.start(s, entry)

	// Records of an earlier consumer group are left over if an older version made the group classic.
	s.deleteRecords(entry, consumerGroupType)
	s.putGroupRecord(entry, keyEpochs, g.encodeEpochs())
	g.putTopics(s, g.topics.byName)
	for _, m := range g.sortedMembers() {
		g.putMember(s, m)
	}

	// Deleting the classic records commits the upgrade, so it comes last.
	s.deleteRecords(entry, classicGroupType)
	g.verifyTargets()
}

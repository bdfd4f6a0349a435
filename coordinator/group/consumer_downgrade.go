package group

import "slices"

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
	remaining := len(g.byID) - len(departing)
	remainingClassic := g.classicMembers
	for _, m := range departing {
		if m.isClassic() {
			remainingClassic--
		}
	}

	onlyClassicRemain := remaining > 0 && remainingClassic == remaining
	if !s.cfg.Consumer.Downgrades || !onlyClassicRemain || remaining > s.cfg.MaxSize {
		return false
	}

	// A classic group keeps all of its members in one record, so it has lower limits than a consumer group.
	classic := g.asClassic(departing)
	fitsRoundRecord := classic.size.nameBytes <= maxRoundBytes
	fitsGroupRecord := groupKeySize(g.group.id)+classic.baseRecordSize() <= maxRecordBytes
	fitsLeaderResponse := classic.size.largestMetadata <= maxLeaderMetadataBytes
	return fitsRoundRecord && fitsGroupRecord && fitsLeaderResponse
}

// asClassic builds the equivalent classic group. Departing members are included as stubs and then removed in the usual
// way, because the record of their departure is what makes the next active sidecar resume the rebalance.
func (g *consumerGroup) asClassic(departing []*consumerMember) *classicGroup {
	c := newClassicGroup()
	c.state = stable
	c.generation = g.epoch
	c.protocolType = new(consumerType)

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

	// The stubs support no protocol, so they are added only after one has been selected.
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
	classic := g.asClassic(departing)
	g.stop(s)
	s.installClassic(g.group, classic)
	classic.stateTimestamp = s.now.UnixMilli()

	// A rebalance in progress is reported as interrupted, and its causes also explain the next one.
	classic.rebalance = g.rebalance
	classic.causes = g.causes
	g.causes = nil
	classic.interruptRebalance(s)

	// The first classic record commits the downgrade.
	s.putGroupRecord(g.group, keyGroup, classic.encode())
	s.putRound(classic)

	for _, m := range departing {
		s.removeMember(classic, classic.byID[m.id])
	}
	for _, m := range classic.members {
		s.resetSession(m)
	}
	if len(departing) > 0 {
		s.prepareRebalance(classic)
		s.flushGroups()
	}

	s.deleteRecords(g.group, consumerGroupType)
	return classic
}

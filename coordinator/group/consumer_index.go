package group

// memberIndex holds what a consumer group derives from its members, so that a heartbeat does not have to visit all of
// them. To change a member's profile or assignment, unindex it first and index it again afterwards.
type memberIndex struct {
	// These follow the members' profiles.
	static         map[string]*consumerMember       // by instance id
	subscriptions  map[string]*consumerSubscription // deduplicated, by key
	bytes          int                              // total size of the profiles
	classicMembers int
	protocolCounts map[string]int // number of classic members that support each protocol

	// These follow the members' assignments. A partition keeps its owner until that has revoked it.
	owners          map[partitionID]*consumerMember
	reconciledCount int // number of members that have reached their target at assignmentEpoch
}

func newMemberIndex() memberIndex {
	return memberIndex{
		static:         map[string]*consumerMember{},
		subscriptions:  map[string]*consumerSubscription{},
		protocolCounts: map[string]int{},
		owners:         map[partitionID]*consumerMember{},
	}
}

// indexProfile adds a member's profile to the index, and replaces its subscription with the shared copy.
func (g *consumerGroup) indexProfile(m *consumerMember) {
	if m.instance != nil {
		g.static[*m.instance] = m
	}
	g.countProfile(&m.profile, +1)
	m.subscription = g.refSubscription(m.subscription)
}

// unindexProfile undoes indexProfile. It leaves an instance id alone that another member has taken since.
func (g *consumerGroup) unindexProfile(m *consumerMember) {
	if m.instance != nil && g.static[*m.instance] == m {
		delete(g.static, *m.instance)
	}
	g.countProfile(&m.profile, -1)
	g.unrefSubscription(m.subscription)
}

func (x *memberIndex) countProfile(p *profile, delta int) {
	x.bytes += delta * p.size()
	if p.isClassic() {
		x.classicMembers += delta
	}
	for _, protocol := range p.protocols {
		addCount(x.protocolCounts, protocol.name, delta)
	}
}

// indexAssignment makes a member the owner of its partitions, including those that it has yet to revoke.
func (g *consumerGroup) indexAssignment(m *consumerMember) {
	if g.isReconciled(m) {
		g.reconciledCount++
	}

	for _, p := range m.assigned {
		g.owners[p.partitionID] = m
	}

	for _, p := range m.revoking {
		g.owners[p.partitionID] = m
	}
}

// unindexAssignment undoes indexAssignment.
func (g *consumerGroup) unindexAssignment(m *consumerMember) {
	if g.isReconciled(m) {
		g.reconciledCount--
	}
	g.disown(m, m.assigned)
	g.disown(m, m.revoking)
}

func (x *memberIndex) disown(m *consumerMember, partitions []assignedPartition) {
	for _, p := range partitions {
		if x.owners[p.partitionID] == m {
			delete(x.owners, p.partitionID)
		}
	}
}

// isOwnedByOther reports whether a member other than m owns a partition, or has yet to revoke it.
func (x *memberIndex) isOwnedByOther(p partitionID, m *consumerMember) bool {
	owner := x.owners[p]
	return owner != nil && owner != m
}

// refSubscription returns the group's shared copy of a subscription, and adds a reference to it. With the first
// reference, the group subscribes to its topics.
func (g *consumerGroup) refSubscription(sub *consumerSubscription) *consumerSubscription {
	shared := g.subscriptions[sub.key]
	if shared == nil {
		shared = &consumerSubscription{
			key:         sub.key,
			names:       sub.names,
			pattern:     sub.pattern,
			patternHash: sub.patternHash,
		}
		g.subscriptions[sub.key] = shared
		g.topics.countSubscription(shared, +1)
	}

	shared.refs++
	return shared
}

// unrefSubscription drops a reference to a result of refSubscription.
func (g *consumerGroup) unrefSubscription(shared *consumerSubscription) {
	shared.refs--
	if shared.refs == 0 {
		delete(g.subscriptions, shared.key)
		g.topics.countSubscription(shared, -1)
	}
}

// addCount adjusts the count of a key, and reports whether that added the key to the map or removed it.
func addCount[K comparable](counts map[K]int, key K, delta int) (changed bool) {
	before := counts[key]
	if before+delta == 0 {
		delete(counts, key)
		return true
	}
	counts[key] = before + delta
	return before == 0
}

package group

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A consumer group can have members that use the classic protocol. Their generation is their member epoch, there is no
// leader, and the coordinator computes their assignment. Their requests are never parked.

// join handles a JoinGroup request (GroupMetadataManager.classicGroupJoinToConsumerGroup).
func (g *consumerGroup) join(s *State, j *joinRequest) {
	if len(g.byID) == 0 {
		g.convertEmptyToClassic(s).join(s, j)
		return
	}
	if !g.supports(j) {
		s.failJoin(j.call, "", errInconsistentProtocol)
		return
	}

	// From version 4, a new dynamic member first gets an id, and then joins again with it (KIP-394).
	id := s.memberIDOrNew(j.MemberID)
	if j.MemberID == "" && j.InstanceID == nil && j.Version >= 4 {
		s.failJoin(j.call, id, errMemberIDRequired)
		return
	}

	m, id, rejected := g.senderOfClassicJoin(j, id)
	if rejected != nil {
		s.failJoin(j.call, "", rejected.code)
		return
	}

	metadata := kmsg.NewConsumerMemberMetadata()
	err := metadata.ReadFrom(j.protocols[0].metadata)
	if err != nil || len(id) > maxStringBytes {
		s.failJoin(j.call, "", errServer)
		return
	}

	who := identity{id, j.InstanceID, j.client.ID, j.client.Host}
	p := classicProfile(who, &metadata, j.protocols, j.rebalanceTimeout, j.sessionTimeout)
	if m == nil && j.InstanceID == nil {
		m = g.findPredecessor(s, &p)
	}
	if rejected := g.checkLimits(s, m, &p); rejected != nil {
		s.rejectOverLimit(j, "", &rejected.Problem)
		return
	}
	g.applyClassicJoin(s, j, m, p, &metadata)
}

// senderOfClassicJoin returns the member that sent a join, the static member that the sender replaces, or nil for a new
// member. The sender's id is the proposed one, unless an earlier copy of the request has already given it another.
func (g *consumerGroup) senderOfClassicJoin(
	j *joinRequest, proposedID string,
) (m *consumerMember, id string, rejected *rejection) {
	if retried := g.memberOfRetry(j.MemberID, j.client); retried != nil {
		return retried, retried.id, nil
	}

	switch {
	case j.InstanceID == nil:
		m = g.byID[proposedID]
	case j.MemberID == "":
		m = g.static[*j.InstanceID]
	default:
		m, rejected = g.findMember(proposedID, j.InstanceID)
	}
	return m, proposedID, rejected
}

// applyClassicJoin executes a join that has passed validation. previous is the member that rejoins or is replaced, or
// nil.
func (g *consumerGroup) applyClassicJoin(
	s *State, j *joinRequest, previous *consumerMember, p profile, metadata *kmsg.ConsumerMemberMetadata,
) {
	replacesConsumerMember := previous != nil && previous.id != p.id && !previous.isClassic()
	m, resubscribed := g.updateMember(s, previous, p, j.Reason)
	s.controls[j.Group].noteJoin(m.id, j.protocols)

	// A classic member cannot pick up its assignment with a later heartbeat.
	g.assignNow(s)
	g.reconcile(s, m, memberReport{
		owned:        g.topics.reportedByClassic(s.catalog, m, metadata),
		seenEpoch:    m.epoch,
		resubscribed: resubscribed,
	})

	g.resetSession(s, m)
	m.recordRequest(s)
	m.lastPoll = s.now
	m.armDeadline(s, NotSynced)

	resp := kmsg.NewPtrJoinGroupResponse()
	resp.Version = j.Version
	resp.MemberID = m.id
	resp.Generation = m.epoch
	resp.ProtocolType = new(consumerType)
	resp.Protocol = &m.protocols[0].name

	// The sender may have replaced the last KIP-848 member. If partitions are still moving, that member counts as
	// departing, so that the classic group starts with a rebalance.
	if replacesConsumerMember && g.mayDowngrade(s, nil) {
		var departing []*consumerMember
		if !g.allReconciled() {
			departing = append(departing, previous)
		}
		classic := g.downgrade(s, departing)
		resp.Protocol = classic.protocol
	}
	s.respond(s.in.Call, resp)
}

// supports reports whether a join is a consumer's, and has a protocol that all classic members support. A downgrade
// needs one (ConsumerGroup.supportsClassicProtocols).
func (g *consumerGroup) supports(j *joinRequest) bool {
	supportedByAll := func(p protocol) bool { return g.protocolCounts[p.name] == g.classicMembers }
	return j.ProtocolType == consumerType && slices.ContainsFunc(j.protocols, supportedByAll)
}

// reportedByClassic returns the partitions that a classic member reports in its join, limited to the topics in which it
// owns partitions.
func (all *groupTopics) reportedByClassic(
	catalog Catalog, m *consumerMember, metadata *kmsg.ConsumerMemberMetadata,
) reportedPartitions {
	ids := map[string][16]byte{}
	for id := range byTopic(m.owned(), assignedPartition.id) {
		if name, known := all.nameOf(catalog, id); known {
			ids[name] = id
		}
	}
	return func(yield func(partitionID) bool) {
		for _, owned := range metadata.OwnedPartitions {
			id, known := ids[owned.Topic]
			if !known {
				continue
			}
			for _, index := range owned.Partitions {
				if !yield(partitionID{id, index}) {
					return
				}
			}
		}
	}
}

// classicMember returns the member that sent a Heartbeat or SyncGroup, or an error code.
func (g *consumerGroup) classicMember(id string, instance *string, generation int32) (*consumerMember, int16) {
	m, rejected := g.findMember(id, instance)
	switch {
	case rejected != nil:
		return nil, rejected.code
	case !m.isClassic():
		return nil, errUnknownMember
	case generation != m.epoch:
		return nil, errIllegalGeneration
	}
	return m, 0
}

// sync responds to a SyncGroup request with the member's assignment (classicGroupSyncToConsumerGroup).
func (g *consumerGroup) sync(s *State, req *kmsg.SyncGroupRequest) {
	// If the group was still classic at the member's join, it may have selected any of its protocols (KAFKA-21719).
	isRequested := func(p protocol) bool { return !differs(req.Protocol, &p.name) }

	m, code := g.classicMember(req.MemberID, req.InstanceID, req.Generation)
	switch {
	case code != 0:
	case differs(req.ProtocolType, new(consumerType)) || !slices.ContainsFunc(m.protocols, isRequested):
		code = errInconsistentProtocol
	case g.assignmentEpoch > m.epoch && m.state != unrevokedPartitions:
		// The targets have changed since its join. A member that must revoke partitions is always at an older epoch,
		// and needs this response to learn which.
		code = m.requestRejoin(s)
	}

	if code != 0 {
		s.respond(s.in.Call, syncError(req.Version, code))
		return
	}

	// If the member has meanwhile been asked to rejoin, that deadline keeps running.
	if m.deadlineCause == NotSynced {
		s.timers.cancel(&m.deadlineTimer)
	}

	g.resetSession(s, m)
	m.recordRequest(s)
	s.controls[req.Group].noteSync(m.id)

	resp := req.ResponseKind().(*kmsg.SyncGroupResponse)
	resp.ProtocolType = req.ProtocolType
	resp.Protocol = req.Protocol
	resp.MemberAssignment = g.classicAssignment(m, m.assigned)
	s.respond(s.in.Call, resp)
}

// heartbeat renews a classic member's session, and returns its error code (classicGroupHeartbeatToConsumerGroup).
func (g *consumerGroup) heartbeat(s *State, req *kmsg.HeartbeatRequest) int16 {
	m, code := g.classicMember(req.MemberID, req.InstanceID, req.Generation)
	if code != 0 {
		return code
	}

	g.resetSession(s, m)
	m.recordRequest(s)
	if g.needsRejoin(m) {
		return m.requestRejoin(s)
	}
	return 0
}

// needsRejoin reports whether a classic member has a step to take towards its target. It can only do so in a join.
func (g *consumerGroup) needsRejoin(m *consumerMember) bool {
	if g.needsReassignment || m.epoch < g.epoch {
		return true
	}

	switch m.state {
	case unrevokedPartitions:
		return true
	case unreleasedPartitions:
		// It waits until one join can give it all of its missing partitions.
		return !g.awaitsUnreleased(m)
	default:
		return false
	}
}

// requestRejoin returns the error code that makes a classic member rejoin, and allows it the rebalance timeout to do
// so. Asking again does not extend the deadline, or a member that only sends heartbeats would never be removed.
func (m *consumerMember) requestRejoin(s *State) int16 {
	if !m.deadlineTimer.armed || m.deadlineCause != NotRejoined {
		m.armDeadline(s, NotRejoined)
	}
	return errRebalance
}

// leave removes a batch of members with at most one rebalance, and returns an error code for each
// (classicGroupLeaveToConsumerGroup). Admins also use LeaveGroup to remove KIP-848 members.
func (g *consumerGroup) leave(s *State, leaving []kmsg.LeaveGroupRequestMember) (codes []int16) {
	var departing []*consumerMember
	isDeparting := map[*consumerMember]bool{}
	for _, listed := range leaving {
		m, code := g.findLeaving(s, listed)
		codes = append(codes, code)

		// A request may list a member twice.
		if code == 0 && !isDeparting[m] {
			g.noteLeave(s, m, listed.Reason)
			isDeparting[m] = true
			departing = append(departing, m)
		}
	}

	if len(departing) > 0 {
		g.fenceMembers(s, departing...)
	}
	return codes
}

// findLeaving returns the member that an entry of a LeaveGroup request removes, or an error code.
func (g *consumerGroup) findLeaving(s *State, listed kmsg.LeaveGroupRequestMember) (*consumerMember, int16) {
	// An admin names a static member by its instance id alone.
	id := listed.MemberID
	if id == "" && listed.InstanceID != nil && g.static[*listed.InstanceID] != nil {
		id = g.static[*listed.InstanceID].id
	}

	m, rejected := g.findMember(id, listed.InstanceID)
	if rejected != nil {
		return nil, rejected.code
	}
	if s.hasMoved(&m.connectionHistory, leaveKindOf(listed.Reason)) {
		return nil, errUnknownMember
	}
	return m, 0
}

// classicAssignment encodes partitions as a group leader would, in the same version as the member's subscription.
func (g *consumerGroup) classicAssignment(m *consumerMember, list []assignedPartition) []byte {
	a := kmsg.ConsumerMemberAssignment{}
	if m.isClassic() && len(m.protocols[0].metadata) >= 2 {
		subscriptionVersion := int16(binary.BigEndian.Uint16(m.protocols[0].metadata))
		a.Version = min(max(subscriptionVersion, 0), maxAssignmentVersion)
	}

	for _, t := range namedPartitions(&g.topics, noCatalog{}, list, assignedPartition.id) {
		a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	return a.AppendTo(nil)
}

// maxAssignmentVersion is the newest version of ConsumerProtocolAssignment.
const maxAssignmentVersion = 3

package group

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A consumer group can have members that use the classic protocol. Their generation is their member epoch, there is no
// leader, and the coordinator computes their assignment. Their requests are never parked.

// join follows GroupMetadataManager.classicGroupJoinToConsumerGroup.
func (g *consumerGroup) join(s *State, j *joinRequest) {
	if len(g.byID) == 0 {
		g.convertEmptyToClassic(s).join(s, j)
		return
	}
	id := j.MemberID
	if id == "" {
		id = kafkaUUID(s.in.NewID)
	}
	switch {
	case !g.supports(j):
		s.failJoin(j.call, "", errInconsistentProtocol)
		return
	case j.MemberID == "" && j.InstanceID == nil && j.Version >= 4:
		s.failJoin(j.call, id, errMemberIDRequired)
		return
	}
	m, metadata := g.memberOfRetry(j.MemberID, j.client), kmsg.NewConsumerMemberMetadata()
	switch rej := (*rejection)(nil); {
	case m != nil:
		id = m.id
	case j.InstanceID == nil:
		m = g.byID[id]
	case j.MemberID == "":
		m = g.static[*j.InstanceID]
	default:
		if m, rej = g.findMember(id, j.InstanceID); rej != nil {
			s.failJoin(j.call, "", rej.code)
			return
		}
	}
	if len(id) > maxStringBytes || metadata.ReadFrom(j.protocols[0].metadata) != nil {
		s.failJoin(j.call, "", errServer)
		return
	}
	who := identity{id, j.InstanceID, j.client.ID, j.client.Host}
	p := classicProfile(who, &metadata, j.protocols, j.rebalanceTimeout, j.sessionTimeout)
	if m == nil && j.InstanceID == nil {
		m = g.findPredecessor(s, &p)
	}
	if rej := g.checkLimits(s, m, &p); rej != nil {
		s.rejectOverLimit(j, "", &rej.Problem)
		return
	}
	g.applyClassicJoin(s, j, m, p, &metadata)
}

// applyClassicJoin executes a join that has passed validation.
func (g *consumerGroup) applyClassicJoin(
	s *State, j *joinRequest, m *consumerMember, p profile, metadata *kmsg.ConsumerMemberMetadata,
) {
	var replaced *consumerMember
	if m != nil && m.id != p.id && !m.isClassic() {
		replaced = m
	}
	m, resubscribed := g.updateMember(s, m, p, j.Reason)
	s.controls[j.Group].noteJoin(m.id, j.protocols)
	g.assignIfDue(s, true) // a classic member cannot pick up its assignment with a later heartbeat
	g.reconcile(s, m, g.topics.reportedByClassic(s.catalog, m, metadata), resubscribed, m.epoch)
	g.resetSession(s, m)
	m.recordRequest(s)
	m.lastPoll = s.now
	m.armDeadline(s, NotSynced)

	resp := kmsg.NewPtrJoinGroupResponse()
	resp.Version, resp.MemberID, resp.Generation = j.Version, m.id, m.epoch
	resp.ProtocolType, resp.Protocol = new(consumerType), &m.protocols[0].name
	if replaced != nil && g.mayDowngrade(s, nil) {
		var departing []*consumerMember
		if g.reconciledCount < len(g.byID) {
			departing = append(departing, replaced)
		}
		resp.Protocol = g.downgrade(s, departing).protocol
	}
	s.respond(s.in.Call, resp)
}

// supports follows ConsumerGroup.supportsClassicProtocols.
func (g *consumerGroup) supports(j *joinRequest) bool {
	supportedByAll := func(p protocol) bool { return g.protocolCounts[p.name] == g.classicMembers }
	return j.ProtocolType == consumerType && slices.ContainsFunc(j.protocols, supportedByAll)
}

func classicProfile(
	who identity, metadata *kmsg.ConsumerMemberMetadata, protocols []protocol, rebalance, session time.Duration,
) profile {
	p := profile{
		identity:         who,
		rebalanceTimeout: rebalance,
		subscription:     newSubscription(metadata.Topics, ""),
		protocols:        protocols,
		sessionTimeout:   session,
	}
	if stringOrEmpty(metadata.Rack) != "" {
		p.rack = metadata.Rack
	}
	return p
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
			for _, p := range owned.Partitions {
				if id, known := ids[owned.Topic]; known && !yield(partitionID{id, p}) {
					return
				}
			}
		}
	}
}

// classicMember returns the member that sent a Heartbeat or SyncGroup, or an error code.
func (g *consumerGroup) classicMember(id string, instance *string, generation int32) (*consumerMember, int16) {
	m, rej := g.findMember(id, instance)
	switch {
	case rej != nil:
		return nil, rej.code
	case !m.isClassic():
		return nil, errUnknownMember
	case generation != m.epoch:
		return nil, errIllegalGeneration
	}
	return m, 0
}

// sync follows classicGroupSyncToConsumerGroup.
func (g *consumerGroup) sync(s *State, req *kmsg.SyncGroupRequest) {
	m, code := g.classicMember(req.MemberID, req.InstanceID, req.Generation)
	switch {
	case code != 0:
	case differs(req.ProtocolType, new(consumerType)) || differs(req.Protocol, &m.protocols[0].name):
		code = errInconsistentProtocol
	case g.assignmentEpoch > m.epoch && m.state != unrevokedPartitions:
		code = m.requestRejoin(s)
	}
	resp := syncError(req.Version, code)
	if code == 0 {
		if m.deadlineCause == NotSynced {
			s.timers.cancel(&m.deadlineTimer)
		}
		g.resetSession(s, m)
		m.recordRequest(s)
		resp.ProtocolType, resp.Protocol = req.ProtocolType, req.Protocol
		resp.MemberAssignment = g.classicAssignment(m, m.assigned)
		s.controls[req.Group].noteSync(m.id)
	}
	s.respond(s.in.Call, resp)
}

// heartbeat follows classicGroupHeartbeatToConsumerGroup.
func (g *consumerGroup) heartbeat(s *State, req *kmsg.HeartbeatRequest) int16 {
	m, code := g.classicMember(req.MemberID, req.InstanceID, req.Generation)
	if code != 0 {
		return code
	}
	g.resetSession(s, m)
	m.recordRequest(s)
	if g.needsReassignment || m.epoch < g.epoch || m.state == unrevokedPartitions ||
		m.state == unreleasedPartitions && !g.awaitsUnreleased(m) {
		return m.requestRejoin(s)
	}
	return 0
}

// requestRejoin returns the error code that makes a classic member rejoin, and allows it the rebalance timeout to do
// so.
func (m *consumerMember) requestRejoin(s *State) int16 {
	if !m.deadlineTimer.armed || m.deadlineCause != NotRejoined {
		m.armDeadline(s, NotRejoined)
	}
	return errRebalance
}

// leave follows classicGroupLeaveToConsumerGroup. Admins also use LeaveGroup to remove KIP-848 members.
func (g *consumerGroup) leave(s *State, leaving []kmsg.LeaveGroupRequestMember) (codes []int16) {
	var departing []*consumerMember
	seen := map[*consumerMember]bool{}
	for _, l := range leaving {
		if l.MemberID == "" && l.InstanceID != nil && g.static[*l.InstanceID] != nil {
			l.MemberID = g.static[*l.InstanceID].id
		}
		m, rej := g.findMember(l.MemberID, l.InstanceID)
		if rej != nil {
			codes = append(codes, rej.code)
			continue
		}
		if s.hasMoved(&m.connectionHistory, leaveKindOf(l.Reason)) {
			codes = append(codes, errUnknownMember)
		} else if codes = append(codes, 0); !seen[m] {
			g.noteDeparture(s, m.id, g.classicAssignment(m, m.owned()), leaveKindOf(l.Reason))
			g.addLeaveCause(s, &m.identity, &m.consumerActivity, m.rebalanceTimeout, l.Reason)
			departing, seen[m] = append(departing, m), true
		}
	}
	if len(departing) > 0 {
		g.fenceMembers(s, departing...)
	}
	return codes
}

// classicAssignment encodes partitions as a group leader would, in the same version as the member's subscription.
func (g *consumerGroup) classicAssignment(m *consumerMember, list []assignedPartition) []byte {
	a := kmsg.ConsumerMemberAssignment{}
	if m.isClassic() && len(m.protocols[0].metadata) >= 2 {
		a.Version = min(max(int16(binary.BigEndian.Uint16(m.protocols[0].metadata)), 0), maxAssignmentVersion)
	}
	for _, t := range namedPartitions(&g.topics, noCatalog{}, list, assignedPartition.id) {
		a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	return a.AppendTo(nil)
}

// maxAssignmentVersion is the newest version of ConsumerProtocolAssignment.
const maxAssignmentVersion = 3

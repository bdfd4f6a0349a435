package group

import (
	"bytes"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// syncGroup handles SyncGroup (GroupMetadataManager.classicGroupSync).
func (s *State) syncGroup(in *Input, req *kmsg.SyncGroupRequest) {
	switch {
	case req.Version >= 5 && (req.ProtocolType == nil || req.Protocol == nil):
		s.rejectInvalid(in.Call, syncError(req.Version, errInconsistentProtocol))
	case req.Group == "":
		s.rejectInvalid(in.Call, syncError(req.Version, errInvalidGroup))
	default:
		s.findAndTouch(req.Group).machine().sync(s, req)
	}
}

func (c *classicGroup) sync(s *State, req *kmsg.SyncGroupRequest) {
	code := c.validateMember(req.MemberID, req.InstanceID)
	switch {
	case c.state == empty:
		code = errUnknownMember
	case code != 0:
	case req.Generation != c.generation:
		code = errIllegalGeneration
	case differs(req.ProtocolType, c.protocolType) || differs(req.Protocol, c.protocol):
		code = errInconsistentProtocol
	case c.state == preparingRebalance:
		code = errRebalance
	case s.changesPartitions(c, req):
		c.addCause(s, LeaderRejoined, &c.byID[c.leader].identity, 0, nil)
		s.prepareRebalance(c)
		code = errRebalance
	}

	if code != 0 {
		s.respond(s.in.Call, syncError(req.Version, code))
		return
	}

	m := c.byID[req.MemberID]
	m.awaitsSync = false
	m.recordRequest(s)
	if !c.awaitsSync() {
		s.timers.cancel(&c.syncPhase)
	}

	if c.state == stable {
		// Unlike Kafka 4, but like Kafka 3. Clients count their session from this response.
		s.resetSession(m)
		s.controls[req.Group].noteSync(m.id)
		s.respond(s.in.Call, syncResponse(c, m, req.Version))
		return
	}

	// Unlike Kafka: a sync that this member has already parked gets a response. In Kafka it never does.
	s.completeParkedSync(m, syncError(m.sync.version, errRebalance))
	m.sync = parkedRequest{s.in.Call, req.Version, s.now}
	if c.leader == m.id {
		s.applyAssignment(c, req.GroupAssignment)
	}
}

// applyAssignment stores the generation with the leader's assignment, and completes all parked syncs.
func (s *State) applyAssignment(c *classicGroup, assignments []kmsg.SyncGroupRequestGroupAssignment) {
	for _, m := range c.members {
		m.assignment = []byte{}
	}

	// The last entry for a member wins; unknown members are ignored.
	for i := range assignments {
		if m := c.byID[assignments[i].MemberID]; m != nil {
			m.assignment = bytes.Clone(assignments[i].MemberAssignment)
		}
	}

	control := s.controls[c.group.id]
	control.filterAssignments(s, c)
	c.stateTimestamp = s.now.UnixMilli()
	value := c.encode()
	if groupKeySize(c.group.id)+len(value) > maxRecordBytes {
		s.discardAssignments(c, errMaxSize)
		s.problem = *limitAssignment
		c.addCause(s, AssignmentTooLarge, &c.byID[c.leader].identity, 0, nil)
		s.prepareRebalance(c)
		return
	}

	c.transition(stable, s.now)
	c.endRebalance(s, Assigned)
	s.putGroupRecord(c.group, keyGroup, value)
	for _, m := range c.members {
		m.release.noteAssignment(s, c.group.id)
		if s.completeParkedSync(m, syncResponse(c, m, m.sync.version)) {
			s.resetSession(m)
			control.noteSync(m.id)
		}
	}
}

// discardAssignments clears the members' assignments, and fails their parked syncs.
func (s *State) discardAssignments(c *classicGroup, code int16) {
	for _, m := range c.members {
		m.assignment = nil
		if s.completeParkedSync(m, syncError(m.sync.version, code)) {
			s.resetSession(m)
		}
	}
}

func syncResponse(c *classicGroup, m *member, version int16) *kmsg.SyncGroupResponse {
	resp := kmsg.NewPtrSyncGroupResponse()
	resp.Version = version
	resp.ProtocolType = c.protocolType
	resp.Protocol = c.protocol
	resp.MemberAssignment = m.assignment
	if resp.MemberAssignment == nil {
		resp.MemberAssignment = []byte{}
	}
	return resp
}

// completeParkedSync responds to the member's parked sync, and reports whether it had one.
func (s *State) completeParkedSync(m *member, resp *kmsg.SyncGroupResponse) bool {
	if !m.sync.isParked() {
		return false
	}
	s.respond(m.sync.call, resp)
	m.sync = parkedRequest{}
	return true
}

func (c *classicGroup) awaitsSync() bool {
	return slices.ContainsFunc(c.members, func(m *member) bool { return m.awaitsSync })
}

func differs(requested, actual *string) bool {
	return requested != nil && actual != nil && *requested != *actual
}

// heartbeatGroup handles Heartbeat (GroupMetadataManager.classicGroupHeartbeat).
func (s *State) heartbeatGroup(in *Input, req *kmsg.HeartbeatRequest) {
	resp := req.ResponseKind().(*kmsg.HeartbeatResponse)
	if req.Group == "" {
		resp.ErrorCode = errInvalidGroup
		s.rejectInvalid(in.Call, resp)
		return
	}
	m := s.findAndTouch(req.Group).machine()
	resp.ErrorCode = m.heartbeat(s, req)

	isCurrentMember := resp.ErrorCode == 0 || resp.ErrorCode == errRebalance
	if control := s.controls[req.Group]; isCurrentMember && control.awaitsHeartbeat(req.MemberID) {
		control.noteAwaitedHeartbeat(s, req.MemberID)

		// If the seek has now started a rebalance, the member should learn of it from this response.
		resp.ErrorCode = m.heartbeat(s, req)
	}

	s.respond(in.Call, resp)
	// An error makes the client rejoin or start over, so a deposed coordinator must never send one.
	if resp.ErrorCode == 0 {
		s.allowRecentBarrier()
	}
}

func (c *classicGroup) heartbeat(s *State, req *kmsg.HeartbeatRequest) int16 {
	if code := c.validateMember(req.MemberID, req.InstanceID); code != 0 {
		return code
	}
	if req.Generation != c.generation {
		return errIllegalGeneration
	}

	m := c.byID[req.MemberID]
	s.resetSession(m)
	m.recordRequest(s)
	if c.state != preparingRebalance {
		return 0
	}

	// A spared member must still have the whole rebalance timeout once it is asked to rejoin.
	if s.controls[c.group.id].spares(c, m.id) {
		s.timers.arm(&c.joinPhase, s.now, c.rebalanceTimeout())
		return 0
	}
	return errRebalance
}

// leaveGroup handles LeaveGroup (GroupMetadataManager.classicGroupLeave). Each member in the batch gets its own error
// code.
func (s *State) leaveGroup(in *Input, req *kmsg.LeaveGroupRequest) {
	resp := req.ResponseKind().(*kmsg.LeaveGroupResponse)
	if req.Group == "" {
		resp.ErrorCode = errInvalidGroup
		s.rejectInvalid(in.Call, resp)
		return
	}

	leaving := req.Members
	if req.Version < 3 {
		leaving = []kmsg.LeaveGroupRequestMember{{MemberID: req.MemberID}}
	}

	g := s.findAndTouch(req.Group)
	codes := make([]int16, len(leaving))
	if !s.duplicate {
		codes = g.machine().leave(s, leaving)
	}

	for i, l := range leaving {
		resp.Members = append(resp.Members, kmsg.LeaveGroupResponseMember{
			MemberID:   l.MemberID,
			InstanceID: l.InstanceID,
			ErrorCode:  codes[i],
		})
	}

	if req.Version < 3 {
		resp.ErrorCode = codes[0]
		resp.Members = nil
	}

	s.flushGroups()
	s.recordSession(&in.Client)
	s.respond(in.Call, resp)
}

// leave removes a batch of members, and triggers at most one rebalance.
func (c *classicGroup) leave(s *State, leaving []kmsg.LeaveGroupRequestMember) (codes []int16) {
	left := false
	for _, l := range leaving {
		code := s.removeLeaving(c, l)
		codes = append(codes, code)
		left = left || code == 0
	}

	// An Empty group has only pending members to lose.
	if left && c.state != empty {
		s.rebalanceOrComplete(c)
	}
	return codes
}

// removeLeaving removes one member, identified by member id or, in admin requests, by instance id alone.
func (s *State) removeLeaving(c *classicGroup, l kmsg.LeaveGroupRequestMember) int16 {
	m := c.byID[l.MemberID]
	switch {
	case l.MemberID == "":
		if l.InstanceID == nil || c.static[*l.InstanceID] == nil {
			return errUnknownMember
		}
		m = c.static[*l.InstanceID]
	case s.dropPending(c, l.MemberID):
		return 0
	case m != nil && s.hasMoved(&m.connectionHistory, leaveKindOf(l.Reason)):
		return errUnknownMember
	default:
		if code := c.validateMember(l.MemberID, l.InstanceID); code != 0 {
			return code
		}
	}

	c.noteDeparture(s, m.id, m.assignment, leaveKindOf(l.Reason))
	c.addLeaveCause(s, &m.identity, &m.consumerActivity, m.rebalanceTimeout, l.Reason)
	s.removeMember(c, m)
	return 0
}

func syncError(version, code int16) *kmsg.SyncGroupResponse {
	return api.ErrorResponse(&kmsg.SyncGroupRequest{Version: version}, code).(*kmsg.SyncGroupResponse)
}

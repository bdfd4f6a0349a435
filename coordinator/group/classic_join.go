package group

import (
	"bytes"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// joinRequest is a JoinGroup request during its checks.
type joinRequest struct {
	*kmsg.JoinGroupRequest
	call      parkedRequest
	client    *Client
	newID     string
	protocols []protocol
	rebalance time.Duration
	session   time.Duration
}

// joinGroup is GroupCoordinatorService.joinGroup and GroupMetadataManager.classicGroupJoinToClassicGroup.
func (s *State) joinGroup(in *Input, req *kmsg.JoinGroupRequest) {
	j := &joinRequest{JoinGroupRequest: req, call: parkedRequest{in.Call, req.Version, s.now}, client: &in.Client, newID: in.NewID}
	j.session = duration(req.SessionTimeoutMillis)
	j.rebalance = duration(req.RebalanceTimeoutMillis)
	if req.Version == 0 {
		j.rebalance = j.session
	}
	switch {
	case req.Group == "":
		s.rejectInvalid(in.Call, joinError(req.Version, req.MemberID, errInvalidGroup))
		return
	case j.session < s.cfg.MinSessionTimeout || j.session > s.cfg.MaxSessionTimeout:
		s.rejectInvalid(in.Call, joinError(req.Version, req.MemberID, errInvalidSession))
		return
	case !j.readProtocols():
		s.rejectInvalid(in.Call, joinError(req.Version, req.MemberID, errInvalidRequest))
		return
	}
	g := s.findAndTouch(req.Group)
	isNew := g == nil
	if isNew {
		if req.MemberID != "" {
			s.respondJoin(j.call, joinError(req.Version, req.MemberID, errUnknownMember))
			return
		}
		g = s.addGroup(req.Group)
		g.lastUsed = s.now.UnixMilli()
	}
	s.ensureMachine(g).join(s, j)
	if isNew && len(s.eff.Records) == 0 {
		// A group exists from its first join on, even one that is refused or told to come back with its member id.
		s.putGroupRecord(g, keyGroup, encodeEmptyGroup(s.now.UnixMilli()))
	}
}

func (c *classicGroup) join(s *State, j *joinRequest) {
	m := c.memberOfRetry(j)
	switch {
	case m != nil:
		s.rejoin(c, m, j)
	case !s.acceptsMember(c, j.MemberID) && (c.byID[j.MemberID] != nil || c.findPredecessor(s, j) == nil):
		if m := c.byID[j.MemberID]; m != nil {
			c.addCause(s, GroupFull, &m.identity, 0, nil)
			s.removeMember(c, m)
		}
		s.dropPending(c, j.MemberID)
		s.problem = *limitGroupSize
		s.respondJoin(j.call, joinError(j.Version, "", errMaxSize))
	case j.MemberID == "":
		s.joinNew(c, j)
	default:
		s.joinExisting(c, j)
	}
}

// readProtocols copies the request's data to keep, and reports false for strings that no record could hold.
//
// Unlike Kafka: if a protocol is named twice, the first counts. There the member waits for ever, and its group is
// unusable (ClassicGroup.candidateProtocols).
func (j *joinRequest) readProtocols() bool {
	ok := len(j.Group) <= maxString && len(j.ProtocolType) <= maxString && len(j.client.ID) < maxString-memberIDSuffixBytes &&
		(j.InstanceID == nil || len(*j.InstanceID) < maxString-memberIDSuffixBytes)
	seen := make(map[string]bool, len(j.Protocols))
	for _, p := range j.Protocols {
		ok = ok && len(p.Name) <= maxString
		if !seen[p.Name] {
			seen[p.Name] = true
			j.protocols = append(j.protocols, protocol{p.Name, bytes.Clone(p.Metadata)})
		}
	}
	return ok
}

func (j *joinRequest) origin() requestID { return requestID{j.client.Session, j.client.Ordinal} }

// memberOfRetry finds the member of a join without a member id that is sent again: the reply with the id was lost.
func (c *classicGroup) memberOfRetry(j *joinRequest) *member {
	if j.MemberID != "" || j.client.Ordinal == 0 {
		return nil
	}
	id, ok := c.origins[j.origin()]
	if !ok {
		return nil
	}
	return c.byID[id]
}

// acceptsMember says whether the group has room for the member (acceptJoiningMember).
func (s *State) acceptsMember(c *classicGroup, id string) bool {
	m := c.byID[id]
	switch c.state {
	case preparingRebalance:
		// Count the waiting members, so that a group above its limit loses the last to join.
		return m != nil && m.join.call != 0 || c.awaitingJoin < s.cfg.MaxSize
	case completingRebalance, stable:
		return m != nil || len(c.members) < s.cfg.MaxSize
	default:
		return true
	}
}

// joinNew is a join without a member id.
func (s *State) joinNew(c *classicGroup, j *joinRequest) {
	if !c.supports(j.ProtocolType, j.protocols) {
		s.respondJoin(j.call, joinError(j.Version, "", errInconsistentProtocol))
		return
	}
	if j.InstanceID != nil {
		if old := c.static[*j.InstanceID]; old != nil {
			s.replaceStatic(c, old, j)
		} else {
			s.addMember(c, *j.InstanceID+"-"+j.newID, j)
		}
		return
	}
	if j.Version < 4 {
		s.addMember(c, j.client.ID+"-"+j.newID, j)
		return
	}
	// KIP-394: the member is told its id first, so that a client that gives up leaves no member behind.
	if p := c.pending[c.origins[j.origin()]]; p != nil {
		s.respondJoin(j.call, joinError(j.Version, p.id, errMemberIDRequired))
		return
	}
	p := &pendingMember{group: c, id: j.client.ID + "-" + j.newID, origin: j.origin()}
	p.timer.handler = p
	s.addPending(c, p)
	s.timers.arm(&p.timer, s.now, j.session)
	s.respondJoin(j.call, joinError(j.Version, p.id, errMemberIDRequired))
}

// joinExisting is a join with a member id.
func (s *State) joinExisting(c *classicGroup, j *joinRequest) {
	refuse := func(code int16) { s.respondJoin(j.call, joinError(j.Version, j.MemberID, code)) }
	switch {
	case !c.supports(j.ProtocolType, j.protocols):
		refuse(errInconsistentProtocol)
	case c.pending[j.MemberID] != nil:
		if j.InstanceID != nil {
			// GroupMetadataManager.classicGroupJoinExistingMember, IllegalStateException: an id that was handed out
			// to a dynamic member. It stays pending.
			s.respondJoin(j.call, joinError(j.Version, "", errServer))
			return
		}
		s.addMember(c, j.MemberID, j)
	default:
		if code := c.validateMember(j.MemberID, j.InstanceID); code != 0 {
			refuse(code)
			return
		}
		s.rejoin(c, c.byID[j.MemberID], j)
	}
}

// rejoin is a join of a member.
func (s *State) rejoin(c *classicGroup, m *member, j *joinRequest) {
	m.recordRequest(s)
	switch {
	case c.state == stable && c.leader == m.id && j.MemberID != "":
		// The leader may want a rebalance for changes outside its metadata, such as new partitions of a topic.
		s.updateMember(c, m, j)
	case c.state == stable && j.MemberID == "" && m.instance != nil && m.matches(j.protocols):
		m.join = j.call
		c.awaitingJoin++
		s.respondToReplacement(c, m, "")
	case (c.state == completingRebalance || c.state == stable) && m.matches(j.protocols):
		// It has missed the answer to its last join, or has no reason for this one.
		s.respondJoin(j.call, s.joinResponse(c, m, j.Version))
	default:
		s.updateMember(c, m, j)
	}
}

// updateMember parks the join of a member with new metadata, and rebalances.
func (s *State) updateMember(c *classicGroup, m *member, j *joinRequest) {
	changed := &member{identity: m.identity, protocols: j.protocols}
	if why := c.exceededLimit(changed, m); why != nil {
		s.problem = *why
		s.respondJoin(j.call, joinError(j.Version, j.MemberID, errMaxSize))
		return
	}
	if c.state != preparingRebalance {
		c.addCause(s, c.rejoinCause(m, j.protocols), &m.identity, 0, j.Reason)
	}
	// Unlike Kafka: if the member has a parked join already, that is answered too; there it never
	// is (ClassicGroup.updateMember replaces the future).
	s.completeParkedJoin(c, m, joinError(m.join.version, m.id, errRebalance))
	if j.MemberID == "" {
		c.indexMember(m, -1)
		m.origin = j.origin()
		c.indexMember(m, 1)
	}
	c.update(m, j.protocols, j.rebalance, j.session, j.call)
	s.rebalanceOrComplete(c)
}

// addMember parks the first join of a member, and rebalances.
func (s *State) addMember(c *classicGroup, id string, j *joinRequest) {
	m := &member{
		identity:         identity{id, j.InstanceID, j.client.ID, j.client.Host},
		rebalanceTimeout: j.rebalance, sessionTimeout: j.session, protocols: j.protocols,
		join: j.call, isNew: true,
	}
	if j.MemberID == "" {
		m.origin = j.origin()
	}
	if len(id) > maxString {
		s.respondJoin(j.call, joinError(j.Version, j.MemberID, errServer))
		return
	}
	if why := c.exceededLimit(m, nil); why != nil {
		s.problem = *why
		s.respondJoin(j.call, joinError(j.Version, j.MemberID, errMaxSize))
		return
	}
	if s.replaceRestarted(c, id, j) {
		return
	}
	m.recordRequest(s)
	if c.state == preparingRebalance && c.previous == empty {
		c.newMemberAdded = true // the initial rebalance may be delayed further
	}
	if len(c.members) == 0 {
		t := j.ProtocolType
		c.protocolType = &t
	}
	s.dropPending(c, id)
	c.add(m)
	// Its session has not begun, as it does not know its id. The join ends early, so that retries of its client do
	// not pile up members.
	s.timers.arm(&m.session, s.now, newMemberJoinTimeout)
	c.addCause(s, Joined, &m.identity, 0, j.Reason)
	s.rebalanceOrComplete(c)
}

const (
	// maxRoundBytes limits the members' size in the record of a join round without metadata, leaving room for its other fields.
	maxRoundBytes = maxRecord - 4*maxString
	// maxMetadataBytes limits the metadata of a group's members; equal metadata counts once.
	maxMetadataBytes = 32 << 20
	// maxLeaderMetadataBytes limits the members' data in the leader's answer.
	maxLeaderMetadataBytes = maxResponse
	// maxPending limits a group's unused member ids.
	maxPending = 10_000
	// memberIDSuffixBytes is the part of a member id that the coordinator adds.
	memberIDSuffixBytes = 64
)

// joinResponse is the answer to a join in the current generation.
func (s *State) joinResponse(c *classicGroup, m *member, version int16) *kmsg.JoinGroupResponse {
	resp := kmsg.NewPtrJoinGroupResponse()
	resp.Version, resp.MemberID, resp.Generation = version, m.id, c.generation
	resp.ProtocolType, resp.Protocol, resp.LeaderID = c.protocolType, c.protocol, c.leader
	if version >= 7 && resp.Protocol != nil && *resp.Protocol == "" {
		resp.Protocol = nil // JoinGroupResponse's constructor
	}
	if c.leader == m.id {
		resp.Members = c.joinMembers()
	}
	return resp
}

func (c *classicGroup) joinMembers() []kmsg.JoinGroupResponseMember {
	members := make([]kmsg.JoinGroupResponseMember, 0, len(c.members))
	for _, m := range c.members {
		members = append(members, kmsg.JoinGroupResponseMember{
			MemberID: m.id, InstanceID: m.instance, ProtocolMetadata: m.metadata(c.protocolName()),
		})
	}
	return members
}

func (s *State) respondJoin(call parkedRequest, resp *kmsg.JoinGroupResponse) {
	s.respond(call.call, resp)
}

// completeParkedJoin answers the member's parked join, if there is one.
func (s *State) completeParkedJoin(c *classicGroup, m *member, resp *kmsg.JoinGroupResponse) {
	if m.join.call == 0 {
		return
	}
	resp.Version = m.join.version
	s.respondJoin(m.join, resp)
	m.join = parkedRequest{}
	c.awaitingJoin--
}

// dropPending forgets a member id that was handed out.
func (s *State) dropPending(c *classicGroup, id string) bool {
	p := c.removePending(id)
	if p == nil {
		return false
	}
	s.timers.cancel(&p.timer)
	return true
}

// removeMember removes a member from the group and answers its parked requests.
//
// Unlike Kafka: also its parked sync, which is never answered there.
func (s *State) removeMember(c *classicGroup, m *member) {
	s.completeParkedJoin(c, m, joinError(m.join.version, "", errUnknownMember))
	s.completeParkedSync(m, syncError(m.sync.version, errUnknownMember))
	s.timers.cancel(&m.session)
	c.remove(m)
	if m.slot == 0 {
		return
	}
	c.departed = c.departed.with(m.slot - 1)
	if !c.departedDirty {
		c.departedDirty = true
		s.dirtyMachines = append(s.dirtyMachines, c)
	}
}

func joinError(version int16, memberID string, code int16) *kmsg.JoinGroupResponse {
	resp := api.ErrorResponse(&kmsg.JoinGroupRequest{Version: version}, code).(*kmsg.JoinGroupResponse)
	resp.MemberID = memberID
	return resp
}

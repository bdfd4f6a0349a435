package group

import (
	"encoding/base64"
	"encoding/hex"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A member learns of a change only at its next heartbeat, so the interval decides how long a rebalance takes. It is
// also librdkafka's request timeout, so it must stay above the pause that a hung sidecar causes.
//
// Unlike Kafka: the interval is shorter than 5 s, unless the group would send more than maxHeartbeatsPerSecond.
const (
	maxHeartbeatsPerSecond = 2000
	maxScaledInterval      = 5 * time.Second
)

// omittedTimeout is the rebalance timeout in a heartbeat that does not change it.
const omittedTimeout = -1

// heartbeatRequest is a ConsumerGroupHeartbeat request being processed.
type heartbeatRequest struct {
	*kmsg.ConsumerGroupHeartbeatRequest
	client *Client
}

// consumerHeartbeat handles ConsumerGroupHeartbeat (GroupMetadataManager.consumerGroupHeartbeat).
func (s *State) consumerHeartbeat(in *Input, req *kmsg.ConsumerGroupHeartbeatRequest) {
	hb := &heartbeatRequest{req, &in.Client}
	resp := req.ResponseKind().(*kmsg.ConsumerGroupHeartbeatResponse)
	if rejected := hb.validate(&s.cfg.Consumer); rejected != nil {
		s.setHeartbeatError(resp, rejected)
		s.rejectInvalid(in.Call, resp)
		return
	}

	rejected := s.executeHeartbeat(hb, resp)
	if rejected != nil {
		s.setHeartbeatError(resp, rejected)
	}
	s.respond(in.Call, resp)

	// Clients act on errors and assignments, so a deposed coordinator must send neither.
	if rejected == nil && resp.Assignment == nil {
		s.allowRecentBarrier()
	}
}

// executeHeartbeat passes a valid heartbeat to its group, which either fills in the response or rejects it.
func (s *State) executeHeartbeat(hb *heartbeatRequest, resp *kmsg.ConsumerGroupHeartbeatResponse) *rejection {
	g, rejected := s.consumerGroupFor(hb)
	if rejected != nil {
		return rejected
	}

	if hb.MemberEpoch == leaveEpoch || hb.MemberEpoch == StaticLeaveEpoch {
		return g.handleLeave(s, hb, resp)
	}
	return g.handleHeartbeat(s, hb, resp)
}

// setHeartbeatError puts a rejection into a response, and keeps its explanation for reportRejection.
func (s *State) setHeartbeatError(resp *kmsg.ConsumerGroupHeartbeatResponse, rejected *rejection) {
	resp.ErrorCode = rejected.code
	resp.ErrorMessage = new(rejected.Error())
	s.problem = rejected.Problem
}

// consumerGroupFor returns the state machine for a heartbeat (getOrMaybeCreateConsumerGroup). A newly created one is
// not attached to a group, and has no effect until it is installed.
//
// Unlike Kafka: a member of a group that was deleted or downgraded is told to rejoin. Kafka returns GROUP_ID_NOT_FOUND,
// which is fatal for Java consumers.
func (s *State) consumerGroupFor(hb *heartbeatRequest) (*consumerGroup, *rejection) {
	m := s.findAndTouch(hb.Group).machine()
	if g, ok := m.(*consumerGroup); ok {
		return g, nil
	}
	if hb.MemberEpoch != joinEpoch {
		return nil, unknownMember(hb.MemberID)
	}
	return s.prepareUpgrade(m.(*classicGroup))
}

// handleLeave handles a heartbeat with a leave epoch (consumerGroupLeave).
func (g *consumerGroup) handleLeave(
	s *State, hb *heartbeatRequest, resp *kmsg.ConsumerGroupHeartbeatResponse,
) *rejection {
	m, rejected := g.findMember(hb.MemberID, hb.InstanceID)
	if rejected != nil {
		return rejected
	}
	resp.MemberID = &hb.MemberID
	resp.MemberEpoch = hb.MemberEpoch

	if hb.MemberEpoch == StaticLeaveEpoch {
		// Its assigned partitions wait for its successor. Those that it was revoking are free now.
		away := memberAssignment{epoch: StaticLeaveEpoch, assigned: forSuccessor(m.assigned)}
		g.setAssignment(s, m, away, m.epoch)
		return nil
	}

	g.noteLeave(s, m, nil)
	g.fenceMembers(s, m)
	return nil
}

// noteLeave records for reports that a member is leaving. reason may be nil.
func (g *consumerGroup) noteLeave(s *State, m *consumerMember, reason *string) {
	g.noteDeparture(s, m.id, g.classicAssignment(m, m.owned()), leaveKindOf(reason))
	g.addLeaveCause(s, &m.identity, &m.consumerActivity, m.rebalanceTimeout, reason)
}

// handleHeartbeat handles a regular or joining heartbeat. It emits no record until all checks have passed.
func (g *consumerGroup) handleHeartbeat(
	s *State, hb *heartbeatRequest, resp *kmsg.ConsumerGroupHeartbeatResponse,
) *rejection {
	// If the request was already executed, only its response is sent again.
	if m := g.memberOfRetry(hb.MemberID, hb.client); m != nil {
		g.acceptHeartbeat(s, m, resp)
		resp.Assignment = m.responseAssignment()
		return nil
	}

	id := s.memberIDOrNew(hb.MemberID)
	m, rejected := g.senderOf(s, hb, id)
	if rejected != nil {
		return rejected
	}
	if rejected := g.demandReport(s, m, hb); rejected != nil {
		return rejected
	}

	report := memberReport{owned: reportedByHeartbeat(hb.Topics), seenEpoch: hb.MemberEpoch}
	keepsProfile := m != nil && m.id == id && hb.leavesProfileUnchanged(m)
	if !keepsProfile {
		p := hb.profileFor(m, id)
		if m == nil && hb.InstanceID == nil {
			m = g.findPredecessor(s, &p)
		}
		if rejected := g.checkLimits(s, m, &p); rejected != nil {
			return rejected
		}

		// A group is created or upgraded only once its first KIP-848 member has been accepted. install must not run
		// twice, because it takes any running group for a classic one.
		if !g.isInstalled() {
			g.install(s, hb.Group)
		}
		m, report.resubscribed = g.updateMember(s, m, p, nil)
	}

	assignmentChanged := g.advanceMember(s, m, report)
	if report.owned != nil {
		m.noteReport(report.owned, hb.MemberEpoch)
	}

	g.acceptHeartbeat(s, m, resp)
	if assignmentChanged || IsFullHeartbeat(hb.ConsumerGroupHeartbeatRequest) || !m.delivery.Confirmed() {
		resp.Assignment = m.responseAssignment()
	}
	return nil
}

// demandReport rejects a heartbeat to make its member list its partitions, if the group is waiting for a revocation
// that the member might never report by itself. See [Delivery]. m is nil for a new member.
func (g *consumerGroup) demandReport(s *State, m *consumerMember, hb *heartbeatRequest) *rejection {
	owesReport := m != nil && m.state == unrevokedPartitions && hb.Topics == nil
	if !owesReport {
		return nil
	}

	demanded := m.delivery.DemandReport(s.now)
	if !demanded {
		return nil
	}

	g.resetSession(s, m)
	return rejectf(errNotCoordinator, "the member has not reported its partitions").withHint("send a full heartbeat")
}

// advanceMember updates the targets if that is due, and moves the sender of a heartbeat towards its own. It reports
// whether the member's assigned partitions have changed.
func (g *consumerGroup) advanceMember(s *State, m *consumerMember, report memberReport) bool {
	g.assignIfDue(s)
	changed := g.reconcile(s, m, report)

	control := s.controls[g.group.id]
	if !control.isBusy() {
		return changed
	}

	// If the member has just revoked a partition for a seek, the offset can be written now. A second step then returns
	// the partition in this response, instead of a heartbeat interval later.
	control.advance(s)
	g.assignIfDue(s)
	changedAgain := g.reconcile(s, m, memberReport{owned: report.owned, seenEpoch: report.seenEpoch})
	return changed || changedAgain
}

// memberIDOrNew returns the member id of a request, or a new one if it has none.
func (s *State) memberIDOrNew(id string) string {
	if id != "" {
		return id
	}
	return kafkaUUID(s.in.NewID)
}

// kafkaUUID converts a UUID to the base64 form of Kafka's Uuid class.
func kafkaUUID(uuid string) string {
	if raw, err := hex.DecodeString(strings.ReplaceAll(uuid, "-", "")); err == nil && len(raw) == 16 {
		return base64.RawURLEncoding.EncodeToString(raw)
	}
	return uuid
}

// acceptHeartbeat restarts a member's session, and fills in a successful response without an assignment.
func (g *consumerGroup) acceptHeartbeat(s *State, m *consumerMember, resp *kmsg.ConsumerGroupHeartbeatResponse) {
	g.resetSession(s, m)
	m.recordRequest(s)

	// The response outlives the Step, so it must not point into the member.
	resp.MemberID = new(m.id)
	resp.MemberEpoch = m.epoch
	resp.HeartbeatIntervalMillis = millis(g.heartbeatInterval(s))
}

// responseAssignment returns the member's assignment for a response. The member revokes whatever that lacks.
func (m *consumerMember) responseAssignment() *kmsg.ConsumerGroupHeartbeatResponseAssignment {
	assignment := &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for topic, partitions := range byTopic(m.assigned, assignedPartition.id) {
		assignment.Topics = append(assignment.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{
			TopicID:    topic,
			Partitions: partitions,
		})
	}
	return assignment
}

// heartbeatInterval returns the interval that members are told to use.
func (g *consumerGroup) heartbeatInterval(s *State) time.Duration {
	config := s.configOf(g.group.id)
	if config.heartbeatInterval > 0 {
		return config.heartbeatInterval
	}

	forGroupSize := min(time.Duration(len(g.byID))*time.Second/maxHeartbeatsPerSecond, maxScaledInterval)
	interval := max(s.cfg.Consumer.HeartbeatInterval, forGroupSize)

	// A session must outlast a lost heartbeat.
	return min(interval, config.sessionTimeout/3)
}

// mayWrite returns false for a heartbeat that changes nothing, so that it does not have to wait for the log.
func (g *consumerGroup) mayWrite(in *Input) bool {
	switch req := in.Request.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return g.heartbeatMayWrite(&heartbeatRequest{req, &in.Client})
	case *kmsg.JoinGroupRequest:
		return true
	}
	return false
}

func (g *consumerGroup) heartbeatMayWrite(hb *heartbeatRequest) bool {
	joinsOrLeaves := hb.MemberEpoch <= joinEpoch
	if joinsOrLeaves {
		return true
	}

	// The heartbeat of an unknown member is only rejected.
	m := g.byID[hb.MemberID]
	if m == nil {
		return false
	}

	mayAssign := g.needsReassignment || g.isAssigning()
	return mayAssign || !g.isReconciled(m) || !hb.leavesProfileUnchanged(m)
}

package group

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"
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

// heartbeatRequest is a ConsumerGroupHeartbeat request being processed.
type heartbeatRequest struct {
	*kmsg.ConsumerGroupHeartbeatRequest
	client *Client
}

// rejection is an error code with an explanation, which is both sent to the client and logged.
type rejection struct {
	code int16
	Problem
}

func rejectf(code int16, format string, args ...any) *rejection {
	return &rejection{code, Problem{Cause: fmt.Sprintf(format, args...)}}
}

// withHint adds advice on how to fix the problem.
func (r *rejection) withHint(text string) *rejection {
	r.Hint = text
	return r
}

// consumerHeartbeat handles ConsumerGroupHeartbeat (GroupMetadataManager.consumerGroupHeartbeat).
func (s *State) consumerHeartbeat(in *Input, req *kmsg.ConsumerGroupHeartbeatRequest) {
	hb, resp := &heartbeatRequest{req, &in.Client}, req.ResponseKind().(*kmsg.ConsumerGroupHeartbeatResponse)
	rej := hb.validate(&s.cfg.Consumer)
	if rej != nil {
		resp.ErrorCode, resp.ErrorMessage, s.problem = rej.code, new(rej.Error()), rej.Problem
		s.rejectInvalid(in.Call, resp)
		return
	}
	g, rej := s.consumerGroupFor(hb)
	switch {
	case rej != nil:
	case req.MemberEpoch < 0:
		rej = g.handleLeave(s, hb, resp)
	default:
		rej = g.handleHeartbeat(s, hb, resp)
	}
	if rej != nil {
		resp.ErrorCode, resp.ErrorMessage, s.problem = rej.code, new(rej.Error()), rej.Problem
	}
	s.respond(in.Call, resp)
	// Clients act on errors and assignments, so a deposed coordinator must send neither.
	s.effects.Replies[len(s.effects.Replies)-1].Recent = rej == nil && resp.Assignment == nil
}

// validate follows GroupCoordinatorService.throwIfConsumerGroupHeartbeatRequestIsInvalid.
func (hb *heartbeatRequest) validate(cfg *ConsumerConfig) *rejection {
	joins, tooLong := hb.MemberEpoch == joinEpoch, func(s string) bool { return len(s) > maxStringBytes }
	isEmpty := func(s *string) bool { return s != nil && *s == "" }
	var invalid, hint string
	switch {
	case hb.MemberID == "" && (hb.Version >= 1 || hb.MemberEpoch > 0 || hb.MemberEpoch == leaveEpoch):
		invalid = "the member id is empty"
	case hb.Group == "":
		invalid, hint = "the group id is empty", "set group.id on the client"
	case isEmpty(hb.InstanceID):
		invalid, hint = "the instance id is empty", "remove group.instance.id, or give it a value"
	case isEmpty(hb.RackID):
		invalid, hint = "the rack id is empty", "remove client.rack, or give it a value"
	case joins && hb.RebalanceTimeoutMillis == -1:
		invalid = "a joining member must send a rebalance timeout"
	case joins && (hb.Topics == nil || len(hb.Topics) > 0):
		invalid = "a joining member must send an empty list of owned partitions"
	case joins && hb.SubscribedTopicNames == nil && hb.SubscribedTopicRegex == nil:
		invalid = "a joining member must subscribe to topics or a pattern"
	case hb.MemberEpoch == StaticLeaveEpoch && hb.InstanceID == nil:
		invalid = "a static member must send its instance id when it leaves"
	case hb.MemberEpoch < StaticLeaveEpoch:
		invalid = fmt.Sprintf("member epoch %d is invalid", hb.MemberEpoch)
	case tooLong(hb.Group), tooLong(hb.MemberID), tooLong(stringOrEmpty(hb.InstanceID)),
		tooLong(stringOrEmpty(hb.RackID)), slices.ContainsFunc(hb.SubscribedTopicNames, tooLong):
		invalid = fmt.Sprintf("an id or topic name is longer than %d bytes", maxStringBytes)
	case hb.ServerAssignor != nil && !slices.Contains(cfg.Assignors, *hb.ServerAssignor):
		return rejectf(errUnsupportedAssignor, "assignor %q is not supported", displayName(*hb.ServerAssignor)).
			withHint("set group.remote.assignor to " + joinNames(cfg.Assignors))
	default:
		return nil
	}
	return &rejection{errInvalidRequest, Problem{invalid, hint}}
}

func stringOrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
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

func unknownMember(id string) *rejection {
	return rejectf(errUnknownMember, "%s is not a member of the group", displayName(id))
}

// findMember returns the member with this member and instance id (validateConsumerGroupMember).
func (g *consumerGroup) findMember(id string, instance *string) (*consumerMember, *rejection) {
	if instance == nil {
		if m := g.byID[id]; m != nil {
			return m, nil
		}
		return nil, unknownMember(id)
	}
	switch m := g.static[*instance]; {
	case m == nil:
		return nil, unknownMember(*instance)
	case m.id != id:
		return nil, &rejection{errFencedInstance, instanceFenced}
	default:
		return m, nil
	}
}

// handleLeave handles a heartbeat with a leave epoch (consumerGroupLeave).
func (g *consumerGroup) handleLeave(
	s *State, hb *heartbeatRequest, resp *kmsg.ConsumerGroupHeartbeatResponse,
) *rejection {
	m, rej := g.findMember(hb.MemberID, hb.InstanceID)
	if rej != nil {
		return rej
	}
	resp.MemberID, resp.MemberEpoch = &hb.MemberID, hb.MemberEpoch
	if hb.MemberEpoch == leaveEpoch {
		g.noteDeparture(s, m.id, g.classicAssignment(m, m.owned()), ordinaryLeave)
		g.addLeaveCause(s, &m.identity, &m.consumerActivity, m.rebalanceTimeout, nil)
		g.fenceMembers(s, m)
		return nil
	}
	g.setAssignment(s, m, memberAssignment{epoch: StaticLeaveEpoch, assigned: forSuccessor(m.assigned)}, m.epoch)
	return nil
}

// handleHeartbeat handles a regular or joining heartbeat. It changes nothing until all checks have passed.
func (g *consumerGroup) handleHeartbeat(
	s *State, hb *heartbeatRequest, resp *kmsg.ConsumerGroupHeartbeatResponse,
) *rejection {
	if m := g.memberOfRetry(hb.MemberID, hb.client); m != nil { // resend the lost response
		g.fillResponse(s, m, resp, true)
		return nil
	}
	id := hb.MemberID
	if id == "" {
		id = kafkaUUID(s.in.NewID)
	}
	m, rej := g.senderOf(s, hb, id)
	if rej != nil {
		return rej
	}
	if m != nil && m.state == unrevokedPartitions && hb.Topics == nil && m.delivery.DemandReport(s.now) {
		g.resetSession(s, m)
		return rejectf(errNotCoordinator, "the member has not reported its partitions").
			withHint("send a full heartbeat")
	}
	p, profileChanged := hb.profile(m, id)
	if m == nil && hb.InstanceID == nil {
		m = g.findPredecessor(s, &p)
	}
	if profileChanged {
		if rej := g.checkLimits(s, m, &p); rej != nil {
			return rej
		}
	}
	if g.group == nil {
		g.install(s, hb.Group)
	}
	resubscribed := false
	if profileChanged {
		m, resubscribed = g.updateMember(s, m, p, nil)
	}
	g.assignIfDue(s, false)
	reported := reportedByHeartbeat(hb.Topics)
	assignmentChanged := g.reconcile(s, m, reported, resubscribed, hb.MemberEpoch)
	if control := s.controls[hb.Group]; control.isBusy() { // a partition that it has just revoked need not wait
		control.advance(s)
		g.assignIfDue(s, false)
		assignmentChanged = g.reconcile(s, m, reported, false, hb.MemberEpoch) || assignmentChanged
	}
	if reported != nil {
		m.delivery.Reported(reported.equals(m.assigned))
		m.reportedNone = hb.MemberEpoch != joinEpoch && reported.equals(nil)
	}
	withAssignment := assignmentChanged || IsFullHeartbeat(hb.ConsumerGroupHeartbeatRequest) || !m.delivery.Confirmed()
	g.fillResponse(s, m, resp, withAssignment)
	return nil
}

// memberOfRetry returns the member that an earlier copy of this request changed, or nil. A sidecar retries requests
// after a failover. The client sees no error in that case, so it could not recover a lost assignment by itself.
func (g *consumerGroup) memberOfRetry(id string, c *Client) *consumerMember {
	from := requestID{c.Session, c.Ordinal}
	if c.Ordinal == 0 {
		return nil
	}
	if id != "" {
		if m := g.byID[id]; m != nil && m.lastChangeRequest == from {
			return m
		}
		return nil
	}
	for _, m := range g.byID {
		if m.lastChangeRequest == from {
			return m
		}
	}
	return nil
}

// kafkaUUID converts a UUID to the base64 form of Kafka's Uuid class.
func kafkaUUID(uuid string) string {
	if raw, err := hex.DecodeString(strings.ReplaceAll(uuid, "-", "")); err == nil && len(raw) == 16 {
		return base64.RawURLEncoding.EncodeToString(raw)
	}
	return uuid
}

// senderOf returns the member that sent a heartbeat, or the static member that the sender replaces. It returns nil for
// a new member. It rejects a stale epoch, and an instance id that a live member still uses.
func (g *consumerGroup) senderOf(s *State, hb *heartbeatRequest, id string) (*consumerMember, *rejection) {
	if hb.MemberEpoch != joinEpoch {
		m, rej := g.findMember(id, hb.InstanceID)
		if rej == nil && hb.MemberEpoch != m.epoch && !m.mayUsePreviousEpoch(hb) {
			rej = rejectf(errFencedEpoch, "the member's epoch is %d, not %d: it must revoke its partitions and rejoin",
				m.epoch, hb.MemberEpoch)
		}
		return m, rej
	}
	if hb.InstanceID == nil || g.static[*hb.InstanceID] == nil {
		return g.byID[id], nil
	}
	m := g.static[*hb.InstanceID]
	// Unlike Kafka: a static member that was killed can be replaced without having left.
	replaceable := m.id == id || m.isClassic() || m.epoch == StaticLeaveEpoch ||
		s.hasDisconnected(&m.connectionHistory, g.sessionTimeoutOf(s, m))
	if !replaceable {
		return nil, rejectf(errUnreleasedInstance, "the group.instance.id is still in use by %s", m.name()).
			withHint(instanceFenced.Hint)
	}
	return m, nil
}

// mayUsePreviousEpoch reports whether a member that missed a response may continue with its previous epoch
// (throwIfConsumerGroupMemberEpochIsInvalid).
//
// Unlike Kafka: the member does not have to list its partitions, which librdkafka does not do after a timeout. That is
// safe because an epoch advances only after the member has reported that it revoked everything it had to.
func (m *consumerMember) mayUsePreviousEpoch(hb *heartbeatRequest) bool {
	if hb.MemberEpoch > m.epoch || hb.MemberEpoch != m.previousEpoch {
		return false
	}
	for _, t := range hb.Topics {
		for _, p := range t.Partitions {
			// Partitions pending revocation count as owned, because the member may have missed that response too.
			if _, owned := m.assignmentEpochOf(partitionID{t.TopicID, p}); !owned {
				return false
			}
		}
	}
	return true
}

// profile returns the member's profile after this heartbeat, and whether it may have changed. Most heartbeats carry no
// changes.
func (hb *heartbeatRequest) profile(m *consumerMember, id string) (p profile, differs bool) {
	if m != nil {
		if p = m.profile; m.id == id && hb.leavesProfileUnchanged(m) {
			return p, false
		}
	}
	p.identity = identity{id, cmp.Or(hb.InstanceID, p.instance), hb.client.ID, hb.client.Host}
	p.rack, p.protocols, p.sessionTimeout = cmp.Or(hb.RackID, p.rack), nil, 0
	if hb.ServerAssignor != nil {
		p.assignor = *hb.ServerAssignor
	}
	if hb.RebalanceTimeoutMillis != -1 {
		p.rebalanceTimeout = duration(hb.RebalanceTimeoutMillis)
	}
	names, pattern := hb.SubscribedTopicNames, stringOrEmpty(hb.SubscribedTopicRegex)
	if m != nil && names == nil {
		names = m.subscription.names
	}
	if m != nil && hb.SubscribedTopicRegex == nil {
		pattern = m.subscription.pattern
	}
	p.subscription = newSubscription(names, pattern)
	return p, true
}

// leavesProfileUnchanged reports whether every profile field in the heartbeat is omitted or equal to the member's.
func (hb *heartbeatRequest) leavesProfileUnchanged(m *consumerMember) bool {
	same := func(sent, known *string) bool { return sent == nil || known != nil && *sent == *known }
	return !m.isClassic() && m.clientID == hb.client.ID && m.clientHost == hb.client.Host &&
		same(hb.InstanceID, m.instance) && same(hb.RackID, m.rack) && same(hb.ServerAssignor, &m.assignor) &&
		same(hb.SubscribedTopicRegex, &m.subscription.pattern) &&
		(hb.RebalanceTimeoutMillis == -1 || duration(hb.RebalanceTimeoutMillis) == m.rebalanceTimeout) &&
		(hb.SubscribedTopicNames == nil || slices.Equal(hb.SubscribedTopicNames, m.subscription.names))
}

// checkLimits checks p against the group's limits, as the new profile of m or, if m is nil, of a new member.
func (g *consumerGroup) checkLimits(s *State, m *consumerMember, p *profile) *rejection {
	growth := p.size()
	if m != nil {
		growth -= m.size()
	}
	if m == nil && len(g.byID) >= s.cfg.Consumer.MaxSize {
		return rejectf(errMaxSize, "the group has reached --group-consumer-max-size").
			withHint("stop some members, or raise the limit")
	}
	if rej := g.topics.checkLimits(p.subscription); rej != nil {
		return rej
	}
	switch {
	case p.size() > maxRecordBytes-2*maxStringBytes-16: // Kafka's error for a record that is too large
		return rejectf(errServer, "the subscription exceeds the limit of 830 KiB").
			withHint("subscribe to fewer topics, or use a pattern")
	case growth > 0 && g.bytes+growth > maxMetadataBytes:
		return rejectf(errMaxSize, "the members' subscriptions would exceed 32 MiB").
			withHint("split the members into several groups, or subscribe with a pattern")
	}
	return nil
}

// updateMember stores the profile of m, of m's replacement or, if m is nil, of a new member. It bumps the group epoch
// if the change affects the target assignment. As in Kafka, a new pattern bumps it only once the pattern is resolved.
//
// Unlike Kafka: the epoch is also bumped if the member's target has topics of the old pattern, because the new pattern
// may never match anything.
func (g *consumerGroup) updateMember(
	s *State, m *consumerMember, p profile, reason *string,
) (_ *consumerMember, resubscribed bool) {
	oldSub, why := noSubscription, Joined
	if m != nil {
		oldSub, why = m.subscription, Resubscribed
	}
	newSub := p.subscription
	knownPattern := newSub.pattern != oldSub.pattern &&
		(newSub.pattern == "" || g.topics.patternRefs[newSub.pattern] > 0)
	unsubscribed := func(p partitionID) bool { return !newSub.has(g.topics.byID[p.topic]) }
	losesTopics := m != nil && newSub.pattern != oldSub.pattern && slices.ContainsFunc(m.target, unsubscribed)
	before := g.epoch
	if knownPattern || losesTopics || !slices.Equal(oldSub.names, newSub.names) {
		g.addCause(s, why, &p.identity, 0, reason)
		g.bumpEpoch(s)
	} else if newSub.pattern != oldSub.pattern {
		g.addCause(s, why, &p.identity, 0, reason)
	}
	if other := g.byID[p.id]; other != nil && other != m { // an existing member claims another member's instance id
		g.addCause(s, StaticReplaced, &other.identity, 0, nil)
		g.bumpEpoch(s)
		g.removeAndDelete(s, other)
	}
	switch {
	case m == nil:
		m = &consumerMember{profile: p}
		g.addAndStore(s, m)
	case m.id != p.id:
		// Only a restarted member's new assignor starts a rebalance. From Kafka 4.4, any member's can.
		assignor := g.assignorName(&s.cfg.Consumer)
		m = g.replaceMember(s, m, p.id)
		if g.setProfile(s, m, p); g.epoch == before && assignor != g.assignorName(&s.cfg.Consumer) { // as in Kafka 4.4
			g.addCause(s, MetadataChanged, &p.identity, 0, reason)
			g.bumpEpoch(s)
		}
	default:
		g.setProfile(s, m, p)
	}
	if g.topics.resubscribed {
		g.refreshTopics(s, false, g.epoch > before)
	}
	return m, oldSub.key != newSub.key
}

// fillResponse fills in the response to a successful heartbeat, and restarts the member's session timer.
func (g *consumerGroup) fillResponse(
	s *State, m *consumerMember, resp *kmsg.ConsumerGroupHeartbeatResponse, withAssignment bool,
) {
	g.resetSession(s, m)
	m.recordRequest(s)
	id := m.id // the response outlives the Step
	resp.MemberID, resp.MemberEpoch, resp.HeartbeatIntervalMillis = &id, m.epoch, millis(g.heartbeatInterval(s))
	if !withAssignment {
		return
	}
	resp.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for topic, partitions := range byTopic(m.assigned, assignedPartition.id) {
		resp.Assignment.Topics = append(resp.Assignment.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{
			TopicID:    topic,
			Partitions: partitions,
		})
	}
}

// heartbeatInterval returns the interval that members are told to use.
func (g *consumerGroup) heartbeatInterval(s *State) time.Duration {
	config := s.configOf(g.group.id)
	if config.heartbeatInterval > 0 {
		return config.heartbeatInterval
	}
	scaled := min(time.Duration(len(g.byID))*time.Second/maxHeartbeatsPerSecond, maxScaledInterval)
	return min(max(s.cfg.Consumer.HeartbeatInterval, scaled), config.sessionTimeout/3)
}

// mayWrite returns false for a heartbeat that changes nothing, so that it does not have to wait for the log.
func (g *consumerGroup) mayWrite(in *Input) bool {
	switch req := in.Request.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		m, hb := g.byID[req.MemberID], &heartbeatRequest{req, &in.Client}
		if req.MemberEpoch <= 0 {
			return true
		}
		assignmentDue := g.needsReassignment || g.epoch > g.assignmentEpoch
		return m != nil && (assignmentDue || !g.isReconciled(m) || !hb.leavesProfileUnchanged(m))
	case *kmsg.JoinGroupRequest:
		return true
	}
	return false
}

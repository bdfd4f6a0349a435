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
// Unlike Kafka: the interval is shorter than 5 s, unless the group would send more than beatsPerSecond.
const (
	beatsPerSecond  = 2000
	longestInterval = 5 * time.Second
)

// beat is a ConsumerGroupHeartbeat.
type beat struct {
	*kmsg.ConsumerGroupHeartbeatRequest
	client *Client
	newID  string
}

// objection is the reason for rejecting a request, for the client's log and ours.
type objection struct {
	code int16
	Problem
}

func object(code int16, format string, args ...any) *objection {
	return &objection{code, Problem{Cause: fmt.Sprintf(format, args...)}}
}

// hint adds how to fix the problem.
func (o *objection) hint(text string) *objection {
	o.Hint = text
	return o
}

// consumerHeartbeat is GroupMetadataManager.consumerGroupHeartbeat.
func (s *State) consumerHeartbeat(in *Input, req *kmsg.ConsumerGroupHeartbeatRequest) {
	b, resp := &beat{req, &in.Client, in.NewID}, req.ResponseKind().(*kmsg.ConsumerGroupHeartbeatResponse)
	no := b.check(&s.cfg.Consumer)
	if no != nil {
		resp.ErrorCode, resp.ErrorMessage, s.problem = no.code, new(no.Error()), no.Problem
		s.refuse(in.Call, resp)
		return
	}
	n, no := s.consumerGroupFor(b)
	switch {
	case no != nil:
	case req.MemberEpoch < 0:
		no = n.leaveBy(s, b, resp)
	default:
		no = n.stay(s, b, resp)
	}
	if no != nil {
		resp.ErrorCode, resp.ErrorMessage, s.problem = no.code, new(no.Error()), no.Problem
	}
	s.reply(in.Call, resp)
	// Errors and assignments make the client act: a replaced coordinator must give neither.
	s.eff.Replies[len(s.eff.Replies)-1].Recent = no == nil && resp.Assignment == nil
}

// check is GroupCoordinatorService.throwIfConsumerGroupHeartbeatRequestIsInvalid.
func (b *beat) check(cfg *ConsumerConfig) *objection {
	joins, long := b.MemberEpoch == joinEpoch, func(s string) bool { return len(s) > maxString }
	isEmpty := func(s *string) bool { return s != nil && *s == "" }
	var invalid, hint string
	switch {
	case b.MemberID == "" && (b.Version >= 1 || b.MemberEpoch > 0 || b.MemberEpoch == leaveEpoch):
		invalid = "it names no member id"
	case b.Group == "":
		invalid, hint = "it names no group", "set its group.id"
	case isEmpty(b.InstanceID):
		invalid, hint = "its instance id is empty", "leave group.instance.id out, or set it"
	case isEmpty(b.RackID):
		invalid, hint = "its rack is empty", "leave client.rack out, or set it"
	case joins && b.RebalanceTimeoutMillis == -1:
		invalid = "it joins without a rebalance time-out"
	case joins && (b.Topics == nil || len(b.Topics) > 0):
		invalid = "it joins, and does not say that it has no partitions"
	case joins && b.SubscribedTopicNames == nil && b.SubscribedTopicRegex == nil:
		invalid = "it joins without topics or a pattern"
	case b.MemberEpoch == staticLeaveEpoch && b.InstanceID == nil:
		invalid = "it leaves as a static member, and names no instance id"
	case b.MemberEpoch < staticLeaveEpoch:
		invalid = fmt.Sprintf("there is no member epoch %d", b.MemberEpoch)
	case long(b.Group) || long(b.MemberID) || long(text(b.InstanceID)) || long(text(b.RackID)) || slices.ContainsFunc(b.SubscribedTopicNames, long):
		invalid = fmt.Sprintf("one of its names is longer than %d bytes", maxString)
	case b.ServerAssignor != nil && !slices.Contains(cfg.Assignors, *b.ServerAssignor):
		return object(errUnsupportedAssignor, "there is no assignor %q", brief(*b.ServerAssignor)).
			hint("set its group.remote.assignor to " + listed(cfg.Assignors))
	default:
		return nil
	}
	return &objection{errInvalidRequest, Problem{invalid, hint}}
}

func text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// consumerGroupFor gives the machine that a heartbeat is for (getOrMaybeCreateConsumerGroup). One that is made for it has no group
// yet, and nothing has changed until it is installed.
//
// Unlike Kafka: a member of a group that is gone, or classic again, is told to join again. GROUP_ID_NOT_FOUND ends Java consumers.
func (s *State) consumerGroupFor(b *beat) (*consumerGroup, *objection) {
	m := s.seen(b.Group).machine()
	if n, is := m.(*consumerGroup); is {
		return n, nil
	}
	if b.MemberEpoch != joinEpoch {
		return nil, unknownMember(b.MemberID)
	}
	return s.upgraded(m.(*classic))
}

func unknownMember(id string) *objection {
	return object(errUnknownMember, "%s is no member of the group", brief(id))
}

// named gives the member that a request names (validateConsumerGroupMember).
func (n *consumerGroup) named(id string, instance *string) (*consumerMember, *objection) {
	if instance == nil {
		if m := n.byID[id]; m != nil {
			return m, nil
		}
		return nil, unknownMember(id)
	}
	switch m := n.static[*instance]; {
	case m == nil:
		return nil, unknownMember(*instance)
	case m.id != id:
		return nil, object(errFencedInstance, "another process has joined with its group.instance.id since").
			hint("give each process one of its own")
	default:
		return m, nil
	}
}

// leaveBy is consumerGroupLeave.
func (n *consumerGroup) leaveBy(s *State, b *beat, resp *kmsg.ConsumerGroupHeartbeatResponse) *objection {
	m, no := n.named(b.MemberID, b.InstanceID)
	if no != nil {
		return no
	}
	resp.MemberID, resp.MemberEpoch = &b.MemberID, b.MemberEpoch
	if b.MemberEpoch == leaveEpoch {
		n.noteLeaving(s, m, nil)
		n.remove(s, m)
		return nil
	}
	n.move(s, m, step{epoch: staticLeaveEpoch, assigned: m.inherited()}, m.epoch)
	return nil
}

func (n *consumerGroup) noteLeaving(s *State, m *consumerMember, reason *string) {
	if name := n.because(s, Left, &m.identity, 0, reason); name != nil && m.pollsTooRarely(s.now, m.rebalanceTimeout, name.Reason) {
		name.PollInterval = millis(m.rebalanceTimeout)
	}
}

// stay handles the heartbeat of a member, or of a client that joins. All checks come before the first change.
func (n *consumerGroup) stay(s *State, b *beat, resp *kmsg.ConsumerGroupHeartbeatResponse) *objection {
	if m := n.resentBy(b.MemberID, b.client); m != nil { // it gets the answer that was lost
		n.answer(s, m, resp, true)
		return nil
	}
	id := b.MemberID
	if id == "" {
		id = shortID(b.newID)
	}
	m, no := n.senderOf(s, b, id)
	if no != nil {
		return no
	}
	if m != nil && m.progress == unrevoked && b.Topics == nil && m.delivery.DemandReport(s.now) {
		n.resetSession(s, m)
		return object(errNotCoordinator, "the member has not reported its partitions").
			hint("send a full heartbeat")
	}
	p, differs := b.profile(m, id)
	if m == nil && b.InstanceID == nil {
		m = n.placeFor(s, &p)
	}
	if differs {
		if no := n.admits(s, m, &p); no != nil {
			return no
		}
	}
	if n.group == nil {
		n.install(s, b.Group)
	}
	resubscribed := false
	if differs {
		m, resubscribed = n.take(s, m, p, nil)
	}
	n.assignIfDue(s, false)
	has := ownedIn(b.Topics)
	moved := n.reconcile(s, m, has, resubscribed, b.MemberEpoch)
	if has != nil {
		m.delivery.Reported(has.equals(m.assigned))
	}
	n.answer(s, m, resp, moved || IsFullHeartbeat(b.ConsumerGroupHeartbeatRequest) || !m.delivery.Confirmed())
	return nil
}

// resentBy finds the member that this very request has changed before. A sidecar sends a request again after a failover, and its
// client, which has seen no error, could not make up for a lost assignment.
func (n *consumerGroup) resentBy(id string, c *Client) *consumerMember {
	from := origin{c.Session, c.Ordinal}
	if c.Ordinal == 0 {
		return nil
	}
	if id != "" {
		if m := n.byID[id]; m != nil && m.origin == from {
			return m
		}
		return nil
	}
	for _, m := range n.byID {
		if m.origin == from {
			return m
		}
	}
	return nil
}

// shortID gives a UUID in the form of Kafka's Uuid.
func shortID(uuid string) string {
	if b, err := hex.DecodeString(strings.ReplaceAll(uuid, "-", "")); err == nil && len(b) == 16 {
		return base64.RawURLEncoding.EncodeToString(b)
	}
	return uuid
}

// senderOf gives the member that sends a heartbeat, or the static one whose place it takes; nil: it is new.
func (n *consumerGroup) senderOf(s *State, b *beat, id string) (*consumerMember, *objection) {
	if b.MemberEpoch != joinEpoch {
		m, no := n.named(id, b.InstanceID)
		if no == nil && b.MemberEpoch != m.epoch && !m.hasMissedAnswer(b) {
			no = object(errFencedEpoch, "its epoch is %d, not %d: it must give up its partitions and join again", m.epoch, b.MemberEpoch)
		}
		return m, no
	}
	if b.InstanceID == nil || n.static[*b.InstanceID] == nil {
		return n.byID[id], nil
	}
	m := n.static[*b.InstanceID]
	// Unlike Kafka: a static member that was killed need not have said that it leaves.
	if m.id != id && !m.isClassic() && m.epoch != staticLeaveEpoch && !s.hasGone(&m.presence, n.sessionTimeoutOf(s, m)) {
		return nil, object(errUnreleasedInstance, "%s has its group.instance.id, and has not left", m.name()).
			hint("give each process one of its own")
	}
	return m, nil
}

// hasMissedAnswer reports whether a member may continue with its previous epoch (throwIfConsumerGroupMemberEpochIsInvalid).
//
// Unlike Kafka: it need not list its partitions, which librdkafka does not do after a timeout. That is safe because an
// epoch advances only after the member has reported that it revoked everything it had to.
func (m *consumerMember) hasMissedAnswer(b *beat) bool {
	if b.MemberEpoch > m.epoch || b.MemberEpoch != m.previous {
		return false
	}
	for _, t := range b.Topics {
		for _, p := range t.Partitions {
			// Partitions that it has yet to give up are its own, too: it may have missed that answer as well.
			if _, own := m.ownsSince(partitionID{t.TopicID, p}); !own {
				return false
			}
		}
	}
	return true
}

// profile gives the member's profile after this heartbeat, and whether that may differ. Most heartbeats say nothing.
func (b *beat) profile(m *consumerMember, id string) (p profile, differs bool) {
	if m != nil {
		if p = m.profile; m.id == id && b.saysNothing(m) {
			return p, false
		}
	}
	p.identity = identity{id, cmp.Or(b.InstanceID, p.instance), b.client.ID, b.client.Host}
	p.rack, p.protocols, p.sessionTimeout = cmp.Or(b.RackID, p.rack), nil, 0
	if b.ServerAssignor != nil {
		p.assignor = *b.ServerAssignor
	}
	if b.RebalanceTimeoutMillis != -1 {
		p.rebalanceTimeout = duration(b.RebalanceTimeoutMillis)
	}
	names, pattern := b.SubscribedTopicNames, text(b.SubscribedTopicRegex)
	if m != nil && names == nil {
		names = m.subscription.names
	}
	if m != nil && b.SubscribedTopicRegex == nil {
		pattern = m.subscription.pattern
	}
	p.subscription = newSubscription(names, pattern)
	return p, true
}

// saysNothing says that a heartbeat leaves the member's profile as it is.
func (b *beat) saysNothing(m *consumerMember) bool {
	same := func(said, known *string) bool { return said == nil || known != nil && *said == *known }
	return !m.isClassic() && m.clientID == b.client.ID && m.clientHost == b.client.Host &&
		same(b.InstanceID, m.instance) && same(b.RackID, m.rack) && same(b.ServerAssignor, &m.assignor) &&
		same(b.SubscribedTopicRegex, &m.subscription.pattern) &&
		(b.RebalanceTimeoutMillis == -1 || duration(b.RebalanceTimeoutMillis) == m.rebalanceTimeout) &&
		(b.SubscribedTopicNames == nil || slices.Equal(b.SubscribedTopicNames, m.subscription.names))
}

// admits checks a profile against the limits. It is m's next, or a new member's if m is nil.
func (n *consumerGroup) admits(s *State, m *consumerMember, p *profile) *objection {
	more := p.size()
	if m != nil {
		more -= m.size()
	}
	if m == nil && len(n.byID) >= s.cfg.Consumer.MaxSize {
		return object(errMaxSize, "the group has as many members as --group-consumer-max-size allows").
			hint("stop some, or raise it")
	}
	if no := n.topics.admits(p.subscription); no != nil {
		return no
	}
	switch {
	case p.size() > maxRecord-2*maxString-16: // Kafka's error for a record that is too large
		return object(errServer, "its subscription takes more than the 830 KiB that a record has for it").
			hint("have it subscribe to fewer topics, or by a pattern")
	case more > 0 && n.bytes+more > maxSaid:
		return object(errMaxSize, "the subscriptions of its members would take more than 32 MiB").
			hint("divide them among several groups, or have them subscribe by a pattern")
	}
	return nil
}

// take stores the profile of a member, of its successor, or of a new one if m is nil, and moves the epoch if targets depend on it.
// As in Kafka, a new pattern moves it when its topics are known.
//
// Unlike Kafka: also if the old pattern's topics are in the member's target, as the new one may never match any.
func (n *consumerGroup) take(s *State, m *consumerMember, p profile, reason *string) (_ *consumerMember, resubscribed bool) {
	was, why := noSubscription, Joined
	if m != nil {
		was, why = m.subscription, Resubscribed
	}
	now := p.subscription
	knownPattern := now.pattern != was.pattern && (now.pattern == "" || n.topics.patterns[now.pattern] > 0)
	losesTopics := m != nil && now.pattern != was.pattern && slices.ContainsFunc(m.target, func(p partitionID) bool { return !now.has(n.topics.byID[p.topic]) })
	before := n.epoch
	if knownPattern || losesTopics || !slices.Equal(was.names, now.names) {
		n.because(s, why, &p.identity, 0, reason)
		n.advance(s)
	} else if now.pattern != was.pattern {
		n.because(s, why, &p.identity, 0, reason)
	}
	if other := n.byID[p.id]; other != nil && other != m { // a member takes the instance id of another
		n.because(s, StaticReplaced, &other.identity, 0, nil)
		n.advance(s)
		n.discharge(s, other)
	}
	switch {
	case m == nil:
		m = &consumerMember{profile: p}
		n.enlist(s, m)
	case m.id != p.id:
		assignor := n.assignorName(&s.cfg.Consumer)
		m = n.succeed(s, m, p.id)
		if n.setProfile(s, m, p); n.epoch == before && assignor != n.assignorName(&s.cfg.Consumer) { // as in Kafka 4.4
			n.because(s, MetadataChanged, &p.identity, 0, reason)
			n.advance(s)
		}
	default:
		n.setProfile(s, m, p)
	}
	if n.topics.resubscribed {
		n.lookAtTopics(s, false, n.epoch > before)
	}
	return m, was.key != now.key
}

// answer fills in the response to a good heartbeat.
func (n *consumerGroup) answer(s *State, m *consumerMember, resp *kmsg.ConsumerGroupHeartbeatResponse, withAssignment bool) {
	n.resetSession(s, m)
	m.hear(s)
	id := m.id // the response outlives the Step
	resp.MemberID, resp.MemberEpoch, resp.HeartbeatIntervalMillis = &id, m.epoch, millis(n.heartbeatInterval(s))
	if !withAssignment {
		return
	}
	resp.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for topic, partitions := range byTopic(m.assigned, ownedSince.id) {
		resp.Assignment.Topics = append(resp.Assignment.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: topic, Partitions: partitions})
	}
}

// heartbeatInterval returns the interval that members are told to use.
func (n *consumerGroup) heartbeatInterval(s *State) time.Duration {
	config := s.configOf(n.group.id)
	if config.heartbeatInterval > 0 {
		return config.heartbeatInterval
	}
	stretched := min(time.Duration(len(n.byID))*time.Second/beatsPerSecond, longestInterval)
	return min(max(s.cfg.Consumer.HeartbeatInterval, stretched), config.sessionTimeout/3)
}

// mayWrite is false for a heartbeat that changes nothing: it need not wait for the log.
func (n *consumerGroup) mayWrite(in *Input) bool {
	switch req := in.Request.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		m, b := n.byID[req.MemberID], &beat{ConsumerGroupHeartbeatRequest: req, client: &in.Client}
		if req.MemberEpoch <= 0 {
			return true
		}
		return m != nil && (n.torn || n.epoch > n.assignedEpoch || !n.isSettled(m) || !b.saysNothing(m))
	case *kmsg.JoinGroupRequest:
		return true
	}
	return false
}

package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// ConsumerType is Kafka's name of the protocol of KIP-848.
const ConsumerType = "consumer"

var consumerGroupType = &groupType{records: []recordType{
	{key: keyEpochs, changesMembership: true}, {key: keyMember, perMember: true}, {key: keyOwned, perMember: true}, {key: keyTarget, perMember: true}, {key: keyTopic, perMember: true},
}}

func init() {
	consumerGroupType.load, consumerGroupType.serve = (*State).loadConsumer, (*State).serveConsumer
	register(consumerGroupType)
}

func (s *State) serveConsumer(in *Input) bool {
	switch req := in.Request.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		s.consumerHeartbeat(in, req)
	case *kmsg.ConsumerGroupDescribeRequest:
		s.describeConsumerGroups(in, req)
	default:
		return false
	}
	return true
}

// consumerGroup is the state machine of a group with the consumer protocol (Kafka's ConsumerGroup).
type consumerGroup struct {
	machineBase
	epoch           int32 // moves when members, subscriptions or topics change
	assignmentEpoch int32 // the epoch for which the members' targets were computed
	stateTimestamp  int64 // the last rebalance began or ended, in milliseconds

	byID       map[string]*consumerMember
	static     map[string]*consumerMember // by instance id
	owners     map[partitionID]*consumerMember
	reconciled int // members that have their target of assignedEpoch
	bytes      int // of the members' records

	classicMembers int
	supported      map[string]int // those members by the protocols that they support

	subscriptions map[string]*consumerSubscription // equal ones once
	topics        groupTopics

	assignor          string    // that made the targets
	nextAssignmentAt  time.Time // the earliest time for the next targets
	needsReassignment bool      // its records were cut off in the middle of a change: the targets are computed anew
}

// memberState is how far a member has come towards its target (Kafka's MemberState).
type memberState uint8

const (
	memberStable         memberState = iota // it has its target of its own epoch
	unrevokedPartitions                     // it must give up partitions first
	unreleasedPartitions                    // some of its target still belongs to others
)

// Member epochs that are requests.
const (
	joinEpoch        int32 = 0
	leaveEpoch       int32 = -1
	staticLeaveEpoch int32 = -2 // the member's place is kept for its instance id
)

// profile is what a member says of itself.
type profile struct {
	identity
	rack             *string
	assignor         string // "": it has no wish
	rebalanceTimeout time.Duration
	subscription     *consumerSubscription

	// Of a member with the classic protocol; others have no protocols.
	protocols      []protocol
	sessionTimeout time.Duration
}

func (p *profile) isClassic() bool { return len(p.protocols) > 0 }

type consumerMember struct {
	profile
	owner *consumerGroup

	epoch, previousEpoch int32 // previous: the last that the member is known to have
	state                memberState
	assigned, revoking   []assignedPartition // sorted; both are its own
	target               []partitionID       // sorted
	origin               requestID           // the request that changed its epoch or partitions last
	changedAt            time.Time           // and when, as far as this activation knows
	delivery             Delivery

	session, deadline timer
	deadlineCause     Why // due removes it for this
	connectionHistory
	consumerActivity
}

func newConsumerGroup(epoch int32) *consumerGroup {
	return &consumerGroup{
		epoch: epoch, assignmentEpoch: epoch, stateTimestamp: -1,
		byID: map[string]*consumerMember{}, static: map[string]*consumerMember{}, owners: map[partitionID]*consumerMember{},
		supported: map[string]int{}, subscriptions: map[string]*consumerSubscription{}, topics: newGroupTopics(),
	}
}

// start makes n the group's state machine, and arms its timers.
func (n *consumerGroup) start(s *State, g *group) {
	g.setMachine(n, &n.machineBase)
	n.topics.pollTimer.handler, n.assignor = topicPoll{n}, n.assignorName(&s.cfg.Consumer)
	for _, m := range n.sortedMembers() {
		m.polled, m.changedAt = s.now, s.now // as far as is known
		m.delivery.Changed(s.now)
		n.resetSession(s, m)
		n.updateRevocationTimer(s, m)
	}
	if len(n.byID) > 0 {
		s.timers.arm(&n.topics.pollTimer, s.now, fastTopicPollInterval)
	}
}

func (n *consumerGroup) stop(s *State) {
	s.timers.cancel(&n.topics.pollTimer)
	for _, m := range n.byID {
		s.timers.cancel(&m.session)
		s.timers.cancel(&m.deadline)
	}
}

// flush has nothing to do: each change yields its records at once.
func (n *consumerGroup) flush(*State) {}

// sortedMembers gives the members in the order of Kafka's RangeAssignor: static ones first, by instance id.
func (n *consumerGroup) sortedMembers() []*consumerMember {
	return slices.SortedFunc(maps.Values(n.byID), func(a, b *consumerMember) int {
		switch {
		case a.instance != nil && b.instance != nil:
			return cmp.Or(cmp.Compare(*a.instance, *b.instance), cmp.Compare(a.id, b.id))
		case a.instance != nil:
			return -1
		case b.instance != nil:
			return 1
		}
		return cmp.Compare(a.id, b.id)
	})
}

func (n *consumerGroup) add(m *consumerMember) {
	m.owner, m.session.handler, m.deadline.handler = n, m, memberDeadline{m}
	n.byID[m.id] = m
	n.indexProfile(m, 1)
	n.indexPartitions(m, 1)
}

// indexProfile updates what the group knows of all profiles, when one comes (1) or goes (-1).
func (n *consumerGroup) indexProfile(m *consumerMember, more int) {
	switch {
	case m.instance == nil:
	case more > 0:
		n.static[*m.instance] = m
	case n.static[*m.instance] == m:
		delete(n.static, *m.instance)
	}
	if m.isClassic() {
		n.classicMembers += more
	}
	for _, p := range m.protocols {
		addCount(n.supported, p.name, more)
	}
	n.bytes += more * m.size()
	m.subscription = n.refSubscription(m.subscription, more)
}

// indexPartitions does the same for a member's epoch and partitions.
func (n *consumerGroup) indexPartitions(m *consumerMember, more int) {
	if n.isReconciled(m) {
		n.reconciled += more
	}
	for _, list := range [][]assignedPartition{m.assigned, m.revoking} {
		for _, p := range list {
			if more > 0 {
				n.owners[p.partitionID] = m
			} else if n.owners[p.partitionID] == m {
				delete(n.owners, p.partitionID)
			}
		}
	}
}

// addCount counts a key up or down, and says whether it has appeared or gone.
func addCount[K comparable](counts map[K]int, key K, more int) (changed bool) {
	before := counts[key]
	if before+more == 0 {
		delete(counts, key)
		return true
	}
	counts[key] = before + more
	return before == 0
}

func (n *consumerGroup) isReconciled(m *consumerMember) bool {
	return m.state == memberStable && m.epoch == n.assignmentEpoch
}

// setProfile stores what a member says of itself.
func (n *consumerGroup) setProfile(s *State, m *consumerMember, p profile) {
	if own := n.subscriptions[p.subscription.key]; own != nil {
		p.subscription = own
	}
	kept := n.refSubscription(p.subscription, 1) // topics of both the old and the new one never look unused
	n.indexProfile(m, -1)
	m.profile = p
	n.indexProfile(m, 1)
	n.refSubscription(kept, -1)
	s.putIfChanged(n.group, keyMember, m.id, m.encodeProfile())
}

// addAndStore adds a member and stores it. Its profile goes last: without that, its other records count for nothing.
func (n *consumerGroup) addAndStore(s *State, m *consumerMember) {
	n.add(m)
	m.polled = s.now
	n.putMember(s, m)
	if !n.topics.pollTimer.armed {
		s.timers.arm(&n.topics.pollTimer, s.now, topicPollInterval)
	}
}

func (n *consumerGroup) putMember(s *State, m *consumerMember) {
	s.putIfChanged(n.group, keyOwned, m.id, m.encodeOwned())
	s.putIfChanged(n.group, keyTarget, m.id, encodeTarget(m.target))
	s.putIfChanged(n.group, keyMember, m.id, m.encodeProfile())
}

// removeAndDelete is the reverse of enlist.
func (n *consumerGroup) removeAndDelete(s *State, m *consumerMember) {
	s.timers.cancel(&m.session)
	s.timers.cancel(&m.deadline)
	delete(n.byID, m.id)
	n.indexProfile(m, -1)
	n.indexPartitions(m, -1)
	for _, key := range []int16{keyMember, keyOwned, keyTarget} {
		s.putIfChanged(n.group, key, m.id, nil)
	}
}

// replaceMember gives a member's place and partitions to a new id, without a rebalance.
func (n *consumerGroup) replaceMember(s *State, old *consumerMember, id string) *consumerMember {
	m := &consumerMember{profile: old.profile, assigned: old.assignmentForSuccessor(), target: old.target}
	m.id = id
	kept := n.refSubscription(m.subscription, 1)
	n.removeAndDelete(s, old)
	n.addAndStore(s, m)
	n.refSubscription(kept, -1)
	return m
}

// fenceMembers takes members out of the group (consumerGroupFenceMembers). Their causes have been noted.
func (n *consumerGroup) fenceMembers(s *State, gone ...*consumerMember) {
	if n.mayDowngrade(s, gone) {
		n.downgrade(s, gone)
		return
	}
	n.bumpEpoch(s)
	for _, m := range gone {
		n.removeAndDelete(s, m)
	}
	n.dropUnusedTopics(s)
	if len(n.byID) == 0 {
		s.timers.cancel(&n.topics.pollTimer)
	}
	n.maybeEndRebalance(s)
}

// bumpEpoch begins the next epoch. Its record comes before those of its cause: if an append is cut off between them, the targets
// are computed once too often, and never too seldom.
func (n *consumerGroup) bumpEpoch(s *State) {
	n.epoch++
	n.needsReassignment = false
	if n.rebalance == nil {
		n.beginRebalance(s)
		n.stateTimestamp = s.now.UnixMilli()
	}
	s.putGroupRecord(n.group, keyEpochs, n.encodeEpochs())
}

// maybeEndRebalance ends the rebalance once all members have their targets.
func (n *consumerGroup) maybeEndRebalance(s *State) {
	r, outcome := n.rebalance, Assigned
	switch {
	case r == nil:
		return
	case len(n.byID) == 0:
		outcome = Emptied
	case n.epoch > n.assignmentEpoch || n.reconciled < len(n.byID):
		return
	}
	n.stateTimestamp = s.now.UnixMilli()
	r.Generation, r.Members, r.Joined = n.epoch, len(n.byID), s.now
	r.Causes, n.causes = n.causes, nil
	n.endRebalance(s, outcome)
}

func (n *consumerGroup) resetSession(s *State, m *consumerMember) {
	s.timers.arm(&m.session, s.now, n.sessionTimeoutOf(s, m))
}

func (n *consumerGroup) sessionTimeoutOf(s *State, m *consumerMember) time.Duration {
	if m.isClassic() {
		return m.sessionTimeout
	}
	return s.configOf(n.group.id).sessionTimeout
}

// expire ends the session of a silent member.
func (m *consumerMember) expire(s *State) {
	m.owner.addCause(s, SessionExpired, &m.identity, m.session.timeout, nil)
	m.owner.fenceMembers(s, m)
}

// memberDeadline is a member's deadline for giving up partitions or, with the classic protocol, for its next join or sync.
type memberDeadline struct{ *consumerMember }

func (d memberDeadline) expire(s *State) {
	d.owner.addCause(s, d.deadlineCause, &d.identity, d.rebalanceTimeout, nil)
	d.owner.fenceMembers(s, d.consumerMember)
}

func (m *consumerMember) armDeadline(s *State, why Why) {
	m.deadlineCause = why
	s.timers.arm(&m.deadline, s.now, m.rebalanceTimeout)
}

// updateRevocationTimer gives a member its rebalance time-out to give up partitions.
func (n *consumerGroup) updateRevocationTimer(s *State, m *consumerMember) {
	switch {
	case m.isClassic(): // its deadlines follow its requests
	case m.state == unrevokedPartitions:
		m.armDeadline(s, NotRevoked)
	default:
		s.timers.cancel(&m.deadline)
	}
}

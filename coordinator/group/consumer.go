package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// ConsumerType is Kafka's name for the KIP-848 group type.
const ConsumerType = "consumer"

var consumerGroupType = &groupType{records: []recordType{
	{key: keyEpochs, changesMembership: true},
	{key: keyMember, perMember: true},
	{key: keyOwned, perMember: true},
	{key: keyTarget, perMember: true},
	{key: keyTopic, perMember: true},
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

// consumerGroup is the state machine of a group that uses the consumer protocol (Kafka's ConsumerGroup).
type consumerGroup struct {
	machineBase
	epoch           int32 // bumped when members, subscriptions or topics change
	assignmentEpoch int32 // the epoch for which the target assignment was computed; lags while empty, as in Kafka 4.3
	stateTimestamp  int64 // Unix milliseconds at which the last rebalance started or ended
	removalEpoch    int32 // the epoch at which RemoveMembers last emptied the group; not replicated

	byID            map[string]*consumerMember
	static          map[string]*consumerMember // by instance id
	owners          map[partitionID]*consumerMember
	reconciledCount int // number of members that have reached their target at assignmentEpoch
	bytes           int // total size of the members' profiles

	classicMembers int
	protocolCounts map[string]int // number of classic members that support each protocol

	subscriptions map[string]*consumerSubscription // deduplicated, by key
	topics        groupTopics

	assignor          string    // the assignor that computed the target assignment
	nextAssignmentAt  time.Time // the target assignment is not recomputed before this time
	needsReassignment bool      // the targets are incomplete, for example after a truncated append
}

// memberState is a member's progress towards its target assignment (Kafka's MemberState).
type memberState uint8

const (
	memberStable         memberState = iota // has the full target assignment for its epoch
	unrevokedPartitions                     // must revoke partitions before it can advance
	unreleasedPartitions                    // waits for other members to revoke partitions
)

// Member epochs with a special meaning in a heartbeat.
const (
	joinEpoch        int32 = 0
	leaveEpoch       int32 = -1
	StaticLeaveEpoch int32 = -2 // the assignment is kept for the instance id
)

// profile is the metadata that a member reports about itself.
type profile struct {
	identity
	rack             *string
	assignor         string // "" if it has no preference
	rebalanceTimeout time.Duration
	subscription     *consumerSubscription

	// Set only for members that use the classic protocol.
	protocols      []protocol
	sessionTimeout time.Duration
}

func (p *profile) isClassic() bool { return len(p.protocols) > 0 }

type consumerMember struct {
	profile
	owner *consumerGroup

	epoch, previousEpoch int32 // previousEpoch is the last one the member is known to have seen
	state                memberState
	assigned, revoking   []assignedPartition // sorted; the member owns both
	target               []partitionID       // sorted
	lastChangeRequest    requestID           // the last request that changed its epoch or partitions
	changedAt            time.Time           // when its epoch or state last changed, at the earliest the activation
	delivery             Delivery
	reportedNone         bool // its last list of owned partitions, after it joined, was empty

	sessionTimer, deadlineTimer timer
	deadlineCause               RebalanceReason // the cause to report if the deadline expires
	connectionHistory
	consumerActivity
}

func newConsumerGroup(epoch int32) *consumerGroup {
	return &consumerGroup{
		epoch:           epoch,
		assignmentEpoch: epoch,
		stateTimestamp:  -1,
		byID:            map[string]*consumerMember{},
		static:          map[string]*consumerMember{},
		owners:          map[partitionID]*consumerMember{},
		protocolCounts:  map[string]int{},
		subscriptions:   map[string]*consumerSubscription{},
		topics:          newGroupTopics(),
	}
}

// start makes g the group's state machine and arms its timers.
func (g *consumerGroup) start(s *State, entry *group) {
	entry.setMachine(g, &g.machineBase)
	g.topics.pollTimer.handler, g.assignor = topicPoll{g}, g.assignorName(&s.cfg.Consumer)
	for _, m := range g.sortedMembers() {
		m.lastPoll, m.changedAt = s.now, s.now // the real times are unknown
		m.delivery.Changed(s.now)
		g.resetSession(s, m)
		g.updateRevocationTimer(s, m)
	}
	if len(g.byID) > 0 {
		s.timers.arm(&g.topics.pollTimer, s.now, fastTopicPollInterval)
	}
}

func (g *consumerGroup) stop(s *State) {
	s.timers.cancel(&g.topics.pollTimer)
	for _, m := range g.byID {
		s.timers.cancel(&m.sessionTimer)
		s.timers.cancel(&m.deadlineTimer)
	}
}

// sortedMembers returns the members in the order of Kafka's RangeAssignor: static members first, by instance id.
func (g *consumerGroup) sortedMembers() []*consumerMember {
	return slices.SortedFunc(maps.Values(g.byID), func(a, b *consumerMember) int {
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

func (g *consumerGroup) add(m *consumerMember) {
	m.owner, m.sessionTimer.handler, m.deadlineTimer.handler = g, m, memberDeadline{m}
	g.byID[m.id] = m
	g.indexProfile(m, 1)
	g.indexPartitions(m, 1)
}

// indexProfile updates the group's counters and indexes when a member's profile is added (1) or removed (-1).
func (g *consumerGroup) indexProfile(m *consumerMember, delta int) {
	switch {
	case m.instance == nil:
	case delta > 0:
		g.static[*m.instance] = m
	case g.static[*m.instance] == m:
		delete(g.static, *m.instance)
	}
	if m.isClassic() {
		g.classicMembers += delta
	}
	for _, p := range m.protocols {
		addCount(g.protocolCounts, p.name, delta)
	}
	g.bytes += delta * m.size()
	m.subscription = g.refSubscription(m.subscription, delta)
}

// indexPartitions is like indexProfile for a member's epoch and partitions.
func (g *consumerGroup) indexPartitions(m *consumerMember, delta int) {
	if g.isReconciled(m) {
		g.reconciledCount += delta
	}
	for _, list := range [][]assignedPartition{m.assigned, m.revoking} {
		for _, p := range list {
			if delta > 0 {
				g.owners[p.partitionID] = m
			} else if g.owners[p.partitionID] == m {
				delete(g.owners, p.partitionID)
			}
		}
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

func (g *consumerGroup) isReconciled(m *consumerMember) bool {
	return m.state == memberStable && m.epoch == g.assignmentEpoch
}

// setProfile replaces and stores a member's profile.
func (g *consumerGroup) setProfile(s *State, m *consumerMember, p profile) {
	kept := g.refSubscription(p.subscription, 1) // so that topics in both subscriptions never appear unused
	g.indexProfile(m, -1)
	m.profile = p
	g.indexProfile(m, 1)
	g.refSubscription(kept, -1)
	s.putIfChanged(g.group, keyMember, m.id, m.encodeProfile())
}

// addAndStore adds a member and writes its records. The profile is written last, because the other records are ignored
// without it.
func (g *consumerGroup) addAndStore(s *State, m *consumerMember) {
	g.add(m)
	m.lastPoll = s.now
	g.putMember(s, m)
	if !g.topics.pollTimer.armed {
		s.timers.arm(&g.topics.pollTimer, s.now, topicPollInterval)
	}
}

func (g *consumerGroup) putMember(s *State, m *consumerMember) {
	s.putIfChanged(g.group, keyOwned, m.id, m.encodeOwned())
	s.putIfChanged(g.group, keyTarget, m.id, encodeTarget(m.target))
	s.putIfChanged(g.group, keyMember, m.id, m.encodeProfile())
}

// removeAndDelete removes a member and deletes its records.
func (g *consumerGroup) removeAndDelete(s *State, m *consumerMember) {
	s.timers.cancel(&m.sessionTimer)
	s.timers.cancel(&m.deadlineTimer)
	delete(g.byID, m.id)
	g.indexProfile(m, -1)
	g.indexPartitions(m, -1)
	for _, key := range []int16{keyMember, keyOwned, keyTarget} {
		s.putIfChanged(g.group, key, m.id, nil)
	}
}

// replaceMember transfers a member's profile and partitions to a new member id, without a rebalance.
func (g *consumerGroup) replaceMember(s *State, old *consumerMember, id string) *consumerMember {
	m := &consumerMember{profile: old.profile, assigned: forSuccessor(old.owned()), target: old.target}
	m.id = id
	kept := g.refSubscription(m.subscription, 1)
	g.removeAndDelete(s, old)
	g.addAndStore(s, m)
	g.refSubscription(kept, -1)
	return m
}

// fenceMembers removes members from the group (consumerGroupFenceMembers). The caller has already recorded the causes.
func (g *consumerGroup) fenceMembers(s *State, departing ...*consumerMember) {
	if g.mayDowngrade(s, departing) {
		g.downgrade(s, departing)
		return
	}
	g.bumpEpoch(s)
	for _, m := range departing {
		g.removeAndDelete(s, m)
	}
	g.dropUnusedTopics(s)
	if len(g.byID) == 0 {
		s.timers.cancel(&g.topics.pollTimer)
	}
	g.maybeEndRebalance(s)
}

// bumpEpoch increments the group epoch. Its record precedes the records of the change that caused it, so an append that
// is truncated between them causes a redundant assignment, never a missed one.
func (g *consumerGroup) bumpEpoch(s *State) {
	g.epoch++
	g.needsReassignment = false
	if g.rebalance == nil {
		g.beginRebalance(s)
		g.stateTimestamp = s.now.UnixMilli()
	}
	s.putGroupRecord(g.group, keyEpochs, g.encodeEpochs())
}

// maybeEndRebalance ends the rebalance if the group is empty or every member has reached its target.
func (g *consumerGroup) maybeEndRebalance(s *State) {
	r, outcome := g.rebalance, Assigned
	switch {
	case r == nil:
		return
	case len(g.byID) == 0:
		outcome = Emptied
	case g.epoch > g.assignmentEpoch || g.reconciledCount < len(g.byID):
		return
	}
	g.stateTimestamp = s.now.UnixMilli()
	r.Generation, r.Members, r.Joined = g.epoch, len(g.byID), s.now
	r.Causes, g.causes = g.causes, nil
	g.endRebalance(s, outcome)
}

func (g *consumerGroup) resetSession(s *State, m *consumerMember) {
	s.timers.arm(&m.sessionTimer, s.now, g.sessionTimeoutOf(s, m))
}

func (g *consumerGroup) sessionTimeoutOf(s *State, m *consumerMember) time.Duration {
	if m.isClassic() {
		return m.sessionTimeout
	}
	return s.configOf(g.group.id).sessionTimeout
}

// expire removes a member whose session has timed out.
func (m *consumerMember) expire(s *State) {
	m.owner.addCause(s, SessionExpired, &m.identity, m.sessionTimer.timeout, nil)
	m.owner.fenceMembers(s, m)
}

// memberDeadline handles a member's deadline for revoking partitions or, for a classic member, for its next join or
// sync.
type memberDeadline struct{ *consumerMember }

func (d memberDeadline) expire(s *State) {
	d.owner.addCause(s, d.deadlineCause, &d.identity, d.rebalanceTimeout, nil)
	d.owner.fenceMembers(s, d.consumerMember)
}

func (m *consumerMember) armDeadline(s *State, why RebalanceReason) {
	m.deadlineCause = why
	s.timers.arm(&m.deadlineTimer, s.now, m.rebalanceTimeout)
}

// updateRevocationTimer arms the rebalance timeout of a member that must revoke partitions, and cancels it otherwise.
func (g *consumerGroup) updateRevocationTimer(s *State, m *consumerMember) {
	switch {
	case m.isClassic(): // its join, sync and heartbeat handlers set the deadline
	case m.state == unrevokedPartitions:
		m.armDeadline(s, NotRevoked)
	default:
		s.timers.cancel(&m.deadlineTimer)
	}
}

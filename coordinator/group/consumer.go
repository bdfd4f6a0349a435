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
	consumerGroupType.load = (*State).loadConsumer
	consumerGroupType.serve = (*State).serveConsumer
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
	groupEpochs
	stateTimestamp int64 // Unix milliseconds at which the last rebalance started or ended
	removalEpoch   int32 // the epoch at which RemoveMembers last emptied the group; not replicated

	byID map[string]*consumerMember
	memberIndex
	topics groupTopics

	assignor         string    // the assignor that computed the target assignment
	nextAssignmentAt time.Time // the target assignment is not recomputed before this time
}

func newConsumerGroup(epoch int32) *consumerGroup {
	return &consumerGroup{
		groupEpochs:    groupEpochs{epoch: epoch, assignmentEpoch: epoch},
		stateTimestamp: -1,
		byID:           map[string]*consumerMember{},
		memberIndex:    newMemberIndex(),
		topics:         newGroupTopics(),
	}
}

// start makes g the group's state machine and arms its timers.
func (g *consumerGroup) start(s *State, entry *group) {
	entry.setMachine(g, &g.machineBase)
	g.topics.pollTimer.handler = topicPoll{g}
	g.assignor = g.assignorName(&s.cfg.Consumer)
	for _, m := range g.sortedMembers() {
		m.restartClocks(s.now)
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
		m.cancelTimers(s)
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

// add adds a member without writing its records.
func (g *consumerGroup) add(m *consumerMember) {
	m.owner = g
	m.sessionTimer.handler = m
	m.deadlineTimer.handler = memberDeadline{m}

	g.byID[m.id] = m
	g.indexProfile(m)
	g.indexAssignment(m)
}

// setProfile replaces and stores a member's profile.
func (g *consumerGroup) setProfile(s *State, m *consumerMember, p profile) {
	// The extra reference keeps the topics that are in both subscriptions from looking unused in between.
	pinned := g.refSubscription(p.subscription)
	g.unindexProfile(m)
	m.profile = p
	g.indexProfile(m)
	g.unrefSubscription(pinned)

	s.putIfChanged(g.group, keyMember, m.id, m.encodeProfile())
}

// addAndStore adds a member and writes its records. A group polls its topics while it has members.
func (g *consumerGroup) addAndStore(s *State, m *consumerMember) {
	g.add(m)
	m.lastPoll = s.now
	g.putMember(s, m)
	if !g.topics.pollTimer.armed {
		s.timers.arm(&g.topics.pollTimer, s.now, topicPollInterval)
	}
}

// putMember writes a member's records. The profile comes last, because the others are ignored without it. A truncated
// append thus never leaves half a member.
func (g *consumerGroup) putMember(s *State, m *consumerMember) {
	s.putIfChanged(g.group, keyOwned, m.id, m.encodeOwned())
	s.putIfChanged(g.group, keyTarget, m.id, encodeTarget(m.target))
	s.putIfChanged(g.group, keyMember, m.id, m.encodeProfile())
}

// removeAndDelete removes a member and deletes its records.
func (g *consumerGroup) removeAndDelete(s *State, m *consumerMember) {
	m.cancelTimers(s)
	delete(g.byID, m.id)
	s.checkReleases(g.group.id)
	g.unindexProfile(m)
	g.unindexAssignment(m)

	// The profile goes first, for the reason given at putMember.
	for _, key := range []int16{keyMember, keyOwned, keyTarget} {
		s.putIfChanged(g.group, key, m.id, nil)
	}
}

// replaceMember transfers a member's profile and partitions to a new member id, without a rebalance.
func (g *consumerGroup) replaceMember(s *State, old *consumerMember, id string) *consumerMember {
	successor := &consumerMember{
		profile:          old.profile,
		memberAssignment: memberAssignment{epoch: joinEpoch, assigned: forSuccessor(old.owned())},
		target:           old.target,
	}
	successor.id = id

	// The extra reference keeps the member's topics from looking unused in between.
	pinned := g.refSubscription(successor.subscription)
	g.removeAndDelete(s, old)
	g.addAndStore(s, successor)
	g.unrefSubscription(pinned)
	return successor
}

// fenceMembers removes members from the group, which frees their partitions and starts a rebalance
// (consumerGroupFenceMembers). If only classic members remain, it downgrades the group. The caller has already recorded
// the causes.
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

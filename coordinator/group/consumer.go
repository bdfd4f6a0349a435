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

var consumerKind = &kind{records: []recordType{
	{key: keyEpochs, members: true}, {key: keyMember, each: true}, {key: keyOwned, each: true}, {key: keyTarget, each: true}, {key: keyTopic, each: true},
}}

func init() {
	consumerKind.load, consumerKind.serve = (*State).loadConsumer, (*State).serveConsumer
	register(consumerKind)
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
	soft
	epoch         int32 // moves when members, subscriptions or topics change
	assignedEpoch int32 // the epoch for which the members' targets were computed
	since         int64 // the last rebalance began or ended, in milliseconds

	byID    map[string]*consumerMember
	static  map[string]*consumerMember // by instance id
	owners  map[partitionID]*consumerMember
	settled int // members that have their target of assignedEpoch
	bytes   int // of the members' records

	classicMembers int
	supported      map[string]int // those members by the protocols that they support

	subscriptions map[string]*consumerSubscription // equal ones once
	topics        groupTopics

	assignor string    // that made the targets
	assignAt time.Time // the earliest time for the next targets
	torn     bool      // its records were cut off in the middle of a change: the targets are computed anew
}

// progress is how far a member has come towards its target (Kafka's MemberState).
type progress uint8

const (
	arrived    progress = iota // it has its target of its own epoch
	unrevoked                  // it must give up partitions first
	unreleased                 // some of its target still belongs to others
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
	of *consumerGroup

	epoch, previous    int32 // previous: the last that the member is known to have
	progress           progress
	assigned, revoking []ownedSince  // sorted; both are its own
	target             []partitionID // sorted
	origin             origin        // the request that changed its epoch or partitions last
	changed            time.Time     // and when, as far as this activation knows
	delivery           Delivery

	session, due timer
	dueFor       Why // due removes it for this
	presence
	work
}

func newConsumerGroup(epoch int32) *consumerGroup {
	return &consumerGroup{
		epoch: epoch, assignedEpoch: epoch, since: -1,
		byID: map[string]*consumerMember{}, static: map[string]*consumerMember{}, owners: map[partitionID]*consumerMember{},
		supported: map[string]int{}, subscriptions: map[string]*consumerSubscription{}, topics: newGroupTopics(),
	}
}

// run makes n the group's state machine, and arms its timers.
func (n *consumerGroup) run(s *State, g *group) {
	g.setMachine(n, &n.soft)
	n.topics.look.of, n.assignor = topicsDue{n}, n.assignorName(&s.cfg.Consumer)
	for _, m := range n.sorted() {
		m.polled, m.changed = s.now, s.now // as far as is known
		m.delivery.Changed(s.now)
		n.resetSession(s, m)
		n.awaitRevocation(s, m)
	}
	if len(n.byID) > 0 {
		s.timers.arm(&n.topics.look, s.now, looksSoon)
	}
}

func (n *consumerGroup) stop(s *State) {
	s.timers.cancel(&n.topics.look)
	for _, m := range n.byID {
		s.timers.cancel(&m.session)
		s.timers.cancel(&m.due)
	}
}

// conclude has nothing to do: each change yields its records at once.
func (n *consumerGroup) conclude(*State) {}

// sorted gives the members in the order of Kafka's RangeAssignor: static ones first, by instance id.
func (n *consumerGroup) sorted() []*consumerMember {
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
	m.of, m.session.of, m.due.of = n, m, memberDue{m}
	n.byID[m.id] = m
	n.countProfile(m, 1)
	n.countPartitions(m, 1)
}

// countProfile updates what the group knows of all profiles, when one comes (1) or goes (-1).
func (n *consumerGroup) countProfile(m *consumerMember, more int) {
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
		tally(n.supported, p.name, more)
	}
	n.bytes += more * m.size()
	m.subscription = n.countSubscription(m.subscription, more)
}

// countPartitions does the same for a member's epoch and partitions.
func (n *consumerGroup) countPartitions(m *consumerMember, more int) {
	if n.isSettled(m) {
		n.settled += more
	}
	for _, list := range [][]ownedSince{m.assigned, m.revoking} {
		for _, p := range list {
			if more > 0 {
				n.owners[p.partitionID] = m
			} else if n.owners[p.partitionID] == m {
				delete(n.owners, p.partitionID)
			}
		}
	}
}

// tally counts a key up or down, and says whether it has appeared or gone.
func tally[K comparable](counts map[K]int, key K, more int) (turned bool) {
	before := counts[key]
	if before+more == 0 {
		delete(counts, key)
		return true
	}
	counts[key] = before + more
	return before == 0
}

func (n *consumerGroup) isSettled(m *consumerMember) bool {
	return m.progress == arrived && m.epoch == n.assignedEpoch
}

// setProfile stores what a member says of itself.
func (n *consumerGroup) setProfile(s *State, m *consumerMember, p profile) {
	if own := n.subscriptions[p.subscription.key]; own != nil {
		p.subscription = own
	}
	kept := n.countSubscription(p.subscription, 1) // topics of both the old and the new one never look unused
	n.countProfile(m, -1)
	m.profile = p
	n.countProfile(m, 1)
	n.countSubscription(kept, -1)
	s.putIfNew(n.group, keyMember, m.id, m.encodeProfile())
}

// enlist adds a member and stores it. Its profile goes last: without that, its other records count for nothing.
func (n *consumerGroup) enlist(s *State, m *consumerMember) {
	n.add(m)
	m.polled = s.now
	n.putMember(s, m)
	if !n.topics.look.queued {
		s.timers.arm(&n.topics.look, s.now, looksEvery)
	}
}

func (n *consumerGroup) putMember(s *State, m *consumerMember) {
	s.putIfNew(n.group, keyOwned, m.id, m.encodeOwned())
	s.putIfNew(n.group, keyTarget, m.id, encodeTarget(m.target))
	s.putIfNew(n.group, keyMember, m.id, m.encodeProfile())
}

// discharge is the reverse of enlist.
func (n *consumerGroup) discharge(s *State, m *consumerMember) {
	s.timers.cancel(&m.session)
	s.timers.cancel(&m.due)
	delete(n.byID, m.id)
	n.countProfile(m, -1)
	n.countPartitions(m, -1)
	for _, key := range []int16{keyMember, keyOwned, keyTarget} {
		s.putIfNew(n.group, key, m.id, nil)
	}
}

// succeed gives a member's place and partitions to a new id, without a rebalance.
func (n *consumerGroup) succeed(s *State, old *consumerMember, id string) *consumerMember {
	m := &consumerMember{profile: old.profile, assigned: old.inherited(), target: old.target}
	m.id = id
	kept := n.countSubscription(m.subscription, 1)
	n.discharge(s, old)
	n.enlist(s, m)
	n.countSubscription(kept, -1)
	return m
}

// remove takes members out of the group (consumerGroupFenceMembers). Their causes have been noted.
func (n *consumerGroup) remove(s *State, gone ...*consumerMember) {
	if n.mayDowngrade(s, gone) {
		n.downgrade(s, gone)
		return
	}
	n.advance(s)
	for _, m := range gone {
		n.discharge(s, m)
	}
	n.dropUnusedTopics(s)
	if len(n.byID) == 0 {
		s.timers.cancel(&n.topics.look)
	}
	n.noteEnd(s)
}

// advance begins the next epoch. Its record comes before those of its cause: if an append is cut off between them, the targets
// are computed once too often, and never too seldom.
func (n *consumerGroup) advance(s *State) {
	n.epoch++
	n.torn = false
	if n.rebalance == nil {
		n.beginRebalance(s)
		n.since = s.now.UnixMilli()
	}
	s.putWhole(n.group, keyEpochs, n.encodeEpochs())
}

// noteEnd ends the rebalance once all members have their targets.
func (n *consumerGroup) noteEnd(s *State) {
	r, outcome := n.rebalance, Assigned
	switch {
	case r == nil:
		return
	case len(n.byID) == 0:
		outcome = Emptied
	case n.epoch > n.assignedEpoch || n.settled < len(n.byID):
		return
	}
	n.since = s.now.UnixMilli()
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
	m.of.because(s, SessionExpired, &m.identity, m.session.full, nil)
	m.of.remove(s, m)
}

// memberDue is a member's deadline for giving up partitions or, with the classic protocol, for its next join or sync.
type memberDue struct{ *consumerMember }

func (d memberDue) expire(s *State) {
	d.of.because(s, d.dueFor, &d.identity, d.rebalanceTimeout, nil)
	d.of.remove(s, d.consumerMember)
}

func (m *consumerMember) setDue(s *State, why Why) {
	m.dueFor = why
	s.timers.arm(&m.due, s.now, m.rebalanceTimeout)
}

// awaitRevocation gives a member its rebalance time-out to give up partitions.
func (n *consumerGroup) awaitRevocation(s *State, m *consumerMember) {
	switch {
	case m.isClassic(): // its deadlines follow its requests
	case m.progress == unrevoked:
		m.setDue(s, NotRevoked)
	default:
		s.timers.cancel(&m.due)
	}
}

package group

import (
	"bytes"
	"cmp"
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// ClassicType is Kafka's name of the protocol.
const ClassicType = "classic"

func init() {
	register(&groupType{
		records: []recordType{{key: keyGroup, changesMembership: true}, {key: keyRound}, {key: keyDeparted}},
		load:    (*State).loadClassic,
		serve:   (*State).serveClassic,
	})
}

func (s *State) serveClassic(in *Input) bool {
	switch req := in.Request.(type) {
	case *kmsg.JoinGroupRequest:
		s.joinGroup(in, req)
	case *kmsg.SyncGroupRequest:
		s.syncGroup(in, req)
	case *kmsg.HeartbeatRequest:
		s.heartbeatGroup(in, req)
	case *kmsg.LeaveGroupRequest:
		s.leaveGroup(in, req)
	case *kmsg.DescribeGroupsRequest:
		s.describeGroups(in, req)
	default:
		return false
	}
	return true
}

// classicState is the state of a classic group. Dead is a missing group: nothing here is ever in it.
type classicState uint8

const (
	empty classicState = iota
	preparingRebalance
	completingRebalance
	stable
)

func (s classicState) String() string {
	return [...]string{"Empty", "PreparingRebalance", "CompletingRebalance", "Stable"}[s]
}

// classicGroup is the state machine of a group with the classic protocol (Kafka's ClassicGroup). Members are in the order
// they joined, where Kafka uses the order of a hash map of random ids.
type classicGroup struct {
	machineBase
	state, previous       classicState
	generation            int32
	protocolType          *string
	protocol              *string
	leader                string // "": none
	stateTimestamp        int64  // of the state, milliseconds; -1: not known
	members               []*member
	byID                  map[string]*member
	static                map[string]*member // by instance id
	pending               map[string]*pendingMember
	awaitingJoin          int            // members whose join is parked
	supported             map[string]int // members by the protocols they support
	subscribed            map[string]bool
	origins               map[requestID]string // ids of members and pending ones, by the requests that created them
	departed              bitmap               // the members that have left this generation, by seat
	departedDirty         bool                 // departed has changed in this Step or Tick
	newMemberAdded        bool                 // one was added while the initial rebalance is delayed
	size                  memberSize           // of all members
	metadata              metadataPool         // the metadata of all members
	joinPhase             timer
	syncPhase             timer
	initial               bool          // joinPhase is the delay of the initial rebalance
	delay, remainingDelay time.Duration // of the initial rebalance: this delay, and what may be added
}

// protocol is one that the member supports, with its metadata (for consumers: the subscription).
type protocol struct {
	name     string
	metadata []byte
}

// requestID names the request by which a client got its member id: one sent again after a failover has no id yet.
type requestID struct {
	session Session
	ordinal uint64
}

type member struct {
	identity
	group            *classicGroup
	rebalanceTimeout time.Duration
	sessionTimeout   time.Duration
	protocols        []protocol
	assignment       []byte
	origin           requestID
	slot             int // in the list of its generation's members, from 1; 0: it is not in it

	isNew      bool          // its first join is parked
	join, sync parkedRequest // requests that wait for an answer
	awaitsSync bool          // has not synced in this generation
	session    timer
	connectionHistory
	consumerActivity
}

// pendingMember is a member id that was handed out with MEMBER_ID_REQUIRED and has not joined.
type pendingMember struct {
	group  *classicGroup
	id     string
	origin requestID
	timer  timer
}

// parkedRequest is a request whose reply is held back.
type parkedRequest struct {
	call    uint64
	version int16
	at      time.Time // since when it is parked
}

func newClassicGroup() *classicGroup {
	return &classicGroup{stateTimestamp: -1, byID: map[string]*member{}}
}

func (c *classicGroup) protocolName() string {
	if c.protocol == nil {
		return ""
	}
	return *c.protocol
}

func (c *classicGroup) protocolTypeName() string {
	if c.protocolType == nil {
		return ""
	}
	return *c.protocolType
}

func (c *classicGroup) transition(to classicState, now time.Time) {
	c.previous, c.state, c.stateTimestamp = c.state, to, now.UnixMilli()
}

func (c *classicGroup) add(m *member) {
	if m.instance != nil {
		if c.static == nil {
			c.static = map[string]*member{}
		}
		c.static[*m.instance] = m
	}
	if c.leader == "" {
		c.leader = m.id
	}
	m.group, m.session.handler = c, m
	c.members = append(c.members, m)
	c.byID[m.id] = m
	c.indexMember(m, 1)
	c.removePending(m.id)
}

// indexMember updates supported, said, size, origins and awaitingJoin when a member comes (1) or goes (-1).
func (c *classicGroup) indexMember(m *member, n int) {
	if c.supported == nil {
		c.supported = map[string]int{}
	}
	for i := range m.protocols {
		p := &m.protocols[i]
		if c.supported[p.name] += n; c.supported[p.name] == 0 {
			delete(c.supported, p.name)
		}
		if n > 0 {
			p.metadata = c.metadata.intern(p.metadata)
		} else {
			c.metadata.release(p.metadata)
		}
	}
	size := m.size()
	c.size.names += n * size.names
	c.size.largest += n * size.largest
	c.size.all += n * size.all
	if m.origin.ordinal != 0 {
		c.indexOrigin(m.origin, m.id, n > 0)
	}
	if m.join.call != 0 {
		c.awaitingJoin += n
	}
}

func (c *classicGroup) indexOrigin(o requestID, id string, added bool) {
	switch {
	case added && c.origins == nil:
		c.origins = map[requestID]string{o: id}
	case added:
		c.origins[o] = id
	case c.origins[o] == id:
		delete(c.origins, o)
	}
}

// memberSize is the members' size in the record of a join round without metadata, and the size of their metadata: the largest
// of each member, as that protocol may be chosen, and all.
type memberSize struct{ names, largest, all int }

func (m *member) size() (s memberSize) {
	s.names = 64 + len(m.id) + len(m.clientID) + len(m.clientHost)
	if m.instance != nil {
		s.names += len(*m.instance)
	}
	for _, p := range m.protocols {
		s.names += 6 + len(p.name)
		s.largest = max(s.largest, len(p.metadata))
		s.all += len(p.metadata)
	}
	return s
}

// exceededLimit returns the limit that m would exceed, or nil. If old is not nil, m replaces it.
func (c *classicGroup) exceededLimit(m, old *member) *Problem {
	size := m.size()
	if old != nil {
		was := old.size()
		size.names -= was.names
		size.largest -= was.largest
	}
	switch {
	case c.size.names+size.names > maxRoundBytes:
		return limitMemberNames
	case c.size.largest+size.largest > maxLeaderMetadataBytes:
		return limitLeaderMetadata
	case c.metadata.bytes+c.metadata.additionalBytes(m.protocols) > maxMetadataBytes:
		return limitMetadata
	}
	return nil
}

// addPending remembers an id that is handed out. Beyond maxPending the oldest are forgotten, a few at once.
func (s *State) addPending(c *classicGroup, p *pendingMember) {
	if len(c.pending) >= maxPending {
		oldest := slices.SortedFunc(maps.Values(c.pending), func(a, b *pendingMember) int {
			return cmp.Compare(a.timer.order, b.timer.order)
		})
		for _, p := range oldest[:maxPending/16] {
			s.dropPending(c, p.id)
		}
	}
	if c.pending == nil {
		c.pending = map[string]*pendingMember{}
	}
	c.pending[p.id] = p
	if p.origin.ordinal != 0 {
		c.indexOrigin(p.origin, p.id, true)
	}
}

func (c *classicGroup) removePending(id string) *pendingMember {
	p := c.pending[id]
	if p == nil {
		return nil
	}
	delete(c.pending, id)
	c.indexOrigin(p.origin, id, false)
	return p
}

// assignSlots notes the places of the members in their generation's records.
func (c *classicGroup) assignSlots() {
	for i, m := range c.members {
		m.slot = i + 1
	}
}

// remove removes a member; its parked requests must have been answered.
func (c *classicGroup) remove(m *member) {
	delete(c.byID, m.id)
	if m.instance != nil && c.static[*m.instance] == m {
		delete(c.static, *m.instance)
	}
	c.indexMember(m, -1)
	i := slices.Index(c.members, m)
	c.members = slices.Delete(c.members, i, i+1)
	if c.leader == m.id {
		c.leader = ""
		if len(c.members) > 0 {
			c.leader = c.members[0].id
		}
	}
}

// update takes a member's data when it joins again.
func (c *classicGroup) update(m *member, protocols []protocol, rebalance, session time.Duration, call parkedRequest) {
	c.indexMember(m, -1)
	m.protocols, m.rebalanceTimeout, m.sessionTimeout, m.join = protocols, rebalance, session, call
	c.indexMember(m, 1)
}

func (c *classicGroup) allJoined() bool {
	return len(c.members) == c.awaitingJoin && len(c.pending) == 0
}

func (c *classicGroup) rebalanceTimeout() time.Duration {
	var d time.Duration
	for _, m := range c.members {
		d = max(d, m.rebalanceTimeout)
	}
	return d
}

// supports says whether a member with that type and those protocols may join.
func (c *classicGroup) supports(protocolType string, protocols []protocol) bool {
	if c.state == empty {
		return protocolType != "" && len(protocols) > 0
	}
	return c.protocolType != nil && *c.protocolType == protocolType &&
		slices.ContainsFunc(protocols, func(p protocol) bool { return c.supported[p.name] == len(c.members) })
}

// electLeader makes sure that the leader is a member that has joined, and reports false if there is none.
func (c *classicGroup) electLeader() bool {
	if c.leader == "" {
		return false
	}
	if l := c.byID[c.leader]; l != nil && l.join.call != 0 {
		return true
	}
	for _, m := range c.members {
		if m.join.call != 0 {
			c.leader = m.id
			return true
		}
	}
	return false
}

// selectProtocol selects the protocol: each member votes for its first one that all support, and most votes win. As in
// Kafka, ties are decided by the order of a java.util.HashMap of the names, as clients may rely on it.
func (c *classicGroup) selectProtocol() string {
	votes := map[string]int{}
	var names []string
	for _, m := range c.members {
		for _, p := range m.protocols {
			if c.supported[p.name] == len(c.members) {
				if votes[p.name]++; votes[p.name] == 1 {
					names = append(names, p.name)
				}
				break
			}
		}
	}
	sortLikeHashMap(names)
	best := ""
	for _, n := range names {
		if votes[n] > votes[best] {
			best = n
		}
	}
	return best
}

// sortLikeHashMap sorts names, given in the order of insertion, as a java.util.HashMap iterates over them: by bucket,
// then by insertion. The table has 16 buckets and doubles when it is three quarters full.
func sortLikeHashMap(names []string) {
	buckets := 16
	if n := len(names); n > 12 {
		buckets = 1 << bits.Len(uint((n*4-1)/3))
	}
	bucket := func(s string) int {
		h := uint32(javaHash(s))
		return int((h ^ h>>16) & uint32(buckets-1))
	}
	slices.SortStableFunc(names, func(a, b string) int { return bucket(a) - bucket(b) })
}

func (m *member) metadata(protocol string) []byte {
	for _, p := range m.protocols {
		if p.name == protocol {
			return p.metadata
		}
	}
	return nil
}

func (m *member) matches(protocols []protocol) bool {
	return slices.EqualFunc(m.protocols, protocols, func(a, b protocol) bool {
		return a.name == b.name && bytes.Equal(a.metadata, b.metadata)
	})
}

// copyAssignments keeps the previous generation's assignments: Describe shows them until there are new ones.
func (c *classicGroup) copyAssignments(before *classicGroup) {
	for _, m := range c.members {
		if b := before.byID[m.id]; b != nil {
			m.assignment = b.assignment
		}
	}
}

// mergeRound adds to a group from its GroupMetadataValue the data that only the record of its join round has: all
// protocols of the members, and the origins of their ids. Membership stays unchanged: an append that was cut off
// between the two records may have left the round a step ahead.
func (c *classicGroup) mergeRound(round *classicGroup) {
	for _, m := range c.members {
		if r := round.byID[m.id]; r != nil {
			c.indexMember(m, -1)
			m.protocols, m.origin = r.protocols, r.origin
			c.indexMember(m, 1)
		}
	}
}

// subscribedTopics is the union of the members' subscriptions, nil if it cannot be known: no consumers, or metadata that
// does not parse.
//
// Unlike Kafka: metadata that promises more topics than it holds is treated like other broken metadata; there the
// generation cannot be made, and the member waits for ever (ClassicGroup.computeSubscribedTopics).
func (c *classicGroup) subscribedTopics() map[string]bool {
	if c.protocolTypeName() != consumerType {
		return nil
	}
	topics, seen := map[string]bool{}, map[*byte]bool{}
	for _, m := range c.members {
		if c.protocol == nil {
			return nil
		}
		said := m.metadata(*c.protocol)
		if len(said) > 0 {
			if seen[&said[0]] { // most are equal
				continue
			}
			seen[&said[0]] = true
		}
		subscribed, ok := parseSubscription(said)
		if !ok {
			return nil
		}
		for _, topic := range subscribed {
			topics[topic] = true
		}
	}
	return topics
}

// parseSubscription gives the topics of a consumer's metadata. It reads only the prefix that all versions of
// ConsumerProtocolSubscription share: topics and user data.
func parseSubscription(metadata []byte) (topics []string, ok bool) {
	r := reader{b: metadata}
	r.int16()
	for n := r.int32(); n > 0 && !r.bad; n-- {
		topics = append(topics, r.string())
	}
	r.bytes()
	return topics, !r.bad
}

// joinTopics gives the topics that a client joins for, some perhaps twice.
func joinTopics(join *kmsg.JoinGroupRequest) (names []string) {
	for _, p := range join.Protocols {
		topics, _ := parseSubscription(p.Metadata)
		names = append(names, topics...)
	}
	return names
}

// subscribesTo assumes that a consumer group subscribes to every topic while its subscriptions are not known.
func (c *classicGroup) subscribesTo(topic string) bool {
	if c.subscribed == nil {
		return c.protocolTypeName() == consumerType
	}
	return c.subscribed[topic]
}

func (c *classicGroup) staticID(instance string) (string, bool) {
	m := c.static[instance]
	if m == nil {
		return "", false
	}
	return m.id, true
}

// validateMember is ClassicGroup.validateMember: the error code of a request that names this member and instance.
func (c *classicGroup) validateMember(id string, instance *string) int16 {
	if instance != nil {
		existing, ok := c.staticID(*instance)
		if !ok {
			return errUnknownMember
		}
		if existing != id {
			return errFencedInstance
		}
	}
	if c.byID[id] == nil {
		return errUnknownMember
	}
	return 0
}

// installClassic makes c the group's state machine.
func (s *State) installClassic(g *group, c *classicGroup) {
	g.setMachine(c, &c.machineBase)
	c.joinPhase.handler, c.syncPhase.handler = joinPhase{c}, syncPhase{c}
	for _, m := range c.members {
		m.polled = s.now // as far as is known
	}
}

// ensureMachine is the group's state machine, made if a simple group has not needed one yet: its first members decide on its kind.
func (s *State) ensureMachine(g *group) machine {
	if g.runtime == nil {
		c := newClassicGroup()
		c.stateTimestamp = s.now.UnixMilli()
		s.installClassic(g, c)
	}
	return g.runtime.impl
}

// simpleGroup is a group without members and records of its own (in Kafka it is a classic one, too). It is never changed.
var simpleGroup machine = newClassicGroup()

func (c *classicGroup) mayWrite(in *Input) bool {
	switch req := in.Request.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return req.MemberEpoch == joinEpoch
	case *kmsg.HeartbeatRequest:
		return false
	case *kmsg.SyncGroupRequest:
		return c.state == completingRebalance && c.leader == req.MemberID
	}
	return true // it joins
}

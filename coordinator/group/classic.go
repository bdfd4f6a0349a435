package group

import (
	"bytes"
	"cmp"
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ClassicType is Kafka's name for the classic group type.
const ClassicType = "classic"

var classicGroupType = &groupType{records: []recordType{
	{key: keyGroup, changesMembership: true},
	{key: keyRound},
	{key: keyDeparted},
}}

func init() {
	classicGroupType.load = (*State).loadClassic
	classicGroupType.serve = (*State).serveClassic
	register(classicGroupType)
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

// classicState is the state of a classic group. There is no Dead state: a dead group simply does not exist.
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

// classicGroup is the state machine of a group that uses the classic protocol (Kafka's ClassicGroup). Members are kept
// in join order, whereas Kafka uses the iteration order of a hash map of random ids.
type classicGroup struct {
	machineBase
	state, previousState  classicState
	generation            int32
	protocolType          *string
	protocol              *string
	leader                string // "" if there is none
	stateTimestamp        int64  // Unix milliseconds of the last state change; -1 if unknown
	members               []*member
	byID                  map[string]*member
	static                map[string]*member // by instance id
	pending               map[string]*pendingMember
	awaitingJoin          int            // members whose join is parked
	protocolCounts        map[string]int // number of members that support each protocol
	subscribed            map[string]bool
	idByJoinRequest       map[requestID]string // member ids, including pending ones, by the request that created them
	departedSlots         bitmap               // slots of the members that have left this generation
	departedDirty         bool                 // departedSlots has changed in this Step or Tick
	newMemberAdded        bool                 // a member joined during the initial rebalance delay
	size                  memberSize           // total over all members
	metadata              metadataPool         // deduplicated metadata of all members
	joinPhase             timer
	syncPhase             timer
	inInitialDelay        bool          // joinPhase is timing the initial rebalance delay
	delay, remainingDelay time.Duration // the current initial delay, and how much more is allowed
}

// protocol is a protocol that a member supports, with its metadata. For consumers the metadata is the subscription.
type protocol struct {
	name     string
	metadata []byte
}

// requestID identifies a client request. It lets the coordinator recognize a request that is retried after a failover,
// even if the client has no member id yet.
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
	joinRequestID    requestID
	slot             int // 1-based index in the generation's member list; 0 if not in it

	isNew        bool          // its first join is parked
	join, sync   parkedRequest // requests waiting for a response
	awaitsSync   bool          // has not synced in this generation
	sessionTimer timer
	noResumeFor  int64      // the sidecar start after which its next rejoin must cause a rebalance (resume.go)
	successor    *successor // waits for this member's session to expire; only in a Stable group
	connectionHistory
	consumerActivity
}

// pendingMember is a member id that was issued with MEMBER_ID_REQUIRED and has not been used to join yet.
type pendingMember struct {
	group         *classicGroup
	id            string
	joinRequestID requestID
	timer         timer
}

// parkedRequest is a request whose response is deferred.
type parkedRequest struct {
	call     uint64
	version  int16
	parkedAt time.Time // when it was parked
}

// isParked reports whether a request is waiting for its response. The zero value stands for no request.
func (r *parkedRequest) isParked() bool { return r.call != 0 }

func newClassicGroup() *classicGroup {
	return &classicGroup{stateTimestamp: -1, byID: map[string]*member{}}
}

func (c *classicGroup) protocolName() string     { return stringOrEmpty(c.protocol) }
func (c *classicGroup) protocolTypeName() string { return stringOrEmpty(c.protocolType) }

func (c *classicGroup) transition(to classicState, now time.Time) {
	c.previousState = c.state
	c.state = to
	c.stateTimestamp = now.UnixMilli()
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

	m.group = c
	m.sessionTimer.handler = m
	c.members = append(c.members, m)
	c.byID[m.id] = m
	c.indexMember(m, 1)
}

// indexMember updates the group's counters and indexes when a member is added (n = 1) or removed (n = -1).
func (c *classicGroup) indexMember(m *member, n int) {
	if c.protocolCounts == nil {
		c.protocolCounts = map[string]int{}
	}

	for i := range m.protocols {
		p := &m.protocols[i]
		addCount(c.protocolCounts, p.name, n)
		if n > 0 {
			p.metadata = c.metadata.intern(p.metadata)
		} else {
			c.metadata.unref(p.metadata)
		}
	}

	size := m.size()
	c.size.nameBytes += n * size.nameBytes
	c.size.largestMetadata += n * size.largestMetadata
	c.size.totalMetadata += n * size.totalMetadata
	c.indexJoinRequest(m.joinRequestID, m.id, n > 0)
	if m.join.isParked() {
		c.awaitingJoin += n
	}
}

func (c *classicGroup) indexJoinRequest(o requestID, id string, added bool) {
	switch {
	case o.ordinal == 0:
	case added && c.idByJoinRequest == nil:
		c.idByJoinRequest = map[requestID]string{o: id}
	case added:
		c.idByJoinRequest[o] = id
	case c.idByJoinRequest[o] == id:
		delete(c.idByJoinRequest, o)
	}
}

// memberSize measures members in bytes. nameBytes is their size in the round record without metadata, largestMetadata
// is the metadata of each member's largest protocol (which might be selected), and totalMetadata is the metadata of
// every protocol.
type memberSize struct{ nameBytes, largestMetadata, totalMetadata int }

func (m *member) size() (s memberSize) {
	s.nameBytes = 64 + len(m.id) + len(m.clientID) + len(m.clientHost) + len(stringOrEmpty(m.instance))
	for _, p := range m.protocols {
		s.nameBytes += 6 + len(p.name)
		s.largestMetadata = max(s.largestMetadata, len(p.metadata))
		s.totalMetadata += len(p.metadata)
	}
	return s
}

// exceededLimit returns the size limit that adding m would exceed, or nil. If old is not nil, m replaces it.
func (c *classicGroup) exceededLimit(m, old *member) *Problem {
	size := m.size()
	if old != nil {
		was := old.size()
		size.nameBytes -= was.nameBytes
		size.largestMetadata -= was.largestMetadata
	}

	switch {
	case c.size.nameBytes+size.nameBytes > maxRoundBytes:
		return limitMemberNames
	case c.size.largestMetadata+size.largestMetadata > maxLeaderMetadataBytes:
		return limitLeaderMetadata
	case c.metadata.bytes+c.metadata.additionalBytes(m.protocols) > maxMetadataBytes:
		return limitMetadata
	}
	return nil
}

// addPending records a newly issued member id. At maxPending ids, it evicts a batch of the oldest.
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
	c.indexJoinRequest(p.joinRequestID, p.id, true)
}

// assignSlots numbers the members in the order in which the generation's records list them.
func (c *classicGroup) assignSlots() {
	for i, m := range c.members {
		m.slot = i + 1
	}
}

// remove removes a member. The caller must have completed its parked requests.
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

// update applies a rejoining member's protocols and timeouts, and parks its join.
func (c *classicGroup) update(m *member, protocols []protocol, rebalance, session time.Duration, call parkedRequest) {
	c.indexMember(m, -1)
	m.protocols = protocols
	m.rebalanceTimeout = rebalance
	m.sessionTimeout = session
	m.join = call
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

// supports reports whether a member with this protocol type and these protocols may join.
func (c *classicGroup) supports(protocolType string, protocols []protocol) bool {
	if c.state == empty {
		return protocolType != "" && len(protocols) > 0
	}
	return c.protocolType != nil && *c.protocolType == protocolType &&
		slices.ContainsFunc(protocols, func(p protocol) bool { return c.protocolCounts[p.name] == len(c.members) })
}

// electLeader makes sure that the leader is a member that has rejoined. It returns false if no member has.
func (c *classicGroup) electLeader() bool {
	if c.leader == "" {
		return false
	}
	if l := c.byID[c.leader]; l != nil && l.join.isParked() {
		return true
	}

	for _, m := range c.members {
		if m.join.isParked() {
			c.leader = m.id
			return true
		}
	}
	return false
}

// selectProtocol picks the group's protocol. Each member votes for its first protocol that all members support, and the
// most votes win. Ties are broken by java.util.HashMap order, as in Kafka, because clients may rely on it.
func (c *classicGroup) selectProtocol() string {
	votes := map[string]int{}
	var names []string
	for _, m := range c.members {
		for _, p := range m.protocols {
			if c.protocolCounts[p.name] == len(c.members) {
				votes[p.name]++
				if votes[p.name] == 1 {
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

// copyAssignments copies the previous generation's assignments, which DescribeGroups shows until there are new ones.
func (c *classicGroup) copyAssignments(before *classicGroup) {
	for _, m := range c.members {
		if b := before.byID[m.id]; b != nil {
			m.assignment = b.assignment
		}
	}
}

// mergeRound completes a group that was decoded from its GroupMetadataValue with the data that only the round record
// has: every member's full protocol list, and the request that created its id. It does not change membership, because
// an append that was truncated between the two records can leave the round one step ahead.
func (c *classicGroup) mergeRound(round *classicGroup) {
	for _, m := range c.members {
		if r := round.byID[m.id]; r != nil {
			c.indexMember(m, -1)
			m.protocols = r.protocols
			m.joinRequestID = r.joinRequestID
			c.indexMember(m, 1)
		}
	}
}

// subscribedTopics returns the union of the members' subscriptions. It returns nil if they are unknown, because the
// members are not consumers or their metadata does not parse.
//
// Unlike Kafka: metadata whose topic count exceeds its contents is treated like any other malformed metadata. Kafka
// fails to create the generation, and the member waits forever (ClassicGroup.computeSubscribedTopics).
func (c *classicGroup) subscribedTopics() map[string]bool {
	if c.protocolTypeName() != consumerType {
		return nil
	}

	topics := map[string]bool{}
	seen := map[*byte]bool{}
	for _, m := range c.members {
		if c.protocol == nil {
			return nil
		}
		metadata := m.metadata(*c.protocol)
		if len(metadata) > 0 {
			// Most members share one copy, which is parsed only once.
			if seen[&metadata[0]] {
				continue
			}
			seen[&metadata[0]] = true
		}
		subscribed, ok := parseSubscription(metadata)
		if !ok {
			return nil
		}
		for _, topic := range subscribed {
			topics[topic] = true
		}
	}
	return topics
}

// parseSubscription returns the topics in a consumer's metadata. It reads only the prefix that is common to all
// versions of ConsumerProtocolSubscription: the topics and the user data.
func parseSubscription(metadata []byte) (topics []string, ok bool) {
	r := kbin.Reader{Src: metadata}
	r.Int16()
	for n := r.Int32(); n > 0 && r.Ok(); n-- {
		topics = append(topics, string(shortBytes(&r)))
	}
	r.NullableBytes()
	return topics, r.Ok()
}

// joinTopics returns the topics that a JoinGroup request subscribes to, possibly with duplicates.
func joinTopics(join *kmsg.JoinGroupRequest) (names []string) {
	for _, p := range join.Protocols {
		topics, _ := parseSubscription(p.Metadata)
		names = append(names, topics...)
	}
	return names
}

// subscribesTo reports whether the group subscribes to the topic. Consumers whose subscriptions are unknown are assumed
// to subscribe to everything.
func (c *classicGroup) subscribesTo(topic string) bool {
	if c.subscribed == nil {
		return c.protocolTypeName() == consumerType
	}
	return c.subscribed[topic]
}

// validateMember returns the error code for a request with this member and instance id (ClassicGroup.validateMember).
func (c *classicGroup) validateMember(id string, instance *string) int16 {
	switch {
	case instance != nil && c.static[*instance] == nil:
		return errUnknownMember
	case instance != nil && c.static[*instance].id != id:
		return errFencedInstance
	case c.byID[id] == nil:
		return errUnknownMember
	}
	return 0
}

// installClassic makes c the group's state machine.
func (s *State) installClassic(g *group, c *classicGroup) {
	g.setMachine(c, &c.machineBase)
	c.joinPhase.handler = joinPhase{c}
	c.syncPhase.handler = syncPhase{c}
	for _, m := range c.members {
		// The real time is unknown.
		m.lastPoll = s.now
	}
}

// ensureMachine returns the group's state machine. A simple group gets an empty classic one; its first member then
// determines the type.
func (s *State) ensureMachine(g *group) machine {
	if g.runtime == nil {
		c := newClassicGroup()
		c.stateTimestamp = s.now.UnixMilli()
		s.installClassic(g, c)
	}
	return g.runtime.impl
}

// simpleGroup is the shared, read-only state machine of all groups that have only offsets. Kafka also treats these as
// classic groups.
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
	return true // JoinGroup
}

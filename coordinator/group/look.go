package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// groupInfo describe a group of any kind at a moment. All views of groups begin with them.
type groupInfo struct {
	groupType    string // Kafka's name of it
	state        string // and of its state
	protocolType string
	protocol     string
	generation   int32 // or epoch
	since        int64 // of the state, in milliseconds; not positive: not known
	members      int
	empty        bool // it has none: it may be deleted
	idle         bool // nor is anybody about to be one
}

// memberInfo describe a member.
type memberInfo struct {
	*identity
	metadata   []byte // that it joined with, for the group's protocol
	assignment []byte // as consumers encode it, if they are consumers
}

// Doing is a member's current activity.
type Doing string

// All activities.
const (
	Consuming Doing = "consuming"      // it has its partitions
	Awaited   Doing = "awaited"        // others wait for it to join again
	Waiting   Doing = "joined"         // it waits for others to join
	Assigning Doing = "assigning"      // it leads, and has yet to assign the partitions
	Synced    Doing = "synced"         // it waits for the leader to assign them
	Unsynced  Doing = "has_not_synced" // it has yet to ask for its partitions
	// With the consumer protocol:
	Untold    Doing = "not_told"  // its next heartbeat tells it of a change
	Revoking  Doing = "revoking"  // it has yet to give up partitions
	Expecting Doing = "expecting" // it waits for partitions that others give up
	Away      Doing = "away"      // a static member has left, and its place is kept
)

// Look is a group's state at a moment. It shares nothing with the State.
type Look struct {
	Group        string    `json:"group"`
	Type         string    `json:"group_type,omitempty"` // classic or consumer
	State        string    `json:"state"`                // Kafka's name
	Since        time.Time `json:"since,omitzero"`
	ProtocolType string    `json:"protocol_type"`
	Protocol     string    `json:"protocol"`
	Generation   int32     `json:"generation"`
	Leader       string    `json:"leader"` // its member id
	// The current rebalance: its beginning and causes, and the end of its present phase, even if members are missing.
	Began  time.Time `json:"began,omitzero"`
	Until  time.Time `json:"until,omitzero"`
	First  bool      `json:"first"` // the group was empty: it waits for more members until then
	Causes []Cause   `json:"causes"`

	Members  []MemberLook `json:"members"`
	Pending  []Pending    `json:"pending"`
	Offsets  []OffsetLook `json:"offsets"`
	captured []capturedTopic
}

// MemberLook is one member.
type MemberLook struct {
	MemberName
	Type             string            `json:"member_type,omitempty"` // its protocol: classic or consumer
	Epoch            int32             `json:"epoch"`                 // or its generation
	Doing            Doing             `json:"doing"`
	Since            time.Time         `json:"since,omitzero"` // the start of its activity
	Heard            time.Time         `json:"heard,omitzero"` // its last sign of life
	SessionTimeout   int32             `json:"session_timeout_ms"`
	RebalanceTimeout int32             `json:"rebalance_timeout_ms"`
	Topics           []string          `json:"topics"` // that it subscribes to
	Pattern          string            `json:"pattern,omitempty"`
	Partitions       []TopicPartitions `json:"partitions"`
	Moving           []TopicPartitions `json:"moving,omitempty"` // those that it is revoking, or expecting
	Commits          int64             `json:"commits"`          // requests, since this coordinator is active or it joined
	FirstCommit      time.Time         `json:"first_commit,omitzero"`
	LastCommit       time.Time         `json:"last_commit,omitzero"`
	Polled           time.Time         `json:"polled,omitzero"` // it joined or committed last: since then it may be busy with one batch
	subscription     []byte
	assignment       []byte
}

// TopicPartitions are partitions of a topic.
type TopicPartitions struct {
	Topic      string  `json:"topic"`
	Partitions []int32 `json:"partitions"`
}

// Pending is a member id that was handed out and not used yet. The others wait for it as for a member.
type Pending struct {
	Member string    `json:"member"`
	Until  time.Time `json:"until"`
}

// OffsetLook is a committed offset.
type OffsetLook struct {
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"`
	Committed time.Time `json:"committed,omitzero"`
	Metadata  string    `json:"metadata,omitempty"`
	// Not known to the State, but filled in by callers: the partition's first offset and its end, and the distance to that.
	Start *int64 `json:"start,omitempty"`
	End   *int64 `json:"end"`
	Lag   *int64 `json:"lag"`
	// Seconds since the first record after the offset was written.
	Behind *float64 `json:"behind_seconds"`
	// No record lies between the offset and this one, if the log still ends there: transactions leave markers that nobody reads.
	// Without an offset: no record has come since the first look, if it still ends there.
	NothingUntil int64 `json:"nothing_until,omitempty"`
	// The group's progress there, one of tracing.Status, and its start if worse than moving; empty: not known yet.
	Status      string    `json:"status"`
	StatusSince time.Time `json:"status_since,omitzero"`
}

// Look gives a group's current state, false if there is none. Slow parts are left to Read.
func (s *State) Look(id string, topics Topics) (Look, bool) {
	g := s.groups[id]
	if g == nil || !g.exists() {
		return Look{}, false
	}
	m := g.machine()
	f := m.info()
	l := Look{
		Group: id, Type: f.groupType, State: f.state, ProtocolType: f.protocolType, Protocol: f.protocol, Generation: f.generation,
		Causes: []Cause{}, Members: []MemberLook{}, Pending: []Pending{}, Offsets: []OffsetLook{}, captured: s.captureOffsets(g, topics),
	}
	if f.since > 0 {
		l.Since = time.UnixMilli(f.since)
	}
	if g.runtime != nil && g.runtime.rebalance != nil {
		l.Began = g.runtime.rebalance.Began
		l.Causes = append(append(l.Causes, g.runtime.rebalance.Causes...), g.runtime.causes...)
	}
	for of := range m.eachMember() {
		l.Members = append(l.Members, MemberLook{MemberName: of.name(), Doing: Consuming, Topics: []string{}, Partitions: []TopicPartitions{}})
	}
	m.addDetails(s, &l)
	return l, true
}

// Read fills in the offsets, and the members' topics and partitions. It needs nothing of the State.
func (l *Look) Read() {
	for i := range l.Members {
		m := &l.Members[i]
		if topics, _ := parseSubscription(m.subscription); topics != nil {
			slices.Sort(topics)
			m.Topics = topics
		}
		if m.assignment != nil {
			m.Partitions = Assignment(m.assignment)
		}
		m.subscription, m.assignment = nil, nil
	}
	for at, o := range visibleOffsets(l.captured) {
		l.Offsets = append(l.Offsets, OffsetLook{
			Topic: at.topic, Partition: at.partition, Offset: o.offset, Committed: time.UnixMilli(o.committed), Metadata: string(o.metadata),
		})
	}
	l.captured = nil
}

// Assignment reads a consumer's assignment; unreadable parts are left out.
func Assignment(b []byte) []TopicPartitions {
	all, a := []TopicPartitions{}, kmsg.NewConsumerMemberAssignment()
	if a.ReadFrom(b) == nil {
		for _, t := range a.Topics {
			all = append(all, TopicPartitions{t.Topic, t.Partitions})
		}
	}
	return all
}

// Summary is a group's entry in a list.
type Summary struct {
	Group   string `json:"group"`
	State   string `json:"state"`
	Type    string `json:"protocol_type"`
	Members int    `json:"members"`              // -1: not known, like the next
	Offsets int    `json:"offsets"`              // partitions with a committed offset
	Kind    string `json:"group_type,omitempty"` // classic or consumer
}

// Summary gives a summary of a group, false if there is none.
func (s *State) Summary(id string) (sum Summary, ok bool) {
	g := s.groups[id]
	if g == nil || !g.exists() {
		return sum, false
	}
	f := g.machine().info()
	return Summary{id, f.state, f.protocolType, f.members, g.offsetCount(), f.groupType}, true
}

// offsetCount is the number of partitions with an offset of the group.
func (g *group) offsetCount() (n int) {
	for t := range g.offsets.all() {
		n += t.list.len()
	}
	return n
}

// Weight is the amount of data on a group: its members and offsets.
func (s *State) Weight(id string) int {
	if g := s.groups[id]; g != nil {
		return g.machine().info().members + g.offsetCount()
	}
	return 0
}

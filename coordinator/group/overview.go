package group

import (
	"iter"
	"reflect"
	"slices"
)

// Overview is a lightweight snapshot of a group, for monitoring all groups at once.
type Overview struct {
	ID                            string
	Type                          string // classic or consumer
	State, ProtocolType, Protocol string
	Commits                       uint32 // offsets committed since activation
	Unprotected                   bool   // it lacks its upstream claim; set by the caller
	IsUpstream                    bool   // the upstream cluster owns it; set by the caller
	IsRefused, IsUnmirrored       bool   // see health.Conditions; set by the caller
	ChangedAt                     int64  // Unix milliseconds of the last change of state; unknown unless positive
	Pauses                        Pauses
	PauseEntries                  PauseEntries
	Limit                         *Limit
	Seeks                         []Seek // sorted by partition
	Members                       []OverviewMember
	Offsets                       []OverviewOffset // by topic and partition; empty until decoded
	Departures                    []Departure      // oldest first; set by the caller
	captured                      []capturedTopic
}

// OverviewMember is a member of a group.
type OverviewMember struct {
	ID, ClientID, ClientHost string
	Assignment               []byte // as encoded by the leader; must not be modified
	FirstCommit              int64  // Unix milliseconds of its first commit since activation; none unless positive
}

// OverviewOffset is a committed offset.
type OverviewOffset struct {
	Topic     string
	Partition int32
	Offset    int64
	Committed int64 // Unix milliseconds
}

// Walk is a resumable iterator over the ids of all groups, including known groups owned by the upstream cluster and
// possibly deleted groups. The State may change during the iteration; a group that exists throughout is visited once.
type Walk struct {
	state     *State
	iterators []*reflect.MapIter // unlike a range loop, these can be paused
	id        string
	idValue   reflect.Value // refers to id
}

// Walk returns an iterator over all groups.
func (s *State) Walk() *Walk {
	groups := reflect.ValueOf(s.groups).MapRange()
	owners := reflect.ValueOf(s.table(OwnerRecord)).MapRange()
	w := &Walk{state: s, iterators: []*reflect.MapIter{groups, owners}}
	w.idValue = reflect.ValueOf(&w.id).Elem()
	return w
}

// HasGroups reports whether a Walk would return any id.
func (s *State) HasGroups() bool { return len(s.groups)+len(s.table(OwnerRecord)) > 0 }

// Next returns the next id, in no particular order. ok is false when there are no more.
func (w *Walk) Next() (id string, ok bool) {
	for len(w.iterators) > 0 {
		if !w.iterators[0].Next() {
			w.iterators = w.iterators[1:]
			continue
		}
		w.idValue.SetIterKey(w.iterators[0])

		// The second iterator skips the groups that the first one has visited.
		if len(w.iterators) > 1 || w.state.groups[w.id] == nil {
			return w.id, true
		}
	}
	return "", false
}

// Overview returns a snapshot of a group, or false if it does not exist. The caller must complete
// the snapshot by decoding it, which is the slow part.
func (s *State) Overview(id string, topics Topics) (o Overview, ok bool) {
	g := s.groups[id]
	if g == nil || !g.exists() {
		return o, false
	}

	m := g.machine()
	info := m.info()
	o = Overview{
		ID:           id,
		Type:         info.groupType,
		State:        info.state,
		ProtocolType: info.protocolType,
		Protocol:     info.protocol,
		Commits:      g.commitCount,
		ChangedAt:    info.stateTimestamp,
		captured:     s.captureOffsets(g, topics),
	}

	if c := s.controls[id]; c != nil {
		o.Pauses = c.Pauses
		o.PauseEntries = c.Entries
		o.Limit = c.Limit
		o.Seeks = slices.Clone(c.Seeks)
	}

	for member := range m.eachMember() {
		o.Members = append(o.Members, OverviewMember{member.id, member.clientID, member.clientHost, member.assignment,
			member.firstCommit.UnixMilli()})
	}
	return o, true
}

// Decode decodes the offsets. A deferred commit takes the place of the stored one. It does not access the State.
func (o *Overview) Decode() {
	deferred := deferredCommits(o.Seeks)
	for at, c := range visibleOffsets(o.captured) {
		if seek := deferred[at]; seek != nil {
			c = seek.asCommit(c)
		}
		o.Offsets = append(o.Offsets, OverviewOffset{at.Topic, at.Index, c.offset, c.committedAt})
	}
	o.captured = nil
}

// capturedTopic is a copy of a group's offsets in one topic, to be decoded later.
type capturedTopic struct {
	name    string
	current incarnation
	offsets []partitionOffset
}

func (s *State) captureOffsets(g *group, topics Topics) (captured []capturedTopic) {
	for t := range g.allTopics() {
		k := capturedTopic{name: t.name(), offsets: t.clone()}
		k.current = s.lookUpIncarnation(k.name, topics)
		captured = append(captured, k)
	}
	return captured
}

// visibleOffsets iterates in order over the offsets that clients can see. It skips those of topics that have been
// recreated.
func visibleOffsets(captured []capturedTopic) iter.Seq2[Partition, committedOffset] {
	return func(yield func(Partition, committedOffset) bool) {
		for i := range captured {
			t := &captured[i]
			for _, p := range t.offsets {
				c, ok := decodeOffset(p.value)
				visible := ok && !t.current.replaces(&c, p.partition)
				if visible && !yield(Partition{t.name, p.partition}, c) {
					return
				}
			}
		}
	}
}

package group

import (
	"iter"
	"reflect"
)

// Overview is the data on a group for monitoring all groups.
type Overview struct {
	ID                            string
	Type                          string // classic or consumer
	State, ProtocolType, Protocol string
	Commits                       uint32 // offsets that it has committed since this coordinator is active
	Members                       []OverviewMember
	Offsets                       []OverviewOffset // in the order of topics and partitions, once Read
	captured                      []capturedTopic
}

// OverviewMember is a member of a group.
type OverviewMember struct {
	ID, ClientID, ClientHost string
	Assignment               []byte // as its leader wrote it; do not change it
}

// OverviewOffset is a committed offset.
type OverviewOffset struct {
	Topic     string
	Partition int32
	Offset    int64
	Committed int64 // when, in milliseconds
}

// IDs gives the ids of all groups, unordered, and of some deleted ones. The state may change between two ids: a group that
// exists all the time comes once.
func (s *State) IDs() iter.Seq[string] {
	return func(yield func(string) bool) {
		for id := range s.groups {
			if !yield(id) {
				return
			}
		}
	}
}

// Walk goes through the ids of all groups, including known ones that are at home elsewhere, and some deleted ones. The state may
// change between two ids: a group that exists all the time comes once.
type Walk struct {
	state *State
	rest  []*reflect.MapIter // unlike range, this can be left unfinished
	id    string
	into  reflect.Value // id
}

// Walk begins to go through all groups.
func (s *State) Walk() *Walk {
	w := &Walk{state: s, rest: []*reflect.MapIter{reflect.ValueOf(s.groups).MapRange(), reflect.ValueOf(s.homes).MapRange()}}
	w.into = reflect.ValueOf(&w.id).Elem()
	return w
}

// Next gives the next id, in no order; ok is false after the last.
func (w *Walk) Next() (id string, ok bool) {
	for len(w.rest) > 0 {
		if !w.rest[0].Next() {
			w.rest = w.rest[1:]
			continue
		}
		w.into.SetIterKey(w.rest[0])
		if len(w.rest) > 1 || w.state.groups[w.id] == nil { // else it has come before
			return w.id, true
		}
	}
	return "", false
}

// Groups is the number of groups, including deleted ones that are not forgotten yet.
func (s *State) Groups() int { return len(s.groups) }

// Overview describes a group that is coordinated here; ok is false for any other. Slow parts are left to Read.
func (s *State) Overview(id string, topics Topics) (o Overview, ok bool) {
	g := s.groups[id]
	if g == nil || !g.exists() || s.Home(id) >= Vacating {
		return o, false
	}
	m := g.machine()
	f := m.info()
	o = Overview{ID: id, Type: f.groupType, State: f.state, ProtocolType: f.protocolType, Protocol: f.protocol, Commits: g.commits, captured: s.captureOffsets(g, topics)}
	for of := range m.eachMember() {
		o.Members = append(o.Members, OverviewMember{of.id, of.clientID, of.clientHost, of.assignment})
	}
	return o, true
}

// Read fills in the offsets. It needs nothing of the State.
func (o *Overview) Read() {
	for at, c := range visibleOffsets(o.captured) {
		o.Offsets = append(o.Offsets, OverviewOffset{at.topic, at.partition, c.offset, c.committed})
	}
	o.captured = nil
}

// capturedTopic is a group's commits in a topic at a moment, to be decoded later.
type capturedTopic struct {
	name    string
	current incarnation
	offsets []partitionOffset
}

func (s *State) captureOffsets(g *group, topics Topics) (kept []capturedTopic) {
	for t := range g.offsets.all() {
		k := capturedTopic{name: t.name(), offsets: t.list.clone()}
		k.current = s.lookUpIncarnation(k.name, topics)
		kept = append(kept, k)
	}
	return kept
}

// topicPartition is the partition of an offset in its group.
type topicPartition struct {
	topic     string
	partition int32
}

// visibleOffsets gives the offsets that clients see, in order: none of a topic that was recreated since.
func visibleOffsets(kept []capturedTopic) iter.Seq2[topicPartition, committedOffset] {
	return func(yield func(topicPartition, committedOffset) bool) {
		for i := range kept {
			t := &kept[i]
			for _, p := range t.offsets {
				if c, ok := decodeOffset(p.value); ok && !t.current.replaces(&c, p.partition) && !yield(topicPartition{t.name, p.partition}, c) {
					return
				}
			}
		}
	}
}

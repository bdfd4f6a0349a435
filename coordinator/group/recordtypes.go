package group

import (
	"bytes"
	"cmp"
	"slices"
)

// recordType is a type of record that a kind has of a group.
type recordType struct {
	key     int16
	each    bool // there is one for each member, or whatever else its key names after the group
	members bool // a new value means other members, or other partitions for them
	of      *kind
	place   int // in places, and in records.whole
}

// The types of records of all kinds.
var (
	places      []*recordType
	recordTypes = map[int16]*recordType{} // by key
)

func (t *recordType) add(to *kind) {
	t.of, t.place = to, len(places)
	places = append(places, t)
	recordTypes[t.key] = t
}

// records are the newest ones that the group's kind has of it.
type records struct {
	whole [][]byte // on the group as a whole, by recordType.place: no longer than needed, as there may be a million groups
	each  map[eachKey][]byte
}

// eachKey names the record of a member.
type eachKey struct {
	key    int16
	member string
}

func (r *records) get(k *recordKey) []byte {
	switch {
	case r == nil:
		return nil
	case k.of.each:
		return r.each[eachKey{k.kind, string(k.member)}]
	case k.of.place < len(r.whole):
		return r.whole[k.of.place]
	}
	return nil
}

// swap is State.swap for these records.
func (r *records) swap(k *recordKey, value []byte) (previous []byte) {
	if k.of.each {
		if r.each == nil {
			r.each = map[eachKey][]byte{}
		}
		return swapIn(r.each, eachKey{k.kind, string(k.member)}, value)
	}
	at := k.of.place
	if at >= len(r.whole) {
		if value == nil {
			return nil
		}
		r.whole = append(make([][]byte, 0, at+1), r.whole...)[:at+1]
	}
	previous, r.whole[at] = r.whole[at], value
	used := len(r.whole)
	for used > 0 && r.whole[used-1] == nil {
		used--
	}
	if used < len(r.whole) {
		r.whole = slices.Clone(r.whole[:used])
	}
	return previous
}

func swapIn[K comparable](m map[K][]byte, key K, value []byte) (previous []byte) {
	if previous = m[key]; value == nil {
		delete(m, key)
	} else {
		m[key] = value
	}
	return previous
}

func (r *records) empty() bool { return len(r.whole)+len(r.each) == 0 }

// kind is the one that the records are of. While a group changes its kind there are records of both, and the one that was registered
// first counts: so a single record decides when it has changed.
func (r *records) kind() *kind {
	first := len(places) - 1
	for at := range r.each {
		first = min(first, recordTypes[at.key].place)
	}
	for at, value := range r.whole {
		if value != nil {
			first = min(first, at)
		}
	}
	return places[first].of
}

// record gives the group's record of a type, nil if there is none.
func (g *group) record(key int16) []byte {
	return g.records.get(&recordKey{kind: key, of: recordTypes[key]})
}

// partitionOf is the partition of the group's records of a type.
func (g *group) partitionOf(key int16) int32 {
	if key > lastOfKafka {
		return privatePartition
	}
	return g.partition
}

// putWhole yields a record on the group as a whole.
func (s *State) putWhole(g *group, key int16, value []byte) {
	s.put(g.partitionOf(key), groupKey(key, g.id), value)
}

// putEach yields the record of a member.
func (s *State) putEach(g *group, key int16, member string, value []byte) {
	s.put(g.partitionOf(key), appendString(groupKey(key, g.id), member), value)
}

// putIfNew is putEach, unless the record is so already.
func (s *State) putIfNew(g *group, key int16, member string, value []byte) {
	if !bytes.Equal(g.records.get(&recordKey{kind: key, of: recordTypes[key], member: []byte(member)}), value) {
		s.putEach(g, key, member, value)
	}
}

// forget yields the tombstone of a record on the group as a whole, if there is one.
func (s *State) forget(g *group, key int16) {
	if g.record(key) != nil {
		s.putWhole(g, key, nil)
	}
}

// forgetAll yields the tombstones of the group's records of one kind, those of its first type last.
func (s *State) forgetAll(g *group, of *kind) {
	if g.records == nil {
		return
	}
	var each []eachKey
	for at := range g.records.each {
		if recordTypes[at.key].of == of {
			each = append(each, at)
		}
	}
	slices.SortFunc(each, func(a, b eachKey) int { return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.member, b.member)) })
	for _, at := range each {
		s.putEach(g, at.key, at.member, nil)
	}
	for i := range slices.Backward(of.records) {
		if t := &of.records[i]; !t.each {
			s.forget(g, t.key)
		}
	}
}

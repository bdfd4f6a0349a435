package group

import (
	"bytes"
	"cmp"
	"slices"
)

// recordType is a type of record that a kind has of a group.
type recordType struct {
	key               int16
	perMember         bool // there is one for each member, or whatever else its key names after the group
	changesMembership bool // a new value means other members, or other partitions for them
	groupType         *groupType
	index             int // in places, and in records.whole
}

// The types of records of all kinds.
var (
	orderedRecordTypes []*recordType
	recordTypes        = map[int16]*recordType{} // by key
)

func (t *recordType) add(to *groupType) {
	t.groupType, t.index = to, len(orderedRecordTypes)
	orderedRecordTypes = append(orderedRecordTypes, t)
	recordTypes[t.key] = t
}

// records are the newest ones that the group's kind has of it.
type records struct {
	perGroup  [][]byte // on the group as a whole, by recordType.place: no longer than needed, as there may be a million groups
	perMember map[memberKey][]byte
}

// memberKey names the record of a member.
type memberKey struct {
	key    int16
	member string
}

func (r *records) get(k *recordKey) []byte {
	switch {
	case r == nil:
		return nil
	case k.recordType.perMember:
		return r.perMember[memberKey{k.keyType, string(k.member)}]
	case k.recordType.index < len(r.perGroup):
		return r.perGroup[k.recordType.index]
	}
	return nil
}

// swap is State.swap for these records.
func (r *records) swap(k *recordKey, value []byte) (previous []byte) {
	if k.recordType.perMember {
		if r.perMember == nil {
			r.perMember = map[memberKey][]byte{}
		}
		return swapIn(r.perMember, memberKey{k.keyType, string(k.member)}, value)
	}
	at := k.recordType.index
	if at >= len(r.perGroup) {
		if value == nil {
			return nil
		}
		r.perGroup = append(make([][]byte, 0, at+1), r.perGroup...)[:at+1]
	}
	previous, r.perGroup[at] = r.perGroup[at], value
	used := len(r.perGroup)
	for used > 0 && r.perGroup[used-1] == nil {
		used--
	}
	if used < len(r.perGroup) {
		r.perGroup = slices.Clone(r.perGroup[:used])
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

func (r *records) empty() bool { return len(r.perGroup)+len(r.perMember) == 0 }

// groupType is the one that the records are of. While a group changes its kind there are records of both, and the one that was registered
// first counts: so a single record decides when it has changed.
func (r *records) groupType() *groupType {
	first := len(orderedRecordTypes) - 1
	for at := range r.perMember {
		first = min(first, recordTypes[at.key].index)
	}
	for at, value := range r.perGroup {
		if value != nil {
			first = min(first, at)
		}
	}
	return orderedRecordTypes[first].groupType
}

// record gives the group's record of a type, nil if there is none.
func (g *group) record(key int16) []byte {
	return g.records.get(&recordKey{keyType: key, recordType: recordTypes[key]})
}

// partitionOf is the partition of the group's records of a type.
func (g *group) partitionOf(key int16) int32 {
	if key > maxKafkaKeyType {
		return privatePartition
	}
	return g.partition
}

// putGroupRecord yields a record on the group as a whole.
func (s *State) putGroupRecord(g *group, key int16, value []byte) {
	s.put(g.partitionOf(key), groupKey(key, g.id), value)
}

// putMemberRecord yields the record of a member.
func (s *State) putMemberRecord(g *group, key int16, member string, value []byte) {
	s.put(g.partitionOf(key), appendString(groupKey(key, g.id), member), value)
}

// putIfChanged is putEach, unless the record is so already.
func (s *State) putIfChanged(g *group, key int16, member string, value []byte) {
	if !bytes.Equal(g.records.get(&recordKey{keyType: key, recordType: recordTypes[key], member: []byte(member)}), value) {
		s.putMemberRecord(g, key, member, value)
	}
}

// deleteRecord yields the tombstone of a record on the group as a whole, if there is one.
func (s *State) deleteRecord(g *group, key int16) {
	if g.record(key) != nil {
		s.putGroupRecord(g, key, nil)
	}
}

// deleteRecords yields the tombstones of the group's records of one kind, those of its first type last.
func (s *State) deleteRecords(g *group, of *groupType) {
	if g.records == nil {
		return
	}
	var each []memberKey
	for at := range g.records.perMember {
		if recordTypes[at.key].groupType == of {
			each = append(each, at)
		}
	}
	slices.SortFunc(each, func(a, b memberKey) int { return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.member, b.member)) })
	for _, at := range each {
		s.putMemberRecord(g, at.key, at.member, nil)
	}
	for i := range slices.Backward(of.records) {
		if t := &of.records[i]; !t.perMember {
			s.deleteRecord(g, t.key)
		}
	}
}

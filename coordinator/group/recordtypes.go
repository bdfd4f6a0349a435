package group

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
)

// recordType describes one of the record types that a groupType stores.
type recordType struct {
	key               int16
	perMember         bool // the key has a second name after the group: a member id or a topic
	changesMembership bool // a new value means that the members or their assignments changed
	groupType         *groupType
	index             int // in orderedRecordTypes and records.perGroup
}

// The record types of all group types.
var (
	orderedRecordTypes []*recordType
	recordTypes        = map[int16]*recordType{} // by key
)

func (t *recordType) register(to *groupType) {
	t.groupType = to
	t.index = len(orderedRecordTypes)
	orderedRecordTypes = append(orderedRecordTypes, t)
	recordTypes[t.key] = t
}

// records holds the latest values of a group's type-specific records.
type records struct {
	perGroup  [][]byte // by recordType.index; trimmed, because there may be a million groups
	perMember map[memberKey][]byte
}

// memberKey identifies a per-member record within a group.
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

// swap implements State.swap for these records.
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

	previous = r.perGroup[at]
	r.perGroup[at] = value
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
	previous = m[key]
	if value == nil {
		delete(m, key)
	} else {
		m[key] = value
	}
	return previous
}

func (r *records) empty() bool { return len(r.perGroup)+len(r.perMember) == 0 }

// groupType returns the type that the records belong to. During a conversion there are records of two types, and the
// type that was registered first wins, so a single record commits the conversion.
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

// record returns the value of a per-group record, or nil if there is none.
func (g *group) record(key int16) []byte {
	return g.records.get(&recordKey{keyType: key, recordType: recordTypes[key]})
}

// partitionOf returns the log partition for the group's records of a key type.
func (g *group) partitionOf(key int16) int32 {
	if key > maxKafkaKeyType {
		return privatePartition
	}
	return g.partition
}

// putGroupRecord emits a per-group record.
func (s *State) putGroupRecord(g *group, key int16, value []byte) {
	s.put(g.partitionOf(key), groupKey(key, g.id), value)
}

// putMemberRecord emits a per-member record.
func (s *State) putMemberRecord(g *group, key int16, member string, value []byte) {
	s.put(g.partitionOf(key), kbin.AppendString(groupKey(key, g.id), member), value)
}

// putIfChanged is like putMemberRecord, but does nothing if the record already has this value.
func (s *State) putIfChanged(g *group, key int16, member string, value []byte) {
	current := g.records.get(&recordKey{keyType: key, recordType: recordTypes[key], member: []byte(member)})
	if !bytes.Equal(current, value) {
		s.putMemberRecord(g, key, member, value)
	}
}

// deleteRecord emits a tombstone for a per-group record, if the record exists.
func (s *State) deleteRecord(g *group, key int16) {
	if g.record(key) != nil {
		s.putGroupRecord(g, key, nil)
	}
}

// deleteRecords emits tombstones for all of the group's records of one groupType. Its first record type is deleted
// last.
func (s *State) deleteRecords(g *group, typ *groupType) {
	if g.records == nil {
		return
	}

	var keys []memberKey
	for key := range g.records.perMember {
		if recordTypes[key.key].groupType == typ {
			keys = append(keys, key)
		}
	}

	slices.SortFunc(keys, func(a, b memberKey) int {
		return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.member, b.member))
	})

	for _, key := range keys {
		s.putMemberRecord(g, key.key, key.member, nil)
	}

	for i := range slices.Backward(typ.records) {
		if t := &typ.records[i]; !t.perMember {
			s.deleteRecord(g, t.key)
		}
	}
}

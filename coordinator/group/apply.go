package group

import (
	"bytes"
	"cmp"
	"iter"
	"math"
	"unique"
)

// group holds everything known about one group id. Its durable state is the latest value of each of its records, stored
// as written. The runtime state machine is derived from those records and is dropped on deactivation.
type group struct {
	id            string
	partition     int32
	commitCount   uint32                   // offsets committed since activation
	records       *records                 // nil for most groups, which only have offsets
	lastUsedValue []byte                   // the record of when the group was last used, at a coarse resolution
	importRecord  []byte                   // the record of the offset import from upstream; outlives the group
	offsets       sortedList[topicOffsets] // by topic

	runtime  *machineBase
	lastUsed int64 // Unix milliseconds of the last use since activation; 0 if none
}

// topicOffsets holds a group's offsets for one topic, by partition. Most groups have few topics and partitions, so both
// are kept in lists rather than maps. Names are interned, because a million keys may share a few hundred topics.
type topicOffsets struct {
	topic unique.Handle[string]
	list  sortedList[partitionOffset]
}

func (t *topicOffsets) name() string { return t.topic.Value() }

// searchTopic returns the position of a topic's offsets, or the position at which to insert them.
func (g *group) searchTopic(name string) (position, bool) {
	return g.offsets.search(func(t *topicOffsets) int { return cmp.Compare(t.name(), name) })
}

// topic returns the offsets of a topic, or nil if there are none. The result is valid until the next record is applied.
func (g *group) topic(name string) *topicOffsets {
	if p, ok := g.searchTopic(name); ok {
		return g.offsets.at(p)
	}
	return nil
}

// allOffsets iterates over the group's offsets, ordered by topic and partition.
func (g *group) allOffsets() iter.Seq2[*topicOffsets, *partitionOffset] {
	return g.offsetsFrom("", math.MinInt32)
}

// offsetsFrom is like allOffsets, but starts at the given topic and partition.
func (g *group) offsetsFrom(name string, partition int32) iter.Seq2[*topicOffsets, *partitionOffset] {
	return func(yield func(*topicOffsets, *partitionOffset) bool) {
		at, _ := g.searchTopic(name)
		for t := range g.offsets.from(at) {
			first := position{}
			if t.name() == name {
				first, _ = t.find(partition)
			}
			for p := range t.list.from(first) {
				if !yield(t, p) {
					return
				}
			}
		}
	}
}

type partitionOffset struct {
	partition int32
	value     []byte // OffsetCommitValue
}

func (t *topicOffsets) find(partition int32) (position, bool) {
	if i := int(partition); i >= 0 && i < len(t.list.head) && t.list.head[i].partition == partition {
		return position{0, i}, true // usually all partitions from 0 on have an offset
	}
	return t.list.search(func(p *partitionOffset) int { return cmp.Compare(p.partition, partition) })
}

// value returns the OffsetCommitValue of a partition, or nil if there is none.
func (t *topicOffsets) value(partition int32) []byte {
	if p, ok := t.find(partition); ok {
		return t.list.at(p).value
	}
	return nil
}

// exists reports whether the group has a state machine, group records or offsets. An entry that holds only a last-used
// or import record does not count.
func (g *group) exists() bool {
	return g.runtime != nil || g.records != nil || !g.offsets.empty()
}

// Apply makes r the latest record for its key. Live traffic, replay and undo all share this code, so the State depends
// only on the latest value per key, not on the order across keys. Unknown key types are ignored. The caller may reuse
// r.
func (s *State) Apply(r Record) {
	s.swap(r.Key, bytes.Clone(r.Value))
}

// Record returns the latest value for a key, exactly as it was applied, or nil if the key is absent or deleted. The
// caller must not modify it.
func (s *State) Record(key []byte) []byte {
	k, ok := parseKey(key)
	if !ok {
		return nil
	}
	switch k.keyType {
	case keySession:
		if e := s.sessions.byID[k.session]; e != nil {
			return e.value
		}
		return nil
	case keyOwner, keyLapse, keyRemoval, keyConfig, keyControl, keyEvents, keyGap:
		return s.table(RecordKind(k.keyType))[string(k.group)]
	case keyBase:
		return s.bases[string(k.group)][Partition{string(k.topic), k.partition}]
	}
	g := s.groups[string(k.group)]
	if g == nil {
		return nil
	}
	switch k.keyType {
	case keyOffset:
		if t := g.topic(string(k.topic)); t != nil {
			return t.value(k.partition)
		}
		return nil
	case keyImported:
		return g.importRecord
	case keyLastUsed:
		return g.lastUsedValue
	default:
		return g.records.get(&k)
	}
}

// swap implements Apply. It takes ownership of value and returns the previous value.
func (s *State) swap(key, value []byte) (previous []byte) {
	k, ok := parseKey(key)
	if !ok {
		return nil
	}
	switch k.keyType {
	case keySession:
		previous = s.sessions.swap(k.session, value)
	case keyOwner, keyLapse, keyRemoval, keyConfig, keyControl, keyEvents, keyGap:
		previous = swapIn(s.table(RecordKind(k.keyType)), string(k.group), value)
	case keyBase:
		previous = s.bases.swap(k, value)
	default:
		previous = s.swapGroupRecord(k, value)
	}
	s.bytes += len(value) - len(previous)
	switch {
	case previous == nil && value != nil:
		s.keyCount++
		s.bytes += recordOverhead
	case previous != nil && value == nil:
		s.keyCount--
		s.bytes -= recordOverhead
	}
	return previous
}

// swapGroupRecord implements swap for the records that are stored in a group.
func (s *State) swapGroupRecord(k recordKey, value []byte) (previous []byte) {
	g := s.groups[string(k.group)]
	if g == nil {
		if value == nil {
			return nil
		}
		g = s.addGroup(string(k.group))
	}
	switch k.keyType {
	case keyOffset:
		previous = g.swapOffset(k, value)
	case keyImported:
		previous, g.importRecord = g.importRecord, value
	case keyLastUsed:
		previous, g.lastUsedValue = g.lastUsedValue, value
	default:
		previous = s.swapProtocolRecord(g, k, value)
	}
	if value == nil {
		s.dropIfUnused(g)
	}
	return previous
}

// swapProtocolRecord implements swap for the records that belong to a groupType.
func (s *State) swapProtocolRecord(g *group, k recordKey, value []byte) (previous []byte) {
	if g.records == nil {
		if value == nil {
			return nil
		}
		g.records = &records{}
		s.groupsWithRecords[g.id] = true
	}
	previous = g.records.swap(&k, value)
	if g.records.empty() {
		g.records = nil
		delete(s.groupsWithRecords, g.id)
	}
	return previous
}

func (g *group) swapOffset(k recordKey, value []byte) (previous []byte) {
	at, found := g.searchTopic(string(k.topic))
	if !found {
		if value != nil {
			t := topicOffsets{topic: unique.Make(string(k.topic))}
			t.list.head = []partitionOffset{{k.partition, value}}
			g.offsets.insert(at, t)
		}
		return nil
	}
	t := g.offsets.at(at)
	p, found := t.find(k.partition)
	switch {
	case found && value != nil:
		o := t.list.at(p)
		previous, o.value = o.value, value
	case found:
		previous = t.list.at(p).value
		if t.list.remove(p); t.list.empty() {
			g.offsets.remove(at)
		}
	case value != nil:
		t.list.insert(p, partitionOffset{k.partition, value})
	}
	return previous
}

// addGroup returns the entry for a group id, creating it if needed. A new entry does not make the group exist.
func (s *State) addGroup(id string) *group {
	if g := s.groups[id]; g != nil {
		return g
	}
	g := &group{id: id, partition: PartitionOf(id)}
	s.groups[id] = g
	return g
}

func (s *State) dropIfUnused(g *group) {
	if !g.exists() && g.lastUsedValue == nil && g.importRecord == nil && s.controls[g.id] == nil {
		delete(s.groups, g.id)
	}
}

package group

import (
	"bytes"
	"iter"
	"math"
	"unique"

	"github.com/twmb/franz-go/pkg/kbin"
)

// group holds everything known about one group id. Its durable state is the latest value of each of its records, stored
// as written. The runtime state machine is derived from those records and is dropped on deactivation.
type group struct {
	id            string
	partition     int32
	commitCount   uint32   // offsets committed since activation
	records       *records // nil for most groups, which only have offsets
	lastUsedValue []byte   // the record of when the group was last used, at a coarse resolution
	importRecord  []byte   // the record of the offset import from upstream; outlives the group
	offsets       sortedList[string, topicOffsets]

	runtime  *machineBase
	lastUsed int64 // Unix milliseconds of the last use since activation; 0 if none
}

// topicOffsets holds a group's offsets for one topic, by partition. Most groups have few topics and partitions, so both
// are kept in lists rather than maps. Names are interned, because a million keys may share a few hundred topics.
type topicOffsets struct {
	topic unique.Handle[string]
	list  sortedList[int32, partitionOffset]
}

func (t *topicOffsets) name() string { return t.topic.Value() }
func (t topicOffsets) key() string   { return t.topic.Value() }

func (t *topicOffsets) all() iter.Seq[*partitionOffset] { return t.list.from(math.MinInt32) }

func (t *topicOffsets) clone() []partitionOffset {
	list := make([]partitionOffset, 0, t.list.len())
	for p := range t.all() {
		list = append(list, *p)
	}
	return list
}

func (g *group) allTopics() iter.Seq[*topicOffsets] { return g.offsets.from("") }

// topic returns the offsets of a topic, or nil if there are none. The result is valid until the next record is applied.
func (g *group) topic(name string) *topicOffsets { return g.offsets.get(name) }

// allOffsets iterates over the group's offsets, ordered by topic and partition.
func (g *group) allOffsets() iter.Seq2[*topicOffsets, *partitionOffset] {
	return g.offsetsFrom("", math.MinInt32)
}

// offsetsFrom is like allOffsets, but starts at the given topic and partition.
func (g *group) offsetsFrom(name string, partition int32) iter.Seq2[*topicOffsets, *partitionOffset] {
	return func(yield func(*topicOffsets, *partitionOffset) bool) {
		for t := range g.offsets.from(name) {
			first := int32(math.MinInt32)
			if t.name() == name {
				first = partition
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
	// writerMark is a cache: a number for the last committer, whose next commit changes no span unless it is a rewind.
	// It fits into the struct's padding.
	writerMark uint32
	value      []byte // OffsetCommitValue
}

// offset returns the offset in the value without decoding the rest, or noOffset.
func (p *partitionOffset) offset() int64 {
	r := kbin.Reader{Src: p.value}
	r.Int16()
	if offset := r.Int64(); r.Ok() {
		return max(offset, noOffset)
	}
	return noOffset
}

// offsetIn returns a partition's entry, or nil. g may be nil. The result is valid until the next record is applied.
func (g *group) offsetIn(p Partition) *partitionOffset {
	if g != nil {
		if t := g.topic(p.Topic); t != nil {
			return t.list.get(p.Index)
		}
	}
	return nil
}

func (p partitionOffset) key() int32 { return p.partition }

// value returns the OffsetCommitValue of a partition, or nil if there is none.
func (t *topicOffsets) value(partition int32) []byte {
	if p := t.list.get(partition); p != nil {
		return p.value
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
	case keyOwner, keyLapse, keyRemoval, keyConfig, keyControl, keyEvents, keyGap, keyRecovery, keyDenial, keyRewinds,
		keyReleases:
		return s.table(RecordKind(k.keyType))[string(k.group)]
	case keyBase:
		return s.bases[string(k.group)][Partition{string(k.topic), k.partition}]
	case keySpans:
		return s.spans[string(k.group)][Partition{string(k.topic), k.partition}]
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
	case keyOwner, keyLapse, keyRemoval, keyConfig, keyControl, keyEvents, keyGap, keyRecovery, keyDenial, keyRewinds,
		keyReleases:
		previous = swapIn(s.table(RecordKind(k.keyType)), string(k.group), value)
	case keyBase:
		previous = s.bases.swap(k, value)
	case keySpans:
		previous = s.spans.swap(k, value)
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
		previous = g.importRecord
		g.importRecord = value
	case keyLastUsed:
		previous = g.lastUsedValue
		g.lastUsedValue = value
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
	t := g.topic(string(k.topic))
	if t == nil {
		name := unique.Make(string(k.topic))
		g.offsets.insert(topicOffsets{topic: name})
		t = g.topic(name.Value())
	}

	if p := t.list.get(k.partition); p != nil {
		previous = p.value
		p.value = value
	} else if value != nil {
		t.list.insert(partitionOffset{partition: k.partition, value: value})
	}

	if value == nil {
		t.list.remove(k.partition)
		if t.list.empty() {
			g.offsets.remove(t.name())
		}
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

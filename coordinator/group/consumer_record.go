package group

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
)

// consumerVersion is the value version of all five consumer group record types (docs/internals/formats.md).
const consumerVersion int16 = 1

func newConsumerValue(size int) []byte {
	return binary.BigEndian.AppendUint16(make([]byte, 0, 2+size), uint16(consumerVersion))
}

// newConsumerReader returns a reader positioned after a value's version. The reader is bad if the version is unknown.
func newConsumerReader(value []byte) reader {
	r := reader{b: value}
	if r.int16() != consumerVersion {
		return reader{bad: true}
	}
	return r
}

func appendInt32(dst []byte, n int32) []byte { return binary.BigEndian.AppendUint32(dst, uint32(n)) }

func (n *consumerGroup) encodeEpochs() []byte {
	dst := appendInt32(newConsumerValue(16), n.epoch)
	dst = appendInt32(dst, n.assignmentEpoch)
	return binary.BigEndian.AppendUint64(dst, uint64(n.stateTimestamp))
}

func (sub *consumerSubscription) encode() []byte {
	dst := appendInt32(appendBytes(nil, []byte(sub.pattern)), int32(len(sub.names)))
	for _, name := range sub.names {
		dst = appendString(dst, name)
	}
	return dst
}

// size returns an upper bound for the size of the member id plus the encoded profile.
func (p *profile) size() int {
	n := 32 + len(p.id) + len(stringOrEmpty(p.instance)) + len(p.clientID) + len(p.clientHost)
	n += len(stringOrEmpty(p.rack)) + len(p.assignor) + len(p.subscription.key)
	for _, protocol := range p.protocols {
		n += 6 + len(protocol.name) + len(protocol.metadata)
	}
	return n
}

func (p *profile) encodeProfile() []byte {
	dst := appendNullable(newConsumerValue(p.size()), p.instance)
	dst = appendString(appendString(dst, p.clientID), p.clientHost)
	dst = appendString(appendNullable(dst, p.rack), p.assignor)
	dst = appendInt32(appendInt32(dst, millis(p.rebalanceTimeout)), millis(p.sessionTimeout))
	dst = appendInt32(append(dst, p.subscription.key...), int32(len(p.protocols)))
	for _, protocol := range p.protocols {
		dst = appendBytes(appendString(dst, protocol.name), protocol.metadata)
	}
	return dst
}

func decodeProfile(id string, value []byte) (p profile, ok bool) {
	r := newConsumerReader(value)
	p.identity = identity{id, r.nullable(), r.string(), r.string()}
	p.rack, p.assignor = r.nullable(), r.string()
	p.rebalanceTimeout, p.sessionTimeout = duration(r.int32()), duration(r.int32())
	pattern, names := string(r.bytes()), []string(nil)
	for n := r.int32(); n > 0 && !r.bad; n-- {
		names = append(names, r.string())
	}
	p.subscription = newSubscription(names, pattern)
	for n := r.int32(); n > 0 && !r.bad; n-- {
		p.protocols = append(p.protocols, protocol{r.string(), r.bytes()})
	}
	return p, !r.bad
}

// appendPartitions encodes a sorted partition list, grouped by topic. each appends the fields that follow a partition's
// index.
func appendPartitions[T any](dst []byte, list []T, id func(T) partitionID, each func([]byte, T) []byte) []byte {
	done := 0
	for topic, partitions := range byTopic(list, id) {
		dst = append(binary.AppendUvarint(dst, uint64(len(partitions))), topic[:]...)
		for _, index := range partitions {
			dst = each(binary.AppendUvarint(dst, uint64(index)), list[done])
			done++
		}
	}
	return append(dst, 0)
}

// partitions decodes a list that appendPartitions wrote. each reads the fields that follow a partition's index.
func (r *reader) partitions(each func(partitionID)) {
	for n := r.uvarint(); n > 0; n = r.uvarint() {
		var p partitionID
		for copy(p.topic[:], r.take(len(p.topic))); n > 0 && !r.bad; n-- {
			p.index = int32(r.uvarint())
			each(p)
		}
	}
}

func (m *consumerMember) encodeOwned() []byte {
	dst := append(appendInt32(appendInt32(newConsumerValue(64), m.epoch), m.previousEpoch), byte(m.state))
	dst = binary.BigEndian.AppendUint64(append(dst, m.lastChangeRequest.session[:]...), m.lastChangeRequest.ordinal)
	since := func(dst []byte, p assignedPartition) []byte {
		return binary.AppendUvarint(dst, uint64(p.assignedEpoch))
	}
	dst = appendPartitions(dst, m.assigned, assignedPartition.id, since)
	return appendPartitions(dst, m.revoking, assignedPartition.id, since)
}

func (m *consumerMember) decodeOwned(value []byte) bool {
	r := newConsumerReader(value)
	m.epoch, m.previousEpoch = r.int32(), r.int32()
	if b := r.take(1); b != nil {
		m.state = min(memberState(b[0]), unreleasedPartitions)
	}
	copy(m.lastChangeRequest.session[:], r.take(len(m.lastChangeRequest.session)))
	m.lastChangeRequest.ordinal = uint64(r.int64())
	r.partitions(func(p partitionID) { m.assigned = append(m.assigned, assignedPartition{p, int32(r.uvarint())}) })
	r.partitions(func(p partitionID) { m.revoking = append(m.revoking, assignedPartition{p, int32(r.uvarint())}) })
	return !r.bad
}

func encodeTarget(target []partitionID) []byte {
	noFields := func(dst []byte, _ partitionID) []byte { return dst }
	return appendPartitions(newConsumerValue(32), target, partitionID.id, noFields)
}

func decodeTarget(value []byte) (target []partitionID) {
	r := newConsumerReader(value)
	r.partitions(func(p partitionID) { target = append(target, p) })
	return target
}

// encode returns the topic's record value, or nil (a tombstone) if t is nil.
func (t *groupTopic) encode() []byte {
	if t == nil {
		return nil
	}
	dst := append(newConsumerValue(24+8*len(t.patternHashes)), t.id[:]...)
	dst = appendInt32(dst, t.partitions)
	dst = appendInt32(dst, int32(len(t.patternHashes)))
	for _, hash := range t.patternHashes {
		dst = binary.BigEndian.AppendUint64(dst, hash)
	}
	return dst
}

func decodeTopic(name string, value []byte) (*groupTopic, bool) {
	r, t := newConsumerReader(value), &groupTopic{name: name}
	copy(t.id[:], r.take(len(t.id)))
	t.partitions = r.int32()
	for n := r.int32(); n > 0 && !r.bad; n-- {
		t.patternHashes = append(t.patternHashes, uint64(r.int64()))
	}
	return t, !r.bad && t.partitions > 0
}

// loadConsumer implements groupType.load.
func (s *State) loadConsumer(g *group) {
	n := decodeConsumerGroup(g)
	n.start(s, g)
	n.needsReassignment = len(n.byID) > 0 && n.epoch == n.assignmentEpoch && !n.targetsAreComplete()
	if len(n.byID) > 0 && (n.epoch > n.assignmentEpoch || slices.ContainsFunc(n.sortedMembers(), n.isReconciling)) {
		n.addCause(s, CoordinatorChanged, nil, 0, nil)
		n.beginRebalance(s)
	}
}

// isReconciling reports whether a member has yet to reach its target. Static members that have left do not count.
func (n *consumerGroup) isReconciling(m *consumerMember) bool {
	return m.epoch != StaticLeaveEpoch && !n.isReconciled(m)
}

// decodeConsumerGroup builds a consumer group from its records.
func decodeConsumerGroup(g *group) *consumerGroup {
	n := newConsumerGroup(firstEpoch)
	if r := newConsumerReader(g.record(keyEpochs)); len(r.b) >= 16 {
		n.epoch, n.assignmentEpoch, n.stateTimestamp = r.int32(), r.int32(), r.int64()
	}
	values := g.records.perMember
	byName := func(a, b memberKey) int { return cmp.Compare(a.member, b.member) }
	for _, key := range slices.SortedFunc(maps.Keys(values), byName) {
		switch key.key {
		case keyTopic:
			if t, ok := decodeTopic(key.member, values[key]); ok {
				n.topics.set(t.name, t)
			}
		case keyMember:
			p, ok := decodeProfile(key.member, values[key])
			m := &consumerMember{profile: p, target: decodeTarget(values[memberKey{keyTarget, key.member}])}
			if ok && m.decodeOwned(values[memberKey{keyOwned, key.member}]) {
				n.add(m)
			}
		}
	}
	return n
}

package group

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
)

// consumerVersion is the value version of all five consumer group record types (docs/internals/formats.md).
const consumerVersion int16 = 1

func newConsumerValue(size int) []byte {
	return kbin.AppendInt16(make([]byte, 0, 2+size), consumerVersion)
}

// newConsumerReader returns a reader positioned after a value's version. It is empty if the version is unknown.
func newConsumerReader(value []byte) kbin.Reader {
	r := kbin.Reader{Src: value}
	if r.Int16() != consumerVersion {
		return kbin.Reader{}
	}
	return r
}

func (g *consumerGroup) encodeEpochs() []byte {
	dst := kbin.AppendInt32(newConsumerValue(16), g.epoch)
	dst = kbin.AppendInt32(dst, g.assignmentEpoch)
	return kbin.AppendInt64(dst, g.stateTimestamp)
}

func (sub *consumerSubscription) encode() []byte {
	dst := kbin.AppendInt32(kbin.AppendBytes(nil, []byte(sub.pattern)), int32(len(sub.names)))
	for _, name := range sub.names {
		dst = kbin.AppendString(dst, name)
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
	dst := kbin.AppendNullableString(newConsumerValue(p.size()), p.instance)
	dst = kbin.AppendString(kbin.AppendString(dst, p.clientID), p.clientHost)
	dst = kbin.AppendString(kbin.AppendNullableString(dst, p.rack), p.assignor)
	dst = kbin.AppendInt32(kbin.AppendInt32(dst, millis(p.rebalanceTimeout)), millis(p.sessionTimeout))
	dst = kbin.AppendInt32(append(dst, p.subscription.key...), int32(len(p.protocols)))
	for _, protocol := range p.protocols {
		dst = kbin.AppendBytes(kbin.AppendString(dst, protocol.name), protocol.metadata)
	}
	return dst
}

func decodeProfile(id string, value []byte) (p profile, ok bool) {
	r := newConsumerReader(value)
	p.identity = identity{id, r.NullableString(), r.String(), r.String()}
	p.rack, p.assignor = r.NullableString(), r.String()
	p.rebalanceTimeout, p.sessionTimeout = duration(r.Int32()), duration(r.Int32())
	pattern, names := string(r.NullableBytes()), []string(nil)
	for n := r.Int32(); n > 0 && r.Ok(); n-- {
		names = append(names, r.String())
	}
	p.subscription = newSubscription(names, pattern)
	for n := r.Int32(); n > 0 && r.Ok(); n-- {
		p.protocols = append(p.protocols, protocol{r.String(), r.NullableBytes()})
	}
	return p, r.Ok()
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

// readPartitions decodes a list that appendPartitions wrote. each reads the fields that follow a partition's index.
func readPartitions(r *kbin.Reader, each func(partitionID)) {
	for n := r.Uvarint(); n > 0; n = r.Uvarint() {
		for topic := r.Uuid(); n > 0 && r.Ok(); n-- {
			each(partitionID{topic, int32(min(r.Uvarint(), math.MaxInt32))})
		}
	}
}

func (m *consumerMember) encodeOwned() []byte {
	dst := append(kbin.AppendInt32(kbin.AppendInt32(newConsumerValue(64), m.epoch), m.previousEpoch), byte(m.state))
	dst = binary.BigEndian.AppendUint64(append(dst, m.lastChangeRequest.session[:]...), m.lastChangeRequest.ordinal)
	since := func(dst []byte, p assignedPartition) []byte {
		return binary.AppendUvarint(dst, uint64(p.assignedEpoch))
	}
	dst = appendPartitions(dst, m.assigned, assignedPartition.id, since)
	return appendPartitions(dst, m.revoking, assignedPartition.id, since)
}

func (m *consumerMember) decodeOwned(value []byte) bool {
	r := newConsumerReader(value)
	m.epoch, m.previousEpoch = r.Int32(), r.Int32()
	m.state = min(memberState(r.Int8()), unreleasedPartitions)
	m.lastChangeRequest = requestID{r.Uuid(), uint64(r.Int64())}
	readPartitions(&r, func(p partitionID) { m.assigned = append(m.assigned, assignedPartition{p, int32(r.Uvarint())}) })
	readPartitions(&r, func(p partitionID) { m.revoking = append(m.revoking, assignedPartition{p, int32(r.Uvarint())}) })
	return r.Ok()
}

func encodeTarget(target []partitionID) []byte {
	noFields := func(dst []byte, _ partitionID) []byte { return dst }
	return appendPartitions(newConsumerValue(32), target, partitionID.id, noFields)
}

func decodeTarget(value []byte) (target []partitionID) {
	r := newConsumerReader(value)
	readPartitions(&r, func(p partitionID) { target = append(target, p) })
	return target
}

// encode returns the topic's record value, or nil (a tombstone) if t is nil.
func (t *groupTopic) encode() []byte {
	if t == nil {
		return nil
	}
	dst := append(newConsumerValue(24+8*len(t.patternHashes)), t.id[:]...)
	dst = kbin.AppendInt32(dst, t.partitions)
	dst = kbin.AppendInt32(dst, int32(len(t.patternHashes)))
	for _, hash := range t.patternHashes {
		dst = binary.BigEndian.AppendUint64(dst, hash)
	}
	return dst
}

func decodeTopic(name string, value []byte) (*groupTopic, bool) {
	r := newConsumerReader(value)
	t := &groupTopic{name: name, id: r.Uuid(), partitions: r.Int32()}
	for n := r.Int32(); n > 0 && r.Ok(); n-- {
		t.patternHashes = append(t.patternHashes, uint64(r.Int64()))
	}
	return t, r.Ok() && t.partitions > 0
}

// loadConsumer implements groupType.load.
func (s *State) loadConsumer(entry *group) {
	g := decodeConsumerGroup(entry)
	g.start(s, entry)
	g.needsReassignment = len(g.byID) > 0 && g.epoch == g.assignmentEpoch && !g.targetsAreComplete()
	if len(g.byID) > 0 && (g.epoch > g.assignmentEpoch || slices.ContainsFunc(g.sortedMembers(), g.isReconciling)) {
		g.addGroupCause(s, CoordinatorChanged)
		g.beginRebalance(s)
	}
}

// isReconciling reports whether a member has yet to reach its target. Static members that have left do not count.
func (g *consumerGroup) isReconciling(m *consumerMember) bool {
	return m.epoch != StaticLeaveEpoch && !g.isReconciled(m)
}

// decodeConsumerGroup builds a consumer group from its records.
func decodeConsumerGroup(entry *group) *consumerGroup {
	g := newConsumerGroup(firstEpoch)
	if r := newConsumerReader(entry.record(keyEpochs)); len(r.Src) >= 16 {
		g.epoch, g.assignmentEpoch, g.stateTimestamp = r.Int32(), r.Int32(), r.Int64()
	}
	values := entry.records.perMember
	byName := func(a, b memberKey) int { return cmp.Compare(a.member, b.member) }
	for _, key := range slices.SortedFunc(maps.Keys(values), byName) {
		switch key.key {
		case keyTopic:
			if t, ok := decodeTopic(key.member, values[key]); ok {
				g.topics.set(t.name, t)
			}
		case keyMember:
			p, ok := decodeProfile(key.member, values[key])
			m := &consumerMember{profile: p, target: decodeTarget(values[memberKey{keyTarget, key.member}])}
			if ok && m.decodeOwned(values[memberKey{keyOwned, key.member}]) {
				g.add(m)
			}
		}
	}
	return g
}

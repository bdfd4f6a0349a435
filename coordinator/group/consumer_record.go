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

// epochsBytes is the size of the epochs record after its version.
const epochsBytes = 16

// newConsumerValue starts a value with its version, and reserves space for size more bytes.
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
	dst := newConsumerValue(epochsBytes)
	dst = kbin.AppendInt32(dst, g.epoch)
	dst = kbin.AppendInt32(dst, g.assignmentEpoch)
	return kbin.AppendInt64(dst, g.stateTimestamp)
}

func (sub *consumerSubscription) encode() []byte {
	dst := kbin.AppendBytes(nil, []byte(sub.pattern))
	dst = kbin.AppendInt32(dst, int32(len(sub.names)))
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

// encodeProfile returns the value of a member's keyMember record. The member id is in the key.
func (p *profile) encodeProfile() []byte {
	dst := newConsumerValue(p.size())
	dst = kbin.AppendNullableString(dst, p.instance)
	dst = kbin.AppendString(dst, p.clientID)
	dst = kbin.AppendString(dst, p.clientHost)
	dst = kbin.AppendNullableString(dst, p.rack)
	dst = kbin.AppendString(dst, p.assignor)
	dst = kbin.AppendInt32(dst, millis(p.rebalanceTimeout))
	dst = kbin.AppendInt32(dst, millis(p.sessionTimeout))

	// A subscription's key is its encoding.
	dst = append(dst, p.subscription.key...)

	dst = kbin.AppendInt32(dst, int32(len(p.protocols)))
	for _, protocol := range p.protocols {
		dst = kbin.AppendString(dst, protocol.name)
		dst = kbin.AppendBytes(dst, protocol.metadata)
	}
	return dst
}

func decodeProfile(id string, value []byte) (p profile, ok bool) {
	r := newConsumerReader(value)
	p.id = id
	p.instance = r.NullableString()
	p.clientID = r.String()
	p.clientHost = r.String()
	p.rack = r.NullableString()
	p.assignor = r.String()
	p.rebalanceTimeout = duration(r.Int32())
	p.sessionTimeout = duration(r.Int32())

	pattern := string(r.NullableBytes())
	var names []string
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
		dst = binary.AppendUvarint(dst, uint64(len(partitions)))
		dst = append(dst, topic[:]...)
		for _, index := range partitions {
			dst = binary.AppendUvarint(dst, uint64(index))
			dst = each(dst, list[done])
			done++
		}
	}

	// A partition count of 0 ends the list.
	return append(dst, 0)
}

// readPartitions decodes a list that appendPartitions wrote. each reads the fields that follow a partition's index.
func readPartitions(r *kbin.Reader, each func(partitionID)) {
	for {
		count := r.Uvarint()
		if count == 0 {
			return
		}

		topic := r.Uuid()
		for ; count > 0 && r.Ok(); count-- {
			index := min(r.Uvarint(), math.MaxInt32)
			each(partitionID{topic, int32(index)})
		}
	}
}

func appendAssigned(dst []byte, list []assignedPartition) []byte {
	return appendPartitions(dst, list, assignedPartition.id, func(dst []byte, p assignedPartition) []byte {
		return binary.AppendUvarint(dst, uint64(p.assignedEpoch))
	})
}

func readAssigned(r *kbin.Reader) (list []assignedPartition) {
	readPartitions(r, func(p partitionID) {
		list = append(list, assignedPartition{partitionID: p, assignedEpoch: int32(r.Uvarint())})
	})
	return list
}

// encodeOwned returns the value of a member's keyOwned record, which has its current assignment.
func (m *consumerMember) encodeOwned() []byte {
	dst := newConsumerValue(64)
	dst = kbin.AppendInt32(dst, m.epoch)
	dst = kbin.AppendInt32(dst, m.previousEpoch)
	dst = append(dst, byte(m.state))
	dst = append(dst, m.lastChangeRequest.session[:]...)
	dst = binary.BigEndian.AppendUint64(dst, m.lastChangeRequest.ordinal)
	dst = appendAssigned(dst, m.assigned)
	return appendAssigned(dst, m.revoking)
}

// decodeOwned is the inverse of encodeOwned, and reports whether the value was readable.
func (m *consumerMember) decodeOwned(value []byte) bool {
	r := newConsumerReader(value)
	m.epoch = r.Int32()
	m.previousEpoch = r.Int32()
	m.state = min(memberState(r.Int8()), unreleasedPartitions)
	m.lastChangeRequest = requestID{r.Uuid(), uint64(r.Int64())}
	m.assigned = readAssigned(&r)
	m.revoking = readAssigned(&r)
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
	// An empty group's assignmentEpoch lags, so it would count as assigning, and report a rebalance at every load.
	if len(g.byID) == 0 {
		return
	}

	// A truncated append may have left targets that look up to date and are not.
	if !g.isAssigning() {
		g.verifyTargets()
	}

	// The rebalance continues from the records. Only its report has to be started again.
	if g.isAssigning() || slices.ContainsFunc(g.sortedMembers(), g.isReconciling) {
		g.addGroupCause(s, CoordinatorChanged)
		g.beginRebalance(s)
	}
}

// decodeConsumerGroup builds a consumer group from its records.
func decodeConsumerGroup(entry *group) *consumerGroup {
	g := newConsumerGroup(firstEpoch)
	if r := newConsumerReader(entry.record(keyEpochs)); len(r.Src) >= epochsBytes {
		g.groupEpochs = groupEpochs{epoch: r.Int32(), assignmentEpoch: r.Int32()}
		g.stateTimestamp = r.Int64()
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
			if m, ok := decodeMember(key.member, values); ok {
				g.add(m)
			}
		}
	}
	return g
}

// decodeMember builds a member from its three records. It reports false if the profile or the assignment is unreadable.
// A missing target is only empty, and verifyTargets notices that.
func decodeMember(id string, values map[memberKey][]byte) (*consumerMember, bool) {
	p, ok := decodeProfile(id, values[memberKey{keyMember, id}])
	if !ok {
		return nil, false
	}

	m := &consumerMember{profile: p, target: decodeTarget(values[memberKey{keyTarget, id}])}
	ok = m.decodeOwned(values[memberKey{keyOwned, id}])
	return m, ok
}

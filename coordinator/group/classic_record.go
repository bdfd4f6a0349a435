package group

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// encode returns the group's current GroupMetadataValue. Subscriptions are omitted if they would make the record too
// large; they are then only in the round record.
func (c *classicGroup) encode() []byte {
	return encodeGroup(c, groupKeySize(c.group.id)+c.baseRecordSize()+c.selectedMetadataSize() <= maxRecordBytes)
}

// selectedMetadataSize returns the total size of the members' metadata for the selected protocol.
func (c *classicGroup) selectedMetadataSize() (n int) {
	for _, m := range c.members {
		n += len(m.metadata(c.protocolName()))
	}
	return n
}

// baseRecordSize returns the size of the group's GroupMetadataValue without subscriptions.
func (c *classicGroup) baseRecordSize() int {
	n := 24 + len(c.protocolTypeName()) + len(c.protocolName()) + len(c.leader)
	for _, m := range c.members {
		n += 24 + len(m.id) + len(m.clientID) + len(m.clientHost) + len(m.assignment) + len(stringOrEmpty(m.instance))
	}
	return n
}

// encodeGroup returns the group's current GroupMetadataValue (GroupCoordinatorRecordHelpers).
func encodeGroup(c *classicGroup, subscriptions bool) []byte {
	v := kmsg.GroupMetadataValue{
		Version: groupVersion, Generation: c.generation, Protocol: c.protocol, CurrentStateTimestamp: c.stateTimestamp,
		ProtocolType: c.protocolTypeName(),
	}
	if c.leader != "" {
		v.Leader = &c.leader
	}

	for _, m := range c.members {
		member := kmsg.GroupMetadataValueMember{
			MemberID:               m.id,
			InstanceID:             m.instance,
			ClientID:               m.clientID,
			ClientHost:             m.clientHost,
			RebalanceTimeoutMillis: millis(m.rebalanceTimeout),
			SessionTimeoutMillis:   millis(m.sessionTimeout),
			Assignment:             m.assignment,
		}
		if subscriptions {
			member.Subscription = m.metadata(c.protocolName())
		}
		v.Members = append(v.Members, member)
	}
	return v.AppendTo(nil)
}

// encodeEmptyGroup returns the GroupMetadataValue of a new group (newEmptyGroupMetadataRecord).
func encodeEmptyGroup(since int64) []byte {
	v := kmsg.GroupMetadataValue{Version: groupVersion, CurrentStateTimestamp: since}
	return v.AppendTo(nil)
}

// encodeRound returns the round record, which captures a completed join phase. It holds every protocol of every member,
// so that a rejoin after a failover can be compared with them. If that is too large it holds only the selected
// protocol, and if that is still too large, the metadata is packed.
func encodeRound(c *classicGroup) []byte {
	var chosenOnly, packSeparately bool
	size := c.size.nameBytes + c.size.totalMetadata
	if size > maxRoundBytes {
		size = c.size.nameBytes + c.selectedMetadataSize()
		chosenOnly = true
	}

	if size > maxRoundBytes {
		size = c.size.nameBytes
		chosenOnly = false
		packSeparately = true
	}

	dst := kbin.AppendInt16(make([]byte, 0, size+128), roundVersion)
	dst = kbin.AppendInt32(dst, c.generation)
	dst = kbin.AppendNullableString(dst, c.protocolType)
	dst = kbin.AppendNullableString(dst, c.protocol)
	dst = kbin.AppendString(dst, c.leader)
	dst = kbin.AppendInt64(dst, c.stateTimestamp)
	dst = kbin.AppendInt32(dst, int32(len(c.members)))

	for _, m := range c.members {
		dst = kbin.AppendString(dst, m.id)
		dst = kbin.AppendNullableString(dst, m.instance)
		dst = kbin.AppendString(dst, m.clientID)
		dst = kbin.AppendString(dst, m.clientHost)
		dst = kbin.AppendInt32(dst, millis(m.rebalanceTimeout))
		dst = kbin.AppendInt32(dst, millis(m.sessionTimeout))
		dst = append(dst, m.joinRequestID.session[:]...)
		dst = binary.BigEndian.AppendUint64(dst, m.joinRequestID.ordinal)
		protocols := m.protocols
		if chosenOnly {
			protocols = []protocol{{c.protocolName(), m.metadata(c.protocolName())}}
		}
		dst = kbin.AppendInt32(dst, int32(len(protocols)))
		for _, p := range protocols {
			dst = kbin.AppendString(dst, p.name)
			if packSeparately {
				p.metadata = nil
			}
			dst = kbin.AppendBytes(dst, p.metadata)
		}
	}

	if packSeparately {
		// Metadata that does not fit even when packed is dropped. After a failover, such members trigger a rebalance
		// when they rejoin.
		if packed := packMetadata(c); len(dst)+len(packed) <= maxRecordBytes-maxStringBytes-4 {
			dst = append(dst, packed...)
		}
	}
	return dst
}

// decodeRound returns the group as it was at the end of the join phase: in CompletingRebalance, awaiting every sync.
func decodeRound(value []byte) (c *classicGroup, ok bool) {
	r := kbin.Reader{Src: value}
	if r.Int16() != roundVersion {
		return nil, false
	}

	c = newClassicGroup()
	c.state = completingRebalance
	c.generation = r.Int32()
	c.protocolType = r.NullableString()
	c.protocol = r.NullableString()
	leader := r.String()
	c.stateTimestamp = r.Int64()
	var members []*member
	for n := r.Int32(); n > 0 && r.Ok(); n-- {
		m := &member{identity: identity{r.String(), r.NullableString(), r.String(), r.String()}}
		m.rebalanceTimeout = duration(r.Int32())
		m.sessionTimeout = duration(r.Int32())
		m.joinRequestID = requestID{r.Uuid(), uint64(r.Int64())}
		for n := r.Int32(); n > 0 && r.Ok(); n-- {
			m.protocols = append(m.protocols, protocol{r.String(), append([]byte(nil), r.NullableBytes()...)})
		}
		if r.Ok() {
			m.awaitsSync = true
			members = append(members, m)
		}
	}

	if len(r.Src) > 0 {
		unpackMetadata(members, r.Src)
	}

	for _, m := range members {
		c.add(m)
	}

	c.leader = leader
	return c, r.Ok()
}

// encodeDeparted returns the record of the members that have left the current generation.
func encodeDeparted(c *classicGroup) []byte {
	dst := kbin.AppendInt16(make([]byte, 0, 10+len(c.departedSlots)), departedVersion)
	dst = kbin.AppendInt32(dst, c.generation)
	return kbin.AppendBytes(dst, c.departedSlots)
}

func decodeDeparted(value []byte) (generation int32, departed bitmap, ok bool) {
	r := kbin.Reader{Src: value}
	version := r.Int16()
	generation = r.Int32()
	departed = r.NullableBytes()
	return generation, departed, r.Ok() && version == departedVersion
}

// bitmap is a set of small integers. The lowest bit of the first byte stands for 0.
type bitmap []byte

func (b bitmap) has(n int) bool { return n/8 < len(b) && b[n/8]>>(n%8)&1 == 1 }

func (b bitmap) with(n int) bitmap {
	for len(b) <= n/8 {
		b = append(b, 0)
	}
	b[n/8] |= 1 << (n % 8)
	return b
}

// decodeGroup builds a group from a GroupMetadataValue, as Kafka's coordinator does when it loads one.
func decodeGroup(value []byte) (*classicGroup, bool) {
	var v kmsg.GroupMetadataValue
	if err := v.ReadFrom(value); err != nil {
		return nil, false
	}

	c := newClassicGroup()
	c.generation = v.Generation
	c.protocol = v.Protocol
	c.stateTimestamp = v.CurrentStateTimestamp
	if v.ProtocolType != "" {
		c.protocolType = &v.ProtocolType
	}

	for i := range v.Members {
		g := &v.Members[i]
		timeout := g.RebalanceTimeoutMillis
		if timeout == -1 {
			timeout = g.SessionTimeoutMillis
		}
		c.add(&member{
			identity:         identity{g.MemberID, g.InstanceID, g.ClientID, g.ClientHost},
			rebalanceTimeout: duration(timeout), sessionTimeout: duration(g.SessionTimeoutMillis),
			protocols:  []protocol{{c.protocolName(), append([]byte(nil), g.Subscription...)}},
			assignment: append([]byte(nil), g.Assignment...),
		})
		c.state = stable
	}

	c.leader = stringOrEmpty(v.Leader)
	return c, true
}

// loadClassic implements groupType.load.
func (s *State) loadClassic(g *group) {
	c := decodeClassicGroup(g)
	s.installClassic(g, c)
	for _, m := range c.members {
		s.resetSession(m)
	}
	if c.departedSlots != nil || c.state == completingRebalance {
		c.addGroupCause(s, CoordinatorChanged)
	}

	switch {
	case c.departedSlots != nil:
		// Resume the rebalance that the departures triggered.
		s.prepareRebalance(c)
	case c.state == completingRebalance:
		s.timers.arm(&c.syncPhase, s.now, c.rebalanceTimeout())
		c.beginRebalance(s)
		s.recordJoinPhaseEnd(c)
	}

	if len(c.members) > s.cfg.MaxSize && c.state != preparingRebalance {
		c.addGroupCause(s, GroupFull)

		// The limit has been lowered since the members joined.
		s.prepareRebalance(c)
	}
}

// decodeClassicGroup builds a classic group from its records.
func decodeClassicGroup(g *group) *classicGroup {
	c, ok := decodeGroup(g.record(keyGroup))
	if !ok {
		c = newClassicGroup()
	}

	switch r, readable := decodeRound(g.record(keyRound)); {
	case !readable:
	case !ok || r.generation > c.generation:
		r.copyAssignments(c)
		c = r
	case r.generation == c.generation && c.state == stable:
		c.mergeRound(r)
	}

	c.assignSlots()
	c.removeDeparted(g.record(keyDeparted))
	c.subscribed = c.subscribedTopics()
	return c
}

// removeDeparted removes the members that the departed record lists for this generation, and any downgrade stubs.
func (c *classicGroup) removeDeparted(record []byte) {
	generation, departed, ok := decodeDeparted(record)
	if !ok || generation != c.generation {
		departed = nil
	}

	for _, m := range slices.Clone(c.members) {
		if departed.has(m.slot-1) || m.isDowngradeStub() {
			c.remove(m)
			c.departedSlots = c.departedSlots.with(m.slot - 1)
		}
	}
}

package group

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// record returns the group's key and current GroupMetadataValue. Subscriptions are omitted if they would make the
// record too large; they are then only in the round record.
func (c *classicGroup) record() (key, value []byte) {
	key = groupKey(keyGroup, c.group.id)
	return key, encodeGroup(c, len(key)+c.baseRecordSize()+c.selectedMetadataSize() <= maxRecordBytes)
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
	size, chosenOnly, packSeparately := c.size.nameBytes+c.size.totalMetadata, false, false
	if size > maxRoundBytes {
		size, chosenOnly = c.size.nameBytes+c.selectedMetadataSize(), true
	}
	if size > maxRoundBytes {
		size, chosenOnly, packSeparately = c.size.nameBytes, false, true
	}
	dst := binary.BigEndian.AppendUint16(make([]byte, 0, size+128), uint16(roundVersion))
	dst = binary.BigEndian.AppendUint32(dst, uint32(c.generation))
	dst = appendNullable(dst, c.protocolType)
	dst = appendNullable(dst, c.protocol)
	dst = appendString(dst, c.leader)
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.stateTimestamp))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(c.members)))
	for _, m := range c.members {
		dst = appendString(dst, m.id)
		dst = appendNullable(dst, m.instance)
		dst = appendString(dst, m.clientID)
		dst = appendString(dst, m.clientHost)
		dst = binary.BigEndian.AppendUint32(dst, uint32(millis(m.rebalanceTimeout)))
		dst = binary.BigEndian.AppendUint32(dst, uint32(millis(m.sessionTimeout)))
		dst = append(dst, m.joinRequestID.session[:]...)
		dst = binary.BigEndian.AppendUint64(dst, m.joinRequestID.ordinal)
		protocols := m.protocols
		if chosenOnly {
			protocols = []protocol{{c.protocolName(), m.metadata(c.protocolName())}}
		}
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(protocols)))
		for _, p := range protocols {
			dst = appendString(dst, p.name)
			if packSeparately {
				p.metadata = nil
			}
			dst = appendBytes(dst, p.metadata)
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
	r := reader{b: value}
	if r.int16() != roundVersion {
		return nil, false
	}
	c = newClassicGroup()
	c.state = completingRebalance
	c.generation = r.int32()
	c.protocolType, c.protocol = r.nullable(), r.nullable()
	leader := r.string()
	c.stateTimestamp = r.int64()
	var members []*member
	for n := r.int32(); n > 0 && !r.bad; n-- {
		m := &member{identity: identity{r.string(), r.nullable(), r.string(), r.string()}}
		m.rebalanceTimeout, m.sessionTimeout = duration(r.int32()), duration(r.int32())
		copy(m.joinRequestID.session[:], r.take(len(m.joinRequestID.session)))
		m.joinRequestID.ordinal = uint64(r.int64())
		for n := r.int32(); n > 0 && !r.bad; n-- {
			m.protocols = append(m.protocols, protocol{r.string(), append([]byte(nil), r.bytes()...)})
		}
		if !r.bad {
			m.awaitsSync = true
			members = append(members, m)
		}
	}
	if len(r.b) > 0 {
		unpackMetadata(members, r.b)
	}
	for _, m := range members {
		c.add(m)
	}
	c.leader = leader
	return c, !r.bad
}

// encodeDeparted returns the record of the members that have left the current generation.
func encodeDeparted(c *classicGroup) []byte {
	dst := binary.BigEndian.AppendUint16(make([]byte, 0, 10+len(c.departedSlots)), uint16(departedVersion))
	dst = binary.BigEndian.AppendUint32(dst, uint32(c.generation))
	return appendBytes(dst, c.departedSlots)
}

func decodeDeparted(value []byte) (generation int32, departed bitmap, ok bool) {
	r := reader{b: value}
	version := r.int16()
	generation, departed = r.int32(), r.bytes()
	return generation, departed, !r.bad && version == departedVersion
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
	c.generation, c.protocol, c.stateTimestamp = v.Generation, v.Protocol, v.CurrentStateTimestamp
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
		c.addCause(s, CoordinatorChanged, nil, 0, nil)
	}
	switch {
	case c.departedSlots != nil:
		s.prepareRebalance(c) // resume the rebalance that the departures triggered
	case c.state == completingRebalance:
		s.timers.arm(&c.syncPhase, s.now, c.rebalanceTimeout())
		c.beginRebalance(s)
		s.recordJoinPhaseEnd(c)
	}
	if len(c.members) > s.cfg.MaxSize && c.state != preparingRebalance {
		c.addCause(s, GroupFull, nil, 0, nil)
		s.prepareRebalance(c) // group.max.size was lowered
	}
}

// decodeClassicGroup builds a classic group from its records.
func decodeClassicGroup(g *group) *classicGroup {
	c, ok := (*classicGroup)(nil), false
	if meta := g.record(keyGroup); meta != nil {
		c, ok = decodeGroup(meta)
	}
	if round := g.record(keyRound); round != nil {
		if r, readable := decodeRound(round); readable {
			switch {
			case !ok || r.generation > c.generation:
				if ok {
					r.copyAssignments(c)
				}
				c, ok = r, true
			case r.generation == c.generation && c.state == stable:
				c.mergeRound(r)
			}
		}
	}
	if !ok {
		c = newClassicGroup()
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

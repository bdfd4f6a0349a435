package group

// StartAt commits the offset at which a group should start consuming a partition, unless it already has one. It returns
// the group's committed offset.
func (e Editor) StartAt(id string, p Partition, offset int64, topics Topics) int64 {
	s := e.s
	key := appendOffsetKey(nil, id, p.Topic, p.Index)
	topic := s.lookUpIncarnation(p.Topic, topics)
	if c, ok := decodeOffset(s.Record(key)); ok && c.offset >= 0 && !topic.replaces(&c, p.Index) {
		return c.offset
	}
	s.noteStart(id, p, topic.id, offset)
	s.storeOffset(id, p, topic, offset, "")
	return offset
}

// Subscribes reports whether the group has local consumers, and whether it subscribes to the topic.
func (s *State) Subscribes(id, topic string) (consumers, subscribed bool) {
	m := s.groups[id].machine()
	info := m.info()
	return info.members > 0 && info.protocolType == consumerType, m.subscribesTo(topic)
}

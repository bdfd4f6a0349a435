package group

import "time"

// Start is where a group is to begin in a partition.
type Start struct {
	Group, Topic string
	Partition    int32
	Offset       *int64
}

// Start commits positions where the groups have no offset. Elsewhere it sets Offset to the committed one.
func (s *State) Start(now time.Time, starts []Start, topics Topics) Effects {
	s.begin(now)
	for _, at := range starts {
		key := appendOffsetKey(nil, at.Group, at.Topic, at.Partition)
		topic := s.lookUpIncarnation(at.Topic, topics)
		if c, ok := decodeOffset(s.Record(key)); ok && c.offset >= 0 && !topic.replaces(&c, at.Partition) {
			*at.Offset = c.offset
			continue
		}
		c := committedOffset{offset: *at.Offset, leaderEpoch: -1, committed: now.UnixMilli(), confirmed: now.UnixMilli(), expires: -1}
		topic.stamp(&c, at.Partition)
		s.put(s.partitionOf(at.Group), key, c.encode())
	}
	return s.finish()
}

// Subscribes says whether a group has consumers here, and whether they read a topic.
func (s *State) Subscribes(id, topic string) (consumers, subscribed bool) {
	m := s.groups[id].machine()
	f := m.info()
	return f.members > 0 && f.protocolType == consumerType, m.subscribesTo(topic)
}

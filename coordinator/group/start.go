package group

import "time"

// Start is the offset at which a group should start consuming a partition.
type Start struct {
	Group, Topic string
	Partition    int32
	Offset       *int64
}

// Start commits each starting offset for which the group has no committed offset. Where it has one, Start overwrites
// *Offset with it.
func (s *State) Start(now time.Time, starts []Start, topics Topics) Effects {
	s.begin(now)
	for _, start := range starts {
		key := appendOffsetKey(nil, start.Group, start.Topic, start.Partition)
		topic := s.lookUpIncarnation(start.Topic, topics)
		if c, ok := decodeOffset(s.Record(key)); ok && c.offset >= 0 && !topic.replaces(&c, start.Partition) {
			*start.Offset = c.offset
			continue
		}
		c := committedOffset{
			offset:        *start.Offset,
			leaderEpoch:   -1,
			committedAt:   now.UnixMilli(),
			idConfirmedAt: now.UnixMilli(),
			expiresAt:     -1,
		}
		topic.stamp(&c, start.Partition)
		s.put(s.partitionOf(start.Group), key, c.encode())
	}
	return s.finish()
}

// Subscribes reports whether the group has local consumers, and whether it subscribes to the topic.
func (s *State) Subscribes(id, topic string) (consumers, subscribed bool) {
	m := s.groups[id].machine()
	info := m.info()
	return info.members > 0 && info.protocolType == consumerType, m.subscribesTo(topic)
}

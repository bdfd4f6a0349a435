package group

import (
	"iter"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// minConsumerCommitVersion is the lowest OffsetCommit version that KIP-848 members may use.
const minConsumerCommitVersion = 9

// validateCommit implements offsetPolicy (ConsumerGroup.validateOffsetCommit). A client outside the group may commit
// only while the group is empty. A member may use an older epoch for partitions that it already had then.
func (g *consumerGroup) validateCommit(s *State, id string, _ *string, epoch int32) int16 {
	m := g.byID[id]
	req := s.in.Request.(*kmsg.OffsetCommitRequest)
	switch {
	case epoch < 0 && len(g.byID) == 0:
		return 0
	case m == nil:
		return errUnknownMember
	case !m.isClassic() && req.Version < minConsumerCommitVersion:
		return errUnsupportedVersion
	case epoch > m.epoch:
		return m.staleError()
	case epoch < m.epoch && !m.hasOwnedSince(&s.in, req, epoch):
		return m.staleError()
	}

	m.lastPoll = s.now
	m.recordRequest(s)
	return 0
}

// hasOwnedSince reports whether the member has owned every partition in the commit since the given epoch (KIP-1251).
func (m *consumerMember) hasOwnedSince(in *Input, req *kmsg.OffsetCommitRequest, epoch int32) bool {
	for i := range req.Topics {
		t := &req.Topics[i]
		topic := in.topicByName(t.Topic)
		if req.Version >= 10 {
			topic = in.topicByID(m.owner.group, t.TopicID)
		}

		// While the upstream cluster is unavailable, use the id that the group has stored.
		if stored := m.owner.topics.byName[topic.name]; stored != nil && topic.id == [16]byte{} {
			topic.id = stored.id
		}

		for j := range t.Partitions {
			// An unknown partition gets its own error, and does not fail the others.
			index := t.Partitions[j].Partition
			if topic.errorCode != 0 || !topic.has(index) {
				continue
			}

			since, isOwned := m.assignmentEpochOf(partitionID{topic.id, index})
			if !isOwned || since > epoch {
				return false
			}
		}
	}
	return true
}

// staleError returns the error code for a wrong epoch in the member's protocol.
func (m *consumerMember) staleError() int16 {
	if m.isClassic() {
		return errIllegalGeneration
	}
	return errStaleEpoch
}

func (g *consumerGroup) committed(s *State, id string) {
	if m := g.byID[id]; m != nil {
		m.committed(s.now)
	}
}

// validateFetch implements offsetPolicy (ConsumerGroup.validateOffsetFetch). A member must use its current epoch.
//
// Unlike Kafka: a member that RemoveMembers has removed may still fetch. An application whose transaction was rejected
// calls committed() to rewind, and the Java client throws the error instead of rejoining.
// The error remains after a failover, or if direct KIP-848 consumers are in the group.
func (g *consumerGroup) validateFetch(id *string, epoch int32) int16 {
	isOutsideGroup := id == nil && epoch < 0
	wasRemoved := epoch > 0 && epoch <= g.removalEpoch
	if isOutsideGroup || wasRemoved {
		return 0
	}

	switch m := g.byID[stringOrEmpty(id)]; {
	case m == nil:
		return errUnknownMember
	case m.epoch != epoch:
		return m.staleError()
	}
	return 0
}

// subscribesTo reports whether the group subscribes to the topic. An unresolved pattern is assumed to match every
// topic.
func (g *consumerGroup) subscribesTo(topic string) bool {
	if g.topics.nameRefs[topic] > 0 || g.topics.byName[topic] != nil {
		return true
	}
	return g.topics.unresolved && len(g.topics.patternRefs) > 0
}

// subscription implements offsetPolicy. It has the named topics, which may not exist, and those that patterns match.
func (g *consumerGroup) subscription() iter.Seq[string] {
	names := slices.Collect(maps.Keys(g.topics.nameRefs))
	names = slices.AppendSeq(names, maps.Keys(g.topics.byName))
	return slices.Values(names)
}

// retention starts the retention period when the last member leaves.
//
// Unlike Kafka: the period does not start at each commit, which lets the offsets of a quiet topic expire as soon as the
// last member leaves.
func (g *consumerGroup) retention() (from int64, expire bool) {
	if len(g.byID) == 0 {
		return g.stateTimestamp, true
	}
	return -1, true
}

// topicName resolves the id of a subscribed topic, even while the upstream cluster is unavailable.
func (g *consumerGroup) topicName(id [16]byte) (string, bool) {
	return g.topics.nameOf(noCatalog{}, id)
}

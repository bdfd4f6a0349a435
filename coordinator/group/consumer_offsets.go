package group

import (
	"iter"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// minConsumerCommitVersion is the lowest OffsetCommit version that KIP-848 members may use.
const minConsumerCommitVersion = 9

// validateCommit follows ConsumerGroup.validateOffsetCommit.
func (g *consumerGroup) validateCommit(s *State, id string, _ *string, epoch int32) int16 {
	m, req := g.byID[id], s.in.Request.(*kmsg.OffsetCommitRequest)
	switch {
	case epoch < 0 && len(g.byID) == 0:
		return 0
	case m == nil:
		return errUnknownMember
	case !m.isClassic() && req.Version < minConsumerCommitVersion:
		return errUnsupportedVersion
	case epoch > m.epoch || epoch < m.epoch && !m.hasOwnedSince(&s.in, req, epoch):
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
		if own := m.owner.topics.byName[topic.name]; own != nil && topic.id == [16]byte{} {
			topic.id = own.id
		}
		for j := range t.Partitions {
			index := t.Partitions[j].Partition
			since, own := m.assignmentEpochOf(partitionID{topic.id, index})
			if topic.errorCode == 0 && topic.has(index) && (!own || since > epoch) {
				return false
			}
		}
	}
	return true
}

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

// validateFetch follows ConsumerGroup.validateOffsetFetch.
//
// Unlike Kafka: a member that RemoveMembers has removed may still fetch. An application whose transaction was rejected
// calls committed() to rewind, and the Java client throws the error instead of rejoining.
// The error remains after a failover, or if direct KIP-848 consumers are in the group.
func (g *consumerGroup) validateFetch(id *string, epoch int32) int16 {
	if id == nil && epoch < 0 || epoch > 0 && epoch <= g.removalEpoch {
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
	topics := &g.topics
	return topics.nameRefs[topic] > 0 || topics.byName[topic] != nil || topics.unresolved && len(topics.patternRefs) > 0
}

func (g *consumerGroup) subscription() iter.Seq[string] {
	return slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(g.topics.nameRefs)), maps.Keys(g.topics.byName)))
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

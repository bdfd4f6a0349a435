package group

import "github.com/twmb/franz-go/pkg/kmsg"

// minTxnEpochErrorVersion is the first TxnOffsetCommit version with the error codes of KIP-848 (KIP-1319).
const minTxnEpochErrorVersion = 6

// CheckMember validates the sender of a TxnOffsetCommit, or of an OffsetFetch for one group, and returns an error code.
// It changes nothing: it is for groups whose offsets the upstream cluster stores.
func (s *State) CheckMember(req kmsg.Request, topics Topics) int16 {
	switch req := req.(type) {
	case *kmsg.OffsetFetchRequest:
		if len(req.Groups) == 1 {
			g := &req.Groups[0]
			return s.groups[g.Group].machine().validateFetch(g.MemberID, g.MemberEpoch)
		}
	case *kmsg.TxnOffsetCommitRequest:
		code := s.validateTxnCommit(req, topics)
		if req.Version < minTxnEpochErrorVersion && (code == errGroupNotFound || code == errStaleEpoch) {
			return errIllegalGeneration
		}
		return code
	}
	return 0
}

// validateTxnCommit follows OffsetMetadataManager.validateOffsetCommit for transactions.
func (s *State) validateTxnCommit(req *kmsg.TxnOffsetCommitRequest, topics Topics) int16 {
	g := s.groups[req.Group]

	// Producers before KIP-447 name no member.
	isAnonymous := req.MemberID == "" && req.InstanceID == nil
	switch {
	case req.Generation < 0 && (isAnonymous || g.machine().info().empty):
		return 0
	case g == nil || !g.exists():
		return errGroupNotFound
	}
	return g.machine().validateTxnCommit(&Input{Topics: topics}, req)
}

// validateTxnCommit differs from validateCommit in accepting commits while the leader assigns partitions.
func (c *classicGroup) validateTxnCommit(_ *Input, req *kmsg.TxnOffsetCommitRequest) int16 {
	code := c.validateMember(req.MemberID, req.InstanceID)
	if code == 0 && req.Generation != c.generation {
		return errIllegalGeneration
	}
	return code
}

func (g *consumerGroup) validateTxnCommit(in *Input, req *kmsg.TxnOffsetCommitRequest) int16 {
	m := g.byID[req.MemberID]
	switch {
	case m == nil:
		return errUnknownMember
	case req.Generation > m.epoch:
		return m.staleError()
	case req.Generation < m.epoch && !m.hasOwnedSince(in, asCommit(req), req.Generation):
		return m.staleError()
	}
	return 0
}

// asCommit returns an OffsetCommit for the same partitions.
func asCommit(req *kmsg.TxnOffsetCommitRequest) *kmsg.OffsetCommitRequest {
	commit := &kmsg.OffsetCommitRequest{}
	for _, t := range req.Topics {
		topic := kmsg.OffsetCommitRequestTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p.Partition})
		}
		commit.Topics = append(commit.Topics, topic)
		if t.TopicID != [16]byte{} {
			// From this version, a commit identifies topics by id.
			commit.Version = 10
		}
	}
	return commit
}

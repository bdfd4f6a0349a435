package group

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxTopicNameLength is Kafka's limit on the length of a topic name.
const maxTopicNameLength = 249

// resolvedTopic is the result of looking up a topic from a request.
type resolvedTopic struct {
	name       string
	id         [16]byte
	partitions int32 // -1 if unknown, in which case any partition is accepted
	confirmed  bool  // the upstream cluster confirmed it recently
	errorCode  int16 // error code if the topic is rejected
}

// topicByName resolves a topic name.
func (in *Input) topicByName(name string) (t resolvedTopic) {
	t.name = name
	id, partitions, known := in.Topics.Topic(name)
	switch {
	case known:
		t.id = id
		t.partitions = partitions
		t.confirmed = !in.AcceptUnknownTopics
		if in.AcceptUnknownTopics {
			// The topic may have grown since it was cached.
			t.partitions = -1
		}
	case in.AcceptUnknownTopics && name != "" && len(name) <= maxTopicNameLength:
		t.partitions = -1
	case in.Topics.IsHidden(name, [16]byte{}):
		t.errorCode = errTopicDenied
	default:
		t.errorCode = errUnknownPartition
	}
	return t
}

// topicByID resolves a topic id. While the upstream cluster is unavailable, it falls back on the ids that the group has
// stored.
func (in *Input) topicByID(g *group, id [16]byte) (t resolvedTopic) {
	t.id = id
	if id == [16]byte{} {
		t.errorCode = errUnknownTopicID
		return t
	}

	if name, known := in.Topics.TopicName(id); known {
		t = in.topicByName(name)
		t.id = id
		return t
	}

	if in.AcceptUnknownTopics && g != nil {
		name, known := g.machine().topicName(id)
		if !known {
			name, known = in.storedTopicNames(g)[id]
		}
		if known {
			return resolvedTopic{name: name, id: id, partitions: -1}
		}
	}

	switch {
	case in.AcceptUnknownTopics:
		// Only the upstream can say that a topic does not exist.
		t.errorCode = errLoading
	case in.Topics.IsHidden("", id):
		t.errorCode = errTopicDenied
	default:
		t.errorCode = errUnknownTopicID
	}
	return t
}

// storedTopicNames returns the topic names by id from a group's offsets. The result is cached for the request.
func (in *Input) storedTopicNames(g *group) map[[16]byte]string {
	names, ok := in.topicNames[g]
	if ok {
		return names
	}

	names = map[[16]byte]string{}
	for t, p := range g.allOffsets() {
		if c, ok := decodeOffset(p.value); ok && names[c.topicID] == "" {
			names[c.topicID] = t.name()
		}
	}
	if in.topicNames == nil {
		in.topicNames = map[*group]map[[16]byte]string{}
	}

	in.topicNames[g] = names
	return names
}

func (t *resolvedTopic) has(partition int32) bool {
	return partition >= 0 && (t.partitions < 0 || partition < t.partitions)
}

// commitOffsets handles OffsetCommit (KafkaApis.handleOffsetCommitRequest, OffsetMetadataManager.commitOffset). It
// validates each topic and partition first, and then the group membership for all that remain.
func (s *State) commitOffsets(in *Input, req *kmsg.OffsetCommitRequest) {
	resp := req.ResponseKind().(*kmsg.OffsetCommitResponse)
	resp.Topics = make([]kmsg.OffsetCommitResponseTopic, 0, len(req.Topics))
	var buf [4]resolvedTopic
	topics := buf[:0]
	var valid int
	var rejected, empty bool
	var byID *group
	if req.Version >= 10 {
		byID = s.groups[req.Group]
	}

	for i := range req.Topics {
		t := &req.Topics[i]
		var found resolvedTopic
		if req.Version >= 10 {
			found = in.topicByID(byID, t.TopicID)
		} else {
			found = in.topicByName(t.Topic)
		}
		topics = append(topics, found)

		// An unknown topic counts even if it lists no partitions.
		rejected = rejected || found.errorCode != 0
		empty = empty || len(t.Partitions) == 0
		rt := kmsg.OffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		rt.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(t.Partitions))
		for j := range t.Partitions {
			p := &t.Partitions[j]
			rt.Partitions[j].Partition = p.Partition
			rt.Partitions[j].ErrorCode = found.errorCode
			switch {
			case found.errorCode != 0:
			case !found.has(p.Partition):
				rt.Partitions[j].ErrorCode = errUnknownPartition
				rejected = true
			default:
				valid++
			}
		}
		resp.Topics = append(resp.Topics, rt)
	}

	if valid > 0 {
		s.commitValid(in, req, resp, topics, valid)
	}
	if rejected || empty {
		resp.Topics = mergeCommitted(resp.Topics, topics, rejected)
	}
	s.respond(in.Call, resp)
}

// commitValid commits the offsets that passed topic validation, or rejects them all if the membership check fails.
func (s *State) commitValid(
	in *Input, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, topics []resolvedTopic, valid int,
) {
	code := int16(0)
	if !s.duplicate {
		code = s.validateCommit(req)
	}

	if !s.duplicate && code == 0 {
		// The two others are the session's record and the eviction of an old session.
		s.reserveRecords(valid + 2)
	}

	now := s.now.UnixMilli()
	expires := requestedExpiry(req, now)
	partition := privatePartition // until the first offset needs the group's own
	stored := uint32(0)
	control := s.controls[req.Group]
	var by committer
	if !s.duplicate && code == 0 {
		by = s.committerOf(req.Group, req.MemberID)
	}
	for i := range req.Topics {
		topic := s.incarnation(topics[i].name, topics[i].id)
		before := stored
		for j := range req.Topics[i].Partitions {
			p := &req.Topics[i].Partitions[j]
			rp := &resp.Topics[i].Partitions[j]
			switch {
			case rp.ErrorCode != 0:
				continue
			case code != 0:
				rp.ErrorCode = code
				continue
			case p.Metadata != nil && utf16Longer(*p.Metadata, s.cfg.OffsetMetadataMaxSize):
				rp.ErrorCode = errMetadataTooLarge
				continue
			case s.duplicate:
				continue
			case control != nil:
				admitted := control.admitCommit(s, req.MemberID, topics[i].name, p)
				if !admitted {
					continue
				}
			}

			c := committedOffset{offset: p.Offset, leaderEpoch: -1, committedAt: now, expiresAt: expires}
			topic.stamp(&c, p.Partition)
			if req.Version >= 6 {
				c.leaderEpoch = p.LeaderEpoch
			}
			if p.Metadata != nil {
				c.metadata = []byte(*p.Metadata)
			}
			if topics[i].confirmed {
				c.idConfirmedAt = now
			}

			if partition == privatePartition {
				partition = s.partitionOf(req.Group)
			}
			name := topics[i].name
			s.noteCommit(req.Group, Partition{name, p.Partition}, &c, by)
			key := appendOffsetKey(make([]byte, 0, 10+len(req.Group)+len(name)), req.Group, name, p.Partition)
			s.put(partition, key, c.encode())
			stored++
		}
		if stored > before {
			s.noteUnverified(req.Group, topics[i].name, topic)
		}
	}

	s.countCommit(req, stored)
	s.recordSession(&in.Client)
}

// requestedExpiry returns when a commit's offsets expire, in Unix milliseconds, or -1 if the retention period applies.
func requestedExpiry(req *kmsg.OffsetCommitRequest, now int64) int64 {
	if req.Version <= 4 && req.RetentionTimeMillis != -1 {
		return now + req.RetentionTimeMillis
	}
	return -1
}

// countCommit records for reports how many offsets a request has stored.
func (s *State) countCommit(req *kmsg.OffsetCommitRequest, stored uint32) {
	g := s.groups[req.Group]
	if g == nil {
		return
	}

	g.commitCount += stored
	if stored > 0 {
		g.machine().committed(s, req.MemberID)
	}

	// validateCommit may have created an entry for a group that has then stored nothing.
	s.dropIfUnused(g)
}

// partitionOf is like PartitionOf, but uses the cached value if the group has an entry.
func (s *State) partitionOf(id string) int32 {
	if g := s.groups[id]; g != nil {
		return g.partition
	}
	return PartitionOf(id)
}

// validateCommit follows OffsetMetadataManager.validateOffsetCommit.
func (s *State) validateCommit(req *kmsg.OffsetCommitRequest) int16 {
	if len(req.Group) > maxStringBytes {
		return errInvalidGroup
	}

	g := s.findAndTouch(req.Group)
	if g == nil {
		switch {
		case req.Generation < 0:
			// This creates a simple group, which has offsets but no members.
			g = s.addGroup(req.Group)
			g.lastUsed = s.now.UnixMilli()
			return 0
		case req.Version >= 9:
			return errGroupNotFound
		default:
			return errIllegalGeneration
		}
	}

	if req.Generation < 0 && s.controls[req.Group].fencesCommit(&s.in.Client) {
		return errUnknownMember
	}
	return g.machine().validateCommit(s, req.MemberID, req.InstanceID, req.Generation)
}

// mergeCommitted arranges the response topics as Kafka's OffsetCommitResponse.Builder does. Known topics without
// partitions are dropped. If anything failed topic validation, duplicate topics are merged.
func mergeCommitted(
	topics []kmsg.OffsetCommitResponseTopic, resolved []resolvedTopic, rejected bool,
) []kmsg.OffsetCommitResponseTopic {
	type key struct {
		name string
		id   [16]byte
	}

	at := map[key]int{}
	merged := topics[:0]
	for i, t := range topics {
		if len(t.Partitions) == 0 && resolved[i].errorCode == 0 {
			continue
		}
		k := key{t.Topic, t.TopicID}
		if j, ok := at[k]; ok && rejected {
			merged[j].Partitions = append(merged[j].Partitions, t.Partitions...)
			continue
		}
		at[k] = len(merged)
		merged = append(merged, t)
	}
	return merged
}

// deleteOffsets handles OffsetDelete (KafkaApis.handleOffsetDeleteRequest, OffsetMetadataManager.deleteOffsets). In
// contrast to a commit, the group is validated before the topics and partitions.
func (s *State) deleteOffsets(in *Input, req *kmsg.OffsetDeleteRequest) {
	resp := req.ResponseKind().(*kmsg.OffsetDeleteResponse)
	if req.Group == "" {
		resp.ErrorCode = errInvalidGroup
		s.rejectInvalid(in.Call, resp)
		return
	}

	g := s.findAndLoad(req.Group)
	if g == nil && !s.duplicate {
		resp.ErrorCode = errGroupNotFound
		s.respond(in.Call, resp)
		return
	}

	m := simpleGroup
	if g != nil {
		// A simple group outlives its last offset, until the next sweep.
		m = s.ensureMachine(g)
	}

	if info := m.info(); !info.empty && info.protocolType != consumerType && !s.duplicate {
		resp.ErrorCode = errNonEmpty
		s.respond(in.Call, resp)
		return
	}

	rejected := false
	var known []bool
	for i := range req.Topics {
		t := &req.Topics[i]
		found := in.topicByName(t.Topic)
		rt := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			code := found.errorCode
			switch {
			case code != 0:
			case !found.has(p.Partition):
				code = errUnknownPartition
			case m.subscribesTo(t.Topic):
				code = errSubscribed
			case s.duplicate:
			default:
				key := appendOffsetKey(nil, g.id, t.Topic, p.Partition)
				if s.Record(key) != nil {
					s.deleteOffset(g, key)
				}
			}
			rejected = rejected || code == errUnknownPartition || code == errTopicDenied
			rt.Partitions = append(rt.Partitions, kmsg.OffsetDeleteResponseTopicPartition{
				Partition: p.Partition,
				ErrorCode: code,
			})
		}
		resp.Topics = append(resp.Topics, rt)
		known = append(known, found.errorCode == 0)
	}

	resp.Topics = mergeDeleted(resp.Topics, known, rejected)
	s.recordSession(&in.Client)
	s.respond(in.Call, resp)
}

// mergeDeleted is like mergeCommitted, for OffsetDelete (OffsetDeleteResponse.Builder).
func mergeDeleted(
	topics []kmsg.OffsetDeleteResponseTopic, known []bool, rejected bool,
) []kmsg.OffsetDeleteResponseTopic {
	at := map[string]int{}
	merged := topics[:0]
	for i, t := range topics {
		if len(t.Partitions) == 0 && known[i] {
			continue
		}
		if j, ok := at[t.Topic]; ok && rejected {
			merged[j].Partitions = append(merged[j].Partitions, t.Partitions...)
			continue
		}
		at[t.Topic] = len(merged)
		merged = append(merged, t)
	}
	return merged
}

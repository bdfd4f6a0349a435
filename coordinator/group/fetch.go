package group

import (
	"math"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxResponseBytes is the approximate size limit, in bytes, of an OffsetFetch or DescribeGroups response. It guards
// against requests that repeat the same names. Groups beyond the limit get UNKNOWN_SERVER_ERROR.
//
// Unlike Kafka: such a request cannot exhaust the memory, as it can on a broker.
const maxResponseBytes = 64 << 20

// NewResponseBudget returns a response size budget for all parts of a split request to share.
func NewResponseBudget() *int { return new(maxResponseBytes) }

func (in *Input) responseBudget() *int {
	if in.ResponseBudget != nil {
		return in.ResponseBudget
	}
	return NewResponseBudget()
}

// offsetFetch is an OffsetFetch request being processed.
type offsetFetch struct {
	*Input
	state          *State
	version        int16
	offsetsTopicID [16]byte                // of the local offsets topic; offsets without it refer to another log
	budget         *int                    // bytes left of maxResponseBytes
	metadata       map[*byte]*string       // strings already returned, by address of the stored bytes
	allOffsets     map[string]fetchedGroup // cached results for groups whose offsets were all requested
}

type fetchedGroup struct {
	topics []kmsg.OffsetFetchResponseGroupTopic
	size   int
}

// fetchOffsets handles OffsetFetch (KafkaApis.handleOffsetFetchRequest, OffsetMetadataManager.fetchOffsets). A missing
// offset is returned as -1, without an error.
func (s *State) fetchOffsets(in *Input, req *kmsg.OffsetFetchRequest) {
	resp := req.ResponseKind().(*kmsg.OffsetFetchResponse)
	f := &offsetFetch{Input: in, state: s, version: req.Version, budget: in.responseBudget()}
	if s.cfg.LocalOffsetsTopic {
		f.offsetsTopicID, _, _ = in.Topics.Topic(OffsetsTopic)
	}

	if req.Version >= 8 {
		resp.Groups = make([]kmsg.OffsetFetchResponseGroup, len(req.Groups))
		for i := range req.Groups {
			g := &req.Groups[i]
			resp.Groups[i].Group = g.Group
			resp.Groups[i].Topics, resp.Groups[i].ErrorCode = s.fetchGroup(f, g)
		}
		s.respond(in.Call, resp)
		return
	}

	one := kmsg.OffsetFetchRequestGroup{Group: req.Group, MemberEpoch: -1}
	if req.Topics != nil {
		one.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, len(req.Topics))
		for i, t := range req.Topics {
			one.Topics[i] = kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions}
		}
	}

	topics, code := s.fetchGroup(f, &one)
	if code != 0 {
		s.respond(in.Call, api.ErrorResponse(req, code))
		return
	}

	resp.Topics = make([]kmsg.OffsetFetchResponseTopic, len(topics))
	for i, t := range topics {
		resp.Topics[i].Topic = t.Topic
		resp.Topics[i].Partitions = make([]kmsg.OffsetFetchResponseTopicPartition, len(t.Partitions))
		for j, p := range t.Partitions {
			resp.Topics[i].Partitions[j] = kmsg.OffsetFetchResponseTopicPartition(p)
		}
	}
	s.respond(in.Call, resp)
}

// fetchGroup returns the requested offsets of one group. It returns an error code if they exceed the response budget,
// or the member fails validation.
func (s *State) fetchGroup(
	f *offsetFetch, req *kmsg.OffsetFetchRequestGroup,
) ([]kmsg.OffsetFetchResponseGroupTopic, int16) {
	if req.Topics == nil && f.version >= 2 {
		return s.fetchAll(f, req)
	}

	g := s.findAndTouch(req.Group)
	budget := *f.budget
	if code := g.machine().validateFetch(req.MemberID, req.MemberEpoch); code != 0 {
		return nil, code
	}

	topics := make([]kmsg.OffsetFetchResponseGroupTopic, len(req.Topics))
	for i := range req.Topics {
		t := &req.Topics[i]
		found := resolvedTopic{name: t.Topic}
		if f.version >= 10 {
			found = f.topicByID(g, t.TopicID)
		}

		// Java retries this error for a group, but not for a partition.
		if found.errorCode == errLoading {
			return nil, errLoading
		}
		var offsets *topicOffsets
		if g != nil && found.errorCode == 0 {
			offsets = g.topic(found.name)
		}
		var current incarnation
		if offsets != nil {
			current = s.lookUpIncarnation(found.name, f.Topics)
		}
		topics[i] = kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic, TopicID: t.TopicID}
		topics[i].Partitions = make([]kmsg.OffsetFetchResponseGroupTopicPartition, len(t.Partitions))
		for j, n := range t.Partitions {
			p := &topics[i].Partitions[j]
			p.Partition = n
			p.ErrorCode = found.errorCode
			var value []byte
			if offsets != nil {
				value = offsets.value(n)
			}
			f.fill(p, value, found.id, current)
		}
		budget -= topicSize(&topics[i])
		if budget < 0 {
			return nil, errServer
		}
		s.controls[req.Group].noteFetch(s, req, found.name, t.Partitions)
	}

	*f.budget = budget
	return topics, 0
}

// fetchAll returns all offsets of a group. In v10 and later, topics whose id is unknown are omitted.
func (s *State) fetchAll(
	f *offsetFetch, req *kmsg.OffsetFetchRequestGroup,
) ([]kmsg.OffsetFetchResponseGroupTopic, int16) {
	g := s.findAndLoad(req.Group)
	if code := g.machine().validateFetch(req.MemberID, req.MemberEpoch); code != 0 {
		return nil, code
	}

	all, cached := f.allOffsets[req.Group]
	if !cached {
		all.topics = []kmsg.OffsetFetchResponseGroupTopic{}
		if g != nil {
			for offsets := range g.allTopics() {
				if t, ok := f.topicOffsets(offsets); ok {
					all.topics = append(all.topics, t)
					all.size += topicSize(&t)
				}
			}
		}
		if f.allOffsets == nil {
			f.allOffsets = map[string]fetchedGroup{}
		}
		f.allOffsets[req.Group] = all
	}

	if all.size > *f.budget {
		return nil, errServer
	}

	*f.budget -= all.size
	return all.topics, 0
}

// topicOffsets returns the visible offsets of a topic, and false if there are none.
func (f *offsetFetch) topicOffsets(offsets *topicOffsets) (t kmsg.OffsetFetchResponseGroupTopic, ok bool) {
	t.Topic = offsets.name()

	// As on Kafka, a topic that ACLs hide is not listed. Tools would otherwise fail to look up its log.
	if !f.AcceptUnknownTopics && f.Topics.IsHidden(t.Topic, [16]byte{}) {
		return t, false
	}

	current := f.state.lookUpIncarnation(t.Topic, f.Topics)
	t.TopicID = current.id
	if current.id == [16]byte{} && f.AcceptUnknownTopics {
		t.TopicID = offsets.storedID()
	}

	if f.version >= 10 {
		t.Topic = ""
		if t.TopicID == [16]byte{} {
			return t, false
		}
	}

	t.Partitions = make([]kmsg.OffsetFetchResponseGroupTopicPartition, 0, offsets.list.len())
	for o := range offsets.all() {
		p := kmsg.OffsetFetchResponseGroupTopicPartition{Partition: o.partition}
		if f.fill(&p, o.value, [16]byte{}, current) {
			t.Partitions = append(t.Partitions, p)
		}
	}
	return t, len(t.Partitions) > 0
}

// topicSize returns the approximate size of the topic in a response.
func topicSize(t *kmsg.OffsetFetchResponseGroupTopic) int {
	n := 24 + len(t.Topic)
	for i := range t.Partitions {
		n += 24 + len(*t.Partitions[i].Metadata)
	}
	return n
}

// storedID returns the topic id of the latest commit that has one, or zero.
func (t *topicOffsets) storedID() (id [16]byte) {
	newest := int64(math.MinInt64)
	for o := range t.all() {
		if c, ok := decodeOffset(o.value); ok && c.topicID != [16]byte{} && c.committedAt > newest {
			id = c.topicID
			newest = c.committedAt
		}
	}
	return id
}

// noMetadata is returned for partitions that have no commit, or a commit without metadata.
var noMetadata string

// fill copies a stored offset into p, and reports whether there was a visible one. An offset is hidden if it belongs to
// an earlier topic with the same name or, in a request by id, was committed with another id (isMismatchedTopicId).
func (f *offsetFetch) fill(
	p *kmsg.OffsetFetchResponseGroupTopicPartition, value []byte, requestedID [16]byte, current incarnation,
) bool {
	p.Offset = -1
	p.LeaderEpoch = -1
	p.Metadata = &noMetadata
	if value == nil {
		return false
	}

	c, ok := decodeOffset(value)
	mismatched := requestedID != [16]byte{} && c.topicID != [16]byte{} && requestedID != c.topicID
	otherLog := f.offsetsTopicID != [16]byte{} && current.id == f.offsetsTopicID && c.topicID != f.offsetsTopicID
	if !ok || mismatched || otherLog || current.replaces(&c, p.Partition) {
		return false
	}

	p.Offset = c.offset
	p.LeaderEpoch = c.leaderEpoch
	if len(c.metadata) > 0 {
		p.Metadata = f.internMetadata(c.metadata)
	}
	return true
}

// internMetadata returns stored metadata as a string, allocated once however often the request repeats the partition.
func (f *offsetFetch) internMetadata(metadata []byte) *string {
	if m := f.metadata[&metadata[0]]; m != nil {
		return m
	}
	if f.metadata == nil {
		f.metadata = map[*byte]*string{}
	}

	m := string(metadata)
	f.metadata[&metadata[0]] = &m
	return &m
}

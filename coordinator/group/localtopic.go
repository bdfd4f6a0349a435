package group

import (
	"cmp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// When the sidecars serve OffsetsTopic themselves, it is a different log from the upstream topic of that name. This
// file calls it the local topic. Offsets in it are always stored locally, whichever side owns the group, and a group
// that consumes nothing else does not need the upstream cluster.

func (s *State) isLocalTopic(topic string) bool {
	return s.cfg.LocalOffsetsTopic && topic == OffsetsTopic
}

// refersToLocalTopic is like isLocalTopic for a topic in a request, which has either a name or an id.
func (s *State) refersToLocalTopic(name string, id [16]byte, topics Topics) bool {
	if name == "" && s.cfg.LocalOffsetsTopic {
		name, _ = topics.TopicName(id)
	}
	return s.isLocalTopic(name)
}

// UsesOnlyLocalTopic reports whether a request refers to the local offsets topic and no other.
func (s *State) UsesOnlyLocalTopic(req kmsg.Request, topics Topics) bool {
	fetch, _ := req.(*kmsg.OffsetFetchRequest)
	local := 0
	others := len(fetchAllGroups(fetch))
	count := func(t api.Topic) {
		if s.refersToLocalTopic(t.Name, t.ID, topics) {
			local++
		} else {
			others++
		}
	}

	api.EachTopic(req, count)
	for _, name := range TopicsOf(req, topics) {
		count(api.Topic{Name: name})
	}
	return local > 0 && others == 0
}

// SplitLocal splits a single-group request that is bound for the upstream cluster into the part for the local offsets
// topic and the rest. Either may be nil. The local part carries no member, because the members are upstream.
// So a commit for only the local topic is not checked against the membership.
func (s *State) SplitLocal(req kmsg.Request, topics Topics) (own, rest kmsg.Request) {
	switch req := req.(type) {
	case *kmsg.OffsetCommitRequest:
		local := *req
		upstream := *req
		local.MemberID = ""
		local.InstanceID = nil
		local.Generation = -1
		local.Topics, upstream.Topics = api.Partition(req.Topics, func(t *kmsg.OffsetCommitRequestTopic) bool {
			return s.refersToLocalTopic(t.Topic, t.TopicID, topics)
		})
		return nonEmptyParts(req, &local, &upstream, len(local.Topics), len(upstream.Topics))
	case *kmsg.OffsetDeleteRequest:
		local := *req
		upstream := *req
		local.Topics, upstream.Topics = api.Partition(req.Topics, func(t *kmsg.OffsetDeleteRequestTopic) bool {
			return s.isLocalTopic(t.Topic)
		})
		return nonEmptyParts(req, &local, &upstream, len(local.Topics), len(upstream.Topics))
	case *kmsg.OffsetFetchRequest:
		return s.splitFetch(req, topics)
	}
	return nil, req
}

func (s *State) splitFetch(req *kmsg.OffsetFetchRequest, topics Topics) (_, _ kmsg.Request) {
	local := *req
	upstream := *req
	switch whole := fetchAllGroups(req); {
	case len(whole) > 0:
		return s.localTopicFetch(req.Version, whole[0], topics), req
	case req.Version < 8:
		local.Topics, upstream.Topics = api.Partition(req.Topics, func(t *kmsg.OffsetFetchRequestTopic) bool {
			return s.isLocalTopic(t.Topic)
		})
		return nonEmptyParts(req, &local, &upstream, len(local.Topics), len(upstream.Topics))
	case len(req.Groups) != 1:
		return nil, req
	}

	local.Groups = []kmsg.OffsetFetchRequestGroup{{Group: req.Groups[0].Group, MemberEpoch: -1}}
	upstream.Groups = slices.Clone(req.Groups)
	own, rest := api.Partition(req.Groups[0].Topics, func(t *kmsg.OffsetFetchRequestGroupTopic) bool {
		return s.refersToLocalTopic(t.Topic, t.TopicID, topics)
	})

	local.Groups[0].Topics = own
	upstream.Groups[0].Topics = rest
	return nonEmptyParts(req, &local, &upstream, len(own), len(rest))
}

// localTopicFetch returns an OffsetFetch for the group's offsets in the local topic, or nil if it has none.
func (s *State) localTopicFetch(version int16, id string, topics Topics) kmsg.Request {
	if g := s.groups[id]; !s.cfg.LocalOffsetsTopic || g == nil || g.topic(OffsetsTopic) == nil {
		return nil
	}

	t := kmsg.OffsetFetchRequestGroupTopic{Topic: OffsetsTopic}
	t.TopicID, _, _ = topics.Topic(OffsetsTopic)
	for p := range s.groups[id].topic(OffsetsTopic).all() {
		t.Partitions = append(t.Partitions, p.partition)
	}

	if version < 8 {
		old := kmsg.OffsetFetchRequestTopic{Topic: t.Topic, Partitions: t.Partitions}
		return &kmsg.OffsetFetchRequest{Version: version, Group: id, Topics: []kmsg.OffsetFetchRequestTopic{old}}
	}

	g := kmsg.OffsetFetchRequestGroup{Group: id, MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{t}}
	return &kmsg.OffsetFetchRequest{Version: version, Groups: []kmsg.OffsetFetchRequestGroup{g}}
}

// nonEmptyParts returns the two parts of a split request, with nil for a part that has no topics.
func nonEmptyParts(whole, local, upstream kmsg.Request, localTopics, upstreamTopics int) (own, rest kmsg.Request) {
	switch {
	case localTopics == 0:
		return nil, whole
	case upstreamTopics == 0:
		return local, nil
	}
	return local, upstream
}

// FencingError returns the error code with which the upstream cluster rejected a client as not being a current member,
// or 0. The error also applies to the local part of a split request.
func FencingError(relayed kmsg.Response) int16 {
	for _, code := range []int16{errUnknownMember, errIllegalGeneration, errFencedInstance, errRebalance} {
		if api.HasError(relayed, code) {
			return code
		}
	}
	return 0
}

// MergeLocal merges the responses to the local and upstream parts of a split request.
func MergeLocal(relayed, local kmsg.Response) kmsg.Response {
	switch whole := relayed.(type) {
	case *kmsg.OffsetCommitResponse:
		whole.Topics = append(whole.Topics, local.(*kmsg.OffsetCommitResponse).Topics...)
	case *kmsg.OffsetDeleteResponse:
		part := local.(*kmsg.OffsetDeleteResponse)
		whole.Topics = append(whole.Topics, part.Topics...)
		whole.ErrorCode = cmp.Or(whole.ErrorCode, part.ErrorCode)
	case *kmsg.OffsetFetchResponse:
		part := local.(*kmsg.OffsetFetchResponse)
		switch {
		case api.FirstError(whole) != 0:
		case api.FirstError(part) != 0, whole.Version >= 8 && len(whole.Groups) == 0:
			return part
		case whole.Version >= 8:
			whole.Groups[0].Topics = append(whole.Groups[0].Topics, part.Groups[0].Topics...)
		default:
			whole.Topics = append(whole.Topics, part.Topics...)
		}
	}
	return relayed
}

// deleteOffset emits a tombstone for an offset. Unless the offset is in the local topic, the deletion is also recorded
// for the upstream cluster.
func (s *State) deleteOffset(g *group, key []byte) {
	k, _ := parseKey(key)
	if !s.isLocalTopic(string(k.topic)) {
		s.beforeDelete(Deletion{Group: g.id})
	}
	s.noteMove(g.id, Partition{string(k.topic), k.partition}, [16]byte{}, noOffset)
	s.put(g.partition, key, nil)
}

package group

import (
	"cmp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// With Config.OwnTopic, OffsetsTopic is another log here than at the upstream. Offsets in it are kept here, wherever their group is
// at home, and a group that reads nothing else needs no upstream.

func (s *State) isLocalTopic(topic string) bool { return s.cfg.OwnTopic && topic == OffsetsTopic }

// refersToLocalTopic is isOwn for a topic in a request, which has a name or an id.
func (s *State) refersToLocalTopic(name string, id [16]byte, topics Topics) bool {
	if name == "" && s.cfg.OwnTopic {
		name, _ = topics.TopicName(id)
	}
	return s.isLocalTopic(name)
}

// OnlyOwnTopic says that a request is about the own topic, and no other.
func (s *State) OnlyOwnTopic(req kmsg.Request, topics Topics) bool {
	fetch, _ := req.(*kmsg.OffsetFetchRequest)
	own, others := 0, len(fetchAllGroups(fetch))
	count := func(t api.Topic) {
		if s.refersToLocalTopic(t.Name, t.ID, topics) {
			own++
		} else {
			others++
		}
	}
	api.EachTopic(req, count)
	for _, name := range TopicsOf(req, topics) {
		count(api.Topic{Name: name})
	}
	return own > 0 && others == 0
}

// TransactsOwn says that a transaction is to commit offsets of the own topic.
func (s *State) TransactsOwn(req *kmsg.TxnOffsetCommitRequest, topics Topics) bool {
	return slices.ContainsFunc(req.Topics, func(t kmsg.TxnOffsetCommitRequestTopic) bool { return s.refersToLocalTopic(t.Topic, t.TopicID, topics) })
}

// hasUpstreamOffsets says whether the group has offsets in a topic of the upstream.
func (s *State) hasUpstreamOffsets(g *group) bool {
	return g.offsets.len() > 1 || !g.offsets.empty() && !s.isLocalTopic(g.offsets.head[0].name())
}

// KnowsBest says that the upstream has no newer offsets of a group, as far as is known here. Readers of the own topic make a group
// exist for which the upstream was never asked.
func (s *State) KnowsBest(id string) bool {
	g := s.groups[id]
	return g != nil && g.exists() && !s.isTheirs(g) && (!s.cfg.OwnTopic || g.imported != nil || s.hasUpstreamOffsets(g))
}

// SplitOwn divides a request for one group, which the upstream is to answer, into the part for the own topic and the rest. Either
// may be nil. The own part names no member, as the members are at the upstream.
func (s *State) SplitOwn(req kmsg.Request, topics Topics) (own, rest kmsg.Request) {
	switch req := req.(type) {
	case *kmsg.OffsetCommitRequest:
		local, upstream := *req, *req
		local.MemberID, local.InstanceID, local.Generation = "", nil, -1
		local.Topics, upstream.Topics = api.Partition(req.Topics, func(t *kmsg.OffsetCommitRequestTopic) bool { return s.refersToLocalTopic(t.Topic, t.TopicID, topics) })
		return nonEmptyParts(req, &local, &upstream, len(local.Topics), len(upstream.Topics))
	case *kmsg.OffsetDeleteRequest:
		local, upstream := *req, *req
		local.Topics, upstream.Topics = api.Partition(req.Topics, func(t *kmsg.OffsetDeleteRequestTopic) bool { return s.isLocalTopic(t.Topic) })
		return nonEmptyParts(req, &local, &upstream, len(local.Topics), len(upstream.Topics))
	case *kmsg.OffsetFetchRequest:
		return s.splitFetch(req, topics)
	}
	return nil, req
}

func (s *State) splitFetch(req *kmsg.OffsetFetchRequest, topics Topics) (own, rest kmsg.Request) {
	local, upstream := *req, *req
	switch whole := fetchAllGroups(req); {
	case len(whole) > 0:
		return s.localTopicFetch(req.Version, whole[0], topics), req
	case req.Version < 8:
		local.Topics, upstream.Topics = api.Partition(req.Topics, func(t *kmsg.OffsetFetchRequestTopic) bool { return s.isLocalTopic(t.Topic) })
		return nonEmptyParts(req, &local, &upstream, len(local.Topics), len(upstream.Topics))
	case len(req.Groups) != 1:
		return nil, req
	}
	local.Groups, upstream.Groups = []kmsg.OffsetFetchRequestGroup{{Group: req.Groups[0].Group, MemberEpoch: -1}}, slices.Clone(req.Groups)
	ours, theirs := api.Partition(req.Groups[0].Topics, func(t *kmsg.OffsetFetchRequestGroupTopic) bool {
		return s.refersToLocalTopic(t.Topic, t.TopicID, topics)
	})
	local.Groups[0].Topics, upstream.Groups[0].Topics = ours, theirs
	return nonEmptyParts(req, &local, &upstream, len(ours), len(theirs))
}

// localTopicFetch asks for the offsets that a group has in the own topic; nil if it has none.
func (s *State) localTopicFetch(version int16, id string, topics Topics) kmsg.Request {
	if !s.cfg.OwnTopic || !s.CommitsTo(id, OffsetsTopic) {
		return nil
	}
	t := kmsg.OffsetFetchRequestGroupTopic{Topic: OffsetsTopic}
	t.TopicID, _, _ = topics.Topic(OffsetsTopic)
	for p := range s.groups[id].topic(OffsetsTopic).list.all() {
		t.Partitions = append(t.Partitions, p.partition)
	}
	if version < 8 {
		return &kmsg.OffsetFetchRequest{Version: version, Group: id, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: t.Topic, Partitions: t.Partitions}}}
	}
	return &kmsg.OffsetFetchRequest{Version: version, Groups: []kmsg.OffsetFetchRequestGroup{{Group: id, MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{t}}}}
}

// nonEmptyParts leaves out a part without topics.
func nonEmptyParts(whole, local, upstream kmsg.Request, ours, theirs int) (own, rest kmsg.Request) {
	switch {
	case ours == 0:
		return nil, whole
	case theirs == 0:
		return local, nil
	}
	return local, upstream
}

// Fences gives the error by which the upstream says that a client is no current member, or 0. It holds for the own part, too.
func Fences(relayed kmsg.Response) int16 {
	for _, fenced := range []*kerr.Error{kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.FencedInstanceID, kerr.RebalanceInProgress} {
		if api.HasError(relayed, fenced.Code) {
			return fenced.Code
		}
	}
	return 0
}

// JoinOwn puts the answers to the parts of SplitOwn together.
func JoinOwn(relayed, own kmsg.Response) kmsg.Response {
	switch whole := relayed.(type) {
	case *kmsg.OffsetCommitResponse:
		whole.Topics = append(whole.Topics, own.(*kmsg.OffsetCommitResponse).Topics...)
	case *kmsg.OffsetDeleteResponse:
		part := own.(*kmsg.OffsetDeleteResponse)
		whole.Topics, whole.ErrorCode = append(whole.Topics, part.Topics...), cmp.Or(whole.ErrorCode, part.ErrorCode)
	case *kmsg.OffsetFetchResponse:
		part := own.(*kmsg.OffsetFetchResponse)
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

// deleteOffset yields an offset's tombstone. The upstream has to learn of it, unless it is of the own topic.
func (s *State) deleteOffset(g *group, key []byte) {
	if k, _ := parseKey(key); !s.isLocalTopic(string(k.topic)) {
		s.noteDeletion(g)
	}
	s.put(g.partition, key, nil)
}

package router

import (
	"cmp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// unknownOffsets describes the offsets of a group that only the upstream cluster knows.
type unknownOffsets struct {
	pending map[group.Partition]int64 // see Machine.PendingOffsets
	hidden  []string                  // see Machine.HiddenTopics
}

// withhold replaces a local offset with an error if the real one is unknown. A pending offset that has changed since it
// was listed is a later commit, and stays.
func (u unknownOffsets) withhold(topic string, p *api.FetchedPartition) {
	switch earlier, pending := u.pending[group.Partition{Topic: topic, Index: p.Partition}]; {
	case pending && earlier == p.Offset:
		p.ErrorCode = kerr.UnstableOffsetCommit.Code
	case p.Offset < 0 && slices.Contains(u.hidden, topic):
		p.ErrorCode = kerr.TopicAuthorizationFailed.Code
	default:
		return
	}
	p.Offset, p.LeaderEpoch, p.Metadata = -1, -1, new(string)
}

// WithholdUnknown is called just before a request is executed locally. If it is a fetch, its response gets Kafka's
// error for the offsets that the sidecars may not read upstream. A fetch for stable offsets also gets
// UNSTABLE_OFFSET_COMMIT for those that an open upstream transaction is about to replace.
func (rt *Router) WithholdUnknown(now time.Time, r *queue.Request) {
	fetch, ok := r.Body.(*kmsg.OffsetFetchRequest)
	if !ok {
		return
	}
	var unknown map[string]unknownOffsets
	for _, id := range api.GroupsOf(fetch) {
		u := unknownOffsets{hidden: rt.loop.Machine().HiddenTopics(now, id)}
		if fetch.RequireStable {
			u.pending = rt.loop.Machine().PendingOffsets(now, id)
		}
		if u.pending == nil && u.hidden == nil {
			continue
		}
		if unknown == nil {
			unknown = map[string]unknownOffsets{}
		}
		unknown[id] = u
	}
	if unknown == nil {
		return
	}
	done := r.Done
	r.Done = func(response kmsg.Response, err error) {
		if resp, ok := response.(*kmsg.OffsetFetchResponse); ok {
			api.EachFetched(resp, func(t api.FetchedTopic, p *api.FetchedPartition) {
				if t.Name == "" {
					t.Name, _ = rt.config.Topics.TopicName(t.ID)
				}
				unknown[cmp.Or(t.Group, fetch.Group)].withhold(t.Name, p)
			})
		}
		done(response, err)
	}
}

// makeDenialRetriable makes a member's fetch fail with a retriable error if the sidecars lack an ACL for it. A fetch
// counts as a member's if it names its topics and the group has local members. The sidecars do not know a relayed group's
// members, so there this applies to every fetch that names its topics, but only if the missing ACL is on the group.
//
// Unlike Kafka: librdkafka never repeats a fetch after an authorization error, so it would not start those partitions
// even after the ACL is granted.
func (rt *Router) makeDenialRetriable(r *queue.Request) {
	id, single := api.SingleGroup(r.Body)
	namesTopics := false
	api.EachTopic(r.Body, func(api.Topic) { namesTopics = true })
	if !single || !namesTopics {
		return
	}
	var denials []int16
	switch {
	case rt.state().Info(id).Members > 0:
		denials = []int16{kerr.GroupAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code}
	case rt.upstream != nil && rt.phaseOf(id).IsUpstream():
		denials = []int16{kerr.GroupAuthorizationFailed.Code}
	default:
		return
	}
	done := r.Done
	r.Done = func(response kmsg.Response, err error) {
		if resp, ok := response.(*kmsg.OffsetFetchResponse); ok && hasAnyError(resp, denials) {
			response = api.ErrorResponse(r.Body, api.TimeoutCode(r.Body))
		}
		done(response, err)
	}
}

// hasAnyError reports whether a response has one of the error codes for its group or any partition.
func hasAnyError(resp *kmsg.OffsetFetchResponse, codes []int16) bool {
	found := slices.Contains(codes, api.FirstError(resp))
	api.EachFetched(resp, func(_ api.FetchedTopic, p *api.FetchedPartition) {
		found = found || slices.Contains(codes, p.ErrorCode)
	})
	return found
}

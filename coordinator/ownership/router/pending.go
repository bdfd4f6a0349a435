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

// withhold replaces a local offset with an error if the real one is unknown. Otherwise the consumer would start from an
// outdated offset, or from auto.offset.reset.
func (u unknownOffsets) withhold(topic string, p *api.FetchedPartition) {
	offsetWhenListed, isPending := u.pending[group.Partition{Topic: topic, Index: p.Partition}]
	switch {
	case isPending && p.Offset == offsetWhenListed:
		// An offset that has changed since it was listed is a later commit, and stays.
		p.ErrorCode = kerr.UnstableOffsetCommit.Code
	case p.Offset < 0 && slices.Contains(u.hidden, topic):
		p.ErrorCode = kerr.TopicAuthorizationFailed.Code
	default:
		return
	}

	p.Offset = -1
	p.LeaderEpoch = -1
	p.Metadata = new("")
}

// findUnknown returns the unknown offsets of each group in a fetch. It returns nil in the usual case that there are
// none.
func (rt *Router) findUnknown(now time.Time, fetch *kmsg.OffsetFetchRequest) map[string]unknownOffsets {
	var byGroup map[string]unknownOffsets
	for _, id := range api.GroupsOf(fetch) {
		unknown := unknownOffsets{hidden: rt.loop.Machine().HiddenTopics(now, id)}
		if fetch.RequireStable {
			unknown.pending = rt.loop.Machine().PendingOffsets(now, id)
		}
		if unknown.pending == nil && unknown.hidden == nil {
			continue
		}

		if byGroup == nil {
			byGroup = map[string]unknownOffsets{}
		}
		byGroup[id] = unknown
	}
	return byGroup
}

// WithholdUnknown is called just before a request is executed locally. If it is a fetch, its response gets Kafka's
// error for the offsets that the sidecars may not read upstream. A fetch for stable offsets also gets
// UNSTABLE_OFFSET_COMMIT for those that an open upstream transaction is about to replace.
func (rt *Router) WithholdUnknown(now time.Time, r *queue.Request) {
	fetch, ok := r.Body.(*kmsg.OffsetFetchRequest)
	if !ok {
		return
	}
	unknown := rt.findUnknown(now, fetch)
	if unknown == nil {
		return
	}

	done := r.Done
	r.Done = func(response kmsg.Response, err error) {
		if resp, ok := response.(*kmsg.OffsetFetchResponse); ok {
			api.EachFetched(resp, func(t api.FetchedTopic, p *api.FetchedPartition) {
				// Depending on its version, a response lacks the name of the topic or of the group.
				if t.Name == "" {
					t.Name, _ = rt.config.Topics.TopicName(t.ID)
				}
				unknown[cmp.Or(t.Group, fetch.Group)].withhold(t.Name, p)
			})
		}
		done(response, err)
	}
}

// makeDenialRetriable makes a member's fetch fail with a retriable error if the sidecars lack an ACL for it.
//
// Unlike Kafka: librdkafka never repeats a fetch after an authorization error, so it would not start those partitions
// even after the ACL is granted.
func (rt *Router) makeDenialRetriable(r *queue.Request) {
	// Members name their topics. Other fetches, as from lag monitors, get the real error.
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
		// The sidecars do not know whether a relayed group has members, so only a denial of the whole group counts.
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

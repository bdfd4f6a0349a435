package router

import (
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
func (u unknownOffsets) withhold(topic string, p *kmsg.OffsetFetchResponseGroupTopicPartition) {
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
			rt.withhold(resp, fetch.Group, unknown)
		}
		done(response, err)
	}
}

// withhold replaces the unknown offsets in resp with errors. only is the group of a response in the single-group format.
func (rt *Router) withhold(resp *kmsg.OffsetFetchResponse, only string, unknown map[string]unknownOffsets) {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			unknown[only].withhold(t.Topic, (*kmsg.OffsetFetchResponseGroupTopicPartition)(&t.Partitions[i]))
		}
	}
	for _, g := range resp.Groups {
		for _, t := range g.Topics {
			if t.Topic == "" {
				t.Topic, _ = rt.config.Topics.TopicName(t.TopicID)
			}
			for i := range t.Partitions {
				unknown[g.Group].withhold(t.Topic, &t.Partitions[i])
			}
		}
	}
}

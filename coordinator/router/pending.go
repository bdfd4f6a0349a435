package router

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// WithholdPending is called just before a request is executed locally. If it is a fetch for stable offsets, its
// response gets UNSTABLE_OFFSET_COMMIT for those that an open upstream transaction is about to replace.
func (rt *Router) WithholdPending(now time.Time, r *queue.Request) {
	fetch, ok := r.Body.(*kmsg.OffsetFetchRequest)
	if !ok || !fetch.RequireStable {
		return
	}
	var pending map[string]map[group.Partition]int64
	for _, id := range api.GroupsOf(fetch) {
		if offsets := rt.loop.Machine().PendingOffsets(now, id); offsets != nil {
			if pending == nil {
				pending = map[string]map[group.Partition]int64{}
			}
			pending[id] = offsets
		}
	}
	if pending == nil {
		return
	}
	done := r.Done
	r.Done = func(response kmsg.Response, err error) {
		if resp, ok := response.(*kmsg.OffsetFetchResponse); ok {
			rt.withhold(resp, fetch.Group, pending)
		}
		done(response, err)
	}
}

// withhold replaces the offsets that are listed in pending with an error. One that has changed since it was listed is
// a later commit, and stays. only is the group of a response in the single-group format.
func (rt *Router) withhold(resp *kmsg.OffsetFetchResponse, only string, pending map[string]map[group.Partition]int64) {
	isPending := func(id, topic string, partition int32, offset int64) bool {
		earlier, ok := pending[id][group.Partition{Topic: topic, Index: partition}]
		return ok && earlier == offset
	}
	unstable := kerr.UnstableOffsetCommit.Code
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; isPending(only, t.Topic, p.Partition, p.Offset) {
				p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode = -1, -1, new(string), unstable
			}
		}
	}
	for _, g := range resp.Groups {
		for _, t := range g.Topics {
			if t.Topic == "" {
				t.Topic, _ = rt.config.Topics.TopicName(t.TopicID)
			}
			for i := range t.Partitions {
				if p := &t.Partitions[i]; isPending(g.Group, t.Topic, p.Partition, p.Offset) {
					p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode = -1, -1, new(string), unstable
				}
			}
		}
	}
}

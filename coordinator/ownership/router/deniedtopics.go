package router

import (
	"cmp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// refuseDeniedTopics is called before a request is executed. If it is a commit, the topics in which the upstream
// cluster rejects the group's offsets are taken out of it, and get Kafka's error.
func (rt *Router) refuseDeniedTopics(r *queue.Request) {
	commit, isCommit := r.Body.(*kmsg.OffsetCommitRequest)
	if !isCommit {
		return
	}
	deniedTopics := rt.loop.Machine().DeniedTopics(commit.Group)
	if len(deniedTopics) == 0 {
		return
	}

	allowed, denied := *commit, *commit
	denied.Topics, allowed.Topics = api.Partition(commit.Topics, func(t *kmsg.OffsetCommitRequestTopic) bool {
		nameByID, _ := rt.config.Topics.TopicName(t.TopicID)
		return slices.Contains(deniedTopics, cmp.Or(t.Topic, nameByID))
	})
	if len(denied.Topics) == 0 {
		return
	}

	r.Body = &allowed
	done := r.Done
	r.Done = func(response kmsg.Response, err error) {
		if resp, ok := response.(*kmsg.OffsetCommitResponse); ok {
			refused := api.ErrorResponse(&denied, kerr.TopicAuthorizationFailed.Code).(*kmsg.OffsetCommitResponse)
			resp.Topics = append(resp.Topics, refused.Topics...)
		}
		done(response, err)
	}
}

// reportDeniedTopics is called before the response to a commit that has waited for the upstream cluster. The topics in
// which that has rejected the offsets meanwhile get its error.
func (rt *Router) reportDeniedTopics(r *queue.Request) {
	resp, isCommit := r.Response.(*kmsg.OffsetCommitResponse)
	if !isCommit {
		return
	}

	deniedTopics := rt.loop.Machine().DeniedTopics(r.Body.(*kmsg.OffsetCommitRequest).Group)
	for _, t := range resp.Topics {
		nameByID, _ := rt.config.Topics.TopicName(t.TopicID)
		if !slices.Contains(deniedTopics, cmp.Or(t.Topic, nameByID)) {
			continue
		}
		for i := range t.Partitions {
			t.Partitions[i].ErrorCode = kerr.TopicAuthorizationFailed.Code
		}
	}
}

package router_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The sidecars may describe a topic but not read it, so its offsets can be imported but not written.
func TestCommitIsRefusedInATopicThatKafkaRejects(t *testing.T) {
	requireImport := func(_ *group.Config, c *mirror.Config) { c.RequireImport = true }
	withConfig(t, coordinatortest.Mirroring, requireImport, func(w *sidecar) {
		w.Topics.ExtraTopics = map[string]bool{"other": true}
		w.ExpectEqual(w.SubmitAndWait(commit("other", 4), time.Second), "NONE")
		w.Upstream.Reject("g", kerr.TopicAuthorizationFailed.Code, coordinatortest.IsCommit)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "TOPIC_AUTHORIZATION_FAILED")
		time.Sleep(time.Minute)
		w.expectExplanation("READ ACL on orders")

		both := commit("orders", 6).(*kmsg.OffsetCommitRequest)
		both.Topics = append(both.Topics, commit("other", 6).(*kmsg.OffsetCommitRequest).Topics...)
		codes := map[string]string{}
		for _, topic := range w.send(both).(*kmsg.OffsetCommitResponse).Topics {
			codes[topic.Topic] = errorName(topic.Partitions[0].ErrorCode)
		}
		w.ExpectEqual(codes["orders"]+" "+codes["other"], "TOPIC_AUTHORIZATION_FAILED NONE")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")

		w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
		time.Sleep(ownership.MaxRetry + time.Second)
		w.ExpectUpstreamOffset(5)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
	})
}

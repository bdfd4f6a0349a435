package daemon

import (
	"context"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// openTopic exposes the replicated log as __consumer_offsets, unless --offsets-topic is upstream.
func (s *Sidecar) openTopic() error {
	s.topicUpstream = s.upstream
	if s.config.Coordinator.Group.LocalOffsetsTopic {
		s.offsetsTopic = topic.New(s.node, activeSidecar{s}, s.logger, s.metrics)
		s.topicUpstream = s.offsetsTopic.Overlay(s.upstream)
	}
	return nil
}

// activeSidecar connects the topic to the coordinator and the proxy. Both are opened after the topic but before its
// first request.
type activeSidecar struct{ *Sidecar }

func (s activeSidecar) IsHere() bool   { return s.coordinator.Status().Active }
func (s activeSidecar) Barrier() error { return s.coordinator.Barrier() }

func (s activeSidecar) Ask(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return s.proxy.AskOther(ctx, req)
}

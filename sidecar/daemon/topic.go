package daemon

import (
	"context"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// openTopic exposes the replicated log as __consumer_offsets, unless --offsets-topic is upstream.
func (s *Sidecar) openTopic() error {
	s.topicUpstream = s.upstream
	if s.config.Coordinator.Group.LocalOffsetsTopic {
		s.offsetsTopic = topic.New(currentLog{s}, activeSidecar{s}, s.logger, s.metrics)
		s.topicUpstream = s.offsetsTopic.Overlay(s.upstream)
	}
	return nil
}

// guardsOffsetsTopic reports whether the sidecar has a login with which clients must not read the upstream's
// __consumer_offsets. A backfill worker has no topic of its own, but nobody has asked it to share the upstream's.
func (s *Sidecar) guardsOffsetsTopic() bool {
	isShared := s.offsetsTopic == nil && s.config.Proxy.Filter == nil
	return s.config.Upstream.Security.HasCredentials() && !isShared
}

// activeSidecar connects the topic to the coordinator and the proxy. Both are opened after the topic but before its
// first request.
type activeSidecar struct{ *Sidecar }

func (s activeSidecar) IsHere() bool   { return s.coordinator().Status().Active }
func (s activeSidecar) Barrier() error { return s.coordinator().Barrier() }

func (s activeSidecar) Ask(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return s.proxy.AskOther(ctx, req)
}

// currentLog is the log of whichever core the sidecar has.
type currentLog struct{ s *Sidecar }

func (l currentLog) LogID() [16]byte                       { return l.s.node().LogID() }
func (l currentLog) Ends(ends []int64) bool                { return l.s.node().Ends(ends) }
func (l currentLog) Follow(f func(replicate.StoredRecord)) { l.s.node().Follow(f) }

func (l currentLog) Read(partition int32, offset int64, yield func(replicate.StoredRecord) bool) error {
	return l.s.node().Read(partition, offset, yield)
}

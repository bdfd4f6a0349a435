package mirror_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// slowJoins delivers the JoinGroup requests for group g 100 ms late, even if their sender has stopped waiting.
type slowJoins struct {
	*coordinatortest.Upstream
	onSend func()
}

func (u slowJoins) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if join, ok := req.(*kmsg.JoinGroupRequest); !ok || join.Group != "g" {
		return u.Upstream.Request(ctx, req)
	}
	u.onSend()
	var resp kmsg.Response
	var err error
	done := make(chan struct{})
	time.AfterFunc(100*time.Millisecond, func() {
		resp, err = u.Upstream.Request(context.WithoutCancel(ctx), req)
		close(done)
	})
	select {
	case <-done:
		return resp, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestStopDuringJoinLeavesNoPlaceholder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := coordinatortest.NewSidecar(t)
		config := coordinator.Config{Group: coordinatortest.GroupConfig(), CommitTimeout: coordinatortest.CommitTimeout}
		c := coordinator.New(config, s.Log, s.Topics, s.Logger, s.Metrics)
		upstream := slowJoins{s.Upstream, func() { s.StopMirror() }}
		mirroring := s.MirrorConfig(coordinatortest.Mirroring)
		rejectDirect(&mirroring)
		s.RunTest(&sidecar{c, s}, coordinator.NewMirror(c, mirroring, upstream), func() {
			s.ExpectEqual(s.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			<-s.MirrorDone
			time.Sleep(time.Second)
			s.ExpectEqual(s.Upstream.Members(t), "")
			s.ExpectUpstreamOffset(5)
		})
	})
}

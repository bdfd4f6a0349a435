package proxy_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOnlyARetriableErrorForAJoiningHeartbeatIsDelayed(t *testing.T) {
	const backoff = 250 * time.Millisecond
	loading := kerr.CoordinatorLoadInProgress.Code
	for _, c := range []struct {
		req  kmsg.Request
		code int16
		want time.Duration
	}{
		{&kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g"}, loading, backoff},
		{&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "g"}, loading, backoff},
		{&kmsg.StreamsGroupHeartbeatRequest{Group: "g"}, loading, backoff},
		{&kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g"}, 0, 0},
		{&kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberEpoch: 3}, loading, 0},
		{heartbeat("m"), loading, 0},
	} {
		inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
			kafka, err := kfake.NewCluster(kfake.Ports(9001), kfake.ListenFn(network.Listen))
			if err != nil {
				t.Fatal(err)
			}
			defer kafka.Close()
			config.ConsumerProtocol = func() bool { return true }
			s := start(t, config, func(s *testProxy) {
				s.brokers.set(upstream.Broker{Host: "127.0.0.1", Port: 9001})
				s.echo.answer = func(r *coordinator.Request) { r.Done(api.ErrorResponse(r.Body, c.code), nil) }
			})
			defer s.stop()
			client := dialPatiently(t, s.Addrs()[0])
			defer client.Close()
			client.seesConsumerProtocol("kgo")
			began := time.Now()
			if code := api.FirstError(client.call(c.req)); code != c.code || time.Since(began) != c.want {
				t.Errorf("%T got error %d after %v, want %d after %v", c.req, code, time.Since(began), c.code, c.want)
			}
		})
	}
}

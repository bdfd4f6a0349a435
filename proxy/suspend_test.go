package proxy_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOnlyFetchesWaitAfterLongSuspension(t *testing.T) {
	inBubble(t, func(t *testing.T, network *kfake.VirtualNetwork, config proxy.Config) {
		kafka, err := kfake.NewCluster(kfake.Ports(9001), kfake.ListenFn(network.Listen))
		if err != nil {
			t.Fatal(err)
		}
		defer kafka.Close()
		s := start(t, config, func(s *testProxy) { s.brokers.set(upstream.Broker{Host: "127.0.0.1", Port: 9001}) })
		defer s.stop()
		c, fetch := dialIn(t, network, s.Addrs()[0]), versioned(kmsg.NewPtrFetchRequest(), 11)
		defer c.Close()
		expectDelay := func(what string, req kmsg.Request, want time.Duration) {
			t.Helper()
			began := time.Now()
			if c.call(req); time.Since(began) != want {
				t.Errorf("%s took %v, want %v", what, time.Since(began), want)
			}
		}
		expectDelay("the first fetch", fetch, 0)
		time.Sleep(61 * time.Second)
		expectDelay("a fetch after an idle minute", fetch, 0)
		s.SimulateSuspension(10 * time.Second)
		expectDelay("a fetch after a short suspension", fetch, 0)

		s.SimulateSuspension(time.Minute)
		expectDelay("a heartbeat", heartbeat("m"), 0)
		expectDelay("a produce", &kmsg.ProduceRequest{Version: 9, Acks: 1}, 0)
		expectDelay("a fetch after a long suspension", fetch, 4*time.Second)
		expectDelay("the next fetch", fetch, 0)
	})
}

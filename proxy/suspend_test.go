package proxy_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOnlyFetchesWaitAfterLongSuspension(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
		kafka, err := kfake.NewCluster(kfake.Ports(9001), kfake.ListenFn(network.Listen))
		if err != nil {
			t.Fatal(err)
		}
		defer kafka.Close()
		s := start(t, config, func(s *testProxy) { s.brokers.set(upstream.Broker{Host: "127.0.0.1", Port: 9001}) })
		defer s.stop()
		c, fetch := dialPatiently(t, s.Addrs()[0]), versioned(kmsg.NewPtrFetchRequest(), 11)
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

func TestFetchesWaitOnceAfterALongOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
		kafka, err := kfake.NewCluster(kfake.Ports(9001), kfake.ListenFn(network.Listen))
		if err != nil {
			t.Fatal(err)
		}
		defer kafka.Close()
		var lastOutage atomic.Value
		config.LastOutage = func() time.Time { return lastOutage.Load().(func() time.Time)() }
		s := start(t, config, func(s *testProxy) { s.brokers.set(upstream.Broker{Host: "127.0.0.1", Port: 9001}) })
		defer s.stop()
		client, fetch := dialPatiently(t, s.Addrs()[0]), versioned(kmsg.NewPtrFetchRequest(), 11)
		defer client.Close()
		const ongoing = 0
		for _, c := range []struct {
			name                           string
			withoutFetches, endedAgo, want time.Duration
		}{
			{"an outage before the first fetch", time.Minute, time.Second, 0},
			{"an outage before the last fetch", time.Minute, time.Hour, 0},
			{"a short outage", 19 * time.Second, ongoing, 0},
			{"a long outage some time ago", time.Minute, 10 * time.Second, 0},
			{"a long outage that has just ended", 30 * time.Second, time.Second, 4 * time.Second},
			{"a long outage that is not known to have ended", 20 * time.Second, ongoing, 5 * time.Second},
		} {
			time.Sleep(c.withoutFetches)
			if endedAt := time.Now().Add(-c.endedAgo); c.endedAgo == ongoing {
				lastOutage.Store(time.Now)
			} else {
				lastOutage.Store(func() time.Time { return endedAt })
			}
			for _, want := range []time.Duration{c.want, 0} {
				began := time.Now()
				if client.call(fetch); time.Since(began) != want {
					t.Errorf("%s: a fetch took %v, want %v", c.name, time.Since(began), want)
				}
			}
		}
	})
}

func TestFetchesWaitForACoordinatorAfterAGap(t *testing.T) {
	const never = time.Hour
	for name, c := range map[string]struct{ coordinatorAfter, confirmedAfter, want time.Duration }{
		"a coordinator is found":      {coordinatorAfter: 6100 * time.Millisecond, want: 10250 * time.Millisecond},
		"none is found":               {coordinatorAfter: never, want: 15 * time.Second},
		"the cluster is confirmed":    {confirmedAfter: 7 * time.Second, want: 7 * time.Second},
		"the cluster stays uncertain": {confirmedAfter: never, want: 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
				kafka, err := kfake.NewCluster(kfake.Ports(9001), kfake.ListenFn(network.Listen))
				if err != nil {
					t.Fatal(err)
				}
				defer kafka.Close()
				began := time.Now()
				s := start(t, config, func(s *testProxy) { s.brokers.set(upstream.Broker{Host: "127.0.0.1", Port: 9001}) })
				defer s.stop()
				s.DelayFetchesWhile(func() bool { return time.Since(began) < c.confirmedAfter })
				client, fetch := dialPatiently(t, s.Addrs()[0]), versioned(kmsg.NewPtrFetchRequest(), 11)
				defer client.Close()

				if c.coordinatorAfter > 0 {
					s.echo.set(false, 1)
					defer time.AfterFunc(c.coordinatorAfter, func() { s.echo.set(true, 2) }).Stop()
				}
				if client.call(fetch); time.Since(began) != 0 {
					t.Errorf("a fetch without a gap took %v", time.Since(began))
				}

				s.SimulateSuspension(time.Minute)
				client.call(fetch)
				client.call(fetch)
				if took := time.Since(began); took != c.want {
					t.Errorf("two fetches took %v, want %v", took, c.want)
				}
			})
		})
	}
}

package proxy_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A real client produces to and consumes from three fake brokers through the proxy, and sees only the proxy's
// addresses. Splice is tested on sockets elsewhere.
func TestFranzGoUnderSynctest(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		network := memnet.Local(t)
		cluster, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(6, "t"), kfake.Ports(9001, 9002, 9003), kfake.ListenFn(network.Listen))
		if err != nil {
			t.Fatal(err)
		}
		defer cluster.Close()
		c := config("127.0.0.1:9001")
		c.Listen = "127.0.0.1:19092"
		s := start(t, c)
		dialed := func(ctx context.Context, kind, addr string) (conn netConn, err error) {
			if addr == "127.0.0.1:9001" || addr == "127.0.0.1:9002" || addr == "127.0.0.1:9003" {
				t.Errorf("the client dialled a real broker, %s", addr)
			}
			return network.DialContext(ctx, kind, addr)
		}
		cl, err := kgo.NewClient(kgo.SeedBrokers("127.0.0.1:19092"), kgo.Dialer(dialed), kgo.ConsumeTopics("t"),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.DefaultProduceTopic("t"))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		const records = 200
		for i := range records {
			cl.Produce(ctx, kgo.StringRecord(fmt.Sprint(i)), func(_ *kgo.Record, err error) {
				if err != nil {
					t.Error(err)
				}
			})
		}
		if err := cl.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		seen := map[string]bool{}
		for len(seen) < records {
			fetches := cl.PollFetches(ctx)
			if err := fetches.Err0(); err != nil {
				t.Fatal(err)
			}
			fetches.EachRecord(func(r *kgo.Record) {
				if seen[string(r.Value)] {
					t.Errorf("record %s was delivered twice", r.Value)
				}
				seen[string(r.Value)] = true
			})
		}
		cl.Close()
		s.stop()
	})
}

// A broker's port is freed a day after it left the cluster, but not if the broker is only down.
func TestPortOfExpiredBrokerIsFreed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := config("127.0.0.1:9001")
		c.Listen = "127.0.0.1:19092"
		broker := func(id int32) upstream.Broker { return upstream.Broker{ID: id, Host: "127.0.0.1", Port: 9000 + id} }
		s := start(t, c, func(s *testProxy) { s.brokers.set(broker(1), broker(2), broker(258)) })
		if got := s.Addrs(); got[258] != "127.0.0.1:19096" {
			t.Fatalf("%v", got)
		}
		s.brokers.set(broker(1), broker(258))
		time.Sleep(23 * time.Hour)
		if got := s.Addrs(); got[2] != "127.0.0.1:19095" {
			t.Fatalf("the broker's port was freed too early: %v", got)
		}
		time.Sleep(3 * time.Hour)
		if got := s.Addrs(); len(got) != 2 || got[1] == "" || got[258] != "127.0.0.1:19096" {
			t.Fatalf("%v", got)
		}
		s.brokers.set(broker(1), broker(2), broker(258))
		if got := s.Addrs(); got[2] != "127.0.0.1:19095" {
			t.Fatalf("%v", got)
		}
		s.stop()
	})
}

// inBubble runs f on a fake network and clock, with a matching configuration.
func inBubble(t *testing.T, f func(*testing.T, *memnet.Host, proxy.Config)) {
	memnet.Test(t, func(t *testing.T) {
		host := memnet.Local(t)
		c := bubbleConfig("127.0.0.1:9001")
		c.Listener, c.Dial = host.Listen, host.DialContext
		f(t, host, c)
	})
}

// bubbleConfig is config with the default port and upstream timeout.
func bubbleConfig(upstreams ...string) proxy.Config {
	c := config(upstreams...)
	c.Listen = "127.0.0.1:19092"
	c.UpstreamTimeout = 30 * time.Second
	return c
}

// dialPatiently is dial for a client without a timeout, which a fake clock would soon reach.
func dialPatiently(t testing.TB, addr string) *client {
	t.Helper()
	c := dial(t, addr)
	c.timeout = 0
	_ = c.SetDeadline(time.Time{})
	return c
}

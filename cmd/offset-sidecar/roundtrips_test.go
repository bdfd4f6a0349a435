package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// slowKafka is a sidecar in front of a broker that takes delay for each request, and one request at a time on each
// connection.
type slowKafka struct {
	t       *testing.T
	kafka   *bigkafka.Cluster
	sidecar string
	delay   time.Duration

	connections atomic.Int64
}

// withSlowKafka runs a test for each delay. The group "app" has the offset 1,000,000 in orders-0, and no members.
func withSlowKafka(t *testing.T, test func(s *slowKafka)) {
	for _, delay := range []time.Duration{500 * time.Millisecond, 800 * time.Millisecond, 2500 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			memnet.Test(t, func(t *testing.T) {
				kafka := bigkafka.New(t, bigkafka.Size{Brokers: 1}, kfake.SeedTopics(40, "orders"))
				_, running := run(t, t.TempDir(), []string{kafka.Addr()})
				s := &slowKafka{t: t, kafka: kafka, sidecar: running.Status().Listen, delay: delay}
				if err := s.connect().commit("app", 0, 1_000_000); err != nil {
					t.Fatal(err)
				}
				time.Sleep(7 * time.Second)

				defer kafka.SetDelay(nil)
				test(s)
			})
		})
	}
}

func (s *slowKafka) slowDown() {
	s.kafka.SetDelay(func(bigkafka.Request) time.Duration { return s.delay })
}

// countConnections returns how many the broker has accepted so far.
func (s *slowKafka) countConnections() int64 {
	return s.connections.Add(int64(s.kafka.TakeCounts().Connections))
}

// connection sends requests without retries.
type connection struct{ *kgo.Broker }

func (s *slowKafka) connect() connection {
	client := cmdtest.Client(s.t, s.sidecar, kgo.MaxVersions(kversion.V2_8_0()), kgo.RequestTimeoutOverhead(30*time.Second),
		kgo.ConnIdleTimeout(10*time.Minute))
	c := connection{client.SeedBrokers()[0]}
	if _, err := kmsg.NewPtrApiVersionsRequest().RequestWith(s.t.Context(), c); err != nil {
		s.t.Fatal(err)
	}
	return c
}

func (c connection) commit(group string, partition int32, offset int64) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = group
	req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "orders", Partitions: []kmsg.OffsetCommitRequestTopicPartition{
		{Partition: partition, Offset: offset, LeaderEpoch: -1},
	}}}
	resp, err := req.RequestWith(context.Background(), c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

func (c connection) fetch(group string, topics ...kmsg.OffsetFetchRequestTopic) error {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.Topics = group, topics
	resp, err := req.RequestWith(context.Background(), c)
	if err != nil {
		return err
	}
	if resp.ErrorCode == kerr.GroupIDNotFound.Code && strings.HasPrefix(group, "new-") {
		return nil // how the fake broker says that there are no offsets
	}
	if resp.ErrorCode == 0 && len(resp.Topics) == 0 {
		return fmt.Errorf("group %s has no offsets", group)
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

// expectQuick sends a request 30 times, at varying intervals. None may fail. Unless the sidecar opens a connection
// meanwhile, none may take more than three round trips.
func (s *slowKafka) expectQuick(what string, send func(i int) error) {
	var slowest time.Duration
	measured := 0
	for i := range 30 {
		start, connections := time.Now(), s.countConnections()
		if err := send(i); err != nil {
			s.t.Errorf("%s %d failed after %v: %v", what, i, time.Since(start), err)
		}
		if s.countConnections() == connections {
			slowest = max(slowest, time.Since(start))
			measured++
		}
		time.Sleep(time.Duration(i%5) * 370 * time.Millisecond)
	}

	if measured < 20 {
		s.t.Errorf("the sidecar has opened connections during %d of 30 requests (%s)", 30-measured, what)
	}
	s.t.Logf("the slowest %s took %.1f round trips", what, float64(slowest)/float64(s.delay))
	if slowest > 3*s.delay+50*time.Millisecond {
		s.t.Errorf("a %s took %v, want at most three times %v", what, slowest, s.delay)
	}
}

var firstPartition = kmsg.OffsetFetchRequestTopic{Topic: "orders", Partitions: []int32{0}}

func TestOffsetFetchWaitsThreeRoundTripsAtMost(t *testing.T) {
	withSlowKafka(t, func(s *slowKafka) {
		if err := (connection{cmdtest.Client(s.t, s.kafka.Addr(), kgo.MaxVersions(kversion.V2_8_0())).SeedBrokers()[0]}).commit("direct", 0, 5); err != nil {
			s.t.Fatal(err)
		}
		c := s.connect()
		s.slowDown()
		s.expectQuick("fetch", func(int) error { return c.fetch("app", firstPartition) })
		s.expectQuick("fetch of all topics", func(int) error { return c.fetch("app") })
		s.expectQuick("fetch of Kafka's group", func(int) error { return c.fetch("direct") })
		s.expectQuick("fetch of a new group", func(i int) error { return c.fetch(fmt.Sprint("new-", i), firstPartition) })
	})
}

func TestCommitWaitsThreeRoundTripsAtMost(t *testing.T) {
	withSlowKafka(t, func(s *slowKafka) {
		c := s.connect()
		s.slowDown()
		s.expectQuick("rewind", func(i int) error { return c.commit("app", 0, int64(1000-i)) })
		s.expectQuick("first commit", func(i int) error { return c.commit("app", int32(1+i), 5) })
		s.expectQuick("commit of a new group", func(i int) error { return c.commit(fmt.Sprint("new-", i), 0, 5) })
	})
}

func TestFetchesAndRewindsDoNotHoldEachOtherUp(t *testing.T) {
	withSlowKafka(t, func(s *slowKafka) {
		fetcher, otherFetcher, rewinder := s.connect(), s.connect(), s.connect()
		s.slowDown()

		var clients sync.WaitGroup
		clients.Go(func() { s.expectQuick("fetch", func(int) error { return fetcher.fetch("app", firstPartition) }) })
		clients.Go(func() { s.expectQuick("fetch", func(int) error { return otherFetcher.fetch("app") }) })
		clients.Go(func() { s.expectQuick("rewind", func(i int) error { return rewinder.commit("app", 0, int64(1000-i)) }) })
		clients.Wait()
	})
}

// Such a client commits from several threads. Only a commit below Kafka's offset waits, and Kafka gets few of them.
func TestClientThatCommitsOutOfOrderKeepsItsRate(t *testing.T) {
	withSlowKafka(t, func(s *slowKafka) {
		const commits, pause = 1000, 5 * time.Millisecond
		c := s.connect()
		s.slowDown()

		start := time.Now()
		for i := range int64(commits) {
			if err := c.commit("app", 0, 2_000_000+(i^1)); err != nil {
				s.t.Fatal(err)
			}
			time.Sleep(pause)
		}

		// On Kafka alone, each commit would take a round trip.
		roundTrips := (time.Since(start) - commits*pause) / s.delay
		if roundTrips > commits/25 {
			s.t.Errorf("%d commits have waited for %d round trips", commits, roundTrips)
		}
	})
}

// The last delay is more than the sidecar's own client normally waits for a response.
func TestRequestsSurviveABrokerThatGetsSlower(t *testing.T) {
	withSlowKafka(t, func(s *slowKafka) {
		c := s.connect()
		offset := int64(1000)
		for _, delay := range []time.Duration{s.delay, 2500 * time.Millisecond, 3200 * time.Millisecond} {
			s.kafka.SetDelay(func(bigkafka.Request) time.Duration { return delay })
			for range 4 {
				offset--
				if err := errors.Join(c.commit("app", 0, offset), c.fetch("app")); err != nil {
					s.t.Errorf("with a delay of %v: %v", delay, err)
				}
			}
		}
	})
}

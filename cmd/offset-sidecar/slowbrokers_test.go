package main

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

const slowResponse = 4 * time.Second

func manyBrokers(t *testing.T) *bigkafka.Cluster {
	return bigkafka.New(t, bigkafka.Size{Brokers: 30, Topics: 50}, kfake.SeedTopics(1, "orders"))
}

// inFrontOfManyBrokers runs a test with a sidecar that has settled in front of 30 brokers.
func inFrontOfManyBrokers(t *testing.T, test func(t *testing.T, kafka *bigkafka.Cluster, sidecar string)) {
	memnet.Test(t, func(t *testing.T) {
		kafka := manyBrokers(t)
		cmdtest.Produce(t, kafka.Addr(), "orders", 0, 1)
		_, s := run(t, t.TempDir(), []string{kafka.Addr()})
		defer kafka.SetDelay(nil)

		time.Sleep(time.Minute)
		kafka.TakeCounts()
		test(t, kafka, s.Status().Listen)
	})
}

func everythingIsSlow(bigkafka.Request) time.Duration { return slowResponse }

// listAllTopics sends what sarama does when it starts.
func listAllTopics(t *testing.T, addr string) {
	client := cmdtest.Client(t, addr, kgo.MaxVersions(kversion.V2_1_0()), kgo.RequestTimeoutOverhead(30*time.Second))
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(context.Background(), client.SeedBrokers()[0])
	if err != nil || len(resp.Topics) != 52 {
		t.Errorf("listing all topics: %v", err)
	}
}

func TestSlowListOfTopicsIsRequestedOnce(t *testing.T) {
	inFrontOfManyBrokers(t, func(t *testing.T, kafka *bigkafka.Cluster, sidecar string) {
		const clients = 24
		kafka.DelayLists(slowResponse)
		start := time.Now()
		var lists sync.WaitGroup
		for range clients {
			lists.Go(func() { listAllTopics(t, sidecar) })
		}
		lists.Wait()

		took, counts := time.Since(start), kafka.TakeCounts()
		if took != slowResponse || counts.Lists != clients || counts.Connections > 2*clients+2 {
			t.Errorf("took %v and %v; want %v, and a list, a connection and at most a probe for each of %d clients", took, counts, slowResponse, clients)
		}
	})
}

func TestRegexWaitsForOneSlowListOfTopics(t *testing.T) {
	inFrontOfManyBrokers(t, func(t *testing.T, kafka *bigkafka.Cluster, sidecar string) {
		kafka.DelayLists(slowResponse)
		client := cmdtest.Client(t, sidecar)
		heartbeat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		heartbeat.Group, heartbeat.MemberID, heartbeat.SubscribedTopicRegex = "regex", "member", new("ord.*")
		heartbeat.RebalanceTimeoutMillis, heartbeat.Topics = 60_000, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		wait.For(t, "an assignment", func() bool {
			resp, err := heartbeat.RequestWith(t.Context(), client)
			if err != nil || resp.ErrorCode != 0 {
				return false
			}
			heartbeat.MemberEpoch = resp.MemberEpoch
			return resp.Assignment != nil && len(resp.Assignment.Topics) == 1
		})
		if counts := kafka.TakeCounts(); counts.Lists > 2 {
			t.Errorf("got %v, want one list, and perhaps the start of the next", counts)
		}
	})
}

// produceSlowly runs a producer that often refreshes its metadata, for two minutes in which all requests are slow.
func produceSlowly(t *testing.T, kafka *bigkafka.Cluster, addr string) (records int, counts bigkafka.Counts) {
	kafka.SetDelay(everythingIsSlow)
	client := cmdtest.Client(t, addr, kgo.DisableIdempotentWrite(), kgo.MetadataMaxAge(5*time.Second), kgo.DisableClientMetrics())
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for client.ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr() == nil {
		records++
	}
	return records, kafka.TakeCounts()
}

func TestSlowBrokersGetLittleMoreWork(t *testing.T) {
	var recordsAlone int
	var alone bigkafka.Counts
	memnet.Test(t, func(t *testing.T) {
		kafka := manyBrokers(t)
		recordsAlone, alone = produceSlowly(t, kafka, kafka.Addr())
	})
	inFrontOfManyBrokers(t, func(t *testing.T, kafka *bigkafka.Cluster, sidecar string) {
		// The sidecar's own work is its lease, and finding out that all brokers are slow.
		records, counts := produceSlowly(t, kafka, sidecar)
		if records < recordsAlone-1 || counts.Connections > alone.Connections+70 || counts.Requests > alone.Requests+120 {
			t.Errorf("behind a sidecar, %d records took %v\nalone, %d records took %v", records, counts, recordsAlone, alone)
		}
	})
}

func TestGroupStartsWhileAllBrokersAreSlow(t *testing.T) {
	inFrontOfManyBrokers(t, func(t *testing.T, kafka *bigkafka.Cluster, sidecar string) {
		kafka.SetDelay(everythingIsSlow)
		client := cmdtest.Client(t, sidecar, kgo.ConsumerGroup("app"), kgo.ConsumeTopics("orders"))
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
		defer cancel()
		for client.PollFetches(ctx).NumRecords() == 0 {
			if ctx.Err() != nil {
				t.Fatal("the consumer has received no record")
			}
		}
	})
}

package main

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The names need quotes and a separator in a command, and are a formula in a spreadsheet.
const (
	troubledGroup = "-dash's group"
	troubledTopic = "orders"
)

// The values of records that a troubledApp cannot process.
const (
	hangingRecord  = "hang"
	crashingRecord = "crash"
)

// troubledApp is a pod with consumers, and a producer that writes to each of two partitions every second.
type troubledApp struct {
	*testing.T
	cluster  *sidecartest.Cluster
	pod      *sidecartest.Pod
	producer *kgo.Client
	topicID  [16]byte

	recordTime atomic.Int64 // how long a record takes
	badOffset  int64        // in partition 1
	stops      []func()     // of the running consumers
}

// runTroubledApp runs test once the application's first consumer keeps up.
func runTroubledApp(t *testing.T, test func(*troubledApp), flags ...string) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 1, flags...)
		a := &troubledApp{T: t, cluster: cluster, pod: cluster.Pods[0]}
		a.producer = cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
		created, err := kadm.NewClient(a.producer).CreateTopic(t.Context(), 2, 1, nil, troubledTopic)
		if err != nil {
			t.Fatal(err)
		}
		a.topicID = created.ID

		defer goUntilStopped(a.keepProducing)()
		defer a.stopConsumers()
		a.startConsumer()
		a.awaitStatus("moving")
		time.Sleep(20 * time.Second) // only a member that scans have seen to advance can stall
		test(a)
	})
}

func (a *troubledApp) keepProducing(ctx context.Context) {
	for sleep.For(ctx, time.Second) {
		a.producer.ProduceSync(ctx, &kgo.Record{Topic: troubledTopic}, &kgo.Record{Topic: troubledTopic, Partition: 1})
	}
}

func (a *troubledApp) produceBad(value string) {
	record := &kgo.Record{Topic: troubledTopic, Partition: 1, Value: []byte(value)}
	if err := a.producer.ProduceSync(a.Context(), record).FirstErr(); err != nil {
		a.Fatal(err)
	}
	a.badOffset = record.Offset
}

// startConsumer starts a consumer that is restarted 5 s after each crash.
func (a *troubledApp) startConsumer(options ...kgo.Opt) {
	options = append(options, kgo.ConsumerGroup(troubledGroup), kgo.ConsumeTopics(troubledTopic),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll())
	a.stops = append(a.stops, goUntilStopped(func(ctx context.Context) {
		for ok := true; ok; ok = sleep.For(ctx, 5*time.Second) {
			a.consume(ctx, a.pod.Client(options...))
		}
	}))
}

func (a *troubledApp) consume(ctx context.Context, client *kgo.Client) {
	defer client.CloseAllowingRebalance()
	for ctx.Err() == nil {
		for _, record := range client.PollRecords(ctx, 1).Records() {
			switch string(record.Value) {
			case hangingRecord:
				<-ctx.Done()
				return
			case crashingRecord:
				return
			}
			time.Sleep(time.Duration(a.recordTime.Load()))
			a.commitWithoutLock(ctx, client, record)
		}
		client.AllowRebalance()
	}
}

// commitWithoutLock commits a record. The client's own commit would wait for a join on a mutex, which stops the clock.
func (a *troubledApp) commitWithoutLock(ctx context.Context, client *kgo.Client, record *kgo.Record) {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = troubledGroup
	req.MemberID, req.Generation = client.GroupMetadata()
	req.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic:      record.Topic,
		TopicID:    a.topicID,
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: record.Partition, Offset: record.Offset + 1, LeaderEpoch: -1}},
	}}
	_, _ = req.RequestWith(ctx, client) // the next commit covers one that fails
}

func (a *troubledApp) stopConsumers() {
	for _, stop := range a.stops {
		stop()
	}
	a.stops = nil
}

func (a *troubledApp) restartConsumer() {
	a.stopConsumers()
	a.startConsumer()
}

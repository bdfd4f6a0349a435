package upstream_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

// runUntilIdle starts the client and waits for its first round, which would refresh topics concurrently with a test.
func (w *fixture) runUntilIdle() {
	w.run()
	time.Sleep(time.Second)
}

// produce appends a record to partition 0 of orders.
func (w *fixture) produce(timestamp int64) { w.produceTo(0, timestamp) }

func (w *fixture) produceTo(partition int32, timestamp int64) {
	w.t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(seed), kgo.Dialer(w.network.DialContext), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		w.t.Fatal(err)
	}
	defer cl.Close()
	if err := cl.ProduceSync(w.t.Context(), &kgo.Record{Topic: "orders", Partition: partition, Timestamp: time.UnixMilli(timestamp)}).FirstErr(); err != nil {
		w.t.Fatal(err)
	}
}

// firstLog refreshes orders and returns the bounds of partition 0.
func (w *fixture) firstLog() *api.LogBounds {
	w.t.Helper()
	if _, err := w.refresh([]string{"orders"}); err != nil {
		w.t.Fatal(err)
	}
	return w.client.Snapshot("orders").Log(0)
}

func (w *fixture) wantLog(first, timestamp, end int64) {
	w.t.Helper()
	want := api.LogBounds{First: api.FirstRecord{Offset: first, Timestamp: timestamp}, End: end}
	if got := w.firstLog(); got == nil || *got != want {
		w.t.Errorf("the log is %+v, want %+v", got, want)
	}
}

func (w *fixture) recreate(partitions int32) {
	w.t.Helper()
	if err := w.kafka.DeleteTopic("orders"); err != nil {
		w.t.Fatal(err)
	}
	if err := w.kafka.CreateTopic("orders", partitions, nil); err != nil {
		w.t.Fatal(err)
	}
}

// failListOffsets answers the next n ListOffsets requests with an error for partition 0 of orders.
func (w *fixture) failListOffsets(n int, code int16) {
	for range n {
		w.kafka.ControlKey(int16(kmsg.ListOffsets), func(req kmsg.Request) (kmsg.Response, error, bool) {
			resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
			resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "orders", Partitions: []kmsg.ListOffsetsResponseTopicPartition{{ErrorCode: code}}}}
			return resp, nil, true
		})
	}
}

func TestTopicWithoutIDIsIdentifiedByItsFirstRecord(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(3, kfake.SeedTopics(3, "orders"), kfake.MaxVersions(kversion.V2_7_0()))
		w.runUntilIdle()
		w.wantLog(0, -1, 0)
		w.produce(1000)
		w.produce(2000)
		w.wantLog(0, 1000, 2)

		w.failListOffsets(2, kerr.KafkaStorageError.Code)
		w.wantLog(0, 1000, 2)

		w.recreate(3)
		w.produce(3000)
		w.failListOffsets(2, kerr.NotLeaderForPartition.Code)
		w.wantLog(0, 3000, 1)
	})
}

func TestLogsOfTopicWithIDAreRequestedOnlyWhenItChanges(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(1, "orders"))
		w.runUntilIdle()
		for range 2 {
			if log := w.firstLog(); log != nil {
				t.Errorf("the log was requested: %+v", log)
			}
		}
		w.recreate(1)
		w.produce(1000)
		w.wantLog(0, 1000, 1)
		w.produce(2000)
		w.wantLog(0, 1000, 1)
	})
}

func TestLogsOfWideTopicAreRequestedLessOften(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(316, "orders"), kfake.MaxVersions(kversion.V2_7_0()))
		w.runUntilIdle()
		w.wantLog(0, -1, 0)
		w.produce(1000)
		w.wantLog(0, -1, 0)
		time.Sleep(3 * time.Second)
		w.wantLog(0, 1000, 1)
	})
}

func TestHangingLeaderDoesNotFailARefresh(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(1, "orders"), kfake.MaxVersions(kversion.V2_7_0()))
		w.kafka.ControlKey(int16(kmsg.ListOffsets), func(kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			return nil, nil, true
		})
		w.runUntilIdle()
		if log := w.firstLog(); log != nil {
			t.Errorf("the log is %+v", log)
		}
		if _, _, known := w.client.Topic("orders"); !known {
			t.Error("the topic is unknown")
		}
	})
}

// A busy mirrored group refreshes its topic six times a second.
func TestBusyTopicWithoutIDIsSampled(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(16, "orders"), kfake.MaxVersions(kversion.V2_7_0()))
		var lookups atomic.Int64
		w.kafka.ControlKey(int16(kmsg.ListOffsets), func(req kmsg.Request) (kmsg.Response, error, bool) {
			lookups.Add(int64(len(req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions)))
			return nil, nil, false
		})
		w.runUntilIdle()
		fill := func(from, to int32, timestamp int64) {
			for p := from; p < to; p++ {
				w.produceTo(p, timestamp)
			}
			for range 3 { // the first must notice, and the last is a sample
				w.firstLog()
				for p := from; p < to; p++ {
					if log := w.client.Snapshot("orders").Log(p); log.First.Timestamp != timestamp {
						t.Errorf("partition %d is %+v, want the timestamp %d", p, log, timestamp)
					}
				}
			}
		}
		fill(0, 15, 1000)
		fill(15, 16, 2000)
		lookups.Store(0)
		for range 6 * 60 {
			time.Sleep(time.Second / 6)
			w.firstLog()
		}
		if n := lookups.Load(); n < 6*60 || n > 8*60 {
			t.Errorf("%d partition lookups in a minute", n)
		}
		w.recreate(16)
		fill(0, 16, 3000)
		w.recreate(16)
		fill(5, 6, 4000) // not the sampled partition
		w.recreate(16)
		w.failListOffsets(1, kerr.KafkaStorageError.Code)
		fill(5, 6, 5000)
	})
}

//go:build e2e

package twin

import (
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kgo"
)

// source is the topic that both sides read. Each busy partition gets one record a second.
type source struct {
	topic string
	// wake writes the records of the quiet partition, unless it has done so already.
	wake func()

	mu        sync.Mutex
	writtenAt []time.Time // by offset
}

func startSource(t *testing.T, k *lab.Kafka, topic string, allPartitions int) *source {
	s := &source{topic: rig.CreateTopic(t, k, topic, int32(allPartitions))}
	client := rig.NewClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1))
	s.wake = sync.OnceFunc(func() {
		for range quietRecords {
			client.Produce(t.Context(), &kgo.Record{Topic: topic, Partition: quietPartition}, nil)
		}
	})
	go func() {
		for tick := time.Tick(time.Second); t.Context().Err() == nil; <-tick {
			s.mu.Lock()
			s.writtenAt = append(s.writtenAt, time.Now())
			s.mu.Unlock()
			for p := range int32(partitions) {
				client.Produce(t.Context(), &kgo.Record{Topic: topic, Partition: p}, nil) // it retries without limit
			}
		}
	}()
	return s
}

func (s *source) end() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int64(len(s.writtenAt))
}

// timeOf returns when the records at an offset were written.
func (s *source) timeOf(offset int64) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writtenAt[offset]
}

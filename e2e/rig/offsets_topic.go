package rig

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	OffsetsTopic = "__consumer_offsets"
	ConsumerTool = "org.apache.kafka.tools.consumer."

	// The group whose commits the tests read, and its partition of __consumer_offsets.
	WatchedGroup     = "watched-0"
	WatchedPartition = 33
)

// LogReader returns the offsets that WatchedGroup has committed for partition 0, as read from __consumer_offsets so
// far.
type LogReader func() []int64

// FranzLogReader reads WatchedPartition with franz-go, from the given offset.
func FranzLogReader(t *testing.T, addr string, from int64) LogReader {
	client := NewClient(t, addr, kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{OffsetsTopic: {WatchedPartition: kgo.NewOffset().At(from)}}))
	var commits []int64
	return func() []int64 {
		client.PollFetches(AttemptContext(t, 100*time.Millisecond)).EachRecord(func(r *kgo.Record) {
			var key kmsg.OffsetCommitKey
			var value kmsg.OffsetCommitValue
			if key.ReadFrom(r.Key) == nil && key.Group == WatchedGroup && key.Partition == 0 &&
				value.ReadFrom(r.Value) == nil {
				commits = append(commits, value.Offset)
			}
		})
		return commits
	}
}

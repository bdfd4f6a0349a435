package remote

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	recordbatch "github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	maxConcurrentLeaders = 8

	// tailRecords covers the record at a committed offset, which may have been processed, and the one after it.
	tailRecords = 2
)

// Record is the offset and timestamp of a record.
type Record struct {
	Offset int64
	At     time.Time
}

// FirstRecords returns each partition's first record at or after a time, with the offset -1 if there is none. It omits
// the partitions that fail.
func (k *Kafka) FirstRecords(ctx context.Context, topics kadm.TopicDetails, at time.Time) map[group.Partition]Record {
	var mu sync.Mutex
	found := map[group.Partition]Record{}

	byLeader := partitionsByLeader{}
	topics.EachPartition(func(p kadm.PartitionDetail) { byLeader.add(p.Topic, p.Partition, p.Leader) })
	concurrently(ctx, slices.Collect(maps.Keys(byLeader)), maxConcurrentLeaders, func(node int32) {
		resp, err := k.Raw.askBroker(ctx, node, listOffsetsRequest(at.UnixMilli(), byLeader[node]))
		if err != nil {
			return
		}

		mu.Lock()
		defer mu.Unlock()
		for _, t := range resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode == 0 {
					partition := group.Partition{Topic: t.Topic, Index: p.Partition}
					found[partition] = Record{Offset: p.Offset, At: time.UnixMilli(p.Timestamp)}
				}
			}
		}
	})
	return found
}

// Tail is the start of what a read_committed consumer would receive from some offset on.
type Tail struct {
	Records []Record
	Next    int64 // where its next fetch would start
	Denied  bool  // the login may not read the topic, so Records is a guess
}

// Tails is like FetchTails, and returns the partitions that it has read, and their size.
func (k *Kafka) Tails(ctx context.Context, topic string, from map[int32]int64, maxBytes int) (map[int32]Tail, int) {
	decoder := recordbatch.NewDecoder(k.Raw)
	tails := map[int32]Tail{}
	size := 0
	for p := range k.FetchTails(ctx, topic, from, maxBytes) {
		size += len(p.RecordBatches)
		if tail, ok := readTail(decoder, p, from[p.Partition]); ok {
			tails[p.Partition] = tail
		}
	}
	return tails, size
}

// FetchTails fetches once from partitions of a topic, and asks no more leaders after maxBytes. It leaves out the leaders
// that fail.
func (k *Kafka) FetchTails(
	ctx context.Context, topic string, from map[int32]int64, maxBytes int,
) iter.Seq[*kmsg.FetchResponseTopicPartition] {
	return func(yield func(*kmsg.FetchResponseTopicPartition) bool) {
		metadata, err := metadataRequest(topic).RequestWith(ctx, k.Raw)
		if err != nil {
			return
		}

		size := 0
		for node, req := range recordbatch.TailRequests(metadata, from) {
			if size >= maxBytes {
				break
			}
			req.MaxBytes = min(req.MaxBytes, int32(maxBytes-size))
			resp, err := k.Raw.askBroker(ctx, node, req)
			if err != nil {
				continue
			}
			for _, t := range resp.(*kmsg.FetchResponse).Topics {
				for _, p := range t.Partitions {
					size += len(p.RecordBatches)
					if !yield(&p) {
						return
					}
				}
			}
		}
	}
}

func readTail(decoder *recordbatch.Decoder, p *kmsg.FetchResponseTopicPartition, from int64) (Tail, bool) {
	records, next, ok := decoder.Tail(p, from)
	if !ok {
		return Tail{}, false
	}

	tail := Tail{Next: next, Denied: p.ErrorCode == kerr.TopicAuthorizationFailed.Code}
	for offset, at := range records {
		if len(tail.Records) == tailRecords {
			tail.Next = offset
			break
		}
		tail.Records = append(tail.Records, Record{Offset: offset, At: at})
	}
	return tail, true
}

package upstream

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Fetch limits for Tails. A broker exceeds them for one batch in each response.
const (
	maxTailPartitionBytes = 64 << 10 // per partition
	maxTailFetchBytes     = 4 << 20
)

// Tails fetches once from partitions of a topic. For each, it calls yield with the records that a read_committed
// consumer would receive, and with the offset at which to continue. That is the starting offset at the end of the log
// or at an open transaction. Partitions that fail or do not fit into the response are skipped.
//
// A record is its offset and a timestamp, which may be that of a later record in its batch. If the sidecar may not read
// the topic, or cannot decode a batch, every offset is assumed to hold a record.
func (c *Client) Tails(
	ctx context.Context, topic string, from map[int32]int64,
	yield func(partition int32, records iter.Seq2[int64, time.Time], next int64),
) error {
	metadataReq := kmsg.NewPtrMetadataRequest()
	metadataReq.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	metadata, err := c.metadata(ctx, metadataReq)
	if err != nil {
		return err
	}
	byLeader := map[int32]*kmsg.FetchRequest{}
	for _, t := range metadata.Topics {
		for _, p := range t.Partitions {
			offset, requested := from[p.Partition]
			if !requested || p.Leader < 0 {
				continue
			}
			req := byLeader[p.Leader]
			if req == nil {
				req = kmsg.NewPtrFetchRequest()
				req.ReplicaID, req.SessionEpoch, req.MaxBytes, req.IsolationLevel = -1, -1, maxTailFetchBytes, 1
				req.Topics = []kmsg.FetchRequestTopic{{Topic: topic}}
				byLeader[p.Leader] = req
			}
			fetchPartition := kmsg.NewFetchRequestTopicPartition()
			fetchPartition.Partition, fetchPartition.FetchOffset = p.Partition, offset
			fetchPartition.PartitionMaxBytes = maxTailPartitionBytes
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, fetchPartition)
		}
	}
	for leader, req := range byLeader {
		// The group client's Fetch version uses topic names.
		response, fetchErr := c.groupClients.get().Broker(int(leader)).Request(ctx, req)
		if fetchErr != nil {
			err = errors.Join(err, fmt.Errorf("fetch from broker %d: %w", leader, c.classifyError(ctx, req, fetchErr)))
			continue
		}
		for _, t := range response.(*kmsg.FetchResponse).Topics {
			for i := range t.Partitions {
				p := &t.Partitions[i]
				if records, next, ok := c.parseTail(p, from[p.Partition]); ok {
					yield(p.Partition, records, next)
				}
			}
		}
	}
	return err
}

// parseTail returns the result of Tails for one partition, or false if there is none.
func (c *Client) parseTail(
	p *kmsg.FetchResponseTopicPartition, from int64,
) (records iter.Seq2[int64, time.Time], next int64, ok bool) {
	if p.ErrorCode == kerr.TopicAuthorizationFailed.Code {
		return everyOffset(from, from, time.Time{}), from + 1, true
	}
	if p.ErrorCode != 0 {
		return nil, 0, false
	}

	next = from
	for b := range batch.Split(p) {
		next = max(next, b.Last+1)
	}
	records = func(yield func(int64, time.Time) bool) {
		for b := range batch.Split(p) {
			if b.IsMarker || b.IsAborted {
				continue
			}
			for offset, at := range c.recordsOf(b, from) {
				if !yield(offset, at) {
					return
				}
			}
		}
	}
	isAtEnd := p.LastStableOffset >= 0 && from >= p.LastStableOffset
	return records, next, next > from || isAtEnd
}

// recordsOf returns a batch's records from an offset on. It decodes the batch only to find the holes of compaction.
func (c *Client) recordsOf(b batch.Batch, from int64) iter.Seq2[int64, time.Time] {
	all := everyOffset(max(from, b.First), b.Last, b.Newest)
	if b.IsContiguous() {
		return all
	}
	records, err := c.decoder.Records(b, from)
	if err != nil {
		return all
	}
	return func(yield func(int64, time.Time) bool) {
		for _, r := range records {
			if !yield(r.Offset, r.Timestamp) {
				return
			}
		}
	}
}

func everyOffset(first, last int64, at time.Time) iter.Seq2[int64, time.Time] {
	return func(yield func(int64, time.Time) bool) {
		for offset := first; offset <= last; offset++ {
			if !yield(offset, at) {
				return
			}
		}
	}
}

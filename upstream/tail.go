package upstream

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Fetch limits for Tails. A broker exceeds them for one batch in each response.
const (
	maxTailPartitionBytes = 64 << 10 // per partition
	maxTailFetchBytes     = 4 << 20
)

// Tails fetches once from partitions of a topic. For each, it calls yield with the offsets and timestamps of the records
// that a read_committed consumer would receive, and with the offset at which to continue. That is the starting offset at
// the end of the log or at an open transaction. Partitions that fail or do not fit into the response are skipped.
//
// If the sidecar may not read the topic, or cannot decode it, every offset is assumed to hold a record.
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
				if records, next, ok := parseTail(p, from[p.Partition]); ok {
					yield(p.Partition, records, next)
				}
			}
		}
	}
	return err
}

// parseTail returns the result of Tails for one partition, or false if there is none.
func parseTail(p *kmsg.FetchResponseTopicPartition, from int64) (_ iter.Seq2[int64, time.Time], next int64, ok bool) {
	if p.ErrorCode != 0 && p.ErrorCode != kerr.TopicAuthorizationFailed.Code {
		return nil, 0, false
	}
	options := kgo.ProcessFetchPartitionOpts{Partition: p.Partition, Offset: from, IsolationLevel: kgo.ReadCommitted()}
	fetched, next := kgo.ProcessFetchPartition(options, p, decompressor, nil)
	if fetched.Err != nil {
		fetched.Records, next = []*kgo.Record{{Offset: from}}, from+1
	}
	return func(yield func(int64, time.Time) bool) {
		for _, r := range fetched.Records {
			if !yield(r.Offset, r.Timestamp) {
				return
			}
		}
	}, next, next > from || p.LastStableOffset >= 0 && from >= p.LastStableOffset
}

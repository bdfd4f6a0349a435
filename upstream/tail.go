package upstream

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The most that is fetched to find out whether records follow. A transaction's mark takes 78 bytes; more means records.
const (
	maxTailPartitionBytes = 16 << 10 // of a partition
	maxTailFetchBytes     = 4 << 20
)

// Tails reads partitions of a topic, each from an offset to its end, and returns the offset after the last record that a
// consumer gets there: the offset itself if there is none. Transactions leave marks in a log, and aborted ones also records.
// Partitions too long to read, or unknown, are left out.
func (c *Client) Tails(ctx context.Context, topic string, from map[int32]int64, yield func(partition int32, after, end int64)) error {
	ask := kmsg.NewPtrMetadataRequest()
	ask.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	known, err := c.metadata(ctx, ask)
	if err != nil {
		return err
	}
	byLeader := map[int32]*kmsg.FetchRequest{}
	for _, t := range known.Topics {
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
			of := kmsg.NewFetchRequestTopicPartition()
			of.Partition, of.FetchOffset, of.PartitionMaxBytes = p.Partition, offset, maxTailPartitionBytes
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, of)
		}
	}
	for leader, req := range byLeader {
		response, failed := c.groups.get().Broker(int(leader)).Request(ctx, req) // its versions have topics' names
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("fetching from broker %d: %w", leader, c.classify(ctx, req, failed)))
			continue
		}
		for _, t := range response.(*kmsg.FetchResponse).Topics {
			for i := range t.Partitions {
				p := &t.Partitions[i]
				if after, whole := parseTail(p, from[p.Partition]); whole {
					yield(p.Partition, after, p.HighWatermark)
				}
			}
		}
	}
	return err
}

// parseTail returns the offset after the last record from an offset on, and whether the fetch reached the end of the log.
func parseTail(p *kmsg.FetchResponseTopicPartition, from int64) (after int64, whole bool) {
	if kerr.ErrorForCode(p.ErrorCode) != nil {
		return 0, false
	}
	options := kgo.ProcessFetchPartitionOpts{Partition: p.Partition, Offset: from, IsolationLevel: kgo.ReadCommitted()}
	fetched, next := kgo.ProcessFetchPartition(options, p, decompressor, nil)
	if after = from; len(fetched.Records) > 0 {
		after = fetched.Records[len(fetched.Records)-1].Offset + 1
	}
	return after, fetched.Err == nil && next >= p.HighWatermark
}

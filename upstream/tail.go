package upstream

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Fetch limits for Tails. A transaction control record takes 78 bytes, so a longer tail contains data records.
const (
	maxTailPartitionBytes = 16 << 10 // per partition
	maxTailFetchBytes     = 4 << 20
)

// Tails reads partitions of a topic from the given offsets to their ends. For each, it calls yield with the end offset
// and the offset after the last record that a read-committed consumer would receive, which is the starting offset if
// there is none. The two differ when a log ends in control records or aborted records. Partitions that are unknown, or
// whose tail is too long to read, are skipped.
func (c *Client) Tails(
	ctx context.Context, topic string, from map[int32]int64, yield func(partition int32, after, end int64),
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
				if after, reachedEnd := parseTail(p, from[p.Partition]); reachedEnd {
					yield(p.Partition, after, p.HighWatermark)
				}
			}
		}
	}
	return err
}

// parseTail returns the offset after the last committed record at or after from, and whether the fetch reached the end
// of the log.
func parseTail(p *kmsg.FetchResponseTopicPartition, from int64) (after int64, reachedEnd bool) {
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

package upstream

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kmsg"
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
	for leader, req := range batch.TailRequests(metadata, from) {
		// The group client's Fetch version uses topic names.
		response, fetchErr := c.groupClients.get().Broker(int(leader)).Request(ctx, req)
		if fetchErr != nil {
			err = errors.Join(err, fmt.Errorf("fetch from broker %d: %w", leader, c.classifyError(ctx, req, fetchErr)))
			continue
		}
		for _, t := range response.(*kmsg.FetchResponse).Topics {
			for i := range t.Partitions {
				p := &t.Partitions[i]
				if records, next, ok := c.decoder.Tail(p, from[p.Partition]); ok {
					yield(p.Partition, records, next)
				}
			}
		}
	}
	return err
}

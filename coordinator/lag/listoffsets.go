package lag

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Isolation levels of ListOffsets.
const (
	ReadUncommitted = 0
	ReadCommitted   = 1
)

// ListOffsets returns the offset at the given timestamp in each partition. Partitions that fail are omitted, and the
// first error is returned.
func ListOffsets(ctx context.Context, upstream api.Requester, timestamps map[TopicPartition]int64,
	isolation int8) (map[TopicPartition]int64, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	for _, p := range slices.SortedFunc(maps.Keys(timestamps), TopicPartition.compare) {
		listoffsets.Add(req, p.Topic, p.Partition, timestamps[p])
	}
	if len(req.Topics) == 0 {
		return nil, nil
	}

	// An error may come with a partial response.
	response, err := upstream.Request(ctx, req)
	listed, ok := response.(*kmsg.ListOffsetsResponse)
	if !ok || listed == nil {
		return nil, err
	}

	found := map[TopicPartition]int64{}
	for _, t := range listed.Topics {
		for _, p := range t.Partitions {
			if partitionErr := kerr.ErrorForCode(p.ErrorCode); partitionErr != nil {
				err = cmp.Or(err, fmt.Errorf("%s-%d: %w", t.Topic, p.Partition, partitionErr))
				continue
			}
			found[TopicPartition{t.Topic, p.Partition}] = p.Offset
		}
	}
	return found, err
}

// TopicPartition identifies a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

func (p TopicPartition) compare(other TopicPartition) int {
	return cmp.Or(strings.Compare(p.Topic, other.Topic), cmp.Compare(p.Partition, other.Partition))
}

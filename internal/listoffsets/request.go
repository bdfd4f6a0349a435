package listoffsets

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The timestamps that ask for the end and the start of a log.
const (
	Latest   = -1
	Earliest = -2
)

// Add adds a partition to a request. The partitions of a topic must be added one after the other.
func Add(req *kmsg.ListOffsetsRequest, topic string, partition int32, timestamp int64) {
	if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != topic {
		req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: topic})
	}
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition = partition
	p.Timestamp = timestamp
	last := &req.Topics[len(req.Topics)-1]
	last.Partitions = append(last.Partitions, p)
}

// One returns the first offset of a partition at or after a timestamp, or -1 if there is none.
func One(ctx context.Context, leader kmsg.Requestor, topic string, partition int32, timestamp int64) (int64, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	Add(req, topic, partition, timestamp)
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return -1, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return -1, kerr.UnknownServerError
	}
	listed := resp.Topics[0].Partitions[0]
	return listed.Offset, kerr.ErrorForCode(listed.ErrorCode)
}

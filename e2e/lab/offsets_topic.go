package lab

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// OffsetsTopicFetch returns a request for all partitions of __consumer_offsets from offset 0, with a consumer's
// default limits.
func OffsetsTopicFetch() *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxWaitMillis, req.MinBytes, req.MaxBytes = 11, 500, 1, 50<<20
	req.Topics = []kmsg.FetchRequestTopic{{Topic: "__consumer_offsets"}}
	for i := range int32(50) {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.PartitionMaxBytes = i, 1<<20
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	return req
}

// Fetch sends req and returns the number of records received, without decoding them. It advances req past those
// records or, if skip is set, to the high watermarks.
func (c *Conn) Fetch(req *kmsg.FetchRequest, skip bool) (records int, err error) {
	response, err := c.exchange(req)
	if err != nil {
		return 0, err
	}
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	if err := resp.ReadFrom(response); err != nil {
		return 0, err
	}
	for _, p := range resp.Topics[0].Partitions {
		if p.ErrorCode != 0 {
			return records, kerr.ErrorForCode(p.ErrorCode)
		}
		next := &req.Topics[0].Partitions[p.Partition].FetchOffset
		for b := p.RecordBatches; len(b) > 0; b = b[12+binary.BigEndian.Uint32(b[8:]):] {
			var batch kmsg.RecordBatch
			if err := batch.ReadFrom(b); err != nil {
				return records, err
			}
			*next, records = batch.FirstOffset+int64(batch.LastOffsetDelta)+1, records+int(batch.NumRecords)
		}
		if skip {
			*next = p.HighWatermark
		}
	}
	return records, nil
}

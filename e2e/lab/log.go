package lab

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// FetchOfLog asks for all partitions of __consumer_offsets from 0 on, with a consumer's usual limits.
func FetchOfLog() *kmsg.FetchRequest {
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

// Fetch sends such a request, and moves it behind the records that came, or with skip to the ends. It counts the records, and
// decodes none.
func (w *Wire) Fetch(req *kmsg.FetchRequest, skip bool) (records int, err error) {
	reply, err := w.exchange(req)
	if err != nil {
		return 0, err
	}
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	if err := resp.ReadFrom(reply); err != nil {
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

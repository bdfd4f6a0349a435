package batch

import (
	"iter"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Fetch limits for TailRequests. A broker exceeds them for one batch in each response.
const (
	maxTailPartitionBytes = 64 << 10 // per partition
	maxTailFetchBytes     = 4 << 20
)

const readCommitted = 1

// TailRequests returns, by leader, the requests for the first records from some offsets on. metadata has a single topic.
func TailRequests(metadata *kmsg.MetadataResponse, from map[int32]int64) map[int32]*kmsg.FetchRequest {
	byLeader := map[int32]*kmsg.FetchRequest{}
	for _, t := range metadata.Topics {
		for _, p := range t.Partitions {
			offset, requested := from[p.Partition]
			if !requested || p.Leader < 0 || t.Topic == nil {
				continue
			}
			req := byLeader[p.Leader]
			if req == nil {
				req = kmsg.NewPtrFetchRequest()
				req.ReplicaID = -1
				req.SessionEpoch = -1
				req.MaxBytes = maxTailFetchBytes
				req.IsolationLevel = readCommitted
				req.Topics = []kmsg.FetchRequestTopic{{Topic: *t.Topic, TopicID: t.TopicID}}
				byLeader[p.Leader] = req
			}
			fetchPartition := kmsg.NewFetchRequestTopicPartition()
			fetchPartition.Partition, fetchPartition.FetchOffset = p.Partition, offset
			fetchPartition.PartitionMaxBytes = maxTailPartitionBytes
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, fetchPartition)
		}
	}
	return byLeader
}

// Tail returns the offsets and times of the records that a read_committed consumer would receive, and the
// offset at which to continue. It returns false if the partition has failed, or did not fit into the response.
// If access is denied, it assumes that there is a record.
func (d *Decoder) Tail(
	p *kmsg.FetchResponseTopicPartition, from int64,
) (records iter.Seq2[int64, time.Time], next int64, ok bool) {
	if p.ErrorCode == kerr.TopicAuthorizationFailed.Code {
		return everyOffset(from, from, time.Time{}), from + 1, true
	}
	if p.ErrorCode != 0 {
		return nil, 0, false
	}

	next = from
	for b := range Split(p) {
		next = max(next, b.Last+1)
	}
	records = func(yield func(int64, time.Time) bool) {
		for b := range Split(p) {
			if b.IsMarker || b.IsAborted {
				continue
			}
			for offset, at := range d.recordsOf(b, from) {
				if !yield(offset, at) {
					return
				}
			}
		}
	}
	isAtEnd := p.LastStableOffset >= 0 && from >= p.LastStableOffset
	return records, next, next > from || isAtEnd
}

// LastOffset returns the offset of b's last record that is at or after from, and before stop. If b cannot be decoded,
// it assumes a record at each offset.
func (d *Decoder) LastOffset(b Batch, from, stop int64) (last int64, found bool) {
	if !b.IsContiguous() && from <= b.Last {
		if records, err := d.Records(b, from); err == nil {
			for _, r := range slices.Backward(records) {
				if r.Offset < stop {
					return r.Offset, true
				}
			}
			return 0, false
		}
	}

	last = min(b.Last, stop-1)
	startsInTime := b.IsLegacy || b.First < stop
	return last, startsInTime && last >= from
}

// recordsOf returns a batch's records from an offset on. It decodes the batch only to find the holes of compaction.
func (d *Decoder) recordsOf(b Batch, from int64) iter.Seq2[int64, time.Time] {
	all := everyOffset(max(from, b.First), b.Last, b.Newest)
	if b.IsContiguous() {
		return all
	}
	records, err := d.Records(b, from)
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

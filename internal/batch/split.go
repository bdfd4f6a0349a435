package batch

import (
	"encoding/binary"
	"iter"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// In every message format, a batch starts with an offset and the length of the rest.
const (
	lengthAt    = 8
	prefixBytes = 12
)

// The current message format, and bits of its attributes.
const (
	currentMagic     = 2
	transactionalBit = 1 << 4
	controlBit       = 1 << 5
)

// Batch is a record batch that has not been decoded.
//
// A message in a format older than Kafka 0.11 states only its last offset, so First equals Last and Newest is zero.
type Batch struct {
	First, Last int64     // offsets
	Newest      time.Time // the latest timestamp
	IsMarker    bool      // it ends a transaction, and consumers do not receive it
	IsAborted   bool      // known only for a fetch with read_committed
	IsLegacy    bool      // it has the older format, and can hold records before First

	count           int64
	producerID      int64
	isTransactional bool
	encoded         []byte
}

// IsContiguous reports whether the batch is known to have a record at each of its offsets. Compaction leaves holes.
func (b Batch) IsContiguous() bool { return b.count == b.Last-b.First+1 }

// Bytes returns the batch as it is in a response.
func (b Batch) Bytes() []byte { return b.encoded }

// Count returns the number of records, or 0 if the batch has the older format.
func (b Batch) Count() int64 { return b.count }

// RecordBytes returns how many of the batch's bytes there are for each record, rounded up.
func (b Batch) RecordBytes() int64 { return int64(len(b.encoded))/max(1, b.count) + 1 }

// RecordsIn returns at most how many records a consumer receives of the batch, from the offset first up to stop.
func (b Batch) RecordsIn(first, stop int64) int64 {
	switch {
	case b.IsMarker || b.IsAborted:
		return 0
	case b.IsLegacy:
		return max(0, min(b.Last+1, stop)-first)
	}
	return min(max(0, min(b.Last+1, stop)-max(first, b.First)), b.count)
}

// Split returns a partition's batches. A response may end in a partial batch, which is left out.
func Split(partition *kmsg.FetchResponseTopicPartition) iter.Seq[Batch] {
	return func(yield func(Batch) bool) {
		aborted := slices.Clone(partition.AbortedTransactions)
		rest := partition.RecordBatches
		for len(rest) > prefixBytes {
			size := prefixBytes + int64(binary.BigEndian.Uint32(rest[lengthAt:]))
			if size > int64(len(rest)) {
				return
			}
			b := parseHeader(rest[:size])
			rest = rest[size:]

			if b.IsMarker {
				aborted = slices.DeleteFunc(aborted, b.belongsTo)
			} else {
				b.IsAborted = slices.ContainsFunc(aborted, b.belongsTo)
			}
			if !yield(b) {
				return
			}
		}
	}
}

func parseHeader(encoded []byte) Batch {
	var header kmsg.RecordBatch
	if err := header.ReadFrom(encoded); err != nil || header.Magic != currentMagic {
		offset := int64(binary.BigEndian.Uint64(encoded))
		return Batch{First: offset, Last: offset, IsLegacy: true, encoded: encoded}
	}
	return Batch{
		First:           header.FirstOffset,
		Last:            header.FirstOffset + int64(header.LastOffsetDelta),
		Newest:          time.UnixMilli(header.MaxTimestamp),
		IsMarker:        header.Attributes&controlBit != 0,
		count:           int64(header.NumRecords),
		producerID:      header.ProducerID,
		isTransactional: header.Attributes&transactionalBit != 0,
		encoded:         encoded,
	}
}

// belongsTo reports whether b is part of a transaction whose marker has not been seen yet.
func (b Batch) belongsTo(transaction kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
	return b.isTransactional && b.producerID == transaction.ProducerID && b.First >= transaction.FirstOffset
}

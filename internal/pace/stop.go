package pace

import (
	"math"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// StopAt leaves a copy of a partition's records from one offset up to another. It returns the first offset that a consumer
// does not get, which is past stop only if a batch cannot be cut. Like Trim, it leaves no partial or empty batch at the end.
//
// If it has to remove records and can leave none, it leaves no marker either, and reports isHeld. Some clients would ask for
// that marker again and again.
func StopAt(decoder *batch.Decoder, p *kmsg.FetchResponseTopicPartition, from, stop int64) (stopped int64, isHeld bool) {
	size, keptSize := 0, 0
	hasRecord := false
	for b := range batch.Split(p) {
		if b.Last < stop {
			size += len(b.Bytes())
			if b.Count() > 0 || b.IsLegacy {
				keptSize = size
			}
			hasRecord = hasRecord || firstRecord(decoder, b, from) >= 0
			continue
		}

		last, err := cutBefore(decoder, b, from, stop)
		if err != nil {
			last, stop = b, b.Last+1
		}
		if len(last.Bytes()) > 0 {
			keptSize = size
		} else if !hasRecord {
			keptSize = 0
			isHeld = true
		}
		p.RecordBatches = append(append([]byte{}, p.RecordBatches[:keptSize]...), last.Bytes()...)
		return stop, isHeld
	}

	// A partial batch alone stays, because it tells older clients to ask for more bytes.
	if keptSize > 0 {
		p.RecordBatches = p.RecordBatches[:keptSize]
	}
	p.RecordBatches = append([]byte{}, p.RecordBatches...)
	return stop, false
}

// cutBefore returns a batch with the records of b that a consumer gets from one offset up to another. It may have no bytes.
func cutBefore(decoder *batch.Decoder, b batch.Batch, from, stop int64) (batch.Batch, error) {
	if from >= stop || !b.IsLegacy && b.RecordsIn(from, stop) == 0 {
		return batch.Batch{}, nil
	}
	return decoder.Select(b, func(r batch.Record) bool { return from <= r.Offset && r.Offset < stop })
}

// FirstRecord returns the offset of the first record that a consumer gets of a partition, from an offset on. If the
// partition has only markers and aborted or compacted records, that is the offset after them.
func FirstRecord(decoder *batch.Decoder, p *kmsg.FetchResponseTopicPartition, from int64) int64 {
	for b := range batch.Split(p) {
		if first := firstRecord(decoder, b, from); first >= 0 {
			return first
		}
		from = max(from, b.Last+1)
	}
	return from
}

// firstRecord is FirstRecord for one batch, and returns -1 if it has none. If the batch cannot be decoded, it assumes a
// record at each offset.
func firstRecord(decoder *batch.Decoder, b batch.Batch, from int64) int64 {
	switch {
	case b.RecordsIn(from, math.MaxInt64) == 0:
		return -1
	case b.IsContiguous():
		return max(from, b.First)
	}

	first := int64(-1)
	_, err := decoder.Select(b, func(r batch.Record) bool {
		if first < 0 && r.Offset >= from {
			first = r.Offset
		}
		return false
	})
	if err != nil {
		return max(from, b.First)
	}
	return first
}

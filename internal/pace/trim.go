package pace

import (
	"math"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Trim leaves a copy of a partition's first records from an offset on, and returns how many a consumer gets. That exceeds
// room only if a batch cannot be cut. It leaves no partial or empty batch at the end: kafka-go reads records from the
// former, and loses its position in the latter.
func Trim(decoder *batch.Decoder, p *kmsg.FetchResponseTopicPartition, from, room int64) (kept int64) {
	size, keptSize := 0, 0
	var last batch.Batch
	for b := range batch.Split(p) {
		records := b.RecordsIn(from, math.MaxInt64)
		if records > 0 && kept >= room {
			break
		}

		// In a batch with holes, only the records show how many of them come after an offset.
		isCountExact := from <= b.First || b.IsContiguous()
		if records > 0 && (kept+records > room || !isCountExact) {
			last, records = cut(decoder, b, from, room-kept)
		}
		kept += records
		if last.Count() > 0 {
			keptSize = size
			break
		}

		size += len(b.Bytes())
		if b.Count() > 0 || b.IsLegacy {
			keptSize = size
		}
		from = max(from, b.Last+1)
	}

	// kafka-python crashes on null records.
	p.RecordBatches = append(append([]byte{}, p.RecordBatches[:keptSize]...), last.Bytes()...)
	return kept
}

// cut returns a batch with the first room records of b from an offset on, and their number. If b has no more than those,
// or cannot be cut, it returns no batch and the number of all.
func cut(decoder *batch.Decoder, b batch.Batch, from, room int64) (_ batch.Batch, records int64) {
	first, err := decoder.Select(b, func(r batch.Record) bool {
		if r.Offset < from {
			return false
		}
		records++
		return records <= room
	})
	switch {
	case err != nil:
		return batch.Batch{}, b.RecordsIn(from, math.MaxInt64)
	case records <= room:
		return batch.Batch{}, records
	}
	return first, room
}

// RecordBytes returns the size of a record in a partition's first batch, or 0 if it has none.
func RecordBytes(p *kmsg.FetchResponseTopicPartition) int64 {
	for b := range batch.Split(p) {
		if !b.IsMarker {
			return b.RecordBytes()
		}
	}
	return 0
}

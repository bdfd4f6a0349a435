package topic

import (
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Layout of a record batch with magic 2 (DefaultRecordBatch).
const (
	batchHeaderBytes = 61
	lengthEnd        = 12 // the length field counts the bytes from here
	crcEnd           = 21 // the checksum covers the bytes from here
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// publicValue returns a record's value and timestamp as clients see them. The value is built in buf, and is nil for a
// tombstone.
func publicValue(buf []byte, r *replicate.StoredRecord) (value []byte, timestampMs int64) {
	if r.Value == nil {
		return nil, r.Time.UnixMilli()
	}
	return group.AppendPublic(buf[:0], r.Key, r.Value)
}

// encoder builds record batches, reusing its buffers.
type encoder struct {
	batch  kmsg.RecordBatch
	value  [256]byte
	record []byte
}

// add appends a partition's next record and reports true, unless the batch would then exceed space bytes.
func (e *encoder) add(r *replicate.StoredRecord, space int) bool {
	b := &e.batch
	value, timestampMs := publicValue(e.value[:], r)
	if b.NumRecords == 0 {
		b.FirstOffset = r.Offset
		b.FirstTimestamp = timestampMs
		b.MaxTimestamp = timestampMs
	}

	record := kmsg.Record{
		TimestampDelta64: timestampMs - b.FirstTimestamp,
		OffsetDelta:      int32(r.Offset - b.FirstOffset),
		Key:              r.Key,
		Value:            value,
	}
	e.record = record.AppendTo(e.record[:0])
	body := e.record[1:] // drop the placeholder length; the real one is only known now
	records := binary.AppendVarint(b.Records, int64(len(body)))
	if batchHeaderBytes+len(records)+len(body) > space || r.Offset-b.FirstOffset > math.MaxInt32 {
		return false
	}

	b.Records = append(records, body...)
	b.NumRecords++
	b.LastOffsetDelta = record.OffsetDelta
	b.MaxTimestamp = max(b.MaxTimestamp, timestampMs)
	return true
}

func (e *encoder) empty() bool { return e.batch.NumRecords == 0 }

// finish returns the encoded batch, or nil if it is empty, and resets the encoder.
func (e *encoder) finish() []byte {
	if e.empty() {
		return nil
	}

	b := &e.batch
	size := batchHeaderBytes + len(e.batch.Records)
	b.Length = int32(size - lengthEnd)
	b.PartitionLeaderEpoch = leaderEpoch
	b.Magic = 2
	b.ProducerID = -1
	b.ProducerEpoch = -1
	b.FirstSequence = -1

	out := b.AppendTo(make([]byte, 0, size))
	binary.BigEndian.PutUint32(out[crcEnd-4:], crc32.Checksum(out[crcEnd:], castagnoli))
	e.batch = kmsg.RecordBatch{Records: b.Records[:0]}
	return out
}

package topic

import (
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A record batch of magic 2 (DefaultRecordBatch).
const (
	batchHeader = 61
	lengthEnd   = 12 // its length counts from here
	crcEnd      = 21 // its checksum covers the bytes from here
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// public gives a record's value and time as readers get them. The value is in buf, or nil for a tombstone.
func public(buf []byte, r *replicate.Placed) (value []byte, made int64) {
	if r.Value == nil {
		return nil, r.Time.UnixMilli()
	}
	return group.AppendPublic(buf[:0], r.Key, r.Value)
}

// encoder makes one batch after the other.
type encoder struct {
	batch  kmsg.RecordBatch
	value  [256]byte
	record []byte
}

// add adds a partition's next record, unless the batch would then be larger than room.
func (e *encoder) add(r *replicate.Placed, room int) bool {
	b := &e.batch
	value, made := public(e.value[:], r)
	if b.NumRecords == 0 {
		b.FirstOffset, b.FirstTimestamp, b.MaxTimestamp = r.Offset, made, made
	}
	record := kmsg.Record{TimestampDelta64: made - b.FirstTimestamp, OffsetDelta: int32(r.Offset - b.FirstOffset), Key: r.Key, Value: value}
	e.record = record.AppendTo(e.record[:0])
	body := e.record[1:] // without the length, which is only known now
	with := binary.AppendVarint(b.Records, int64(len(body)))
	if batchHeader+len(with)+len(body) > room || r.Offset-b.FirstOffset > math.MaxInt32 {
		return false
	}
	b.Records = append(with, body...)
	b.NumRecords, b.LastOffsetDelta, b.MaxTimestamp = b.NumRecords+1, record.OffsetDelta, max(b.MaxTimestamp, made)
	return true
}

func (e *encoder) empty() bool { return e.batch.NumRecords == 0 }

// finish gives the batch, nil if it has no records, and begins the next.
func (e *encoder) finish() []byte {
	if e.empty() {
		return nil
	}
	b, size := &e.batch, batchHeader+len(e.batch.Records)
	b.Length, b.PartitionLeaderEpoch, b.Magic = int32(size-lengthEnd), leaderEpoch, 2
	b.ProducerID, b.ProducerEpoch, b.FirstSequence = -1, -1, -1
	out := b.AppendTo(make([]byte, 0, size))
	binary.BigEndian.PutUint32(out[crcEnd-4:], crc32.Checksum(out[crcEnd:], castagnoli))
	e.batch = kmsg.RecordBatch{Records: b.Records[:0]}
	return out
}

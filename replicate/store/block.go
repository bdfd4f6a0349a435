package store

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/decode"
)

const (
	blockVersion        = 1
	latestFormatVersion = 1

	// blockBytes is the size at which a block is closed. The last record may take it beyond that.
	blockBytes = 64 << 10
	// maxInlineValueBytes is the largest value that is duplicated in the latest range, so that startup needs only one
	// sequential scan.
	maxInlineValueBytes = 64 << 10
)

// Record is a record of the compacted log. A nil Value is a tombstone. Partition -1 is private: its records have no
// offsets.
type Record struct {
	Partition  int32
	Key, Value []byte
}

// Stored is a Record with its offset, the raft index of its entry, and its position in that entry. The offset is -1 in
// the private partition, which holds the records that Kafka clients never see.
type Stored struct {
	Record
	Offset   int64
	Index    uint64
	Position int
	// Time is when the leader appended the entry, in whole milliseconds. After a flush it is exact only for tombstones;
	// other records have the timestamp of their block.
	Time time.Time
}

var errMalformed = errors.New("malformed")

// block builds one value of the compacted log: records of one partition in offset order. A block has one timestamp.
// Tombstones have no value in which to keep their own, so all tombstones of a block must have the same.
type block struct {
	partition    int32
	time         int64 // timestamp of the tombstones, or else of the newest record
	hasTombstone bool
	baseOffset   int64
	index        uint64
	count        int
	body         []byte
}

// accepts reports whether r, the partition's next record, can be added to b.
func (b *block) accepts(r *Stored) bool {
	return len(b.body) < blockBytes && (r.Value != nil || !b.hasTombstone || r.Time.UnixMilli() == b.time)
}

func (b *block) add(r *Stored) {
	if r.Value == nil {
		b.time, b.hasTombstone = r.Time.UnixMilli(), true
	} else if !b.hasTombstone {
		b.time = max(b.time, r.Time.UnixMilli())
	}
	if b.count == 0 {
		b.baseOffset, b.index = r.Offset, r.Index
	}
	b.count++
	b.body = binary.AppendUvarint(b.body, uint64(r.Offset-b.baseOffset))
	b.body = binary.AppendUvarint(b.body, r.Index-b.index)
	b.body = binary.AppendUvarint(b.body, uint64(r.Position))
	b.body = binary.AppendUvarint(b.body, uint64(len(r.Key)))
	b.body = append(b.body, r.Key...)
	b.body = appendValue(b.body, r.Value)
}

// appendValue appends the length of value plus one, then value. A length field of 0 means a tombstone.
func appendValue(dst, value []byte) []byte {
	if value == nil {
		return append(dst, 0)
	}
	dst = binary.AppendUvarint(dst, uint64(len(value))+1)
	return append(dst, value...)
}

// readValue reads a value that may be nil.
func readValue(r *decode.Reader) []byte {
	n := r.Uvarint()
	if n == 0 {
		return nil
	}
	v := r.Bytes(n - 1)
	if v == nil && !r.Bad {
		v = []byte{}
	}
	return v
}

// encode returns the block's key and checksummed value.
func (b *block) encode() (key, value []byte) {
	key = logKey(b.partition, b.baseOffset)
	value = make([]byte, 0, len(b.body)+32)
	value = append(value, blockVersion)
	value = binary.AppendUvarint(value, uint64(b.time))
	value = binary.AppendUvarint(value, b.index)
	value = binary.AppendUvarint(value, uint64(b.count))
	value = append(value, b.body...)
	return key, appendChecksum(key, value)
}

// decodeBlock calls yield for each record until it returns false. The records alias value. yield must copy a record
// that it keeps, because the next one overwrites it.
func decodeBlock(key, value []byte, yield func(*Stored) bool) error {
	if len(key) != 14 {
		return errMalformed
	}
	value, ok := stripChecksum(key, value)
	if !ok {
		return errors.New("checksum mismatch")
	}
	r := decode.Reader{Rest: value}
	if r.Byte() != blockVersion {
		return errors.New("unknown version")
	}
	partition, base := int32(binary.BigEndian.Uint32(key[2:])), logKeyOffset(key)
	when := time.UnixMilli(int64(r.Uvarint()))
	index := r.Uvarint()
	var s Stored
	for n := r.Uvarint(); n > 0; n-- {
		s = Stored{Record: Record{Partition: partition}, Time: when}
		s.Offset = base + int64(r.Uvarint())
		s.Index = index + r.Uvarint()
		s.Position = int(r.Uvarint())
		s.Key = r.Bytes(r.Uvarint())
		s.Value = readValue(&r)
		if r.Bad {
			return errMalformed
		}
		if !yield(&s) {
			return nil
		}
	}
	if len(r.Rest) != 0 {
		return errMalformed
	}
	return nil
}

const (
	flagTombstone = 1 << iota
	flagInLog     // the value exceeds maxInlineValueBytes and is only in the compacted log
)

func encodeLatest(key []byte, s *Stored) []byte {
	var flags byte
	if s.Value == nil {
		flags |= flagTombstone
	}
	inline := s.Value
	if s.Partition >= 0 && len(inline) > maxInlineValueBytes {
		flags |= flagInLog
		inline = nil
	}
	b := make([]byte, 0, 40+len(inline))
	b = append(b, latestFormatVersion, flags)
	b = binary.AppendUvarint(b, uint64(s.Offset+1))
	b = binary.AppendUvarint(b, s.Index)
	b = binary.AppendUvarint(b, uint64(s.Position))
	b = binary.AppendUvarint(b, uint64(s.Time.UnixMilli()))
	b = append(b, inline...)
	return appendChecksum(key, b)
}

// decodeLatest decodes a value of the latest range. The result aliases key and value. If inLog is true, the record's
// value must be read from the compacted log.
func decodeLatest(key, value []byte) (s Stored, inLog bool, err error) {
	value, ok := stripChecksum(key, value)
	if !ok {
		return s, false, errors.New("checksum mismatch")
	}
	r := decode.Reader{Rest: value}
	if r.Byte() != latestFormatVersion {
		return s, false, errors.New("unknown version")
	}
	flags := r.Byte()
	s.Partition, s.Key = latestKeyParts(key)
	s.Offset = int64(r.Uvarint()) - 1
	s.Index = r.Uvarint()
	s.Position = int(r.Uvarint())
	s.Time = time.UnixMilli(int64(r.Uvarint()))
	if r.Bad {
		return s, false, errMalformed
	}
	if flags&(flagTombstone|flagInLog) == 0 {
		s.Value = r.Rest[:len(r.Rest):len(r.Rest)]
		if s.Value == nil {
			s.Value = []byte{}
		}
	}
	return s, flags&flagInLog != 0, nil
}

package batch

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Places in a batch of the current format. The checksum covers everything after it.
const (
	checksumAt = 17
	checkedAt  = checksumAt + 4
	recordsAt  = 61
)

const codecBits = 0b111

var (
	errCorrupt = errors.New("the record batch is corrupt")
	errLegacy  = errors.New("the record batch has a format from before Kafka 0.11")
)

// Record is a record that has been read up to its key.
type Record struct {
	Offset int64
	Key    []byte // nil if it has none
	Size   int    // in bytes, uncompressed
}

// Verify returns an error unless the batch has the current format and the right checksum.
func (b Batch) Verify() error {
	switch {
	case b.IsLegacy:
		return errLegacy
	case binary.BigEndian.Uint32(b.encoded[checksumAt:]) != checksum(b.encoded):
		return errCorrupt
	}
	return nil
}

// Select shows keep each record of b in order, and returns a batch of those that it accepts. The record's key is valid
// only during the call.
//
// That batch ends with its last record. It is b itself if nothing changes, and has no bytes if nothing is kept. Otherwise
// it is uncompressed, and keeps its base offset like a batch that compaction has thinned out.
func (d *Decoder) Select(b Batch, keep func(Record) bool) (Batch, error) {
	// A new checksum must not hide that the old one was wrong.
	if err := b.Verify(); err != nil || b.count == 0 {
		return Batch{}, err
	}
	var header kmsg.RecordBatch
	if err := header.ReadFrom(b.encoded); err != nil {
		return Batch{}, errCorrupt
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	records, err := d.decompress(&header)
	if err != nil {
		return Batch{}, err
	}

	rest := kbin.Reader{Src: records}
	// The first piece is the space for the header. Joining the pieces at the end copies each record only once.
	pieces := [][]byte{make([]byte, recordsAt)}
	previous := b.First - 1
	header.NumRecords = 0
	for range b.count {
		from := rest.Src
		record, ok := readRecord(&rest, b.First)
		if !ok || record.Offset <= previous || record.Offset > b.Last {
			return Batch{}, errCorrupt
		}
		previous = record.Offset

		if keep(record) {
			pieces = append(pieces, from[:record.Size])
			header.NumRecords++
			header.LastOffsetDelta = int32(record.Offset - b.First)
		}
	}

	isUnchanged := int64(header.NumRecords) == b.count && previous == b.Last
	switch {
	case len(rest.Src) > 0:
		return Batch{}, errCorrupt
	case header.NumRecords == 0:
		return Batch{}, nil
	case isUnchanged:
		return b, nil
	}
	selected := seal(header, slices.Concat(pieces...))
	selected.IsAborted = b.IsAborted
	return selected, nil
}

// Cut returns a batch with b's records from the offset first on, which ends with the one at last.
func (d *Decoder) Cut(b Batch, first, last int64) (Batch, error) {
	cut, err := d.Select(b, func(r Record) bool { return first <= r.Offset && r.Offset <= last })
	if err == nil && (cut.count == 0 || cut.Last != last) {
		return Batch{}, errCorrupt
	}
	return cut, err
}

// FirstKeyed returns the offset of b's first record with a key that is at or after from, and before stop. An empty key
// counts, because producers choose a partition by it.
func (d *Decoder) FirstKeyed(b Batch, from, stop int64) (first int64, found bool, err error) {
	look := func(r Record) bool {
		if !found && r.Key != nil && from <= r.Offset && r.Offset < stop {
			first, found = r.Offset, true
		}
		return false
	}
	if !b.IsLegacy {
		_, err = d.Select(b, look)
		return first, found, err
	}

	records, err := d.Records(b, from)
	for _, r := range records {
		look(Record{Offset: r.Offset, Key: r.Key})
	}
	return first, found, err
}

func (d *Decoder) decompress(header *kmsg.RecordBatch) ([]byte, error) {
	records, err := d.decompressor.Decompress(header.Records, kgo.CompressionCodecType(header.Attributes&codecBits))
	if errors.Is(err, kgo.ErrMaxDecompress) {
		return nil, ErrTooLarge
	}
	return records, err
}

// readRecord reads the next record of a batch with some base offset.
func readRecord(records *kbin.Reader, base int64) (_ Record, ok bool) {
	before := len(records.Src)
	fields := kbin.Reader{Src: records.VarintBytes()}
	fields.Int8()    // attributes
	fields.Varlong() // timestamp
	offset := base + int64(fields.Varint())
	key := fields.VarintBytes()
	return Record{Offset: offset, Key: key, Size: before - len(records.Src)}, fields.Ok()
}

// seal completes a batch whose uncompressed records follow the space for its header.
func seal(header kmsg.RecordBatch, encoded []byte) Batch {
	header.Attributes &^= codecBits
	header.Length = int32(len(encoded) - prefixBytes)
	header.Records = nil
	copy(encoded, header.AppendTo(nil))
	binary.BigEndian.PutUint32(encoded[checksumAt:], checksum(encoded))
	return parseHeader(encoded)
}

func checksum(encoded []byte) uint32 {
	return crc32.Checksum(encoded[checkedAt:], crc32.MakeTable(crc32.Castagnoli))
}

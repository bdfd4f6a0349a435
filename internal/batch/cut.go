package batch

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The place of the checksum in a batch of the current format. It covers everything after it.
const (
	checksumAt = 17
	checkedAt  = checksumAt + 4
)

const codecBits = 0b111

var errCorrupt = errors.New("the record batch is corrupt or has an older format")

// Cut returns a new, uncompressed batch with b's records from the offset first on, which ends with the one at last. Like
// a batch that compaction has thinned out, it keeps its base offset.
func (d *Decoder) Cut(b Batch, first, last int64) (Batch, error) {
	// A new checksum must not hide that the old one was wrong.
	var header kmsg.RecordBatch
	if b.IsLegacy || header.ReadFrom(b.encoded) != nil || uint32(header.CRC) != checksum(b.encoded) {
		return Batch{}, errCorrupt
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	records, err := d.decompressor.Decompress(header.Records, kgo.CompressionCodecType(header.Attributes&codecBits))
	if err != nil {
		return Batch{}, err
	}

	header.Attributes &^= codecBits
	header.LastOffsetDelta = int32(last - b.First)
	header.Records, header.NumRecords, err = recordsBetween(records, int32(first-b.First), header.LastOffsetDelta)
	if err != nil {
		return Batch{}, err
	}

	encoded := header.AppendTo(nil)
	binary.BigEndian.PutUint32(encoded[lengthAt:], uint32(len(encoded)-prefixBytes))
	binary.BigEndian.PutUint32(encoded[checksumAt:], checksum(encoded))
	cut := parseHeader(encoded)
	cut.IsAborted = b.IsAborted
	return cut, nil
}

// recordsBetween returns the records with the offset deltas from firstDelta up to and including lastDelta, and their
// number.
func recordsBetween(records []byte, firstDelta, lastDelta int32) (kept []byte, count int32, err error) {
	rest := kbin.Reader{Src: records}
	for {
		record := kbin.Reader{Src: rest.VarintBytes()}
		record.Int8()    // attributes
		record.Varlong() // timestamp
		delta := record.Varint()
		if !record.Ok() {
			return nil, 0, errCorrupt
		}

		if delta < firstDelta {
			records = rest.Src
			continue
		}
		count++
		if delta == lastDelta {
			return records[:len(records)-len(rest.Src)], count, nil
		}
	}
}

func checksum(encoded []byte) uint32 {
	return crc32.Checksum(encoded[checkedAt:], crc32.MakeTable(crc32.Castagnoli))
}

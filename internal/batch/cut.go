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

const (
	codecBits = 0b111
	// maxCutBytes limits the result of Cut. Clients reject responses of about 100 MB.
	maxCutBytes = 32 << 20
)

var errCorrupt = errors.New("the record batch is corrupt or has an older format")

// Cut returns a new, uncompressed batch that ends with b's record at the offset last.
func (d *Decoder) Cut(b Batch, last int64) (Batch, error) {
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
	header.Records, header.NumRecords, err = recordsUpTo(records, header.LastOffsetDelta)
	if err != nil {
		return Batch{}, err
	}
	if len(header.Records) > maxCutBytes {
		return Batch{}, ErrTooLarge
	}

	encoded := header.AppendTo(nil)
	binary.BigEndian.PutUint32(encoded[lengthAt:], uint32(len(encoded)-prefixBytes))
	binary.BigEndian.PutUint32(encoded[checksumAt:], checksum(encoded))
	cut := parseHeader(encoded)
	cut.IsAborted = b.IsAborted
	return cut, nil
}

// recordsUpTo returns the leading records, up to and including the one with an offset delta, and their number.
func recordsUpTo(records []byte, lastDelta int32) (kept []byte, count int32, err error) {
	rest := kbin.Reader{Src: records}
	for {
		record := kbin.Reader{Src: rest.VarintBytes()}
		record.Int8()    // attributes
		record.Varlong() // timestamp
		delta := record.Varint()
		if !record.Ok() {
			return nil, 0, errCorrupt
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

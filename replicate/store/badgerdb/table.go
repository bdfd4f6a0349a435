package badgerdb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/dgraph-io/badger/v4/fb"
)

func tableName(id uint64) string { return fmt.Sprintf("%06d%s", id, TableSuffix) }

var errTableTruncated = errors.New("the table is truncated or its footer is damaged")

// verifyTable checks the index and block checksums of a table, and returns its highest version. A table ends with the
// index, the index's length, its checksum, and the checksum's length.
func verifyTable(b []byte) (maxVersion uint64, err error) {
	defer func() { // flatbuffers panics on a bad index, in case one passes its checksum
		if p := recover(); p != nil {
			err = fmt.Errorf("the index is damaged: %v", p)
		}
	}()
	rest, sum, ok := cutChecksum(b)
	if !ok || len(rest) < 4 {
		return 0, errTableTruncated
	}
	rest, n := rest[:len(rest)-4], binary.BigEndian.Uint32(rest[len(rest)-4:])
	if uint64(n) > uint64(len(rest)) || n < 8 {
		return 0, errTableTruncated
	}
	index := rest[len(rest)-int(n):]
	if crc32.Checksum(index, castagnoli) != sum {
		return 0, fmt.Errorf("the index at byte %d fails its checksum", len(rest)-int(n))
	}
	ti := fb.GetRootAsTableIndex(index, 0)
	if ti.OffsetsLength() == 0 {
		return 0, errTableTruncated
	}
	for i := range ti.OffsetsLength() {
		var at fb.BlockOffset
		if !ti.Offsets(&at, i) {
			return 0, errTableTruncated
		}
		from, to := uint64(at.Offset()), uint64(at.Offset())+uint64(at.Len())
		if to > uint64(len(rest)) {
			return 0, errTableTruncated
		}
		content, sum, ok := cutChecksum(b[from:to])
		if !ok || crc32.Checksum(content, castagnoli) != sum {
			return 0, fmt.Errorf("bytes %d to %d fail their checksum", from, to)
		}
	}
	return ti.MaxVersion(), nil
}

// cutChecksum removes a trailing pb.Checksum message and its length from b. Field 1, the algorithm, is 0 and therefore
// omitted. Field 2 is the sum.
func cutChecksum(b []byte) (rest []byte, sum uint32, ok bool) {
	if len(b) < 4 {
		return nil, 0, false
	}
	rest, n := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	if uint64(n) > uint64(len(rest)) || n > 16 {
		return nil, 0, false
	}
	rest, message := rest[:len(rest)-int(n)], rest[len(rest)-int(n):]
	if len(message) == 0 {
		return rest, 0, true // protobuf also omits a sum of 0
	}
	v, size := binary.Uvarint(message[1:])
	if message[0] != 2<<3 || size != len(message)-1 || v > math.MaxUint32 {
		return nil, 0, false
	}
	return rest, uint32(v), true
}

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

var errTableTruncated = errors.New("it is cut short, or its end is damaged")

// verifyTable checks the index and the blocks. A table ends: index, its length, its checksum, the checksum's length.
func verifyTable(b []byte) (maxVersion uint64, err error) {
	defer func() { // the index is flat: once its checksum fits it is what badger wrote, but who knows
		if p := recover(); p != nil {
			err = fmt.Errorf("its index is damaged: %v", p)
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
		return 0, fmt.Errorf("its index, from byte %d on, fails its checksum", len(rest)-int(n))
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

// cutChecksum cuts badger's pb.Checksum with its length off the end: field 1, the algorithm, is 0 and left out; field 2 is
// the sum.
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
		return rest, 0, true // a sum of 0 is left out as well
	}
	v, size := binary.Uvarint(message[1:])
	if message[0] != 2<<3 || size != len(message)-1 || v > math.MaxUint32 {
		return nil, 0, false
	}
	return rest, uint32(v), true
}

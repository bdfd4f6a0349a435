package group

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kbin"
)

// OffsetsTopic is the topic in which Kafka stores groups and offsets.
const OffsetsTopic = "__consumer_offsets"

// AppendPublic appends a record's value as consumers of OffsetsTopic see it, and returns its timestamp in Unix
// milliseconds, or -1 if it has none. Offsets are converted to version 3, or to version 1 if they have an expiry time,
// because version 4 carries private tags and Burrow misreads it.
func AppendPublic(dst, key, value []byte) (_ []byte, timestamp int64) {
	if k := (kbin.Reader{Src: key}); k.Int16() == keyGroup {
		return append(dst, value...), stateTime(value)
	}

	c, ok := decodeOffset(value)
	if !ok {
		return append(dst, value...), -1
	}

	be := binary.BigEndian
	expires := c.expiresAt != -1
	if expires {
		dst = be.AppendUint64(be.AppendUint16(dst, 1), uint64(c.offset))
	} else {
		dst = be.AppendUint32(be.AppendUint64(be.AppendUint16(dst, 3), uint64(c.offset)), uint32(c.leaderEpoch))
	}

	metadata := c.metadata[:min(len(c.metadata), maxStringBytes)]
	dst = append(be.AppendUint16(dst, uint16(len(metadata))), metadata...)
	dst = be.AppendUint64(dst, uint64(c.committedAt))
	if expires {
		dst = be.AppendUint64(dst, uint64(c.expiresAt))
	}
	return dst, c.committedAt
}

// stateTime reads the state timestamp of a GroupMetadataValue.
func stateTime(value []byte) int64 {
	r := kbin.Reader{Src: value}
	version := r.Int16()
	shortBytes(&r) // protocol type
	r.Int32()      // generation
	shortBytes(&r) // protocol
	shortBytes(&r) // leader
	if since := r.Int64(); r.Ok() && version == groupVersion {
		return since
	}
	return -1
}

package group

import (
	"encoding/binary"
	"math"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

// Record key types. Those below 1000 are Kafka's, from __consumer_offsets. The others are private and are stored in
// privatePartition. See docs/internals/formats.md for the layouts.
const (
	maxKafkaKeyType int16 = 1000
	keyOffset       int16 = 1
	keyGroup        int16 = 2
	keySession      int16 = 1001
	keyRound        int16 = 1002
	keyLastUsed     int16 = 1003
	keyDeparted     int16 = 1004
	keyImported     int16 = 1005
	keyOwner        int16 = 1006
	keyLapse        int16 = 1007
	keyEpochs       int16 = 1008
	keyMember       int16 = 1009
	keyOwned        int16 = 1010
	keyTarget       int16 = 1011
	keyTopic        int16 = 1012
	keyConfig       int16 = 1013
	keyRemoval      int16 = 1014
	keyControl      int16 = 1015
	keyEvents       int16 = 1016
)

// Versions of the values that are written.
const (
	offsetVersion   int16 = 4
	groupVersion    int16 = 3
	sessionVersion  int16 = 1
	roundVersion    int16 = 1
	lastUsedVersion int16 = 1
	departedVersion int16 = 1
)

// Tagged fields of an OffsetCommitValue. Tag 0 is Kafka's. The private tags are far above any that Kafka is likely to
// allocate, and readers skip tags that they do not know (KIP-915).
const (
	tagTopicID   = 0
	tagConfirmed = 10001
	tagExpires   = 10002
	tagImported  = 10003
	tagCluster   = 10004
	tagFirst     = 10005
)

// maxStringBytes is the longest string a non-flexible Kafka field can hold.
const maxStringBytes = math.MaxInt16

func appendString(dst []byte, s string) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(s)))
	return append(dst, s...)
}

func appendNullable(dst []byte, s *string) []byte {
	if s == nil {
		return binary.BigEndian.AppendUint16(dst, math.MaxUint16)
	}
	return appendString(dst, *s)
}

func appendBytes(dst, b []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(b)))
	return append(dst, b...)
}

func appendOffsetKey(dst []byte, group, topic string, partition int32) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(keyOffset))
	dst = appendString(dst, group)
	dst = appendString(dst, topic)
	return binary.BigEndian.AppendUint32(dst, uint32(partition))
}

// groupKey returns the key of a per-group record.
func groupKey(kind int16, group string) []byte {
	dst := make([]byte, 0, 4+len(group))
	dst = binary.BigEndian.AppendUint16(dst, uint16(kind))
	return appendString(dst, group)
}

func appendSessionKey(dst []byte, id Session) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(keySession))
	return append(dst, id[:]...)
}

// recordKey is a decoded key; its slices point into the key.
type recordKey struct {
	keyType      int16
	group, topic []byte // for a removal, group is the hash that identifies it
	partition    int32
	session      Session
	recordType   *recordType // set if the record belongs to a groupType
	member       []byte      // set for per-member records
}

// parseKey decodes a key. It returns false for an unknown type or an unexpected length. A newer version may have
// written such a key, so callers ignore it rather than fail (KIP-915).
func parseKey(key []byte) (k recordKey, ok bool) {
	r := reader{b: key}
	k.keyType = r.int16()
	switch k.keyType {
	case keyOffset:
		k.group, k.topic, k.partition = r.shortBytes(), r.shortBytes(), r.int32()
	case keyLastUsed, keyImported, keyOwner, keyConfig, keyControl, keyEvents:
		k.group = r.shortBytes()
	case keySession:
		copy(k.session[:], r.take(len(k.session)))
	case keyRemoval:
		k.group = r.take(32)
	case keyLapse: // a singleton, with no further fields
	default:
		if k.recordType = recordTypes[k.keyType]; k.recordType == nil {
			return k, false
		}
		if k.group = r.shortBytes(); k.recordType.perMember {
			k.member = r.shortBytes()
		}
	}
	return k, !r.bad && len(r.b) == 0
}

// reader decodes big-endian fields. After a short read, bad is set and all further reads return zero values.
type reader struct {
	b   []byte
	bad bool
}

func (r *reader) take(n int) []byte {
	if n < 0 || n > len(r.b) {
		r.b, r.bad = nil, true
		return nil
	}
	b := r.b[:n:n]
	r.b = r.b[n:]
	return b
}

func (r *reader) int16() int16 {
	if b := r.take(2); b != nil {
		return int16(binary.BigEndian.Uint16(b))
	}
	return 0
}

func (r *reader) int32() int32 {
	if b := r.take(4); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

func (r *reader) int64() int64 {
	if b := r.take(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

func (r *reader) uvarint() int {
	n, size := binary.Uvarint(r.b)
	if size <= 0 || n > math.MaxInt32 {
		r.b, r.bad = nil, true
		return 0
	}
	r.b = r.b[size:]
	return int(n)
}

// shortBytes reads a field with an int16 length, and bytes one with an int32 length. Both treat null as empty.
func (r *reader) shortBytes() []byte { return r.take(max(0, int(r.int16()))) }
func (r *reader) bytes() []byte      { return r.take(max(0, int(r.int32()))) }

func (r *reader) string() string { return string(r.shortBytes()) }

func (r *reader) nullable() *string {
	n := r.int16()
	if n < 0 {
		return nil
	}
	s := string(r.take(int(n)))
	return &s
}

// committedOffset is a decoded OffsetCommitValue. metadata points into the value.
type committedOffset struct {
	offset         int64
	leaderEpoch    int32
	metadata       []byte
	committedAt    int64 // Unix milliseconds
	topicID        [16]byte
	idConfirmedAt  int64           // when upstream last confirmed the topic id; 0 if unknown
	expiresAt      int64           // -1 if the retention period applies
	imported       bool            // imported from upstream and not committed locally since
	clusterHash    uint32          // the hash of the upstream's cluster id; 0: unknown
	firstRecord    api.FirstRecord // of the partition at commit time, if hasFirstRecord; only without a topic id
	hasFirstRecord bool
}

// encode returns a version 4 OffsetCommitValue. The slice has no spare capacity, because the State retains it.
func (c *committedOffset) encode() []byte {
	var tail [80]byte
	t, tags := tail[:0], byte(0)
	if c.topicID != [16]byte{} {
		tags++
		t = append(t, tagTopicID, byte(len(c.topicID)))
		t = append(t, c.topicID[:]...)
	}
	if c.idConfirmedAt != 0 {
		tags++
		t = append(binary.AppendUvarint(t, tagConfirmed), 8)
		t = binary.BigEndian.AppendUint64(t, uint64(c.idConfirmedAt))
	}
	if c.expiresAt != -1 {
		tags++
		t = append(binary.AppendUvarint(t, tagExpires), 8)
		t = binary.BigEndian.AppendUint64(t, uint64(c.expiresAt))
	}
	if c.imported {
		tags++
		t = append(binary.AppendUvarint(t, tagImported), 0)
	}
	if c.clusterHash != 0 {
		tags++
		t = append(binary.AppendUvarint(t, tagCluster), 4)
		t = binary.BigEndian.AppendUint32(t, c.clusterHash)
	}
	if c.hasFirstRecord {
		tags++
		t = append(binary.AppendUvarint(t, tagFirst), 16)
		t = binary.BigEndian.AppendUint64(t, uint64(c.firstRecord.Offset))
		t = binary.BigEndian.AppendUint64(t, uint64(c.firstRecord.Timestamp))
	}
	var length [binary.MaxVarintLen32]byte
	l := binary.AppendUvarint(length[:0], uint64(len(c.metadata))+1) // a compact string
	dst := make([]byte, 0, 2+8+4+len(l)+len(c.metadata)+8+1+len(t))
	dst = binary.BigEndian.AppendUint16(dst, uint16(offsetVersion))
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.offset))
	dst = binary.BigEndian.AppendUint32(dst, uint32(c.leaderEpoch))
	dst = append(dst, l...)
	dst = append(dst, c.metadata...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.committedAt))
	dst = append(dst, tags)
	return append(dst, t...)
}

// decodeOffset decodes an OffsetCommitValue of any version that Kafka has written. It returns false if the value is
// malformed.
func decodeOffset(value []byte) (c committedOffset, ok bool) {
	r := reader{b: value}
	version := r.int16()
	c.leaderEpoch, c.expiresAt = -1, -1
	c.offset = r.int64()
	if version >= 3 {
		c.leaderEpoch = r.int32()
	}
	if version >= offsetVersion {
		c.metadata = r.take(max(0, r.uvarint()-1))
	} else {
		c.metadata = r.shortBytes()
	}
	c.committedAt = r.int64()
	if version == 1 {
		c.expiresAt = r.int64()
	}
	if version >= offsetVersion {
		for n := r.uvarint(); n > 0 && !r.bad; n-- {
			tag := r.uvarint()
			v := reader{b: r.take(r.uvarint())}
			switch tag {
			case tagTopicID:
				copy(c.topicID[:], v.b)
			case tagConfirmed:
				c.idConfirmedAt = v.int64()
			case tagExpires:
				c.expiresAt = v.int64()
			case tagImported:
				c.imported = true
			case tagCluster:
				c.clusterHash = uint32(v.int32())
			case tagFirst:
				c.firstRecord = api.FirstRecord{Offset: v.int64(), Timestamp: v.int64()}
				c.hasFirstRecord = !v.bad
			}
		}
	}
	return c, !r.bad && version >= 0
}

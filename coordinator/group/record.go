package group

import (
	"encoding/binary"
	"math"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kbin"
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
	keyBase         int16 = 1017
	keyGap          int16 = 1018
	keyRecovery     int16 = 1019
	keyDenial       int16 = 1020
	keyRewinds      int16 = 1021
	keyReleases     int16 = 1022
	keySpans        int16 = 1023
)

// Versions of the values that are written.
const (
	offsetVersion   int16 = 4
	groupVersion    int16 = 3
	sessionVersion  int16 = 1
	roundVersion    int16 = 1
	lastUsedVersion int16 = 1
	departedVersion int16 = 1
	baseVersion     int16 = 1
	spansVersion    int16 = 1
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
	tagOwnCopy   = 10006
)

// maxStringBytes is the longest string a non-flexible Kafka field can hold.
const maxStringBytes = math.MaxInt16

func appendOffsetKey(dst []byte, group, topic string, partition int32) []byte {
	dst = kbin.AppendInt16(dst, keyOffset)
	dst = kbin.AppendString(dst, group)
	dst = kbin.AppendString(dst, topic)
	return kbin.AppendInt32(dst, partition)
}

// groupKey returns the key of a per-group record.
func groupKey(kind int16, group string) []byte {
	dst := make([]byte, 0, groupKeySize(group))
	dst = kbin.AppendInt16(dst, kind)
	return kbin.AppendString(dst, group)
}

func groupKeySize(group string) int { return 4 + len(group) }

func appendSessionKey(dst []byte, id Session) []byte {
	dst = kbin.AppendInt16(dst, keySession)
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
	r := kbin.Reader{Src: key}
	k.keyType = r.Int16()
	switch k.keyType {
	case keyOffset, keyBase, keySpans:
		k.group = shortBytes(&r)
		k.topic = shortBytes(&r)
		k.partition = r.Int32()
	case keyLastUsed, keyImported, keyOwner, keyConfig, keyControl, keyEvents, keyGap, keyDenial, keyRewinds, keyReleases:
		k.group = shortBytes(&r)
	case keySession:
		k.session = r.Uuid()
	case keyRemoval:
		k.group = r.Span(32)
	case keyLapse, keyRecovery:
		// There is only one record of each, so their keys have no further fields.
	default:
		k.recordType = recordTypes[k.keyType]
		if k.recordType == nil {
			return k, false
		}
		k.group = shortBytes(&r)
		if k.recordType.perMember {
			k.member = shortBytes(&r)
		}
	}
	return k, r.Ok() && len(r.Src) == 0
}

// shortBytes reads a field with an int16 length without copying it. Unlike Reader.String, it treats null as empty.
func shortBytes(r *kbin.Reader) []byte { return r.Span(max(0, int(r.Int16()))) }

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
	ownCopy        bool            // with imported: no one else can have changed the upstream offset before this copy
	clusterHash    uint32          // the hash of the upstream's cluster id; 0: unknown
	firstRecord    api.FirstRecord // of the partition at commit time, if hasFirstRecord; only without a topic id
	hasFirstRecord bool
}

// encode returns a version 4 OffsetCommitValue. The slice has no spare capacity, because the State retains it.
func (c *committedOffset) encode() []byte {
	var tail [80]byte
	t := tail[:0]
	tags := byte(0)
	if c.topicID != [16]byte{} {
		tags++
		t = append(t, tagTopicID, byte(len(c.topicID)))
		t = append(t, c.topicID[:]...)
	}

	if c.idConfirmedAt != 0 {
		tags++
		t = append(binary.AppendUvarint(t, tagConfirmed), 8)
		t = kbin.AppendInt64(t, c.idConfirmedAt)
	}

	if c.expiresAt != -1 {
		tags++
		t = append(binary.AppendUvarint(t, tagExpires), 8)
		t = kbin.AppendInt64(t, c.expiresAt)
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
		t = kbin.AppendInt64(t, c.firstRecord.Offset)
		t = kbin.AppendInt64(t, c.firstRecord.Timestamp)
	}

	if c.ownCopy {
		tags++
		t = append(binary.AppendUvarint(t, tagOwnCopy), 0)
	}

	var length [binary.MaxVarintLen32]byte
	l := binary.AppendUvarint(length[:0], uint64(len(c.metadata))+1) // a compact string
	dst := make([]byte, 0, 2+8+4+len(l)+len(c.metadata)+8+1+len(t))
	dst = kbin.AppendInt16(dst, offsetVersion)
	dst = kbin.AppendInt64(dst, c.offset)
	dst = kbin.AppendInt32(dst, c.leaderEpoch)
	dst = append(dst, l...)
	dst = append(dst, c.metadata...)
	dst = kbin.AppendInt64(dst, c.committedAt)
	dst = append(dst, tags)
	return append(dst, t...)
}

// decodeOffset decodes an OffsetCommitValue of any version that Kafka has written. It returns false if the value is
// malformed.
func decodeOffset(value []byte) (c committedOffset, ok bool) {
	r := kbin.Reader{Src: value}
	version := r.Int16()
	c.leaderEpoch = -1
	c.expiresAt = -1
	c.offset = r.Int64()
	if version >= 3 {
		c.leaderEpoch = r.Int32()
	}

	if version >= offsetVersion {
		c.metadata = r.CompactNullableBytes()
	} else {
		c.metadata = shortBytes(&r)
	}

	c.committedAt = r.Int64()
	if version == 1 {
		c.expiresAt = r.Int64()
	}

	if version >= offsetVersion {
		for n := r.Uvarint(); n > 0 && r.Ok(); n-- {
			tag := r.Uvarint()
			v := kbin.Reader{Src: r.Span(int(r.Uvarint()))}
			switch tag {
			case tagTopicID:
				copy(c.topicID[:], v.Src)
			case tagConfirmed:
				c.idConfirmedAt = v.Int64()
			case tagExpires:
				c.expiresAt = v.Int64()
			case tagImported:
				c.imported = true
			case tagOwnCopy:
				c.ownCopy = true
			case tagCluster:
				c.clusterHash = uint32(v.Int32())
			case tagFirst:
				c.firstRecord = api.FirstRecord{Offset: v.Int64(), Timestamp: v.Int64()}
				c.hasFirstRecord = v.Ok()
			}
		}
	}
	return c, r.Ok() && version >= 0
}

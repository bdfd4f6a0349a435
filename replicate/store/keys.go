package store

import (
	"encoding/binary"
	"hash/crc32"
)

// The first byte of a key selects its range. The second is the shard, which is reserved for multiple raft groups and is
// always 0.
const (
	rangeStable  = 's'
	rangeRaftLog = 'l'
	rangeLog     = 'c'
	rangeLatest  = 'k'
	rangeMeta    = 'm'
	rangeLocal   = 'n'

	shard = 0
)

var (
	appliedKey   = []byte{rangeMeta, shard, 'a'}
	restoringKey = []byte{rangeMeta, shard, 'r'}
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func stableKey(name []byte) []byte {
	return append([]byte{rangeStable, shard}, name...)
}

func localKey(name string) []byte {
	return append([]byte{rangeLocal, shard}, name...)
}

func raftLogKey(index uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{rangeRaftLog, shard}, index)
}

func raftLogIndex(key []byte) uint64 {
	return binary.BigEndian.Uint64(key[2:])
}

func partitionPrefix(kind byte, partition int32) []byte {
	return binary.BigEndian.AppendUint32([]byte{kind, shard}, uint32(partition))
}

func logKey(partition int32, offset int64) []byte {
	return binary.BigEndian.AppendUint64(partitionPrefix(rangeLog, partition), uint64(offset))
}

func logKeyOffset(key []byte) int64 {
	return int64(binary.BigEndian.Uint64(key[6:]))
}

func appendLatestKey(dst []byte, partition int32, key []byte) []byte {
	dst = append(dst, rangeLatest, shard)
	dst = binary.BigEndian.AppendUint32(dst, uint32(partition))
	return append(dst, key...)
}

func latestKeyParts(key []byte) (partition int32, name []byte) {
	return int32(binary.BigEndian.Uint32(key[2:])), key[6:]
}

// appendChecksum appends the CRC32C of key and value to value. Including the key detects a value that is stored under
// the wrong key.
func appendChecksum(key, value []byte) []byte {
	return binary.BigEndian.AppendUint32(value, checksum(key, value))
}

// stripChecksum verifies and strips the checksum that appendChecksum appended.
func stripChecksum(key, value []byte) ([]byte, bool) {
	n := len(value) - 4
	if n < 0 || binary.BigEndian.Uint32(value[n:]) != checksum(key, value[:n]) {
		return nil, false
	}
	return value[:n:n], true
}

func checksum(key, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
}

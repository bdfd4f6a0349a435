package lookup

import (
	"cmp"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The default numbers of partitions of __consumer_offsets.
const (
	kafkaPartitions    = 50
	redpandaPartitions = 16
)

// IsRedpanda reports whether a cluster id, which may be nil, is that of a Redpanda cluster.
func IsRedpanda(clusterID *string) bool {
	return clusterID != nil && strings.HasPrefix(*clusterID, "redpanda.")
}

// OffsetsPartition returns the partition of __consumer_offsets in which a cluster keeps a group. metadata is its
// response for that topic alone. If the topic is hidden, it is assumed to have the default number of partitions.
func OffsetsPartition(metadata *kmsg.MetadataResponse, id string) int32 {
	var partitions int32
	if len(metadata.Topics) > 0 {
		partitions = int32(len(metadata.Topics[0].Partitions))
	}

	if IsRedpanda(metadata.ClusterID) {
		return RedpandaPartition(id, cmp.Or(partitions, redpandaPartitions))
	}
	return group.PartitionIn(id, cmp.Or(partitions, kafkaPartitions))
}

// RedpandaPartition returns the partition in which Redpanda keeps a group: the jump consistent hash (Lamping and Veach,
// 2014) of the id's XXH64.
func RedpandaPartition(id string, partitions int32) int32 {
	const multiplier = 2862933555777941757
	random := xxhash.Sum64String(id)

	var partition, next int64
	for next < int64(partitions) {
		partition = next
		random = random*multiplier + 1
		stretch := float64(1<<31) / float64(random>>33+1)
		next = int64(float64(partition+1) * stretch)
	}
	return int32(partition)
}

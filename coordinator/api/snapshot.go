package api

// InitializingClusterID is the cluster id that a new Redpanda cluster reports until it has chosen one.
const InitializingClusterID = "redpanda.initializing"

// HashClusterID returns the 32-bit FNV-1a hash of a cluster id, or 0 if the id does not identify a cluster. The hash
// is stored with committed offsets.
func HashClusterID(id string) uint32 {
	if id == "" || id == InitializingClusterID {
		return 0
	}
	hash := uint32(2166136261)
	for i := range len(id) {
		hash = (hash ^ uint32(id[i])) * 16777619
	}
	return max(hash, 1)
}

// TopicSnapshot is what the upstream cluster reported about a topic at one moment. It distinguishes the topic from an
// earlier one of the same name. It is shared and immutable.
type TopicSnapshot struct {
	Cluster uint32   // a hash of the cluster id; 0 if unknown
	ID      [16]byte // zero if the upstream has no topic ids
	Time    int64    // when it was requested, in Unix milliseconds
	// Logs is indexed by partition, and nil where the broker did not answer. A topic with an id has them only after
	// the id has changed, as they were at that time.
	Logs []*LogBounds
	// ConfirmedAt is the Time at which a lookup of all Logs found their first records unchanged, or 0. If it is earlier
	// than Time, Logs are from that lookup, and a sample has shown that the topic is still the same.
	ConfirmedAt int64
}

// Log returns the bounds of a partition's log, or nil if they are unknown. t may be nil.
func (t *TopicSnapshot) Log(partition int32) *LogBounds {
	if t == nil || partition < 0 || int(partition) >= len(t.Logs) {
		return nil
	}
	return t.Logs[partition]
}

// LogBounds are the first record and the end offset of a partition's log.
type LogBounds struct {
	First FirstRecord
	End   int64
}

// FirstRecord is the oldest record of a log. For an empty log, Offset is the end offset and Timestamp is -1.
type FirstRecord struct {
	Offset    int64
	Timestamp int64 // in Unix milliseconds
}

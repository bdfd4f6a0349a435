package timeline

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// MaxCopyDelay is how long a commit takes to reach Kafka, with the default --mirror-every.
const MaxCopyDelay = 5 * time.Second

// none is the offset of a deletion, and of a partition in which the group has no offset.
const none = -1

// Histories is what has been read of a group's past, in the selected partitions.
type Histories struct {
	// Current has the offsets that the group has now.
	Current map[group.Partition]int64

	// Sidecars is the sidecars' history, or nil if that is not used.
	Sidecars *lag.CommitHistory
	// IsPrivate is set if the group's offsets are not in Kafka, and NeverImports if the sidecars ignore those in Kafka.
	IsPrivate, NeverImports bool

	// Kafka is what [ReadKafka] has returned for the time in question, or nil.
	Kafka *Snapshot
	// KafkaFailed is set if Kafka has a history of the group that could not be read.
	KafkaFailed bool
}

// CurrentOffset returns the offset that the group has now, or -1.
func (h *Histories) CurrentOffset(p group.Partition) int64 {
	if offset, exists := h.Current[p]; exists {
		return offset
	}
	return none
}

// Snapshot is what Kafka's history shows of a group's offsets at some time.
type Snapshot struct {
	// Commits has each partition's last commit or deletion up to that time, if the log still has it.
	Commits map[group.Partition]group.Commit
	// Missing has the group's other partitions, each with the time of its earliest commit, if any.
	Missing map[group.Partition]time.Time
	// Deleted has the topics in which offsets were deleted afterwards, as happens when the topic is deleted.
	Deleted map[string]bool
	// LastDeletion is the time of the last such deletion.
	LastDeletion time.Time
	// Compacted is set if records were removed. Otherwise the Missing partitions had no offset at that time.
	Compacted bool
	// IsRedpanda is set if transactions also leave gaps in the log, so that Compacted is only a possibility.
	IsRedpanda bool

	clockIsBehind bool
}

// SnapshotFunc reads a Snapshot for a time by the broker's clock. It calls visit with each commit that it reads, in any
// order. That includes all after the time.
type SnapshotFunc func(then time.Time, visit func(group.Commit)) (*Snapshot, error)

// ReadKafka returns Kafka's history for a time. sidecars may be nil.
func ReadKafka(read SnapshotFunc, sidecars *lag.CommitHistory, then time.Time) (*Snapshot, error) {
	clock := newBrokerClock(sidecars, then)
	snapshot, err := read(then, clock.check)
	if err != nil {
		return nil, err
	}
	snapshot.clockIsBehind = clock.isBehind
	return snapshot, nil
}

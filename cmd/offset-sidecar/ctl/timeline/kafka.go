package timeline

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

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

	clock clockError
}

// SnapshotFunc reads a Snapshot for a time by the broker's clock. It calls visit with each commit that it reads, in any
// order. That includes all after the time.
type SnapshotFunc func(then time.Time, visit func(group.Commit)) (*Snapshot, error)

// ReadKafka returns Kafka's history for a time by the sidecars' clock. If the broker's clock is off, each partition has
// the lowest offset that it may have had at that time. Without the sidecars' history, the broker's clock counts.
func ReadKafka(read SnapshotFunc, sidecars *lag.CommitHistory, then time.Time) (*Snapshot, error) {
	copies := newCopyFinder(sidecars)
	snapshot, err := read(then, copies.add)
	clock := copies.clockError()
	if err != nil || clock == (clockError{}) {
		return snapshot, err
	}

	possible := Window{then.Add(-clock.behind), then.Add(clock.ahead)}
	lowest := map[group.Partition]group.Commit{}
	snapshot, err = read(possible.From, func(c group.Commit) {
		known, exists := lowest[c.TopicPartition()]
		if possible.includes(c.At) && (!exists || c.Offset < known.Offset) {
			lowest[c.TopicPartition()] = c
		}
	})
	if err != nil {
		return nil, err
	}

	for p, first := range snapshot.Commits {
		if c, exists := lowest[p]; exists && c.Offset < first.Offset {
			snapshot.Commits[p] = c
		}
	}
	snapshot.clock = clock
	return snapshot, nil
}

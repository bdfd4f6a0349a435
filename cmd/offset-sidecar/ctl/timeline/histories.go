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

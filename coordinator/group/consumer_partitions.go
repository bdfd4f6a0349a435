package group

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// partitionID identifies a partition by topic id, as the consumer protocol does.
type partitionID struct {
	topic [16]byte
	index int32
}

// id lets generic functions such as byTopic take lists of both partitionID and assignedPartition, which inherits it.
func (p partitionID) id() partitionID { return p }

func (p partitionID) compare(other partitionID) int {
	return cmp.Or(bytes.Compare(p.topic[:], other.topic[:]), cmp.Compare(p.index, other.index))
}

// assignedPartition is a partition with the epoch at which it was assigned to its member (KIP-1251).
type assignedPartition struct {
	partitionID
	assignedEpoch int32
}

func sortOwned(list []assignedPartition) {
	slices.SortFunc(list, func(a, b assignedPartition) int { return a.compare(b.partitionID) })
}

// findOwned looks up a partition in a sorted list, and returns the epoch at which it was assigned.
func findOwned(list []assignedPartition, p partitionID) (since int32, found bool) {
	if i, found := slices.BinarySearchFunc(list, p, assignedPartition.compare); found {
		return list[i].assignedEpoch, true
	}
	return 0, false
}

// forSuccessor returns a copy of an assignment with the epochs reset, because a replacement member starts again at
// epoch 0.
func forSuccessor(list []assignedPartition) []assignedPartition {
	list = slices.Clone(list)
	for i := range list {
		list[i].assignedEpoch = 0
	}
	return list
}

// byTopic iterates over a sorted partition list, grouped by topic.
func byTopic[T any](list []T, id func(T) partitionID) iter.Seq2[[16]byte, []int32] {
	return func(yield func([16]byte, []int32) bool) {
		rest := list
		for len(rest) > 0 {
			topic := id(rest[0]).topic
			var partitions []int32
			for len(rest) > 0 && id(rest[0]).topic == topic {
				partitions = append(partitions, id(rest[0]).index)
				rest = rest[1:]
			}

			if !yield(topic, partitions) {
				return
			}
		}
	}
}

// reportedPartitions iterates over the partitions that a member reports as owned. nil means that it did not report, not
// that it owns none.
type reportedPartitions iter.Seq[partitionID]

// reportedByHeartbeat returns nil if a heartbeat omits its partitions, as clients do while those are unchanged.
func reportedByHeartbeat(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) reportedPartitions {
	if topics == nil {
		return nil
	}
	return func(yield func(partitionID) bool) {
		for _, t := range topics {
			for _, p := range t.Partitions {
				if !yield(partitionID{t.TopicID, p}) {
					return
				}
			}
		}
	}
}

// mayOwnAny reports whether the member may still be consuming any of the listed partitions.
func (r reportedPartitions) mayOwnAny(list []assignedPartition) bool {
	if len(list) == 0 {
		return false
	}

	// Without a report, nothing shows that the member has stopped consuming them.
	if r == nil {
		return true
	}

	for p := range r {
		if _, found := findOwned(list, p); found {
			return true
		}
	}
	return false
}

// equals reports whether the member has exactly these partitions.
func (r reportedPartitions) equals(list []assignedPartition) bool {
	count := 0
	for p := range r {
		if _, found := findOwned(list, p); !found {
			return false
		}
		count++
	}
	return count == len(list)
}

package groups

import (
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kadm"
)

// noOffset stands for the offset of a partition in which the group has none.
const noOffset = -1

// position is an offset that a group has, or should get, in a partition.
type position struct {
	Group     string
	Topic     string
	Partition int32
	Offset    int64
	Metadata  string

	// fileLine is the FILE:LINE that the position was read from, if any.
	fileLine string
	// topicID is the id that the topic had at the time of the commit. If it is nil, any id matches.
	topicID []byte
	// unavailableErr is why the offset could not be checked against the log. It forbids changing to this position.
	unavailableErr error
}

// positionsOf returns committed offsets as positions of the group id, in order.
func positionsOf(id string, committed kadm.OffsetResponses) (all []position) {
	for _, o := range committed.Sorted() {
		all = append(all, position{
			Group: id, Topic: o.Topic, Partition: o.Partition, Offset: o.At, Metadata: o.Metadata,
		})
	}
	return all
}

func (p *position) topicPartition() group.Partition {
	return group.Partition{Topic: p.Topic, Index: p.Partition}
}

// matches reports whether p is among the committed offsets. Empty metadata in p matches any metadata.
func (p *position) matches(committed kadm.OffsetResponses) bool {
	if offsetIn(committed, p.Topic, p.Partition) != p.Offset {
		return false
	}
	return p.Metadata == "" || p.Metadata == committed[p.Topic][p.Partition].Metadata
}

// offsetIn returns the committed offset of a partition, or noOffset.
func offsetIn(committed kadm.OffsetResponses, topic string, partition int32) int64 {
	if found, exists := committed.Lookup(topic, partition); exists {
		return found.At
	}
	return noOffset
}

// byGroup returns the positions keyed by group.
func byGroup(all []position) map[string][]position {
	groups := map[string][]position{}
	for _, p := range all {
		groups[p.Group] = append(groups[p.Group], p)
	}
	return groups
}

// topicsOf returns the positions' topics in order, each once.
func topicsOf(all []position) []string {
	names := map[string]bool{}
	for _, p := range all {
		names[p.Topic] = true
	}
	return slices.Sorted(maps.Keys(names))
}

// change is a new position and the offset that it replaces.
type change struct {
	position
	// oldOffset is noOffset if the group had none.
	oldOffset int64
	// isBlocked is set if the change cannot be made, because the group has members.
	isBlocked bool
}

// movesForward reports whether the change is known to skip offsets.
func (c *change) movesForward() bool {
	return c.oldOffset >= 0 && c.Offset > c.oldOffset
}

// newPositions returns the positions to which the changes lead.
func newPositions(changes []change) (all []position) {
	for _, c := range changes {
		all = append(all, c.position)
	}
	return all
}

package offsets

import (
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kadm"
)

// None stands for the offset of a partition in which the group has none.
const None = -1

// Position is an offset that a group has, or should get, in a partition.
type Position struct {
	Group     string
	Topic     string
	Partition int32
	Offset    int64
	Metadata  string
	// OnlyForward keeps a live seek from moving back a consumer that gets past Offset before that is written.
	OnlyForward bool
	// OnlyBack keeps it from moving forward a group that someone else has meanwhile rewound below Offset.
	OnlyBack bool

	// FileLine is the FILE:LINE that the position was read from, if any.
	FileLine string
	// TopicID is the id that the topic had at the time of the commit. If it is nil, any id matches.
	TopicID []byte
	// unavailableErr is why the offset could not be checked against the log. It forbids changing to this position.
	unavailableErr error
}

// PositionsOf returns committed offsets as positions of the group id, in order.
func PositionsOf(id string, committed kadm.OffsetResponses) (all []Position) {
	for _, o := range committed.Sorted() {
		all = append(all, Position{
			Group: id, Topic: o.Topic, Partition: o.Partition, Offset: o.At, Metadata: o.Metadata,
		})
	}
	return all
}

func (p *Position) TopicPartition() group.Partition {
	return group.Partition{Topic: p.Topic, Index: p.Partition}
}

// Matches reports whether p is among the committed offsets. Empty metadata in p matches any metadata.
func (p *Position) Matches(committed kadm.OffsetResponses) bool {
	if In(committed, p.Topic, p.Partition) != p.Offset {
		return false
	}
	return p.Metadata == "" || p.Metadata == committed[p.Topic][p.Partition].Metadata
}

// In returns the committed offset of a partition, or None.
func In(committed kadm.OffsetResponses, topic string, partition int32) int64 {
	if found, exists := committed.Lookup(topic, partition); exists {
		return found.At
	}
	return None
}

// ByGroup returns the positions keyed by group.
func ByGroup(all []Position) map[string][]Position {
	groups := map[string][]Position{}
	for _, p := range all {
		groups[p.Group] = append(groups[p.Group], p)
	}
	return groups
}

// TopicsOf returns the positions' topics in order, each once.
func TopicsOf(all []Position) []string {
	names := map[string]bool{}
	for _, p := range all {
		names[p.Topic] = true
	}
	return slices.Sorted(maps.Keys(names))
}

// Change is a new position and the offset that it replaces.
type Change struct {
	Position
	// OldOffset is None if the group had none.
	OldOffset int64
	// IsBlocked is set if the change cannot be made, because the group has members.
	IsBlocked bool
}

// MovesForward reports whether the change is known to skip offsets.
func (c *Change) MovesForward() bool {
	return c.OldOffset >= 0 && c.Offset > c.OldOffset
}

// NewPositions returns the positions to which the changes lead.
func NewPositions(changes []Change) (all []Position) {
	for _, c := range changes {
		all = append(all, c.Position)
	}
	return all
}

// Text formats an offset for a table, with "-" for a negative one.
func Text(offset int64) string {
	if offset < 0 {
		return "-"
	}
	return fmt.Sprint(offset)
}

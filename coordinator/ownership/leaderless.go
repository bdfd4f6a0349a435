package ownership

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kbin"
)

// A recovery must not rewind a partition to an offset that has expired (merge.rewind), but only the partition's leader
// knows whether it has. Without a leader no offset is safe, because the local one would lose a real rewind. Nor can the
// offset be withheld, because a consumer fetches those of all its partitions together.
//
// So such a partition is rewound unchecked, and is checked once it has a leader. If the offset has expired, the group
// restarts from the partition's first record, wherever auto.offset.reset has taken it meanwhile.

const (
	// rewindCheckInterval is the pause between the Reads of a group with unchecked rewinds.
	rewindCheckInterval = 5 * time.Second
	// rewindCheckWindow is how long after a recovery they are checked. A partition may be lost for good, and an older
	// version leaves the record in place while the group reads on.
	rewindCheckWindow = time.Hour
)

// uncheckedRewinds has the offsets to which a recovery has rewound a group's partitions without a leader.
type uncheckedRewinds map[group.Partition]int64

func decodeRewinds(value []byte) uncheckedRewinds {
	fields, _ := fieldsOf(value, 0)
	reader := kbin.Reader{Src: fields}

	rewinds := uncheckedRewinds{}
	for len(reader.Src) > 0 {
		p := group.Partition{Topic: reader.String(), Index: reader.Int32()}
		offset := reader.Int64()
		if !reader.Ok() {
			break
		}
		rewinds[p] = offset
	}
	return rewinds
}

// encode returns the value of the group's record, or nil if it needs none.
func (u uncheckedRewinds) encode() []byte {
	if len(u) == 0 {
		return nil
	}

	value := newValue()
	for _, p := range u.partitions() {
		value = kbin.AppendString(value, p.Topic)
		value = kbin.AppendInt32(value, p.Index)
		value = kbin.AppendInt64(value, u[p])
	}
	return value
}

func (u uncheckedRewinds) partitions() []group.Partition {
	return slices.SortedFunc(maps.Keys(u), group.Partition.Compare)
}

func (m *Machine) hasUncheckedRewinds(id string) bool {
	return m.state.Lookup(group.RewindsRecord, id) != nil
}

// rewindCheckIsDue reports whether a group must be read again, in case its partitions have a leader by now. If it is
// too early for that, the entry is revisited.
func (m *Machine) rewindCheckIsDue(e *entry) bool {
	if !m.hasUncheckedRewinds(e.id) || m.lifecycle != running || e.sync.hasBatch() {
		return false
	}
	return m.dueOrRevisit(e, e.sync.readAt.Add(rewindCheckInterval))
}

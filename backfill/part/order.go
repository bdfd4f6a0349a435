package part

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A backfill by key keeps order only while production stands still, and only for an application that reads from its
// group's offsets.

// maxCheckAge is how long a part by key delivers after it has last seen production stand still.
const maxCheckAge = 6 * time.Second

// IsByKey reports whether the part has some keys of its ranges, rather than all their records.
func (t Task) IsByKey() bool { return t.Share.Parts > 0 }

// Origins returns the offsets at which the worker's group must start.
//
// By key, that is one before the first range, if the log has that offset. An application that keeps its own position
// would otherwise pass for one that follows its group, and the first worker would move that position past the records of
// all others.
func (t Task) Origins() map[group.Partition]int64 {
	origins := map[group.Partition]int64{}
	for _, pieces := range t.Ranges.ByPartition() {
		first := pieces[0]
		partition := group.Partition{Topic: first.Topic, Index: first.Partition}
		origins[partition] = first.Start
		if t.IsByKey() && first.Start > t.LogStarts[partition] {
			origins[partition] = first.Start - 1
		}
	}
	return origins
}

// awaitsCheck reports whether deliveries must wait, because production may have moved unnoticed.
func (m *Machine) awaitsCheck(now time.Time) bool {
	return m.task.IsByKey() && now.Sub(m.verifiedAt) > maxCheckAge
}

// awaitsFirstCheck reports whether no check has seen the application's topics yet. That gives production an offset in an
// empty retry topic, before the application can write to it.
func (m *Machine) awaitsFirstCheck() bool {
	return m.task.IsByKey() && (m.joinedAt.IsZero() || m.verifiedAt.Before(m.joinedAt))
}

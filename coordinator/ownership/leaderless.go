package ownership

import (
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A merge must not go back to an offset that has expired (merge_lower.go), but only the partition's leader knows whether
// it has. Without a leader no offset is safe, because the higher one could skip records too. Nor can the offset be
// withheld, because a consumer fetches those of all its partitions together.
//
// So such a partition is rewound unchecked, and is checked once it has a leader. If the offset has expired, the group
// restarts from the partition's first record, wherever auto.offset.reset has taken it meanwhile.

// rewindCheckInterval is the pause between the Reads of a group with unchecked rewinds.
const rewindCheckInterval = 5 * time.Second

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

// checkLater notes that a partition without a leader gets an offset that may have expired.
func (mg *merge) checkLater(p group.Partition, offset int64) {
	if mg.err != nil {
		return
	}

	mg.machine.log(slog.LevelWarn, "rewinding a partition whose first offset cannot be read", mg.entry.id,
		"topic", p.Topic, "partition", p.Index, "offset", offset,
		"hint", "the offset is checked once the partition has a leader")
	mg.unchecked[p] = offset
}

// checkRewinds settles the unchecked rewinds of the partitions that have a leader again.
func (mg *merge) checkRewinds() {
	m := mg.machine
	id := mg.entry.id

	for _, p := range mg.unchecked.partitions() {
		local, exists := m.state.Offset(id, p, m.cfg.Topics)
		isDeleted := !exists || local.Replaced || m.isUnknownTopic(p.Topic)
		start, hasLeader := mg.result.LogStarts[p]

		switch {
		case isDeleted:
			// There is no offset left to correct.
		case m.Owner(id).Transactional():
			// Going back would process records in a second transaction.
		case !hasLeader:
			continue
		case start > mg.unchecked[p]:
			m.log(slog.LevelWarn, "recovered offset has expired, restarting the partition from its first record", id,
				"topic", p.Topic, "partition", p.Index, "recovered", mg.unchecked[p], "first", start,
				"hint", "a running assign() consumer does not notice; stop it, and use 'offset-sidecar groups seek'")
			mg.moveToLogStart(local, start)
		}
		mg.checked = append(mg.checked, p)
	}
}

// dropCheckedRewinds removes what checkRewinds has settled from the group's record.
func (mg *merge) dropCheckedRewinds(ed group.Editor) {
	for _, p := range mg.checked {
		delete(mg.unchecked, p)
	}
	ed.Put(group.RewindsRecord, mg.entry.id, mg.unchecked.encode())
}

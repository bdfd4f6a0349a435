package ownership

import (
	"errors"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

var errNoLogStart = errors.New("none of the group's partitions reports its first offset; check their leaders")

// rewind carries out an assumed rewind. It stops at the start of the log, because a consumer with a lower offset uses
// auto.offset.reset, which can skip its whole backlog.
//
// If only some partitions have no leader, they get the upstream offset and are checked later (leaderless.go).
func (mg *merge) rewind(local int64, upstream group.Offset) {
	if len(mg.result.LogStarts) == 0 {
		mg.err = errNoLogStart
		return
	}

	start, hasLeader := mg.result.LogStarts[upstream.Partition]
	if !hasLeader {
		mg.machine.log(slog.LevelWarn, "using the upstream offset of a partition whose first offset cannot be read",
			mg.entry.id,
			"topic", upstream.Topic, "partition", upstream.Index, "local", local, "upstream", upstream.Offset,
			"hint", "the offset is checked once the partition has a leader")
		mg.unchecked[upstream.Partition] = upstream.Offset
	}

	switch {
	case !hasLeader, start <= upstream.Offset:
		mg.imports = append(mg.imports, upstream)
		mg.rejoin = true
	case start < local:
		mg.moveToLogStart(upstream, start)
	default:
		// No record before the local offset is left, so there is nothing to rewind to.
	}
}

// moveToLogStart makes the group resume the partition of o from start.
func (mg *merge) moveToLogStart(o group.Offset, start int64) {
	raised := group.Offset{Partition: o.Partition, TopicID: o.TopicID, Offset: start, LeaderEpoch: -1}
	mg.raised = append(mg.raised, raised)
	mg.rejoin = true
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
		case m.now.Sub(time.UnixMilli(m.lastRecovery().at)) >= rewindCheckWindow:
			m.log(slog.LevelWarn, "recovered offset could not be checked in time", id,
				"topic", p.Topic, "partition", p.Index, "recovered", mg.unchecked[p],
				"hint", "if Kafka has deleted that record, auto.offset.reset applies; see 'offset-sidecar groups seek'")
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

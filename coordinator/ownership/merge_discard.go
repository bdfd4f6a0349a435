package ownership

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A stopped group that was deleted in Kafka, or has expired there, has no offsets, even if the sidecars have commits
// that Kafka never got. Kafka's history lacks those commits, so an event keeps them for 'groups undo'.

// discard deletes such a commit.
func (mg *merge) discard(p group.Partition) {
	mg.deleteLocal(p)
	mg.discardsCommits = true

	// A member that has joined during an outage may have fetched the commit. Any other is dead, or only slow to return.
	// It then continues from its own position, whereas a rejoin could take it to the end of the log.
	if mg.machine.hasHeardFromMember(mg.entry.id) {
		mg.rejoin = true
	}
}

// deleteLocal deletes a local offset that the upstream cluster no longer has.
func (mg *merge) deleteLocal(p group.Partition) {
	mg.deletions = append(mg.deletions, p)
	delete(mg.unchecked, p)
}

// saveDiscarded records and logs all the offsets that a merge deletes, if any of them is a commit that Kafka never had.
// One undo then restores the whole group.
func (mg *merge) saveDiscarded(ed group.Editor) {
	if !mg.discardsCommits {
		return
	}
	m := mg.machine

	var moves []group.Move
	for _, p := range mg.deletions {
		if local, _ := m.state.Offset(mg.entry.id, p, m.cfg.Topics); !local.Replaced {
			moves = append(moves, group.NewMove(local, none, m.now))
		}
	}
	ed.Discard(mg.entry.id, moves)

	for chunk := range slices.Chunk(moves, maxLoggedOffsets) {
		var lost []string
		for _, move := range chunk {
			lost = append(lost, fmt.Sprintf("%s-%d=%d", move.Topic, move.Partition, move.From))
		}
		m.log(slog.LevelWarn, "discarding the offsets of a stopped group that the upstream cluster has deleted", mg.entry.id,
			"partitions", len(moves), "local_offsets", strings.Join(lost, " "),
			"hint", "its consumers follow auto.offset.reset; 'offset-sidecar groups history --events' gives the undo")
	}
}

package report

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// rewindClause names the last rewind that the group has yet to make up for, after a space. It is "" if there is none.
func (r *Report) rewindClause() string {
	var moves []group.Move
	if r.Observation != nil {
		moves = slices.Clone(r.Observation.Rewinds)
	}
	for i := range r.Events {
		moves = append(moves, r.Events[i].Moves...)
	}

	offsets := map[group.Partition]int64{}
	for _, o := range r.Offsets {
		offsets[o.TopicPartition()] = o.Offset
	}

	var last int64
	for _, move := range moves {
		offset, exists := offsets[group.Partition{Topic: move.Topic, Index: move.Partition}]
		if exists && move.To <= offset && offset < move.From {
			last = max(last, move.Written)
		}
	}
	if last == 0 {
		return ""
	}
	at := time.UnixMilli(last).In(r.Now.Location())
	return fmt.Sprintf(" since the rewind at %s (%s ago)", at.Format(timeOfDay), r.formatSince(at))
}

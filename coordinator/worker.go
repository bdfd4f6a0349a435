package coordinator

import (
	"encoding/json"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A backfill worker is the only user of its sidecar, and shares no offsets with the upstream cluster. It changes its
// groups directly, without the checks that an operator's command must pass.

// StartAt commits a group's offsets in those of the partitions that have none.
func (c *Coordinator) StartAt(id string, offsets map[group.Partition]int64) error {
	return c.editAndWait(func(e group.Editor) {
		for partition, offset := range offsets {
			e.StartAt(id, partition, offset, c.topics)
		}
	})
}

// AddPauses pauses partitions of a group, which it creates if necessary. What is paused already stays paused.
func (c *Coordinator) AddPauses(id string, pauses group.Pauses) error {
	exported, err := json.Marshal(group.Control{Pauses: pauses})
	if err != nil {
		return err
	}
	return c.editAndWait(func(e group.Editor) { e.ImportPauses(id, string(exported)) })
}

func (c *Coordinator) editAndWait(edit func(group.Editor)) error {
	return c.changeState(c.Status().Term, func(now time.Time, s *group.State) group.Effects { return s.Edit(now, edit) })
}

// Describe returns a snapshot of a group, which is empty if there is no such group.
func (c *Coordinator) Describe(id string) (described group.Description) {
	c.readState(func(s *group.State) { described, _ = s.Describe(id, c.topics) })
	described.Decode()
	return described
}

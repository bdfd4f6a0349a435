package report

import (
	"cmp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// hungAfter is how long the scans have seen a record wait, at least, once its consumer has hung on it for a minute.
const hungAfter = 45 * time.Second

// StalledFor returns the ids of the members that a command may remove. To StalledMembers, a skip in a single partition
// adds the member that has been stuck there for a minute. That alone would not prove a hang, but the operator has just
// named the record.
func (r *Report) StalledFor(cmd *group.Command) []string {
	ids := r.StalledMembers()
	if cmd.Action != group.SeekAction || len(cmd.Targets) != 1 {
		return ids
	}

	target := cmd.Targets[0]
	current := group.OffsetDescription{Topic: target.Topic, Partition: target.Partition, Offset: -1}
	for _, o := range r.Offsets {
		if o.Topic == target.Topic && o.Partition == target.Partition {
			current = o
		}
	}

	owner := r.ownerOf(&current)
	isSkip := target.Offset >= current.Offset
	if owner != nil && isSkip && r.hangsBefore(owner, &current, target.Offset) && !slices.Contains(ids, owner.ID) {
		ids = append(ids, owner.ID)
	}
	return ids
}

// hangsBefore reports whether a partition's owner has been stuck for hungAfter, between its offset and a target.
func (r *Report) hangsBefore(owner *group.MemberDescription, current *group.OffsetDescription, target int64) bool {
	var stuck lag.Stuck
	for o, s := range r.unmovedOffsets() {
		if o.Topic == current.Topic && o.Partition == current.Partition && s.Owner == owner.ID {
			stuck = s
		}
	}

	// The scans time a waiting record, and allow for slow batches. Without such a record, the last commit has to do.
	hasNoWaitingRecord := current.Offset < 0 || current.Offset == target || stuck.Cause == lag.LastRecord
	since := cmp.Or(stuck.StoppedAt, stuck.PassedOverAt)
	if since.IsZero() && hasNoWaitingRecord {
		since = owner.Polled
	}
	return !since.IsZero() && r.ago(since) >= hungAfter
}

// StalledMembers returns the ids of the members that may never respond to a rebalance: those that have stalled, and
// those that have inherited an offset at which consumers keep failing. It does not need the logs' end offsets.
func (r *Report) StalledMembers() (ids []string) {
	stalled := map[string]bool{}
	for _, s := range r.Stalls {
		stalled[s.Owner] = true
	}

	for o, s := range r.unmovedOffsets() {
		owner := r.ownerOf(o)
		if owner == nil {
			continue
		}

		// Failures are counted for the whole group, so they say nothing about a member that has outlasted them.
		followsFailures := r.lostOwners(o, s) > 0 && r.failuresAt(o, s).areRepeated()
		blocksRebalance := s.Cause == lag.Overdue && r.delaysRebalance(owner)
		if followsFailures || blocksRebalance {
			stalled[owner.ID] = true
		}
	}

	for i := range r.Members {
		if id := r.Members[i].ID; stalled[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

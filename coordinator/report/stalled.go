package report

import (
	"cmp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

const (
	// hungAfter is how long the scans have seen a record wait, at least, once its consumer has hung on it for a minute.
	hungAfter = 45 * time.Second
	// maxRecordSkip is the longest skip that may be meant to get past one record. A longer one skips a backlog.
	maxRecordSkip = 1000
)

// StalledFor returns the ids of the members that a command may remove. To StalledMembers, a short skip in a single
// partition adds the member that has been stuck there for a minute. That alone would not prove a hang, but the operator
// has just named the record.
func (r *Report) StalledFor(cmd *group.Command) []string {
	ids := r.StalledMembers()
	current, isSkip := r.skippedRecord(cmd)
	if !isSkip {
		return ids
	}

	owner := r.ownerOf(&current)
	if owner != nil && r.hangsAt(owner, &current) && !slices.Contains(ids, owner.ID) {
		ids = append(ids, owner.ID)
	}
	return ids
}

// skippedRecord returns the offset from which a command skips, if it does so in one partition, and not far.
func (r *Report) skippedRecord(cmd *group.Command) (from group.OffsetDescription, found bool) {
	if cmd.Action != group.SeekAction {
		return from, false
	}
	committed := map[group.Partition]int64{}
	for i := range r.Offsets {
		committed[r.Offsets[i].TopicPartition()] = r.Offsets[i].Offset
	}

	skips := 0
	for _, target := range cmd.Targets {
		offset, hasOffset := committed[group.Partition{Topic: target.Topic, Index: target.Partition}]
		if !hasOffset {
			offset = -1
		}
		if target.Offset > max(offset, 0) {
			skips++
			from = group.OffsetDescription{Topic: target.Topic, Partition: target.Partition, Offset: offset}
			found = !hasOffset || target.Offset-offset <= maxRecordSkip
		}
	}
	return from, found && skips == 1
}

// hangsAt reports whether a partition's owner has been stuck at its offset for hungAfter.
func (r *Report) hangsAt(owner *group.MemberDescription, current *group.OffsetDescription) bool {
	var stuck lag.Stuck
	for o, s := range r.unmovedOffsets() {
		if o.Topic == current.Topic && o.Partition == current.Partition && s.Owner == owner.ID {
			stuck = s
		}
	}

	// The scans time a waiting record, and allow for slow batches. They time neither a log's last record, nor a member's
	// first batch in a partition without an offset. There, its last commit or join has to do.
	since := cmp.Or(stuck.StoppedAt, stuck.PassedOverAt)
	isInFirstBatch := current.Offset < 0 && owner.Commits == 0
	if isInFirstBatch || stuck.Cause == lag.LastRecord {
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

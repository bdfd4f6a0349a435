package report

import "github.com/offset-sidecar/offset-sidecar/coordinator/lag"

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

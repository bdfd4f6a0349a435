package lag

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// A stuck offset is no longer evidence once its partition is paused or reassigned, although its member still hangs. So
// a member counts as stalled from when a scan finds it overdue in a stable group, until it advances an offset.

const (
	// minSilence is how long a member with an overdue offset must have advanced no other. It is shorter than
	// MinStallWindow, because a client commits its other partitions a little after its application has stopped.
	minSilence = MinStallWindow - 2*quirks.AutoCommitDelay

	// keepStallFor is how long a stall is remembered after the last scan that found it.
	keepStallFor = 5 * time.Minute
)

// stall is an offset at which a member has stalled.
type stall struct {
	Stuck
	seenAt time.Time
}

// stallsByGroup is immutable once its scan has finished.
type stallsByGroup map[string][]stall

// Stalls returns the offsets at which a group's current and former members have stalled, even if those members no
// longer have the partitions.
func (s *Snapshot) Stalls(id string) (all []Stuck) {
	for _, stall := range s.stalls[id] {
		all = append(all, stall.Stuck)
	}
	return all
}

// trackStalls saves the group's stalls: those of the last scan that have not ended, and the new ones.
func (e *evaluator) trackStalls(partitions []partitionProgress) {
	stalls := slices.DeleteFunc(slices.Clone(e.stalls[e.group.ID]), func(s stall) bool {
		hasAdvanced := e.members[s.Owner].AdvancedAt.AsTime().After(s.AdvancedAt)
		return hasAdvanced || e.now.Sub(s.seenAt) >= keepStallFor
	})

	type ownedPartition struct {
		owner string
		TopicPartition
	}
	indexOf := map[ownedPartition]int{}
	for i, s := range stalls {
		indexOf[ownedPartition{s.Owner, TopicPartition{s.Topic, s.Partition}}] = i
	}

	for i := range partitions {
		p := &partitions[i]
		stuck, isStalled := e.findStall(p)
		if !isStalled {
			continue
		}
		if index, known := indexOf[ownedPartition{p.Owner.ID, p.name()}]; known {
			stalls[index].seenAt = e.now
		} else {
			stalls = append(stalls, stall{Stuck: stuck, seenAt: e.now})
		}
	}
	if len(stalls) > 0 {
		e.next.stalls[e.group.ID] = stalls
	}
}

// findStall reports whether a partition's member has stalled in it. A rebalance stops healthy members too, so only the
// time since the last one counts.
func (e *evaluator) findStall(p *partitionProgress) (Stuck, bool) {
	if !p.verdict.IsOverdue() || e.ownersUnknown {
		return Stuck{}, false
	}

	owner := e.members[p.Owner.ID]
	stop := p.Stop(owner)
	stoppedAt := max(stop.SilentSince, diagnosis.Time(e.group.ChangedAt))
	if e.timing.Now.Sub(stoppedAt) < max(minSilence, 2*p.UsualWait(owner)) {
		return Stuck{}, false
	}

	stuck := p.describe(owner)
	if !stop.PassedOver {
		stuck.StoppedAt = stoppedAt.AsTime()
	}
	return stuck, true
}

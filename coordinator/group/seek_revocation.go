package group

import (
	"maps"
	"time"
)

// One rebalance is not enough for a seek: several clients keep their position if they get a partition back. A KIP-848
// member reports what it has revoked. A classic member does not, so one that may own a withheld partition counts as a
// "holder" until it has left, or
//
//   - no longer lists the partition as owned in its joins (cooperative rebalancing), or
//   - has received an assignment without it and then sent a heartbeat. The SyncGroup alone proves nothing, because
//     kafka-python may discard the response and rejoin.
//
// A classic group rebalances until a join phase ends without holders. That usually takes two rounds.

// maxRevocationRounds is the number of join phases after which holders are removed even though they respond, provided
// that the deadline has passed too.
const maxRevocationRounds = 4

// revocation is the wait for members to drop their positions in the partitions of the Withheld seeks. No offset may be
// written while a member is a holder. It is not replicated, and starts again after a failover.
type revocation struct {
	holders   map[string]holderState // by member id; nil unless the revocation is running
	startedAt time.Time
	rounds    int // join phases that have ended since then
}

type holderState uint8

const (
	holding   holderState = iota // nothing shows that it has dropped its position
	reporting                    // its last join listed the partition as owned
	notified                     // it was sent an assignment without the partition
)

func newRevocation(now time.Time) revocation {
	return revocation{holders: map[string]holderState{}, startedAt: now}
}

func (r *revocation) isRunning() bool { return r.holders != nil }

func (r *revocation) hasHolders() bool { return len(r.holders) > 0 }

func (r *revocation) isHolder(member string) bool {
	_, found := r.holders[member]
	return found
}

// isIn reports whether a member is a holder in the given state.
func (r *revocation) isIn(member string, state holderState) bool {
	current, found := r.holders[member]
	return found && current == state
}

func (r *revocation) isOverdue(now time.Time, deadline time.Duration) bool {
	return now.Sub(r.startedAt) >= deadline
}

func (r *revocation) addHolder(member string) { r.holders[member] = holding }

// joinedWithPartition records a join that lists a withheld partition as owned. That makes any member a holder.
func (r *revocation) joinedWithPartition(member string) { r.holders[member] = reporting }

// joinedWithoutPartition records a join that lists no withheld partition. That is proof only from a member that has
// listed one before, because eager members never list any.
func (r *revocation) joinedWithoutPartition(member string) {
	switch {
	case r.isIn(member, reporting):
		r.dropHolder(member)
	case r.isIn(member, notified):
		// It has rejoined without a heartbeat, so it may have discarded its assignment.
		r.holders[member] = holding
	}
}

// markNotified records that a holder was sent an assignment without the withheld partitions.
func (r *revocation) markNotified(member string) { r.holders[member] = notified }

func (r *revocation) dropHolder(member string) { delete(r.holders, member) }

// dropDeparted forgets the holders that are no longer in the group.
func (r *revocation) dropDeparted(isMember func(id string) bool) {
	maps.DeleteFunc(r.holders, func(id string, _ holderState) bool { return !isMember(id) })
}

func (r *revocation) countRound() { r.rounds++ }

func (r *revocation) finish() { r.holders = nil }

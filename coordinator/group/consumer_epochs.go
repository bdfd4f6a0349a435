package group

// firstEpoch is the epoch of a new group.
const firstEpoch = 1

// groupEpochs tracks whether the target assignment of a consumer group is up to date. assignmentEpoch never exceeds
// epoch, and neither ever decreases.
type groupEpochs struct {
	// epoch is bumped when members, subscriptions, topics or withheld partitions change.
	epoch int32
	// assignmentEpoch is the epoch for which the targets were computed. As in Kafka 4.3, it lags while the group is
	// empty.
	assignmentEpoch int32
	// needsReassignment is set if the targets are incomplete although the epochs are equal, as after an upgrade or a
	// truncated append. The next heartbeat or join then bumps the epoch.
	needsReassignment bool
}

// isAssigning reports whether the targets have yet to be computed for the group's epoch.
func (e *groupEpochs) isAssigning() bool { return e.epoch > e.assignmentEpoch }

// bumpEpoch increments the group epoch. Its record precedes the records of the change that caused it, so an append that
// is truncated between them causes a redundant assignment, never a missed one.
func (g *consumerGroup) bumpEpoch(s *State) {
	g.epoch++
	s.noteNewGeneration(g.group)
	g.needsReassignment = false
	if g.rebalance == nil {
		g.beginRebalance(s)
		g.stateTimestamp = s.now.UnixMilli()
	}
	s.putGroupRecord(g.group, keyEpochs, g.encodeEpochs())
}

// finishAssignment records that the targets of the group's epoch are stored. No member has reached them yet. The record
// follows those of the targets, so that an append that is truncated among them makes the group assign again.
func (g *consumerGroup) finishAssignment(s *State) {
	g.assignmentEpoch = g.epoch
	g.reconciledCount = 0
	s.putGroupRecord(g.group, keyEpochs, g.encodeEpochs())
}

// verifyTargets schedules a new assignment if the targets that the group has loaded or inherited are incomplete.
func (g *consumerGroup) verifyTargets() { g.needsReassignment = !g.targetsAreComplete() }

// isReconciled reports whether a member has reached the latest target.
func (g *consumerGroup) isReconciled(m *consumerMember) bool {
	return m.state == memberStable && m.epoch == g.assignmentEpoch
}

// isReconciling reports whether a member has yet to reach its target. Static members that have left do not count.
func (g *consumerGroup) isReconciling(m *consumerMember) bool {
	return m.epoch != StaticLeaveEpoch && !g.isReconciled(m)
}

func (g *consumerGroup) allReconciled() bool { return g.reconciledCount >= len(g.byID) }

// maybeEndRebalance ends the rebalance if the group is empty or every member has reached its target.
func (g *consumerGroup) maybeEndRebalance(s *State) {
	if g.rebalance == nil {
		return
	}

	var outcome Outcome
	switch {
	case len(g.byID) == 0:
		outcome = Emptied
	case !g.isAssigning() && g.allReconciled():
		outcome = Assigned
	default:
		return
	}

	g.stateTimestamp = s.now.UnixMilli()
	g.recordGeneration(s, g.epoch, len(g.byID))
	g.endRebalance(s, outcome)
}

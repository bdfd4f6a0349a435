package group

import "slices"

// memberReport is what a heartbeat or join shows about its member.
type memberReport struct {
	owned        reportedPartitions
	seenEpoch    int32 // the epoch that the member is known to have seen
	resubscribed bool  // the request has changed its subscription
}

// reconcile moves a member one step towards its target (CurrentAssignmentBuilder), and reports whether its assigned
// partitions have changed.
func (g *consumerGroup) reconcile(s *State, m *consumerMember, report memberReport) bool {
	defer g.maybeEndRebalance(s)

	// A member that has reached its target, or is still revoking, has no step to take unless it has changed its topics.
	isRevoking := report.owned.mayOwnAny(m.revoking)
	if !report.resubscribed && (g.isReconciled(m) || isRevoking) {
		return false
	}

	var next memberAssignment
	if isRevoking {
		next = g.extendRevocation(m)
	} else {
		next = g.nextAssignment(s, m, report.owned)
	}
	if next.equals(&m.memberAssignment) {
		return false
	}

	partitionsChanged := !slices.Equal(next.assigned, m.assigned)
	g.setAssignment(s, m, next, report.seenEpoch)
	if partitionsChanged {
		m.release.noteAssignment(s, g.group.id)
	}
	return partitionsChanged
}

// extendRevocation returns the assignment of a member that has changed its subscription while revoking. It must also
// revoke the topics that it has dropped, and otherwise stays where it is (updateCurrentAssignment).
func (g *consumerGroup) extendRevocation(m *consumerMember) memberAssignment {
	next := m.keepOnly(func(p partitionID) bool { return g.includes(m.subscription, p) })
	next.revoking = append(next.revoking, m.revoking...)
	sortOwned(next.revoking)
	return next
}

// nextAssignment returns the next step for a member that has revoked everything it was asked to. It first has to revoke
// what is not in its target, and gets new partitions only afterwards.
func (g *consumerGroup) nextAssignment(s *State, m *consumerMember, owned reportedPartitions) memberAssignment {
	wanted := s.controls[g.group.id].filterTarget(g, g.subscribedTarget(m))
	next := m.keepOnly(func(p partitionID) bool {
		_, isWanted := slices.BinarySearchFunc(wanted, p, partitionID.compare)
		return isWanted
	})

	if owned.mayOwnAny(next.revoking) {
		return next
	}
	return g.grant(m, next.assigned, wanted)
}

// keepOnly returns an assignment at the same epoch, which revokes the assigned partitions that do not stay.
func (a *memberAssignment) keepOnly(stays func(partitionID) bool) memberAssignment {
	next := memberAssignment{epoch: a.epoch, state: unrevokedPartitions}
	for _, p := range a.assigned {
		if stays(p.partitionID) {
			next.assigned = append(next.assigned, p)
		} else {
			next.revoking = append(next.revoking, p)
		}
	}
	return next
}

// subscribedTarget returns the member's target without the topics that it has unsubscribed from since that was
// computed. There are none while the target is up to date.
func (g *consumerGroup) subscribedTarget(m *consumerMember) []partitionID {
	if !g.isAssigning() {
		return m.target
	}
	return slices.DeleteFunc(slices.Clone(m.target), func(p partitionID) bool { return !g.includes(m.subscription, p) })
}

// includes reports whether a partition's topic still exists and is part of a subscription.
func (g *consumerGroup) includes(sub *consumerSubscription, p partitionID) bool {
	return sub.has(g.topics.byID[p.topic])
}

// grant advances a member that has nothing left to revoke to the assignment epoch, and assigns it the target partitions
// that no other member owns. Reconciliation gives a partition an owner nowhere else.
func (g *consumerGroup) grant(m *consumerMember, kept []assignedPartition, wanted []partitionID) memberAssignment {
	next := memberAssignment{
		epoch:    g.assignmentEpoch,
		state:    memberStable,
		assigned: make([]assignedPartition, 0, len(wanted)),
	}

	for _, p := range wanted {
		since, isKept := findOwned(kept, p)
		switch {
		case isKept:
			// It keeps its epoch, so that the member's commits with an older epoch stay valid (KIP-1251).
			next.assigned = append(next.assigned, assignedPartition{p, since})
		case g.isOwnedByOther(p, m):
			next.state = unreleasedPartitions
		default:
			next.assigned = append(next.assigned, assignedPartition{p, g.assignmentEpoch})
		}
	}
	return next
}

// awaitsUnreleased reports whether another member still owns part of this member's target
// (waitingOnUnreleasedPartition).
func (g *consumerGroup) awaitsUnreleased(m *consumerMember) bool {
	return slices.ContainsFunc(m.target, func(p partitionID) bool { return g.isOwnedByOther(p, m) })
}

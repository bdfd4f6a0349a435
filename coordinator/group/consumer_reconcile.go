package group

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// partitionID identifies a partition by topic id, as the consumer protocol does.
type partitionID struct {
	topic [16]byte
	index int32
}

func (p partitionID) id() partitionID { return p }

func (p partitionID) compare(other partitionID) int {
	return cmp.Or(bytes.Compare(p.topic[:], other.topic[:]), cmp.Compare(p.index, other.index))
}

// assignedPartition is a partition with the epoch at which it was assigned to its member (KIP-1251).
type assignedPartition struct {
	partitionID
	assignedEpoch int32
}

func sortOwned(list []assignedPartition) {
	slices.SortFunc(list, func(a, b assignedPartition) int { return a.compare(b.partitionID) })
}

func findOwned(list []assignedPartition, p partitionID) (since int32, found bool) {
	if i, found := slices.BinarySearchFunc(list, p, assignedPartition.compare); found {
		return list[i].assignedEpoch, true
	}
	return 0, false
}

// assignmentEpochOf returns the epoch at which a partition was assigned to the member, and whether the member owns it.
// Partitions pending revocation count as owned.
func (m *consumerMember) assignmentEpochOf(p partitionID) (since int32, own bool) {
	if since, own = findOwned(m.assigned, p); own {
		return since, true
	}
	return findOwned(m.revoking, p)
}

// forSuccessor returns a copy of an assignment with the epochs reset, because a replacement member starts again at
// epoch 0.
func forSuccessor(list []assignedPartition) []assignedPartition {
	list = slices.Clone(list)
	for i := range list {
		list[i].assignedEpoch = 0
	}
	return list
}

// owned returns the assigned partitions and those pending revocation, sorted. The caller must not modify the result.
func (m *consumerMember) owned() []assignedPartition {
	if len(m.revoking) == 0 {
		return m.assigned
	}
	all := slices.Concat(m.assigned, m.revoking)
	sortOwned(all)
	return all
}

// byTopic iterates over a sorted partition list, grouped by topic.
func byTopic[T any](list []T, id func(T) partitionID) iter.Seq2[[16]byte, []int32] {
	return func(yield func([16]byte, []int32) bool) {
		for rest := list; len(rest) > 0; {
			topic, partitions := id(rest[0]).topic, []int32(nil)
			for ; len(rest) > 0 && id(rest[0]).topic == topic; rest = rest[1:] {
				partitions = append(partitions, id(rest[0]).index)
			}
			if !yield(topic, partitions) {
				return
			}
		}
	}
}

// reportedPartitions iterates over the partitions that a member reports as owned. nil means that it did not report, not
// that it owns none.
type reportedPartitions iter.Seq[partitionID]

func reportedByHeartbeat(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) reportedPartitions {
	if topics == nil {
		return nil
	}
	return func(yield func(partitionID) bool) {
		for _, t := range topics {
			for _, p := range t.Partitions {
				if !yield(partitionID{t.TopicID, p}) {
					return
				}
			}
		}
	}
}

// mayOwnAny reports whether the member may still be consuming any of the listed partitions.
func (r reportedPartitions) mayOwnAny(list []assignedPartition) bool {
	if r == nil || len(list) == 0 {
		return len(list) > 0
	}
	for p := range r {
		if _, found := findOwned(list, p); found {
			return true
		}
	}
	return false
}

// equals reports whether the member has exactly these partitions.
func (r reportedPartitions) equals(list []assignedPartition) bool {
	count := 0
	for p := range r {
		if _, found := findOwned(list, p); !found {
			return false
		}
		count++
	}
	return count == len(list)
}

// memberAssignment is a member's next epoch, state and partitions on the way to its target.
type memberAssignment struct {
	epoch              int32
	state              memberState
	assigned, revoking []assignedPartition
}

// reconcile moves a member towards its target (CurrentAssignmentBuilder), and reports whether its assignment changed.
// seenEpoch is the epoch that the member is known to have seen.
func (g *consumerGroup) reconcile(
	s *State, m *consumerMember, reported reportedPartitions, resubscribed bool, seenEpoch int32,
) bool {
	defer g.maybeEndRebalance(s)
	stillRevoking := reported.mayOwnAny(m.revoking)
	if !resubscribed && (g.isReconciled(m) || stillRevoking) {
		return false
	}
	wanted := s.controls[g.group.id].filterTarget(g, g.subscribedTarget(m))
	next := memberAssignment{epoch: m.epoch, state: unrevokedPartitions}
	for _, p := range m.assigned {
		_, stays := slices.BinarySearchFunc(wanted, p.partitionID, partitionID.compare)
		if stillRevoking { // while revoking, only unsubscribed topics are added to that (updateCurrentAssignment)
			stays = m.subscription.has(g.topics.byID[p.topic])
		}
		if stays {
			next.assigned = append(next.assigned, p)
		} else {
			next.revoking = append(next.revoking, p)
		}
	}
	if stillRevoking {
		next.revoking = append(next.revoking, m.revoking...)
		sortOwned(next.revoking)
	} else if !reported.mayOwnAny(next.revoking) {
		next = g.grant(m, next.assigned, wanted)
	}
	same := slices.Equal(next.assigned, m.assigned)
	if !same || next.epoch != m.epoch || next.state != m.state || !slices.Equal(next.revoking, m.revoking) {
		g.setAssignment(s, m, next, seenEpoch)
	}
	return !same
}

// subscribedTarget returns the member's target without the topics that it has since unsubscribed from.
func (g *consumerGroup) subscribedTarget(m *consumerMember) []partitionID {
	if g.epoch == g.assignmentEpoch {
		return m.target
	}
	return slices.DeleteFunc(slices.Clone(m.target), func(p partitionID) bool {
		return !m.subscription.has(g.topics.byID[p.topic])
	})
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
		since, has := findOwned(kept, p)
		switch owner := g.owners[p]; {
		case has:
			next.assigned = append(next.assigned, assignedPartition{p, since})
		case owner == nil || owner == m:
			next.assigned = append(next.assigned, assignedPartition{p, g.assignmentEpoch})
		default:
			next.state = unreleasedPartitions
		}
	}
	return next
}

// setAssignment applies and stores a member's next assignment.
//
// Unlike Kafka: the previous epoch is the last one that the member is known to have seen, so it can miss several
// responses in a row.
func (g *consumerGroup) setAssignment(s *State, m *consumerMember, next memberAssignment, seenEpoch int32) {
	if next.state != m.state || next.epoch != m.epoch {
		m.changedAt = s.now
	}
	if !slices.Equal(next.assigned, m.assigned) {
		m.delivery.Changed(s.now)
	}
	g.indexPartitions(m, -1)
	m.epoch, m.state, m.assigned, m.revoking = next.epoch, next.state, next.assigned, next.revoking
	m.previousEpoch, m.lastChangeRequest = seenEpoch, requestID{s.in.Client.Session, s.in.Client.Ordinal}
	g.indexPartitions(m, 1)
	s.putIfChanged(g.group, keyOwned, m.id, m.encodeOwned())
	g.updateRevocationTimer(s, m)
}

// awaitsUnreleased reports whether another member still owns part of this member's target
// (waitingOnUnreleasedPartition).
func (g *consumerGroup) awaitsUnreleased(m *consumerMember) bool {
	return slices.ContainsFunc(m.target, func(p partitionID) bool { return g.owners[p] != nil && g.owners[p] != m })
}

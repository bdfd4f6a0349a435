package group

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// partitionID names a partition as the consumer protocol does.
type partitionID struct {
	topic [16]byte
	index int32
}

func (p partitionID) id() partitionID { return p }

func (p partitionID) compare(other partitionID) int {
	return cmp.Or(bytes.Compare(p.topic[:], other.topic[:]), cmp.Compare(p.index, other.index))
}

// assignedPartition is a member's partition, with the epoch in which it got it (KIP-1251).
type assignedPartition struct {
	partitionID
	assignedAt int32
}

func sortOwned(list []assignedPartition) {
	slices.SortFunc(list, func(a, b assignedPartition) int { return a.compare(b.partitionID) })
}

func findOwned(list []assignedPartition, p partitionID) (since int32, found bool) {
	if i, found := slices.BinarySearchFunc(list, p, assignedPartition.compare); found {
		return list[i].assignedAt, true
	}
	return 0, false
}

// assignmentEpochOf says whether a partition is the member's, even if it has to give it up.
func (m *consumerMember) assignmentEpochOf(p partitionID) (since int32, own bool) {
	if since, own = findOwned(m.assigned, p); own {
		return since, true
	}
	return findOwned(m.revoking, p)
}

// assignmentForSuccessor gives the member's partitions as its successor has them, whose epochs begin anew.
func (m *consumerMember) assignmentForSuccessor() []assignedPartition {
	list := slices.Clone(m.assigned)
	for i := range list {
		list[i].assignedAt = 0
	}
	return list
}

// owned gives all of these partitions, sorted. Callers must not change them.
func (m *consumerMember) owned() []assignedPartition {
	if len(m.revoking) == 0 {
		return m.assigned
	}
	all := slices.Concat(m.assigned, m.revoking)
	sortOwned(all)
	return all
}

// byTopic gives the partitions of a sorted list for each topic.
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

// reportedPartitions are the partitions that a member says it has. Nil: it has not said, which proves nothing.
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

// mayOwnAny says whether the member may still read any of these partitions.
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

// memberAssignment is a member's next place on the way to its target.
type memberAssignment struct {
	epoch              int32
	state              memberState
	assigned, revoking []assignedPartition
}

// reconcile moves a member towards its target (CurrentAssignmentBuilder), and says whether its assignment has changed. Known is the
// epoch that the member has.
func (n *consumerGroup) reconcile(s *State, m *consumerMember, has reportedPartitions, resubscribed bool, known int32) bool {
	defer n.maybeEndRebalance(s)
	revokes := has.mayOwnAny(m.revoking)
	if !resubscribed && (n.isReconciled(m) || revokes) {
		return false
	}
	wanted := n.subscribedTarget(m)
	next := memberAssignment{epoch: m.epoch, state: unrevokedPartitions}
	for _, p := range m.assigned {
		_, stays := slices.BinarySearchFunc(wanted, p.partitionID, partitionID.compare)
		if revokes { // in the middle of a step it only gives up the topics that it has left (updateCurrentAssignment)
			stays = m.subscription.has(n.topics.byID[p.topic])
		}
		if stays {
			next.assigned = append(next.assigned, p)
		} else {
			next.revoking = append(next.revoking, p)
		}
	}
	if revokes {
		next.revoking = append(next.revoking, m.revoking...)
		sortOwned(next.revoking)
	} else if !has.mayOwnAny(next.revoking) {
		next = n.grant(m, next.assigned, wanted)
	}
	same := slices.Equal(next.assigned, m.assigned)
	if !same || next.epoch != m.epoch || next.state != m.state || !slices.Equal(next.revoking, m.revoking) {
		n.setAssignment(s, m, next, known)
	}
	return !same
}

// subscribedTarget is the member's target without topics that it has stopped subscribing to since.
func (n *consumerGroup) subscribedTarget(m *consumerMember) []partitionID {
	if n.epoch == n.assignmentEpoch {
		return m.target
	}
	return slices.DeleteFunc(slices.Clone(m.target), func(p partitionID) bool { return !m.subscription.has(n.topics.byID[p.topic]) })
}

// grant gives a member that has nothing more to give up the epoch of its target, and those of its partitions that nobody else has.
// This is the one place where a partition gets an owner.
func (n *consumerGroup) grant(m *consumerMember, kept []assignedPartition, wanted []partitionID) memberAssignment {
	next := memberAssignment{epoch: n.assignmentEpoch, state: memberStable, assigned: make([]assignedPartition, 0, len(wanted))}
	for _, p := range wanted {
		since, has := findOwned(kept, p)
		switch owner := n.owners[p]; {
		case has:
			next.assigned = append(next.assigned, assignedPartition{p, since})
		case owner == nil || owner == m:
			next.assigned = append(next.assigned, assignedPartition{p, n.assignmentEpoch})
		default:
			next.state = unreleasedPartitions
		}
	}
	return next
}

// setAssignment stores a member's next step.
//
// Unlike Kafka: the previous epoch is the one that the member is known to have, so it may miss several answers in a row.
func (n *consumerGroup) setAssignment(s *State, m *consumerMember, next memberAssignment, known int32) {
	if next.state != m.state || next.epoch != m.epoch {
		m.changedAt = s.now
	}
	if !slices.Equal(next.assigned, m.assigned) {
		m.delivery.Changed(s.now)
	}
	n.indexPartitions(m, -1)
	m.epoch, m.state, m.assigned, m.revoking = next.epoch, next.state, next.assigned, next.revoking
	m.previousEpoch, m.origin = known, requestID{s.in.Client.Session, s.in.Client.Ordinal}
	n.indexPartitions(m, 1)
	s.putIfChanged(n.group, keyOwned, m.id, m.encodeOwned())
	n.updateRevocationTimer(s, m)
}

// awaitsUnreleased says that some of the member's target still belongs to others (waitingOnUnreleasedPartition).
func (n *consumerGroup) awaitsUnreleased(m *consumerMember) bool {
	return slices.ContainsFunc(m.target, func(p partitionID) bool { return n.owners[p] != nil && n.owners[p] != m })
}

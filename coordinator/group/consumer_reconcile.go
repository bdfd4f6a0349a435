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

// ownedSince is a member's partition, with the epoch in which it got it (KIP-1251).
type ownedSince struct {
	partitionID
	since int32
}

func sortOwned(list []ownedSince) {
	slices.SortFunc(list, func(a, b ownedSince) int { return a.compare(b.partitionID) })
}

func findOwned(list []ownedSince, p partitionID) (since int32, found bool) {
	if i, found := slices.BinarySearchFunc(list, p, ownedSince.compare); found {
		return list[i].since, true
	}
	return 0, false
}

// ownsSince says whether a partition is the member's, even if it has to give it up.
func (m *consumerMember) ownsSince(p partitionID) (since int32, own bool) {
	if since, own = findOwned(m.assigned, p); own {
		return since, true
	}
	return findOwned(m.revoking, p)
}

// inherited gives the member's partitions as its successor has them, whose epochs begin anew.
func (m *consumerMember) inherited() []ownedSince {
	list := slices.Clone(m.assigned)
	for i := range list {
		list[i].since = 0
	}
	return list
}

// owned gives all of these partitions, sorted. Callers must not change them.
func (m *consumerMember) owned() []ownedSince {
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

// reported are the partitions that a member says it has. Nil: it has not said, which proves nothing.
type reported iter.Seq[partitionID]

func ownedIn(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) reported {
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

// mayHave says whether the member may still read any of these partitions.
func (r reported) mayHave(list []ownedSince) bool {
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
func (r reported) equals(list []ownedSince) bool {
	count := 0
	for p := range r {
		if _, found := findOwned(list, p); !found {
			return false
		}
		count++
	}
	return count == len(list)
}

// step is a member's next place on the way to its target.
type step struct {
	epoch              int32
	progress           progress
	assigned, revoking []ownedSince
}

// reconcile moves a member towards its target (CurrentAssignmentBuilder), and says whether its assignment has changed. Known is the
// epoch that the member has.
func (n *consumerGroup) reconcile(s *State, m *consumerMember, has reported, resubscribed bool, known int32) bool {
	defer n.noteEnd(s)
	revokes := has.mayHave(m.revoking)
	if !resubscribed && (n.isSettled(m) || revokes) {
		return false
	}
	wanted := n.wantedBy(m)
	next := step{epoch: m.epoch, progress: unrevoked}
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
	} else if !has.mayHave(next.revoking) {
		next = n.grant(m, next.assigned, wanted)
	}
	same := slices.Equal(next.assigned, m.assigned)
	if !same || next.epoch != m.epoch || next.progress != m.progress || !slices.Equal(next.revoking, m.revoking) {
		n.move(s, m, next, known)
	}
	return !same
}

// wantedBy is the member's target without topics that it has stopped subscribing to since.
func (n *consumerGroup) wantedBy(m *consumerMember) []partitionID {
	if n.epoch == n.assignedEpoch {
		return m.target
	}
	return slices.DeleteFunc(slices.Clone(m.target), func(p partitionID) bool { return !m.subscription.has(n.topics.byID[p.topic]) })
}

// grant gives a member that has nothing more to give up the epoch of its target, and those of its partitions that nobody else has.
// This is the one place where a partition gets an owner.
func (n *consumerGroup) grant(m *consumerMember, kept []ownedSince, wanted []partitionID) step {
	next := step{epoch: n.assignedEpoch, progress: arrived, assigned: make([]ownedSince, 0, len(wanted))}
	for _, p := range wanted {
		since, has := findOwned(kept, p)
		switch owner := n.owners[p]; {
		case has:
			next.assigned = append(next.assigned, ownedSince{p, since})
		case owner == nil || owner == m:
			next.assigned = append(next.assigned, ownedSince{p, n.assignedEpoch})
		default:
			next.progress = unreleased
		}
	}
	return next
}

// move stores a member's next step.
//
// Unlike Kafka: the previous epoch is the one that the member is known to have, so it may miss several answers in a row.
func (n *consumerGroup) move(s *State, m *consumerMember, next step, known int32) {
	if next.progress != m.progress || next.epoch != m.epoch {
		m.changed = s.now
	}
	if !slices.Equal(next.assigned, m.assigned) {
		m.delivery.Changed(s.now)
	}
	n.countPartitions(m, -1)
	m.epoch, m.progress, m.assigned, m.revoking = next.epoch, next.progress, next.assigned, next.revoking
	m.previous, m.origin = known, origin{s.in.Client.Session, s.in.Client.Ordinal}
	n.countPartitions(m, 1)
	s.putIfNew(n.group, keyOwned, m.id, m.encodeOwned())
	n.awaitRevocation(s, m)
}

// isKeptWaiting says that some of the member's target still belongs to others (waitingOnUnreleasedPartition).
func (n *consumerGroup) isKeptWaiting(m *consumerMember) bool {
	return slices.ContainsFunc(m.target, func(p partitionID) bool { return n.owners[p] != nil && n.owners[p] != m })
}

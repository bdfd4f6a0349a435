package group

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"
)

// A large group waits between assignments, which batches its changes and keeps the assignor to a few percent of the
// loop's time.
//
// Unlike Kafka: a small group does not wait. Kafka waits one second between assignments for every group.
const (
	assignmentWaitPerItem = 25 * time.Microsecond // per member and per partition
	minAssignmentWait     = 10 * time.Millisecond // shorter waits are skipped
	maxAssignmentWait     = time.Second
)

// A member's partitions must fit in one record.
const (
	topicEntryBytes = 19 // topic id and partition count
	maxTargetBytes  = maxRecordBytes - 2*maxStringBytes - 128
)

// targetBuilder collects a member's target, as far as it fits into a record.
type targetBuilder struct {
	partitions []partitionID
	bytes      int // an upper bound for their size in a record, including the partitions that were left out
}

// add appends a partition if it fits. Partitions must be added in order.
func (b *targetBuilder) add(p partitionID) {
	// A partition is stored as its index and its assignment epoch.
	var index [binary.MaxVarintLen32]byte
	b.bytes += binary.PutUvarint(index[:], uint64(p.index)) + binary.MaxVarintLen32

	// A topic can be listed twice, as assigned and as being revoked, so its first two partitions each pay for an entry.
	count := len(b.partitions)
	if count < 2 || b.partitions[count-2].topic != p.topic {
		b.bytes += topicEntryBytes
	}

	if !b.isTruncated() {
		b.partitions = append(b.partitions, p)
	}
}

func (b *targetBuilder) isTruncated() bool { return b.bytes > maxTargetBytes }

// assignIfDue recomputes the targets if they are out of date, and the wait after the last assignment has passed
// (maybeUpdateTargetAssignment).
func (g *consumerGroup) assignIfDue(s *State) {
	g.bumpEpochIfIncomplete(s)
	if g.isAssigning() && !s.now.Before(g.nextAssignmentAt) {
		g.assign(s)
	}
}

// assignNow is assignIfDue without the wait.
func (g *consumerGroup) assignNow(s *State) {
	g.bumpEpochIfIncomplete(s)
	if g.isAssigning() {
		g.assign(s)
	}
}

// bumpEpochIfIncomplete starts a new epoch if verifyTargets has asked for one. Members that are reconciled would not
// notice new targets within the same epoch.
func (g *consumerGroup) bumpEpochIfIncomplete(s *State) {
	if g.needsReassignment {
		g.addGroupCause(s, CoordinatorChanged)
		g.bumpEpoch(s)
	}
}

// assign runs the assignor, and stores the targets for the group's epoch.
func (g *consumerGroup) assign(s *State) {
	// With the topics in the order of their ids, each target comes out sorted.
	members := g.sortedMembers()
	topics := slices.SortedFunc(maps.Values(g.topics.byID), func(a, b *groupTopic) int {
		return bytes.Compare(a.id[:], b.id[:])
	})

	assignment := g.assignorInput(s, members, topics)
	g.assignor = g.assignorName(&s.cfg.Consumer)
	assignors[g.assignor](assignment)

	targets := make([]targetBuilder, len(members))
	for i, topic := range topics {
		for index, owner := range assignment.topics[i].owners {
			if owner != unassigned {
				targets[owner].add(partitionID{topic.id, int32(index)})
			}
		}
	}
	for i, m := range members {
		g.setTarget(s, m, &targets[i])
	}

	g.finishAssignment(s)
	g.nextAssignmentAt = s.now.Add(g.assignmentWait(s))
}

// setTarget stores a member's target if it has changed, and warns the operator if it is truncated.
func (g *consumerGroup) setTarget(s *State, m *consumerMember, target *targetBuilder) {
	if target.isTruncated() {
		g.reportUnassigned(s, m, "to get its assignment", Problem{
			Cause: fmt.Sprintf("only %d of the member's partitions fit in a record, and the rest are not consumed",
				len(target.partitions)),
			Hint: "start more members, or split the topics into several groups",
		})
	}

	if !slices.Equal(m.target, target.partitions) {
		m.target = slices.Clip(target.partitions)
		s.putMemberRecord(g.group, keyTarget, m.id, encodeTarget(m.target))
	}
}

// assignmentWait returns how long the group waits after one assignment before it computes the next.
func (g *consumerGroup) assignmentWait(s *State) time.Duration {
	if override := s.configOf(g.group.id).assignmentInterval; override >= 0 {
		return override
	}

	items := len(g.byID) + g.topics.partitionCount()
	wait := time.Duration(items) * assignmentWaitPerItem
	if wait < minAssignmentWait {
		return 0
	}
	return min(wait, maxAssignmentWait)
}

// assignorName returns the assignor that most members prefer, or else the first configured one.
func (g *consumerGroup) assignorName(cfg *ConsumerConfig) string {
	best := cfg.Assignors[0]
	maxVotes := 0
	for _, name := range cfg.Assignors {
		votes := 0
		for _, m := range g.byID {
			if m.assignor == name {
				votes++
			}
		}
		if votes > maxVotes {
			best = name
			maxVotes = votes
		}
	}
	return best
}

// reportUnassigned reports that a limit leaves some of a member's partitions unassigned, although no request fails.
func (g *consumerGroup) reportUnassigned(s *State, m *consumerMember, asked string, p Problem) {
	name := m.name()
	s.effects.Rejections = append(s.effects.Rejections, Rejection{
		Group:  g.group.id,
		Client: displayName(name.Client),
		Host:   name.Host,
		Asked:  asked,
		Error:  "NONE",
		Reason: RejectGroupFull,
		Why:    p.Cause,
		Hint:   p.Hint,
	})
}

// targetsAreComplete reports whether every partition is in the target of exactly one member, that member subscribes to
// it, and no target has any other partitions.
func (g *consumerGroup) targetsAreComplete() bool {
	seen := map[partitionID]bool{}
	for _, m := range g.byID {
		for _, p := range m.target {
			topic := g.topics.byID[p.topic]
			isAssignable := m.subscription.has(topic) && p.index < topic.partitions
			if !isAssignable || seen[p] {
				return false
			}
			seen[p] = true
		}
	}
	return len(seen) == g.topics.partitionCount()
}

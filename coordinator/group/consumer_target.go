package group

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"
)

// A large group pauses between assignments, which batches its changes and keeps the assignor to a few percent of the
// loop's time.
//
// Unlike Kafka: a small group does not pause. Kafka waits one second between assignments for every group.
const (
	pausePerItem       = 25 * time.Microsecond // per member and per partition
	minAssignmentPause = 10 * time.Millisecond // shorter pauses are skipped
	maxAssignmentPause = time.Second
)

// A member's partitions must fit in one record.
const (
	topicEntryBytes = 19 // topic id and partition count
	maxTargetBytes  = maxRecordBytes - 2*maxStringBytes - 128
)

// partitionEntryBytes returns an upper bound for the bytes that appending p to a sorted list adds to the member's
// record. A topic with several partitions can appear twice: among the assigned partitions and among those being
// revoked.
func partitionEntryBytes(list []partitionID, p partitionID) int {
	var index [binary.MaxVarintLen32]byte
	size := binary.PutUvarint(index[:], uint64(p.index)) + binary.MaxVarintLen32 // plus its assignment epoch
	if len(list) < 2 || list[len(list)-2].topic != p.topic {
		size += topicEntryBytes
	}
	return size
}

// assignIfDue recomputes the target assignment if the group epoch has advanced (maybeUpdateTargetAssignment).
func (g *consumerGroup) assignIfDue(s *State, immediately bool) {
	if g.needsReassignment {
		g.addGroupCause(s, CoordinatorChanged)
		g.bumpEpoch(s)
	}
	if g.epoch == g.assignmentEpoch || !immediately && s.now.Before(g.nextAssignmentAt) {
		return
	}
	members := g.sortedMembers()
	topics := slices.SortedFunc(maps.Values(g.topics.byID), func(a, b *groupTopic) int {
		return bytes.Compare(a.id[:], b.id[:])
	})
	a := g.assignorInput(s, members, topics)
	g.assignor = g.assignorName(&s.cfg.Consumer)
	assignors[g.assignor](a)

	targets, size, items := make([][]partitionID, len(members)), make([]int, len(members)), len(members)
	for i, t := range topics {
		items += int(t.partitions)
		for p, owner := range a.topics[i].owners {
			if owner == unassigned {
				continue
			}
			next := partitionID{t.id, int32(p)}
			if size[owner] += partitionEntryBytes(targets[owner], next); size[owner] <= maxTargetBytes {
				targets[owner] = append(targets[owner], next)
			}
		}
	}
	for i, m := range members {
		if size[i] > maxTargetBytes {
			g.reportUnassigned(s, m, "to get its assignment", Problem{
				fmt.Sprintf("only %d of the member's partitions fit in a record, and the rest are not consumed",
					len(targets[i])),
				"start more members, or split the topics into several groups",
			})
		}
		if !slices.Equal(m.target, targets[i]) {
			m.target = slices.Clip(targets[i])
			s.putMemberRecord(g.group, keyTarget, m.id, encodeTarget(m.target))
		}
	}
	g.assignmentEpoch, g.reconciledCount = g.epoch, 0
	s.putGroupRecord(g.group, keyEpochs, g.encodeEpochs()) // written last, to mark the targets complete
	g.nextAssignmentAt = s.now.Add(s.assignmentPause(g.group.id, items))
}

func (s *State) assignmentPause(id string, items int) time.Duration {
	if override := s.configOf(id).assignmentInterval; override >= 0 {
		return override
	}
	if pause := time.Duration(items) * pausePerItem; pause >= minAssignmentPause {
		return min(pause, maxAssignmentPause)
	}
	return 0
}

// assignorInput returns the subscribers and current target owners of each topic.
func (g *consumerGroup) assignorInput(s *State, members []*consumerMember, topics []*groupTopic) *assignment {
	a := &assignment{racks: make([]string, len(members)), topics: make([]topicAssignment, len(topics))}
	subscribers := map[*consumerSubscription][]int32{}
	byName, byHash := map[string][]int32{}, map[uint64][]int32{} // a subscription is identified by its first member
	for i, m := range members {
		if a.racks[i] = stringOrEmpty(m.rack); m.rack != nil {
			a.hasRacks = true
		}
		sub := m.subscription
		if subscribers[sub] = append(subscribers[sub], int32(i)); len(subscribers[sub]) > 1 {
			continue
		}
		for _, name := range sub.names {
			byName[name] = append(byName[name], int32(i))
		}
		if sub.pattern != "" {
			byHash[sub.patternHash] = append(byHash[sub.patternHash], int32(i))
		}
	}
	byID := make(map[[16]byte]*topicAssignment, len(topics))
	subscriberSets := map[string]*subscriberSet{}
	var key []byte
	for i, t := range topics {
		firsts := byName[t.name]
		for _, hash := range t.patternHashes {
			firsts = append(firsts, byHash[hash]...)
		}
		slices.Sort(firsts)
		key = key[:0]
		var lists [][]int32
		for _, first := range slices.Compact(firsts) {
			key = binary.AppendUvarint(key, uint64(first))
			lists = append(lists, subscribers[members[first].subscription])
		}
		if subscriberSets[string(key)] == nil {
			subscriberSets[string(key)] = &subscriberSet{slices.Sorted(slices.Values(slices.Concat(lists...)))}
		}
		a.topics[i] = topicAssignment{
			subscribers: subscriberSets[string(key)],
			owners:      slices.Repeat([]int32{unassigned}, int(t.partitions)),
		}
		if byID[t.id] = &a.topics[i]; a.hasRacks {
			a.topics[i].racks = s.catalog.Racks(t.name)
		}
	}
	for i, m := range members {
		for topic, partitions := range byTopic(m.target, partitionID.id) {
			if t := byID[topic]; t != nil && m.subscription.has(g.topics.byID[topic]) {
				t.setPrevious(int32(i), partitions)
			}
		}
	}
	return a
}

// assignorName returns the assignor that most members prefer, or else the first configured one.
func (g *consumerGroup) assignorName(cfg *ConsumerConfig) string {
	best, maxVotes := cfg.Assignors[0], 0
	for _, name := range cfg.Assignors {
		votes := 0
		for _, m := range g.byID {
			if m.assignor == name {
				votes++
			}
		}
		if votes > maxVotes {
			best, maxVotes = name, votes
		}
	}
	return best
}

// reportUnassigned reports that a limit leaves some of a member's partitions unassigned, although no request fails.
func (g *consumerGroup) reportUnassigned(s *State, m *consumerMember, asked string, p Problem) {
	name := m.name()
	s.effects.Rejections = append(s.effects.Rejections, Rejection{
		Group: g.group.id, Client: displayName(name.Client), Host: name.Host,
		Asked: asked, Error: "NONE", Reason: RejectGroupFull, Why: p.Cause, Hint: p.Hint,
	})
}

// targetsAreComplete reports whether every partition is in the target of exactly one member, that member subscribes to
// it, and no target has any other partitions.
func (g *consumerGroup) targetsAreComplete() bool {
	seen, partitions := map[partitionID]bool{}, 0
	for _, t := range g.topics.byID {
		partitions += int(t.partitions)
	}
	for _, m := range g.byID {
		for _, p := range m.target {
			if t := g.topics.byID[p.topic]; seen[p] || !m.subscription.has(t) || p.index >= t.partitions {
				return false
			}
			seen[p] = true
		}
	}
	return len(seen) == partitions
}

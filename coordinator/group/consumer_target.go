package group

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"
)

// The targets of a large group are computed once for many changes, so that it takes no more than some percent of the loop's time.
//
// Unlike Kafka: there any group waits a second between two assignments. Here a small one does not wait.
const (
	pausePerItem = 25 * time.Microsecond // for each member and partition
	leastPause   = 10 * time.Millisecond // a shorter one is none
	longestPause = time.Second
)

// A member's partitions must fit into a record.
const (
	topicRoom  = 19 // its id, and the number of its partitions
	targetRoom = maxRecord - 2*maxString - 128
)

// roomAfter is the most that a partition takes in that record, after those of a sorted list. A topic with several partitions may be
// there twice: with those that the member keeps, and with those that it gives up.
func roomAfter(list []partitionID, p partitionID) int {
	var index [binary.MaxVarintLen32]byte
	room := binary.PutUvarint(index[:], uint64(p.index)) + binary.MaxVarintLen32 // and the epoch in which it got it
	if len(list) < 2 || list[len(list)-2].topic != p.topic {
		room += topicRoom
	}
	return room
}

// assignIfDue computes the targets if the epoch has moved (maybeUpdateTargetAssignment).
func (n *consumerGroup) assignIfDue(s *State, atOnce bool) {
	if n.torn {
		n.because(s, TakenOver, nil, 0, nil)
		n.advance(s)
	}
	if n.epoch == n.assignedEpoch || !atOnce && s.now.Before(n.assignAt) {
		return
	}
	members := n.sorted()
	topics := slices.SortedFunc(maps.Values(n.topics.byID), func(a, b *groupTopic) int { return bytes.Compare(a.id[:], b.id[:]) })
	a := n.assignment(s, members, topics)
	n.assignor = n.assignorName(&s.cfg.Consumer)
	assignors[n.assignor](a)

	targets, room, items := make([][]partitionID, len(members)), make([]int, len(members)), len(members)
	for i, t := range topics {
		items += int(t.partitions)
		for p, owner := range a.topics[i].owners {
			if owner == nobody {
				continue
			}
			next := partitionID{t.id, int32(p)}
			if room[owner] += roomAfter(targets[owner], next); room[owner] <= targetRoom {
				targets[owner] = append(targets[owner], next)
			}
		}
	}
	for i, m := range members {
		if room[i] > targetRoom {
			n.noteExcess(s, m, len(targets[i]))
		}
		if !slices.Equal(m.target, targets[i]) {
			m.target = slices.Clip(targets[i])
			s.putEach(n.group, keyTarget, m.id, encodeTarget(m.target))
		}
	}
	n.assignedEpoch, n.settled = n.epoch, 0
	s.putWhole(n.group, keyEpochs, n.encodeEpochs()) // last: until then the targets count as unfinished
	n.assignAt = s.now.Add(s.assignmentPause(n.group.id, items))
}

func (s *State) assignmentPause(id string, items int) time.Duration {
	if own := s.configOf(id).assignmentInterval; own >= 0 {
		return own
	}
	if pause := time.Duration(items) * pausePerItem; pause >= leastPause {
		return min(pause, longestPause)
	}
	return 0
}

// assignment gives the assignor's input: who subscribes to each topic, and who is to have its partitions so far.
func (n *consumerGroup) assignment(s *State, members []*consumerMember, topics []*groupTopic) *assignment {
	a := &assignment{racks: make([]string, len(members)), topics: make([]assignedTopic, len(topics))}
	subscribers := map[*consumerSubscription][]int32{}
	byName, byMark := map[string][]int32{}, map[uint64][]int32{} // subscriptions, each by its first member
	for i, m := range members {
		if a.racks[i] = text(m.rack); m.rack != nil {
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
			byMark[sub.mark] = append(byMark[sub.mark], int32(i))
		}
	}
	at, audiences, key := make(map[[16]byte]*assignedTopic, len(topics)), map[string]*audience{}, []byte(nil)
	for i, t := range topics {
		firsts := byName[t.name]
		for _, mark := range t.marks {
			firsts = append(firsts, byMark[mark]...)
		}
		slices.Sort(firsts)
		key = key[:0]
		var lists [][]int32
		for _, first := range slices.Compact(firsts) {
			key, lists = binary.AppendUvarint(key, uint64(first)), append(lists, subscribers[members[first].subscription])
		}
		if audiences[string(key)] == nil {
			audiences[string(key)] = &audience{slices.Sorted(slices.Values(slices.Concat(lists...)))}
		}
		a.topics[i] = assignedTopic{audience: audiences[string(key)], owners: slices.Repeat([]int32{nobody}, int(t.partitions))}
		if at[t.id] = &a.topics[i]; a.hasRacks {
			a.topics[i].racks = s.catalog.Racks(t.name)
		}
	}
	for i, m := range members {
		for topic, partitions := range byTopic(m.target, partitionID.id) {
			if t := at[topic]; t != nil && m.subscription.has(n.topics.byID[topic]) {
				t.keep(int32(i), partitions)
			}
		}
	}
	return a
}

// assignorName is the one that most members wish for, or the first of the settings.
func (n *consumerGroup) assignorName(cfg *ConsumerConfig) string {
	best, most := cfg.Assignors[0], 0
	for _, name := range cfg.Assignors {
		wishes := 0
		for _, m := range n.byID {
			if m.assignor == name {
				wishes++
			}
		}
		if wishes > most {
			best, most = name, wishes
		}
	}
	return best
}

// noteExcess reports that some of a member's share is assigned to nobody.
func (n *consumerGroup) noteExcess(s *State, m *consumerMember, given int) {
	name := m.name()
	s.eff.Refusals = append(s.eff.Refusals, Refusal{
		Group: n.group.id, Client: brief(name.Client), Host: name.Host, Asked: "its partitions", Error: "NONE", Reason: NoRoom,
		Why:    fmt.Sprintf("it gets only the %d partitions that a record holds, and nobody reads the rest of its share", given),
		WayOut: "start more members, or divide the topics among several groups",
	})
}

// isCovered says that each partition is in one target, of a member that subscribes to it, and that no target has others.
func (n *consumerGroup) isCovered() bool {
	seen, partitions := map[partitionID]bool{}, 0
	for _, t := range n.topics.byID {
		partitions += int(t.partitions)
	}
	for _, m := range n.byID {
		for _, p := range m.target {
			if t := n.topics.byID[p.topic]; seen[p] || !m.subscription.has(t) || p.index >= t.partitions {
				return false
			}
			seen[p] = true
		}
	}
	return len(seen) == partitions
}

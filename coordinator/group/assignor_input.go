package group

import (
	"encoding/binary"
	"slices"
)

// assignorInput returns the subscribers and current target owners of each topic.
func (g *consumerGroup) assignorInput(s *State, members []*consumerMember, topics []*groupTopic) *assignment {
	input := &assignment{racks: make([]string, len(members)), topics: make([]topicAssignment, len(topics))}
	for i, m := range members {
		if m.rack != nil {
			input.racks[i] = *m.rack
			input.hasRacks = true
		}
	}

	index := newSubscriberIndex(members)
	byID := make(map[[16]byte]*topicAssignment, len(topics))
	for i, topic := range topics {
		entry := &input.topics[i]
		entry.subscribers = index.subscribersOf(topic)
		entry.owners = slices.Repeat([]int32{unassigned}, int(topic.partitions))
		if input.hasRacks {
			entry.racks = s.catalog.Racks(topic.name)
		}
		byID[topic.id] = entry
	}

	// The assignor tries to leave partitions with their owners, so a member that has unsubscribed must not be one.
	for i, m := range members {
		for id, partitions := range byTopic(m.target, partitionID.id) {
			if entry := byID[id]; entry != nil && m.subscription.has(g.topics.byID[id]) {
				entry.setPrevious(int32(i), partitions)
			}
		}
	}
	return input
}

// subscriberIndex finds the subscribers of topics without comparing every member with every topic. It numbers the
// distinct subscriptions, of which even a large group usually has few.
type subscriberIndex struct {
	members   [][]int32        // by subscription number
	byName    map[string][]int // the subscriptions that name a topic
	byPattern map[uint64][]int // the subscriptions with a pattern, by its hash

	sets map[string]*subscriberSet // earlier results, by their encoded subscription numbers
	key  []byte                    // a buffer for such a key
}

func newSubscriberIndex(members []*consumerMember) *subscriberIndex {
	index := &subscriberIndex{
		byName:    map[string][]int{},
		byPattern: map[uint64][]int{},
		sets:      map[string]*subscriberSet{},
	}

	numbers := map[*consumerSubscription]int{}
	for i, m := range members {
		number, known := numbers[m.subscription]
		if !known {
			number = index.addSubscription(m.subscription)
			numbers[m.subscription] = number
		}
		index.members[number] = append(index.members[number], int32(i))
	}
	return index
}

// addSubscription indexes a subscription that has no members yet, and returns its number.
func (x *subscriberIndex) addSubscription(sub *consumerSubscription) int {
	number := len(x.members)
	x.members = append(x.members, nil)

	for _, name := range sub.names {
		x.byName[name] = append(x.byName[name], number)
	}
	if sub.pattern != "" {
		x.byPattern[sub.patternHash] = append(x.byPattern[sub.patternHash], number)
	}
	return number
}

// subscribersOf returns the subscribers of a topic. Topics with the same subscribers get the same pointer, which is how
// the assignors recognize them.
func (x *subscriberIndex) subscribersOf(topic *groupTopic) *subscriberSet {
	// A subscription may include the topic both by its name and by a pattern.
	numbers := slices.Clip(x.byName[topic.name])
	for _, hash := range topic.patternHashes {
		numbers = append(numbers, x.byPattern[hash]...)
	}
	slices.Sort(numbers)
	numbers = slices.Compact(numbers)

	x.key = x.key[:0]
	for _, number := range numbers {
		x.key = binary.AppendUvarint(x.key, uint64(number))
	}
	if set := x.sets[string(x.key)]; set != nil {
		return set
	}

	set := &subscriberSet{}
	for _, number := range numbers {
		set.members = append(set.members, x.members[number]...)
	}
	slices.Sort(set.members)
	x.sets[string(x.key)] = set
	return set
}

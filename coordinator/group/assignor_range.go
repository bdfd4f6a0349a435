package group

import "slices"

// assignRange is Kafka's RangeAssignor: the subscribers of a topic get consecutive partitions, in their order. So topics with as many
// partitions and the same subscribers are divided alike, which joins rely on.
//
// Unlike Kafka: where racks differ, members get as many partitions, but first those in their rack (KIP-881). Such topics are still
// divided alike.
func assignRange(a *assignment) {
	type shape struct {
		subscribers *subscriberSet
		partitions  int
	}
	alike := map[shape][]*topicAssignment{}
	for i := range a.topics {
		if t := &a.topics[i]; len(t.subscribers.members) > 0 {
			alike[shape{t.subscribers, len(t.owners)}] = append(alike[shape{t.subscribers, len(t.owners)}], t)
		}
	}
	room := make([]int, len(a.racks))
	for _, topics := range alike {
		members, owners := topics[0].subscribers.members, topics[0].owners
		for i, m := range members {
			if room[m] = len(owners) / len(members); i < len(owners)%len(members) {
				room[m]++
			}
		}
		a.assignRanges(owners, members, room, a.commonRacks(topics))
		for _, t := range topics[1:] {
			copy(t.owners, owners)
		}
	}
}

// commonRacks gives for each partition the racks that have a replica of it in all these topics; nil if racks do not matter.
func (a *assignment) commonRacks(topics []*topicAssignment) [][]string {
	if !a.hasRacks {
		return nil
	}
	common := make([][]string, len(topics[0].owners))
	for p := range common {
		common[p] = slices.DeleteFunc(slices.Clone(topics[0].racksOf(p)), func(rack string) bool {
			return slices.ContainsFunc(topics[1:], func(t *topicAssignment) bool { return !slices.Contains(t.racksOf(p), rack) })
		})
	}
	return common
}

// assignRanges gives each member its range. Partitions in other racks go to near members first, as far as those have room.
func (a *assignment) assignRanges(owners, members []int32, room []int, racks [][]string) {
	plain := make([]int32, 0, len(owners))
	for _, m := range members {
		for range room[m] {
			plain = append(plain, m)
		}
	}
	if copy(owners, plain); racks == nil {
		return
	}
	q := a.newAllocator(members, room)
	for p, m := range plain {
		if owners[p] = unassigned; a.isRackLocal(m, racks[p]) {
			owners[p] = q.take(m)
		}
	}
	for _, choose := range []func(p int) int32{
		func(p int) int32 { return q.nextInRack(racks[p]) },
		func(p int) int32 { return q.take(plain[p]) },
		func(int) int32 { return q.nextAny() },
	} {
		for p := range owners {
			if owners[p] == unassigned {
				owners[p] = choose(p)
			}
		}
	}
}

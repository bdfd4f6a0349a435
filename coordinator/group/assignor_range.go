package group

import "slices"

// assignRange implements Kafka's RangeAssignor: each subscriber of a topic gets a contiguous range of partitions, in
// member order. Topics with the same partition count and subscribers are co-partitioned, which stream joins rely on.
//
// Unlike Kafka: if members have racks, each gets the same number of partitions, but those in its own rack are preferred
// (KIP-881). Co-partitioning is preserved.
func assignRange(a *assignment) {
	type shape struct {
		subscribers *subscriberSet
		partitions  int
	}
	copartitioned := map[shape][]*topicAssignment{}
	for i := range a.topics {
		if t := &a.topics[i]; len(t.subscribers.members) > 0 {
			key := shape{t.subscribers, len(t.owners)}
			copartitioned[key] = append(copartitioned[key], t)
		}
	}
	quota := make([]int, len(a.racks))
	for _, topics := range copartitioned {
		members, owners := topics[0].subscribers.members, topics[0].owners
		for i, m := range members {
			if quota[m] = len(owners) / len(members); i < len(owners)%len(members) {
				quota[m]++
			}
		}
		a.assignRanges(owners, members, quota, a.commonRacks(topics))
		for _, t := range topics[1:] {
			copy(t.owners, owners)
		}
	}
}

// commonRacks returns, for each partition index, the racks that hold a replica in all of the topics. It returns nil if
// no member has a rack.
func (a *assignment) commonRacks(topics []*topicAssignment) [][]string {
	if !a.hasRacks {
		return nil
	}
	common := make([][]string, len(topics[0].owners))
	for p := range common {
		common[p] = slices.DeleteFunc(slices.Clone(topics[0].racksOf(p)), func(rack string) bool {
			return slices.ContainsFunc(topics[1:], func(t *topicAssignment) bool {
				return !slices.Contains(t.racksOf(p), rack)
			})
		})
	}
	return common
}

// assignRanges assigns each member its range. A partition with no replica in its member's rack goes to a rack-local
// member instead, if one has quota left.
func (a *assignment) assignRanges(owners, members []int32, quota []int, racks [][]string) {
	ranges := make([]int32, 0, len(owners))
	for _, m := range members {
		for range quota[m] {
			ranges = append(ranges, m)
		}
	}
	if copy(owners, ranges); racks == nil {
		return
	}
	q := a.newAllocator(members, quota)
	for p, m := range ranges {
		if owners[p] = unassigned; a.isRackLocal(m, racks[p]) {
			owners[p] = q.take(m)
		}
	}
	for _, choose := range []func(p int) int32{
		func(p int) int32 { return q.nextInRack(racks[p]) },
		func(p int) int32 { return q.take(ranges[p]) },
		func(int) int32 { return q.nextAny() },
	} {
		for p := range owners {
			if owners[p] == unassigned {
				owners[p] = choose(p)
			}
		}
	}
}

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
		members := topics[0].subscribers.members
		owners := topics[0].owners

		// If the partitions do not divide evenly, the first members get one more.
		for i, m := range members {
			quota[m] = len(owners) / len(members)
			if i < len(owners)%len(members) {
				quota[m]++
			}
		}

		// Only the first topic is assigned. Copying the result keeps the others co-partitioned with it.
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
		racks := slices.Clone(topics[0].racksOf(p))
		for _, other := range topics[1:] {
			racks = slices.DeleteFunc(racks, func(rack string) bool { return !slices.Contains(other.racksOf(p), rack) })
		}
		common[p] = racks
	}
	return common
}

// assignRanges assigns each member its range. A partition with no replica in its member's rack goes to a rack-local
// member instead, if one has quota left.
func (a *assignment) assignRanges(owners, members []int32, quota []int, racks [][]string) {
	rangeOwners := make([]int32, 0, len(owners))
	for _, m := range members {
		for range quota[m] {
			rangeOwners = append(rangeOwners, m)
		}
	}
	if racks == nil {
		copy(owners, rangeOwners)
		return
	}

	allocator := a.newAllocator(members, quota)
	for p, m := range rangeOwners {
		if a.isRackLocal(m, racks[p]) {
			owners[p] = allocator.take(m)
		} else {
			owners[p] = unassigned
		}
	}

	// Each pass covers all partitions, so that a worse choice for one never uses up the quota for a better one.
	fillUnassigned(owners, func(p int) int32 { return allocator.nextInRack(racks[p]) })
	fillUnassigned(owners, func(p int) int32 { return allocator.take(rangeOwners[p]) })
	fillUnassigned(owners, func(int) int32 { return allocator.nextAny() })
}

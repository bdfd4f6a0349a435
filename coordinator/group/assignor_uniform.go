package group

import (
	"cmp"
	"slices"
)

// balanceRounds limits the balancing passes for a group with heterogeneous subscriptions, as in Kafka.
const balanceRounds = 10

// assignUniform implements Kafka's UniformAssignor. Its priorities are balance, then rack locality, then stickiness.
func assignUniform(a *assignment) {
	var topics []*topicAssignment
	for i := range a.topics {
		if len(a.topics[i].subscribers.members) > 0 {
			topics = append(topics, &a.topics[i])
		}
	}
	if len(topics) == 0 {
		return
	}

	// A member's load is the number of partitions that it has.
	load := make([]int, len(a.racks))
	for _, t := range topics {
		for _, m := range t.owners {
			if m != unassigned {
				load[m]++
			}
		}
	}

	hasOtherSubscribers := func(t *topicAssignment) bool { return t.subscribers != topics[0].subscribers }
	if slices.ContainsFunc(topics, hasOtherSubscribers) {
		a.assignHeterogeneous(topics, load)
	} else {
		a.assignHomogeneous(topics, load)
	}
}

// assignHomogeneous assigns topics that all have the same subscribers (UniformHomogeneousAssignmentBuilder).
func (a *assignment) assignHomogeneous(topics []*topicAssignment, load []int) {
	members := topics[0].subscribers.members
	partitions := 0
	for _, t := range topics {
		partitions += len(t.owners)
	}
	allocator := a.newAllocator(members, evenQuotas(members, partitions, load))

	topics = slices.Clone(topics)
	slices.SortStableFunc(topics, func(a, b *topicAssignment) int { return cmp.Compare(len(b.owners), len(a.owners)) })
	previous := make([][]int32, len(topics))
	for i, t := range topics {
		previous[i] = slices.Clone(t.owners)
	}
	a.keepWithinQuota(topics, allocator)

	// The other partitions go to a member in their rack, or else to their previous owner, or else to anyone.
	for _, t := range topics {
		fillUnassigned(t.owners, func(p int) int32 { return allocator.nextInRack(t.racksOf(p)) })
	}
	for i, t := range topics {
		fillUnassigned(t.owners, func(p int) int32 { return allocator.take(previous[i][p]) })
	}
	for _, t := range topics {
		fillUnassigned(t.owners, func(int) int32 { return allocator.nextAny() })
	}
}

// evenQuotas returns how many partitions each member gets. The quotas differ by at most one.
func evenQuotas(members []int32, partitions int, load []int) []int {
	quota := make([]int, len(load))
	minimum := partitions / len(members)
	extras := partitions % len(members)

	// Members that already have more than the minimum get the extras first, so that fewer partitions move.
	for _, m := range members {
		quota[m] = minimum
		if extras > 0 && load[m] > minimum {
			quota[m]++
			extras--
		}
	}

	for _, m := range members {
		if extras > 0 && quota[m] == minimum {
			quota[m]++
			extras--
		}
	}
	return quota
}

// keepWithinQuota lets the members keep their rack-local partitions as far as their quotas allow, and unassigns the
// others. The topics must be sorted by size, largest first.
//
// Members keep the lowest partitions of every topic, rather than whole topics, because topics differ in traffic.
func (a *assignment) keepWithinQuota(topics []*topicAssignment, allocator *allocator) {
	for p := range topics[0].owners {
		for _, t := range topics {
			if p >= len(t.owners) {
				break
			}

			owner := t.owners[p]
			if owner != unassigned && a.isRackLocal(owner, t.racksOf(p)) {
				t.owners[p] = allocator.take(owner)
			} else {
				t.owners[p] = unassigned
			}
		}
	}
}

// assignHeterogeneous assigns topics whose subscribers differ (UniformHeterogeneousAssignmentBuilder). Unassigned
// partitions go to the least loaded subscriber. Partitions are then moved while their owner has at least two more than
// that subscriber.
func (a *assignment) assignHeterogeneous(topics []*topicAssignment, load []int) {
	// Topics with few subscribers have the least choice, so they come first.
	slices.SortStableFunc(topics, func(a, b *topicAssignment) int {
		return cmp.Compare(len(a.subscribers.members), len(b.subscribers.members))
	})

	for _, t := range topics {
		for p, m := range t.owners {
			if m == unassigned {
				m = a.leastLoaded(t, load, t.racksOf(p))
				t.owners[p] = m
				load[m]++
			}
		}
	}

	for range balanceRounds {
		moved := false
		for _, t := range topics {
			movedInTopic := a.balanceTopic(t, load)
			moved = moved || movedInTopic
		}
		if !moved {
			return
		}
	}
}

// leastLoaded returns the subscriber with the fewest partitions. On a tie it prefers one that shares a rack with a
// replica.
func (a *assignment) leastLoaded(t *topicAssignment, load []int, replicas []string) int32 {
	best := t.subscribers.members[0]
	for _, m := range t.subscribers.members[1:] {
		winsTie := load[m] == load[best] && !a.isRackLocal(best, replicas) && a.isRackLocal(m, replicas)
		if load[m] < load[best] || winsTie {
			best = m
		}
	}
	return best
}

// balanceTopic moves partitions of a topic away from its most loaded owners, and reports whether it moved any.
func (a *assignment) balanceTopic(t *topicAssignment, load []int) (moved bool) {
	donors := a.findDonors(t, load)
	for len(donors) > 0 {
		from := slices.MaxFunc(donors, func(a, b *donor) int { return cmp.Compare(load[a.member], load[b.member]) })
		to := a.leastLoaded(t, load, nil)

		// With a difference of one, a move would only swap the two loads.
		if load[from.member] <= load[to]+1 {
			break
		}

		partition := from.give(a.racks[to], func(p int) bool { return a.isRackLocal(to, t.racksOf(p)) })
		t.owners[partition] = to
		load[from.member]--
		load[to]++
		moved = true

		if len(from.partitions) == 0 {
			donors = slices.DeleteFunc(donors, func(d *donor) bool { return d == from })
		}
	}
	return moved
}

// donor is a member that has too many partitions, with those that it has in one topic.
type donor struct {
	member     int32
	partitions []int
	// searched is, by rack, how many of the leading partitions are known to have no replica there. Without it, moving
	// partitions to a rack that has no replicas would take quadratic time.
	searched map[string]int
}

// findDonors returns the owners in a topic that have at least two partitions more than its least loaded subscriber.
func (a *assignment) findDonors(t *topicAssignment, load []int) (donors []*donor) {
	minLoad := load[a.leastLoaded(t, load, nil)]
	byMember := map[int32]*donor{}
	for p, owner := range t.owners {
		if load[owner] <= minLoad+1 {
			continue
		}

		d := byMember[owner]
		if d == nil {
			d = &donor{member: owner}
			byMember[owner] = d
			donors = append(donors, d)
		}
		d.partitions = append(d.partitions, p)
	}
	return donors
}

// give removes and returns a partition for a member in the given rack. It prefers one that is local to that rack, and
// otherwise takes the last.
func (d *donor) give(rack string, isLocal func(partition int) bool) int {
	last := len(d.partitions) - 1
	chosen := last
	if !isLocal(d.partitions[last]) {
		chosen = min(d.searched[rack], last)
		for chosen < last && !isLocal(d.partitions[chosen]) {
			chosen++
		}
		if d.searched == nil {
			d.searched = map[string]int{}
		}
		d.searched[rack] = chosen
	}

	partition := d.partitions[chosen]
	d.partitions[chosen] = d.partitions[last]
	d.partitions = d.partitions[:last]
	return partition
}

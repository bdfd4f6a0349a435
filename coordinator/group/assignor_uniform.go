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
	load := make([]int, len(a.racks))
	for _, t := range topics {
		for _, m := range t.owners {
			if m != unassigned {
				load[m]++
			}
		}
	}
	switch {
	case len(topics) == 0:
	case slices.ContainsFunc(topics, func(t *topicAssignment) bool { return t.subscribers != topics[0].subscribers }):
		a.assignHeterogeneous(topics, load)
	default:
		a.assignHomogeneous(topics, load)
	}
}

// assignHomogeneous assigns topics that all have the same subscribers (UniformHomogeneousAssignmentBuilder).
func (a *assignment) assignHomogeneous(topics []*topicAssignment, load []int) {
	members, partitions := topics[0].subscribers.members, 0
	for _, t := range topics {
		partitions += len(t.owners)
	}
	quota, each, extra := make([]int, len(load)), partitions/len(members), partitions%len(members)
	for _, m := range members { // members that already have more than the minimum get the extras first
		if quota[m] = each; load[m] > each && extra > 0 {
			quota[m], extra = each+1, extra-1
		}
	}
	for _, m := range members {
		if quota[m] == each && extra > 0 {
			quota[m], extra = each+1, extra-1
		}
	}
	q := a.newAllocator(members, quota)

	// Members keep the lowest partitions of every topic, rather than whole topics, because topics differ in traffic.
	topics = slices.Clone(topics)
	slices.SortStableFunc(topics, func(a, b *topicAssignment) int { return cmp.Compare(len(b.owners), len(a.owners)) })
	previous := make([][]int32, len(topics))
	for i, t := range topics {
		previous[i] = slices.Clone(t.owners)
	}
	for p := range topics[0].owners {
		for _, t := range topics {
			if p >= len(t.owners) {
				break
			}
			if m := t.owners[p]; m != unassigned && (!a.isRackLocal(m, t.racksOf(p)) || q.take(m) == unassigned) {
				t.owners[p] = unassigned
			}
		}
	}
	for _, choose := range []func(topic, p int) int32{
		func(topic, p int) int32 { return q.nextInRack(topics[topic].racksOf(p)) },
		func(topic, p int) int32 { return q.take(previous[topic][p]) },
		func(int, int) int32 { return q.nextAny() },
	} {
		for i, t := range topics {
			for p := range t.owners {
				if t.owners[p] == unassigned {
					t.owners[p] = choose(i, p)
				}
			}
		}
	}
}

// assignHeterogeneous assigns topics whose subscribers differ (UniformHeterogeneousAssignmentBuilder). Unassigned
// partitions go to the least loaded subscriber. Partitions are then moved while their owner has at least two more than
// that subscriber.
func (a *assignment) assignHeterogeneous(topics []*topicAssignment, load []int) {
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
			moved = a.balanceTopic(t, load) || moved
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
	minLoad := load[a.leastLoaded(t, load, nil)]
	var owners []int32
	owned := map[int32][]int{}
	for p, m := range t.owners {
		if load[m] > minLoad+1 {
			if owned[m] == nil {
				owners = append(owners, m)
			}
			owned[m] = append(owned[m], p)
		}
	}
	type route struct {
		from int32
		rack string
	}
	skip := map[route]int{} // how many of an owner's leading partitions are known to have no replica in the rack
	for len(owners) > 0 {
		from := slices.MaxFunc(owners, func(a, b int32) int { return cmp.Compare(load[a], load[b]) })
		to := a.leastLoaded(t, load, nil)
		if load[from] <= load[to]+1 {
			break
		}
		list := owned[from]
		last := len(list) - 1
		if !a.isRackLocal(to, t.racksOf(list[last])) {
			r := route{from, a.racks[to]}
			i := min(skip[r], last)
			for i < last && !a.isRackLocal(to, t.racksOf(list[i])) {
				i++
			}
			list[i], list[last], skip[r] = list[last], list[i], i
		}
		t.owners[list[last]], owned[from], moved = to, list[:last], true
		load[from]--
		load[to]++
		if last == 0 {
			owners = slices.DeleteFunc(owners, func(m int32) bool { return m == from })
		}
	}
	return moved
}

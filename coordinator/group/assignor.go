package group

import "slices"

// assignors maps Kafka's names for the server-side assignors to their implementations. An assignor sets the owner of
// every partition that has a subscriber.
var assignors = map[string]func(*assignment){"uniform": assignUniform, "range": assignRange}

// Assignors lists the names of the server-side assignors. The first is Kafka's default.
var Assignors = []string{"uniform", "range"}

// unassigned is the owner of a partition that no member has.
const unassigned int32 = -1

// assignment is both the input and the output of an assignor. Members are identified by their index in a fixed order.
type assignment struct {
	racks    []string // by member; "" if it has no rack
	hasRacks bool
	topics   []topicAssignment
}

type topicAssignment struct {
	subscribers *subscriberSet
	owners      []int32    // by partition; initially the previous owner, if it still subscribes
	racks       [][]string // by partition; the racks of its replicas, if known
}

// subscriberSet is the sorted list of a topic's subscribers. Topics with the same subscribers share one set.
type subscriberSet struct{ members []int32 }

// setPrevious records the partitions that a member had in the previous assignment.
func (t *topicAssignment) setPrevious(member int32, partitions []int32) {
	for _, p := range partitions {
		if int(p) < len(t.owners) {
			t.owners[p] = member
		}
	}
}

// racksOf returns the racks of a partition's replicas, or nil if they are unknown.
func (t *topicAssignment) racksOf(partition int) []string {
	if partition < len(t.racks) {
		return t.racks[partition]
	}
	return nil
}

// isRackLocal reports whether the member is in the same rack as one of the replicas (KIP-881). It also returns true if
// either side's racks are unknown.
func (a *assignment) isRackLocal(member int32, replicas []string) bool {
	return len(replicas) == 0 || a.racks[member] == "" || slices.Contains(replicas, a.racks[member])
}

// fillUnassigned lets choose pick an owner for each partition that has none. It may return unassigned.
func fillUnassigned(owners []int32, choose func(partition int) int32) {
	for partition, owner := range owners {
		if owner == unassigned {
			owners[partition] = choose(partition)
		}
	}
}

// allocator hands out partitions round-robin to the members that have quota left.
type allocator struct {
	quota  []int // by member: how many more partitions it may get
	all    []int32
	byRack map[string][]int32
}

func (a *assignment) newAllocator(members []int32, quota []int) *allocator {
	q := &allocator{quota: quota, all: slices.Clone(members), byRack: map[string][]int32{}}
	for _, m := range members {
		if rack := a.racks[m]; rack != "" {
			q.byRack[rack] = append(q.byRack[rack], m)
		}
	}
	return q
}

// take uses one unit of the member's quota and returns the member, or unassigned if it has no quota left.
func (q *allocator) take(member int32) int32 {
	if member == unassigned || q.quota[member] == 0 {
		return unassigned
	}
	q.quota[member]--
	return member
}

// next picks the first member in the queue that has quota left, and moves it to the back of the queue.
func (q *allocator) next(queue []int32) (member int32, rest []int32) {
	for i, m := range queue {
		if q.take(m) != unassigned {
			return m, append(queue[i+1:], m)
		}
	}
	return unassigned, nil
}

// nextAny picks a member in any rack, or returns unassigned.
func (q *allocator) nextAny() (member int32) {
	member, q.all = q.next(q.all)
	return member
}

// nextInRack picks a member that shares a rack with one of the replicas, or returns unassigned.
func (q *allocator) nextInRack(replicas []string) (member int32) {
	for _, rack := range replicas {
		if len(q.byRack[rack]) == 0 {
			continue
		}
		member, q.byRack[rack] = q.next(q.byRack[rack])
		if member != unassigned {
			return member
		}
	}
	return unassigned
}

package group

import "slices"

// assignors are the server-side ones, by Kafka's names. Each sets the owner of every partition that somebody subscribes to.
var assignors = map[string]func(*assignment){"uniform": assignUniform, "range": assignRange}

// Assignors are their names; the first is Kafka's default.
var Assignors = []string{"uniform", "range"}

// unassigned is the owner of a free partition.
const unassigned int32 = -1

// assignment is the input and the result of an assignor. Members are numbers: their places in a fixed order.
type assignment struct {
	racks    []string // of each member; "": it names none
	hasRacks bool
	topics   []topicAssignment
}

type topicAssignment struct {
	subscribers *subscriberSet
	owners      []int32    // by partition: at first the previous ones, as far as they still subscribe
	racks       [][]string // by partition: those of its replicas, as far as they are known
}

// subscriberSet are the subscribers of a topic, in order. Topics with the same ones share it.
type subscriberSet struct{ members []int32 }

// setPrevious notes a member's previous partitions.
func (t *topicAssignment) setPrevious(member int32, partitions []int32) {
	for _, p := range partitions {
		if int(p) < len(t.owners) {
			t.owners[p] = member
		}
	}
}

func (t *topicAssignment) racksOf(partition int) []string {
	if partition < len(t.racks) {
		return t.racks[partition]
	}
	return nil
}

// isRackLocal says that a member reads a partition with these replicas without leaving its rack, or that this is not known (KIP-881).
func (a *assignment) isRackLocal(member int32, replicas []string) bool {
	return len(replicas) == 0 || a.racks[member] == "" || slices.Contains(replicas, a.racks[member])
}

// allocator hand out partitions to members in turn, as long as those have room.
type allocator struct {
	quota  []int // by member
	all    []int32
	byRack map[string][]int32
}

func (a *assignment) newAllocator(members []int32, room []int) *allocator {
	q := &allocator{quota: room, all: slices.Clone(members), byRack: map[string][]int32{}}
	for _, m := range members {
		if rack := a.racks[m]; rack != "" {
			q.byRack[rack] = append(q.byRack[rack], m)
		}
	}
	return q
}

// take gives a partition to a member if that has room.
func (q *allocator) take(member int32) int32 {
	if member == unassigned || q.quota[member] == 0 {
		return unassigned
	}
	q.quota[member]--
	return member
}

// next gives a partition to the first member of a queue that has room, which goes to the queue's end.
func (q *allocator) next(queue []int32) (member int32, rest []int32) {
	for i, m := range queue {
		if q.take(m) != unassigned {
			return m, append(queue[i+1:], m)
		}
	}
	return unassigned, nil
}

func (q *allocator) nextAny() (member int32) {
	member, q.all = q.next(q.all)
	return member
}

// nextInRack gives a partition to a member in the rack of one of its replicas.
func (q *allocator) nextInRack(replicas []string) (member int32) {
	for _, rack := range replicas {
		if len(q.byRack[rack]) == 0 {
			continue
		}
		if member, q.byRack[rack] = q.next(q.byRack[rack]); member != unassigned {
			return member
		}
	}
	return unassigned
}

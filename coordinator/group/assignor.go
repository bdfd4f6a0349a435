package group

import "slices"

// assignors are the server-side ones, by Kafka's names. Each sets the owner of every partition that somebody subscribes to.
var assignors = map[string]func(*assignment){"uniform": assignUniform, "range": assignRange}

// Assignors are their names; the first is Kafka's default.
var Assignors = []string{"uniform", "range"}

// nobody is the owner of a free partition.
const nobody int32 = -1

// assignment is the input and the result of an assignor. Members are numbers: their places in a fixed order.
type assignment struct {
	racks    []string // of each member; "": it names none
	hasRacks bool
	topics   []assignedTopic
}

type assignedTopic struct {
	audience *audience
	owners   []int32    // by partition: at first the previous ones, as far as they still subscribe
	racks    [][]string // by partition: those of its replicas, as far as they are known
}

// audience are the subscribers of a topic, in order. Topics with the same ones share it.
type audience struct{ members []int32 }

// keep notes a member's previous partitions.
func (t *assignedTopic) keep(member int32, partitions []int32) {
	for _, p := range partitions {
		if int(p) < len(t.owners) {
			t.owners[p] = member
		}
	}
}

func (t *assignedTopic) racksOf(partition int) []string {
	if partition < len(t.racks) {
		return t.racks[partition]
	}
	return nil
}

// isNear says that a member reads a partition with these replicas without leaving its rack, or that this is not known (KIP-881).
func (a *assignment) isNear(member int32, replicas []string) bool {
	return len(replicas) == 0 || a.racks[member] == "" || slices.Contains(replicas, a.racks[member])
}

// queues hand out partitions to members in turn, as long as those have room.
type queues struct {
	room   []int // by member
	all    []int32
	byRack map[string][]int32
}

func (a *assignment) queuesOf(members []int32, room []int) *queues {
	q := &queues{room: room, all: slices.Clone(members), byRack: map[string][]int32{}}
	for _, m := range members {
		if rack := a.racks[m]; rack != "" {
			q.byRack[rack] = append(q.byRack[rack], m)
		}
	}
	return q
}

// take gives a partition to a member if that has room.
func (q *queues) take(member int32) int32 {
	if member == nobody || q.room[member] == 0 {
		return nobody
	}
	q.room[member]--
	return member
}

// next gives a partition to the first member of a queue that has room, which goes to the queue's end.
func (q *queues) next(queue []int32) (member int32, rest []int32) {
	for i, m := range queue {
		if q.take(m) != nobody {
			return m, append(queue[i+1:], m)
		}
	}
	return nobody, nil
}

func (q *queues) any() (member int32) {
	member, q.all = q.next(q.all)
	return member
}

// near gives a partition to a member in the rack of one of its replicas.
func (q *queues) near(replicas []string) (member int32) {
	for _, rack := range replicas {
		if len(q.byRack[rack]) == 0 {
			continue
		}
		if member, q.byRack[rack] = q.next(q.byRack[rack]); member != nobody {
			return member
		}
	}
	return nobody
}

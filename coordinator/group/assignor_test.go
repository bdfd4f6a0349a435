package group

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
)

// newTestAssignment returns assignor input with the given partition count and subscribers for each topic.
func newTestAssignment(members int, partitions []int, subscribers func(topic int) []int32) *assignment {
	a, shared := &assignment{racks: make([]string, members)}, map[string]*subscriberSet{}
	for i, n := range partitions {
		list := subscribers(i)
		if shared[fmt.Sprint(list)] == nil {
			shared[fmt.Sprint(list)] = &subscriberSet{list}
		}
		a.topics = append(a.topics, topicAssignment{subscribers: shared[fmt.Sprint(list)], owners: slices.Repeat([]int32{unassigned}, n)})
	}
	return a
}

func firstMembers(n int) func(int) []int32 {
	return func(int) (all []int32) {
		for m := range n {
			all = append(all, int32(m))
		}
		return all
	}
}

func (a *assignment) owners() (all []int32) {
	for _, t := range a.topics {
		all = append(all, t.owners...)
	}
	return all
}

// loads checks that a subscriber owns each partition, and returns the number of partitions per member.
func (a *assignment) loads(t *testing.T) []int {
	t.Helper()
	load := make([]int, len(a.racks))
	for i, topic := range a.topics {
		for p, m := range topic.owners {
			if !slices.Contains(topic.subscribers.members, m) {
				t.Fatalf("partition %d of topic %d belongs to %d", p, i, m)
			}
			load[m]++
		}
	}
	return load
}

// spreadOverRacks spreads the members over three racks, and gives each partition one replica.
func (a *assignment) spreadOverRacks() {
	racks := []string{"a", "b", "c"}
	a.hasRacks = true
	for m := range a.racks {
		a.racks[m] = racks[m%3]
	}
	for i := range a.topics {
		for p := range a.topics[i].owners {
			a.topics[i].racks = append(a.topics[i].racks, []string{racks[(p+1)%3]})
		}
	}
}

func (a *assignment) crossRackCount() (n int) {
	for _, t := range a.topics {
		for p, m := range t.owners {
			if !a.isRackLocal(m, t.racksOf(p)) {
				n++
			}
		}
	}
	return n
}

// RangeAssignorTest: testFirstAssignmentTwoMembersTwoTopicsSameSubscriptions, …ThreeMembersThreeTopicsDifferentSubscriptions,
// …NumMembersGreaterThanNumPartitions.
func TestRangeAssignsContiguousPartitions(t *testing.T) {
	for _, c := range []struct {
		a    *assignment
		want []int32
	}{
		{newTestAssignment(2, []int{3, 2}, firstMembers(2)), []int32{0, 0, 1, 0, 1}},
		{newTestAssignment(3, []int{3, 3, 2}, func(topic int) []int32 { return [][]int32{{0}, {0, 2}, {1, 2}}[topic] }), []int32{0, 0, 0, 0, 0, 2, 1, 2}},
		{newTestAssignment(3, []int{3, 2}, firstMembers(3)), []int32{0, 1, 2, 0, 1}},
	} {
		if assignRange(c.a); !slices.Equal(c.a.owners(), c.want) {
			t.Errorf("%v, want %v", c.a.owners(), c.want)
		}
	}
}

func TestRangeIsRackAwareAndCoPartitions(t *testing.T) {
	a := newTestAssignment(3, []int{9, 9}, firstMembers(3))
	a.spreadOverRacks()
	assignRange(a)
	if a.crossRackCount() > 0 || !slices.Equal(a.topics[0].owners, a.topics[1].owners) || !slices.Equal(a.loads(t), []int{6, 6, 6}) {
		t.Errorf("%v, %d in other racks", a.owners(), a.crossRackCount())
	}
}

// OptimizedUniformAssignmentBuilderTest: testValidityAndBalanceForLargeSampleSet, testReassignmentWhenOneMemberAdded…, …Removed….
func TestUniformIsBalancedAndSticky(t *testing.T) {
	for seed := range testseed.Each(t, 0, 200) {
		r := rand.New(rand.NewPCG(seed, 0))
		members, partitions := 1+r.IntN(12), []int{1 + r.IntN(40), 1 + r.IntN(40), 1 + r.IntN(4)}
		a := newTestAssignment(members+1, partitions, firstMembers(members))
		assignUniform(a)
		before := a.owners()
		*a.topics[0].subscribers = subscriberSet{firstMembers(members + 1)(0)}
		assignUniform(a)
		load, moved := a.loads(t), 0
		for i, m := range a.owners() {
			if m != before[i] {
				moved++
			}
		}
		if slices.Max(load)-slices.Min(load) > 1 || moved != load[members] || moved > len(before)/(members+1) {
			t.Fatalf("seed %d: loads %v after %d moves", seed, load, moved)
		}
	}
}

func TestUniformBecomesRackLocalAsMembersJoin(t *testing.T) {
	a := newTestAssignment(6, []int{12, 6}, firstMembers(1))
	a.spreadOverRacks()
	for members := 1; members <= 6; members++ {
		*a.topics[0].subscribers = subscriberSet{firstMembers(members)(0)}
		assignUniform(a)
	}
	before := a.owners()
	if assignUniform(a); a.crossRackCount() > 0 || !slices.Equal(a.loads(t), []int{3, 3, 3, 3, 3, 3}) || !slices.Equal(before, a.owners()) {
		t.Errorf("%v after %v, %d in other racks", a.owners(), before, a.crossRackCount())
	}
}

// UniformHeterogeneousAssignmentBuilderTest: no partition could move to a subscriber that has two fewer, and a balanced
// assignment does not change.
func TestUniformBalancesHeterogeneousSubscriptions(t *testing.T) {
	for seed := range testseed.Each(t, 0, 300) {
		r := rand.New(rand.NewPCG(seed, 0))
		members := 2 + r.IntN(10)
		a := newTestAssignment(members, []int{1 + r.IntN(60), 1 + r.IntN(30), 1 + r.IntN(9), 1 + r.IntN(3)}, func(topic int) []int32 {
			return slices.DeleteFunc(firstMembers(members)(0), func(m int32) bool { return int(m) != topic%members && r.IntN(2) == 0 })
		})
		if seed%2 == 0 {
			a.spreadOverRacks()
		}
		for i := range a.topics { // start with everything on the first subscriber
			t := &a.topics[i]
			copy(t.owners, slices.Repeat(t.subscribers.members[:1], len(t.owners)))
		}
		assignUniform(a)
		load, before := a.loads(t), a.owners()
		for _, topic := range a.topics {
			for _, m := range topic.owners {
				if least := a.leastLoaded(&topic, load, nil); load[m] > load[least]+1 {
					t.Fatalf("seed %d: %d has %d, and %d only %d", seed, m, load[m], least, load[least])
				}
			}
		}
		if assignUniform(a); !slices.Equal(before, a.owners()) {
			t.Fatalf("seed %d: %v became %v", seed, before, a.owners())
		}
	}
}

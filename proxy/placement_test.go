package proxy

import (
	"fmt"
	"slices"
	"testing"
)

// Removing a broker moves only its groups, and every broker has some.
func TestBrokerRestartMovesOnlyItsOwnGroups(t *testing.T) {
	nodes := []int32{0, 1, 2, 7, 1000}
	for _, gone := range nodes {
		rest := slices.DeleteFunc(slices.Clone(nodes), func(n int32) bool { return n == gone })
		had := 0
		for i := range 500 {
			name := fmt.Sprintf("group-%d", i)
			before, _ := coordinatorOf(name, nodes)
			after, ok := coordinatorOf(name, rest)
			if before == gone {
				had++
			} else if !ok || before != after {
				t.Fatalf("%s moved from %d to %d when node %d was removed", name, before, after, gone)
			}
		}
		if had == 0 {
			t.Errorf("node %d has none of 500 groups", gone)
		}
	}
	if _, ok := coordinatorOf("g", nil); ok {
		t.Error("a group was placed on no broker")
	}
}

// Sidecars of different versions must agree on the placement.
func TestPlacementNeverChanges(t *testing.T) {
	var got []int32
	for _, name := range []string{"", "g", "payments", "console-consumer-1", "ünïcode"} {
		node, _ := coordinatorOf(name, []int32{1, 2, 3})
		got = append(got, node)
	}
	if want := []int32{2, 1, 1, 1, 3}; !slices.Equal(got, want) {
		t.Fatalf("%v, not %v", got, want)
	}
}

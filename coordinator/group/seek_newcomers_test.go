package group

import (
	"fmt"
	"slices"
	"testing"
)

// Client ids that are named after pods never come back, and must not crowd out one that may.
func TestLatestEvictionIsRememberedAfterManyOthers(t *testing.T) {
	s := newWorld(t, scriptConfig()).state
	var b machineBase
	for i := range 2 * maxEvicted {
		b.noteEviction(s, &identity{clientID: fmt.Sprint("pod-", i)}, &connectionHistory{})
	}
	b.noteEviction(s, &identity{clientID: "latest"}, &connectionHistory{})

	if len(b.evicted) != maxEvicted || !slices.Contains(b.evicted, "latest") {
		t.Errorf("the group remembers %v, want %d ids including the latest", b.evicted, maxEvicted)
	}
}

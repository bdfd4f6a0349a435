package router

import (
	"strconv"
	"testing"
)

// Clients choose the member ids, and a member that dies is never removed from these maps.
func TestPutBoundedEvictsAnotherMember(t *testing.T) {
	var members map[memberKey]int
	for i := range 2 * maxTrackedMembers {
		key := keyOf("g", strconv.Itoa(i))
		if putBounded(&members, key, i); members[key] != i || len(members) != min(i+1, maxTrackedMembers) {
			t.Fatalf("after member %d the map has %d entries, and %d for that member", i, len(members), members[key])
		}
	}
}

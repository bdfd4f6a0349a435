package store

import "testing"

func TestMemoryIsFreedTwiceAfterLoad(t *testing.T) {
	var c loadTracker
	stored := int64(0)
	frees := func(seconds int, each int64) (at []int) {
		for i := range seconds {
			stored += each
			if c.tick(stored) {
				at = append(at, i+1)
			}
		}
		return at
	}
	if at := frees(100, busyBytes/10); at != nil {
		t.Fatal("freed without a load:", at)
	}
	if at := frees(100, busyBytes); at != nil {
		t.Fatal("freed under load:", at)
	}
	if at := frees(3, 0); at != nil {
		t.Fatal("freed too early:", at)
	}
	if at := frees(1, busyBytes); at != nil {
		t.Fatal("freed under a second load:", at)
	}
	if at := frees(100, busyBytes/10); len(at) != 2 || at[0] != firstFreeTicks || at[1] != secondFreeTicks {
		t.Fatal(at)
	}
	if at := frees(freeAfterBytes/quietBytes, 2*quietBytes); at != nil {
		t.Fatal("freed under a slow load:", at)
	}
	if at := frees(100, quietBytes/10); len(at) != 2 || at[0] != firstFreeTicks || at[1] != secondFreeTicks {
		t.Fatal("after a slow load", at)
	}
}

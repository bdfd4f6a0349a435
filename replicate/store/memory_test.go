package store

import "testing"

func TestMemoryIsReleasedTwiceAfterLoad(t *testing.T) {
	var c loadTracker
	stored := int64(0)
	releases := func(seconds int, each int64) (at []int) {
		for i := range seconds {
			stored += each
			if c.tick(stored) {
				at = append(at, i+1)
			}
		}
		return at
	}
	if at := releases(100, busyBytes/10); at != nil {
		t.Fatal("released without a load:", at)
	}
	if at := releases(100, busyBytes); at != nil {
		t.Fatal("released under load:", at)
	}
	if at := releases(3, 0); at != nil {
		t.Fatal("released too early:", at)
	}
	if at := releases(1, busyBytes); at != nil {
		t.Fatal("released under a second load:", at)
	}
	if at := releases(100, busyBytes/10); len(at) != 2 || at[0] != firstReleaseTicks || at[1] != secondReleaseTicks {
		t.Fatal(at)
	}
	if at := releases(releaseAfterBytes/quietBytes, 2*quietBytes); at != nil {
		t.Fatal("released under a slow load:", at)
	}
	if at := releases(100, quietBytes/10); len(at) != 2 || at[0] != firstReleaseTicks || at[1] != secondReleaseTicks {
		t.Fatal("after a slow load", at)
	}
}

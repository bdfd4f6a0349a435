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

func TestTablesArePagedOutOnlyWhenIdle(t *testing.T) {
	var c loadTracker
	var at []int
	for second := 1; second <= 125; second++ {
		if c.tick(int64(min(second, 100)) * busyBytes); c.shouldPageOut() {
			at = append(at, second)
		}
	}
	if len(at) != 2 || at[0] != 110 || at[1] != 120 {
		t.Errorf("after a load of 100 s: at %v", at)
	}
}

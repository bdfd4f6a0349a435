//go:build !race || full

package lag

// These tests need too much data for the race detector.

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestHistoryOfBusyGroupKeepsOldCommits(t *testing.T) {
	const partitions = 1000
	history, err := ReadCommitHistory(busyLog{partitions, 1100}, "g")
	if err != nil || len(history.Commits) > maxHistory || history.More > 0 {
		t.Fatalf("kept %d commits, and dropped the oldest %d: %v", len(history.Commits), history.More, err)
	}
	for second, want := range map[int64]int64{0: 0, 14: 0, 15: 15, 400: 390, 1085: 1085, 1090: 1090} {
		known := history.AsOf(time.Unix(second, 0))
		if len(known) != partitions || slices.ContainsFunc(known, func(c group.Commit) bool { return c.Offset != want }) {
			t.Errorf("as of second %d: %d partitions are known, want all at offset %d", second, len(known), want)
		}
	}
}

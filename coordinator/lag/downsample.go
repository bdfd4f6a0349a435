package lag

import (
	"bytes"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Between compactions, the log can hold more commits of a busy group than fit into a CommitHistory. Dropping the oldest
// would hide days of history behind the last few minutes, so they are downsampled first, much as compaction will do.
const (
	maxHistory = 100_000 // commits in one CommitHistory
	keepNewest = 10_000  // commits that are never downsampled
)

var downsampleIntervals = []time.Duration{
	100 * time.Millisecond, time.Second, 15 * time.Second, time.Minute, 5 * time.Minute, 30 * time.Minute,
}

// shrink reduces commits, which are in log order, to at most maxHistory. If downsampling is not enough, it also drops
// the oldest ones and returns their number.
func shrink(commits []group.Commit) (kept []group.Commit, dropped int) {
	for _, interval := range downsampleIntervals {
		if len(commits) <= maxHistory {
			break
		}
		older := len(commits) - keepNewest
		commits = append(downsample(commits[:older], interval), commits[older:]...)
	}
	dropped = max(0, len(commits)-maxHistory)
	return slices.Delete(commits, 0, dropped), dropped
}

// downsample removes, in place, each commit whose neighbors in its partition are at most interval apart. It keeps both
// sides of every rewind, deletion, import and change of topic id, so that an undo never skips a record.
func downsample(commits []group.Commit, interval time.Duration) []group.Commit {
	// These are the indexes of a partition's two latest remaining commits. They are equal if it has only one.
	type lastTwo struct{ before, last int }
	byPartition := map[group.Partition]lastTwo{}
	isRemoved := make([]bool, len(commits))

	for i := range commits {
		next := &commits[i]
		indexes, found := byPartition[next.TopicPartition()]
		if !found {
			indexes = lastTwo{before: i, last: i}
		}

		before, last := &commits[indexes.before], &commits[indexes.last]
		isOrdinary := before != last && advances(before, last) && advances(last, next)
		if isOrdinary && next.At.Sub(before.At) <= interval {
			isRemoved[indexes.last] = true
		} else {
			indexes.before = indexes.last
		}
		indexes.last = i
		byPartition[next.TopicPartition()] = indexes
	}

	remaining := commits[:0]
	for i, commit := range commits {
		if !isRemoved[i] {
			remaining = append(remaining, commit)
		}
	}
	return remaining
}

// advances reports whether commit b is ordinary progress from commit a.
func advances(a, b *group.Commit) bool {
	return a.Offset >= 0 && b.Offset >= a.Offset && !b.Imported && bytes.Equal(a.TopicID, b.TopicID)
}

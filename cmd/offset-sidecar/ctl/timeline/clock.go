package timeline

import (
	"slices"
	"sort"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// brokerClock checks the times in Kafka's history against the sidecars' history. Kafka cannot get an offset before the
// sidecars have reached it, so if it seems to, the broker's clock is behind.
type brokerClock struct {
	// highs has each partition's commits in the sidecars that exceed all earlier ones, oldest first. It starts at the
	// last rewind up to the plan's time, because the offsets before that say nothing about those after it.
	highs    map[group.Partition][]group.Commit
	isBehind bool
}

// newBrokerClock returns a check for a plan at the time then, against the sidecars' history, which may be nil.
func newBrokerClock(local *lag.CommitHistory, then time.Time) *brokerClock {
	clock := &brokerClock{highs: map[group.Partition][]group.Commit{}}
	if local == nil {
		return clock
	}

	for _, c := range slices.Backward(local.Commits) {
		highs := clock.highs[c.TopicPartition()]
		switch {
		case len(highs) == 0 || c.Offset > highs[len(highs)-1].Offset:
			clock.highs[c.TopicPartition()] = append(highs, c)
		case c.Offset < highs[len(highs)-1].Offset && !c.At.After(then):
			clock.highs[c.TopicPartition()] = []group.Commit{c}
		}
	}
	return clock
}

// check takes in one of Kafka's commits.
func (b *brokerClock) check(theirs group.Commit) {
	highs := b.highs[theirs.TopicPartition()]
	reached := sort.Search(len(highs), func(i int) bool { return highs[i].Offset > theirs.Offset })
	if reached == 0 || theirs.At.Before(highs[0].At) {
		return
	}

	// An imported offset really was in Kafka first.
	own := highs[reached-1]
	if !own.Imported && own.At.Sub(theirs.At) > lag.ClockSkew {
		b.isBehind = true
	}
}

package timeline

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// clockError is how far the broker's clock may be from the sidecars'. It is zero unless the histories show otherwise.
type clockError struct{ behind, ahead time.Duration }

// copyFinder pairs each of the sidecars' commits with the nearest one of the same offset in Kafka's history.
type copyFinder struct {
	originals map[position][]*original
	// earliest is the shortest delay of a copy that the clocks do not have to explain.
	earliest time.Duration
}

// position is an offset in a partition.
type position struct {
	partition group.Partition
	offset    int64
}

// original is a commit in the sidecars, and how much later Kafka's history has it.
type original struct {
	at       time.Time
	isCopied bool
	delay    time.Duration
}

// newCopyFinder returns a finder for the sidecars' history, which may be nil.
func newCopyFinder(sidecars *lag.CommitHistory) *copyFinder {
	f := &copyFinder{originals: map[position][]*original{}, earliest: -lag.ClockSkew}
	if sidecars == nil {
		return f
	}

	// A transaction's offsets are in Kafka first.
	if sidecars.Transactional {
		f.earliest -= MaxCopyDelay
	}

	isBackdated := map[int64]bool{}
	for _, e := range sidecars.Events {
		isBackdated[lag.BeforeSeek(&e).UnixMilli()] = true
	}

	// Only a change of offset is copied, and only if it did not come from Kafka.
	previous := map[group.Partition]int64{}
	for _, c := range slices.Backward(sidecars.Commits) {
		p := position{c.TopicPartition(), c.Offset}
		before, hadOffset := previous[p.partition]
		previous[p.partition] = c.Offset

		isChange := c.Offset != none && (!hadOffset || c.Offset != before)
		if isChange && !c.Imported && !isBackdated[c.At.UnixMilli()] {
			f.originals[p] = append(f.originals[p], &original{at: c.At})
		}
	}
	return f
}

// add takes in one of Kafka's commits.
func (f *copyFinder) add(c group.Commit) {
	for _, o := range f.originals[position{c.TopicPartition(), c.Offset}] {
		if delay := c.At.Sub(o.at); !o.isCopied || delay.Abs() < o.delay.Abs() {
			o.isCopied = true
			o.delay = delay
		}
	}
}

// clockError judges the broker's clock by the copies' median delay, because some pairs only happen to have the same offset.
func (f *copyFinder) clockError() (e clockError) {
	var delays []time.Duration
	for _, originals := range f.originals {
		for _, o := range originals {
			if o.isCopied {
				delays = append(delays, o.delay)
			}
		}
	}
	if len(delays) == 0 {
		return e
	}

	slices.Sort(delays)
	if low := delays[(len(delays)-1)/2]; low < f.earliest {
		e.behind = MaxCopyDelay - low
	}
	if high := delays[len(delays)/2]; high > MaxCopyDelay+lag.ClockSkew {
		e.ahead = high + MaxCopyDelay
	}
	return e
}

package timeline

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// CommitDelay is how long most consumers take to commit a record that they have processed: two rounds of automatic
// commits, and a second.
const CommitDelay = 11 * time.Second

// Consumption is what the histories show of a group from the start of a window on.
type Consumption struct {
	window Window
	// start has the offsets at the window's start.
	start      *Plan
	partitions map[group.Partition]*progress
	// gaps has the partitions in which the group may have been rewound without a trace.
	gaps map[group.Partition]bool
}

// progress is what the histories show of one partition. An offset is none if the group had no such.
type progress struct {
	// lowest is the lowest offset that the group may have had during the window, and highest one that it surely had.
	lowest, highest int64
	// next is the lowest commit above highest from CommitDelay after the window on.
	next int64
	// furthest is the highest offset up to now.
	furthest int64
	// lackedOffset is set if the group had no offset at some time in the window, and so may have started anywhere.
	lackedOffset bool
	// topicID is the first one that was stored with an offset of the window, or nil.
	topicID []byte
}

// CommitsFunc yields the commits and deletions in Kafka's history after a time by the broker's clock, oldest first.
type CommitsFunc func(after time.Time, yield func(group.Commit)) error

// HasGaps reports whether the sidecars' history has a gap in a window, which only Kafka's can fill.
func HasGaps(h Histories, w Window) bool { return len(offsetsAt(h, w.From).gapsUntil(w.To)) > 0 }

// ReadConsumption returns what a group did from the start of a window on. h is for that time, and read is nil if Kafka's
// history is not used.
//
// If read fails, its error is returned, and so is a result if the sidecars' history is enough for one.
func ReadConsumption(h Histories, w Window, read CommitsFunc) (_ *Consumption, err error) {
	c := &Consumption{window: w, start: offsetsAt(h, w.From), partitions: map[group.Partition]*progress{}}
	c.gaps = c.start.gapsUntil(w.To)

	for _, past := range c.start.Offsets {
		if past.IsRestorable() {
			// By a broker's clock that is ahead, it may seem to be later.
			past.At = w.From
			c.add(past.Commit, clockError{})
		}
	}
	if h.Sidecars != nil {
		c.addSidecars(h.Sidecars)
	}
	if read != nil {
		err = c.addKafka(read)
	}

	isKafkaRequired := h.Sidecars == nil || len(c.start.Partitions(InKafka)) > 0
	if err != nil && isKafkaRequired {
		return nil, err
	}
	for p, offset := range h.Current {
		c.of(p).furthest = max(c.of(p).furthest, offset)
	}
	return c, err
}

func (c *Consumption) addSidecars(history *lag.CommitHistory) {
	hasEntry := map[group.Partition]bool{}
	for _, commit := range slices.Backward(history.Commits) {
		// The sidecars import what Kafka has. If they begin with a commit of their own instead, then Kafka's offset for
		// a little earlier may be a copy, by a clock that is behind.
		p, sinceStart := commit.TopicPartition(), commit.At.Sub(c.window.From)
		if !hasEntry[p] && !commit.Imported && sinceStart > 0 && sinceStart < maxLateness {
			c.of(p).lackedOffset = true
		}
		hasEntry[p] = true

		// A migration can look like a deletion. Kafka's history, which must fill the gap, shows a real one.
		mayBeMigration := commit.Offset == none && c.gaps[commit.TopicPartition()]
		if commit.At.After(c.window.From) && !mayBeMigration {
			c.add(commit, clockError{})
		}
	}
}

// addKafka adds Kafka's commits, and closes the gaps that they fill.
func (c *Consumption) addKafka(read CommitsFunc) error {
	// Without a snapshot, the sidecars' history covers the window, so Kafka's commits can only widen the range.
	snapshot := cmp.Or(c.start.Kafka, &Snapshot{Compacted: true})
	add := func(commit group.Commit) { c.add(commit, snapshot.clock) }
	if err := read(c.window.From.Add(-snapshot.clock.behind), add); err != nil {
		return err
	}

	// Compaction removes a partition's commits oldest first.
	for p := range c.gaps {
		if _, reachesBack := snapshot.Commits[p]; reachesBack || !snapshot.Compacted {
			delete(c.gaps, p)
		}
	}
	return nil
}

// add takes in a commit or a deletion, given the error of its history's clock.
func (c *Consumption) add(commit group.Commit, clock clockError) {
	seen := c.of(commit.TopicPartition())
	seen.furthest = max(seen.furthest, commit.Offset)

	sinceEnd := commit.At.Sub(c.window.To)
	switch {
	case sinceEnd > clock.ahead:
		if sinceEnd > clock.ahead+CommitDelay && commit.Offset > seen.highest {
			seen.next = lowerOffset(seen.next, commit.Offset)
		}
	case commit.Offset == none:
		seen.lackedOffset = true
	default:
		seen.lowest = lowerOffset(seen.lowest, commit.Offset)
		if seen.topicID == nil {
			seen.topicID = commit.TopicID
		}
	}

	if sinceEnd <= -clock.behind && commit.Offset > seen.highest {
		seen.highest = commit.Offset
		seen.next = none
	}
}

// lowerOffset is like min, where known may be none.
func lowerOffset(known, offset int64) int64 {
	if known == none {
		return offset
	}
	return min(known, offset)
}

func (c *Consumption) of(p group.Partition) *progress {
	if c.partitions[p] == nil {
		c.partitions[p] = &progress{
			lowest: none, highest: none, next: none, furthest: none, lackedOffset: !c.start.Offsets[p].IsRestorable(),
		}
	}
	return c.partitions[p]
}

// Partitions returns the partitions that the group has used, in order.
func (c *Consumption) Partitions() []group.Partition {
	return slices.SortedFunc(maps.Keys(c.partitions), group.Partition.Compare)
}

// IsBlank reports whether the histories show that the group had no offset at all during the window.
func (c *Consumption) IsBlank() bool {
	hadOffset := func(p group.Partition) bool { return c.of(p).lowest != none }
	return len(c.gaps) == 0 && !slices.ContainsFunc(c.Partitions(), hadOffset)
}

// HasAdvanced reports whether the group has read records of a partition since the window's start.
func (c *Consumption) HasAdvanced(p group.Partition) bool { return c.of(p).furthest > c.of(p).lowest }

package timeline

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// autoCommitInterval is the default of most clients.
const autoCommitInterval = 5 * time.Second

// Consumption is what the histories show of a group from the start of a window on.
type Consumption struct {
	window Window
	// start has the offsets at the window's start.
	start      *Plan
	partitions map[group.Partition]*progress
	// gaps has the partitions in which the group may have been rewound without a trace.
	gaps map[group.Partition]bool
}

// progress is what the histories show of one partition.
type progress struct {
	// lowest and highest bound the group's offsets during the window. They are none if it had none.
	lowest, highest int64
	// next is the lowest commit above highest that includes what was being processed at the window's end, or none.
	next int64
	// furthest is the highest offset up to now.
	furthest int64
	// lackedOffset is set if the group had no offset at some time in the window, and so may have started anywhere.
	lackedOffset bool
	// topicID is the first one that was stored with an offset of the window, or nil.
	topicID []byte
}

func newProgress() *progress {
	return &progress{lowest: none, highest: none, next: none, furthest: none}
}

// commitFeed adds the commits of one history to a Consumption, oldest first.
type commitFeed struct {
	history *Consumption
	// end is the window's end, and delay is how long after the consumer's request this history may record a commit.
	end      time.Time
	delay    time.Duration
	previous map[group.Partition]group.Commit
}

func (c *Consumption) newFeed(end time.Time, delay time.Duration) *commitFeed {
	return &commitFeed{history: c, end: end, delay: delay, previous: map[group.Partition]group.Commit{}}
}

// showsLaterWork reports whether a commit has records that the consumer finished after the window. An automatic commit
// soon after the window may have only earlier ones, while the next batch is still being processed.
func (f *commitFeed) showsLaterWork(commit, previous group.Commit) bool {
	sinceEnd := commit.At.Sub(f.end) - f.delay
	mayBeAutomatic := commit.At.Sub(previous.At) > autoCommitInterval-time.Second
	if mayBeAutomatic {
		sinceEnd -= autoCommitInterval
	}
	return sinceEnd > 0 && commit.Offset > previous.Offset
}

// add takes in a commit or a deletion.
func (f *commitFeed) add(commit group.Commit) {
	p := commit.TopicPartition()
	previous, hasPrevious := f.previous[p]
	if past := f.history.start.Offsets[p]; !hasPrevious && past.IsRestorable() {
		previous = past.Commit
	}
	f.previous[p] = commit

	c := f.history.of(p)
	c.furthest = max(c.furthest, commit.Offset)
	switch {
	case commit.At.After(f.end):
		if commit.Offset > c.highest && f.showsLaterWork(commit, previous) {
			c.next = lowerOffset(c.next, commit.Offset)
		}
	case commit.Offset < 0:
		c.lackedOffset = true
	default:
		c.lowest = lowerOffset(c.lowest, commit.Offset)
		c.highest = max(c.highest, commit.Offset)
		if c.topicID == nil {
			c.topicID = commit.TopicID
		}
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
		c.partitions[p] = newProgress()
		c.partitions[p].lackedOffset = !c.start.Offsets[p].IsRestorable()
	}
	return c.partitions[p]
}

// addSidecars adds the offsets at the window's start, and the sidecars' commits in it. It returns their later ones.
func (c *Consumption) addSidecars(feed *commitFeed, w Window) (later []group.Commit) {
	for _, past := range c.start.Offsets {
		if past.IsRestorable() {
			feed.add(past.Commit)
		}
	}
	if c.start.Sidecars == nil {
		return nil
	}

	for _, commit := range slices.Backward(c.start.Sidecars.Commits) {
		// A migration can look like a deletion. Kafka's history, which must fill the gap, shows a real one.
		mayBeMigration := commit.Offset < 0 && c.gaps[commit.TopicPartition()]
		switch {
		case commit.At.After(w.To):
			later = append(later, commit)
		case commit.At.After(w.From) && !mayBeMigration:
			feed.add(commit)
		}
	}
	return later
}

// CommitsFunc yields the commits and deletions in Kafka's history after a time by the broker's clock, oldest first.
type CommitsFunc func(after time.Time, yield func(group.Commit)) error

// HasGaps reports whether the sidecars' history has a gap in a window, which only Kafka's can fill.
func HasGaps(h Histories, w Window) bool { return len(offsetsAt(h, w.From).gapsUntil(w.To)) > 0 }

// ReadConsumption returns what a group did from the start of a window on. h is for that time. read is nil if Kafka's
// history is not used, and copyDelay is how much later than the consumer's request Kafka may have received a commit.
//
// If read fails, the error is returned, and so is a result if the sidecars' history is enough for one.
func ReadConsumption(h Histories, w Window, read CommitsFunc, copyDelay time.Duration) (_ *Consumption, err error) {
	c := &Consumption{window: w, start: offsetsAt(h, w.From), partitions: map[group.Partition]*progress{}}
	c.gaps = c.start.gapsUntil(w.To)

	// The sidecars' later commits come last, because they are compared with the offsets of both histories.
	feed := c.newFeed(w.To, 0)
	afterWindow := c.addSidecars(feed, w)
	if read != nil {
		err = read(w.From, c.newFeed(w.To, copyDelay).add)
	}
	isKafkaRequired := h.Sidecars == nil || len(c.start.Partitions(InKafka)) > 0
	if err != nil && isKafkaRequired {
		return nil, err
	}
	if read != nil && err == nil {
		c.closeGaps()
	}

	for _, commit := range afterWindow {
		feed.add(commit)
	}
	for p, offset := range h.Current {
		c.of(p).furthest = max(c.of(p).furthest, offset)
	}
	return c, err
}

// closeGaps forgets the gaps that Kafka's commits have filled. Compaction removes a partition's commits oldest first.
func (c *Consumption) closeGaps() {
	for p := range c.gaps {
		if _, reachesBack := c.start.Kafka.Commits[p]; reachesBack || !c.start.Kafka.Compacted {
			delete(c.gaps, p)
		}
	}
}

// Partitions returns the partitions that the group has used, in order.
func (c *Consumption) Partitions() []group.Partition {
	return slices.SortedFunc(maps.Keys(c.partitions), group.Partition.Compare)
}

// IsBlank reports whether the histories show that the group had no offset at all during the window.
func (c *Consumption) IsBlank() bool {
	hadOffset := func(p group.Partition) bool { return c.of(p).highest >= 0 }
	return len(c.gaps) == 0 && !slices.ContainsFunc(c.Partitions(), hadOffset)
}

// HasAdvanced reports whether the group has read records of a partition since the window's start.
func (c *Consumption) HasAdvanced(p group.Partition) bool { return c.of(p).furthest > c.of(p).lowest }

package offsetslog

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The limits of Recent.
const (
	recentSpan     = 15 * time.Minute
	maxRecentBytes = 64 << 20
	maxRecentTime  = 5 * time.Second
	maxRecentStep  = 80_000 // offsets

	// enoughMoves shows when an offset last moved, and how long that took.
	enoughMoves = 3
)

// maxHiddenOffsets is the longest gap that counts as Redpanda's transactions, each of which hides three offsets.
const maxHiddenOffsets = 6

// Timeline is a group's recent past. Its times are by the brokers' clock.
type Timeline struct {
	// Since is the time from which no record is missing. Earlier moves and changes may have survived compaction.
	Since time.Time
	// Until is the time of the last record of any group.
	Until time.Time
	// IsWhole is set if the log never had a record before Since.
	IsWhole bool
	// LacksMembers is set if a record of the group's members could not be decoded.
	LacksMembers bool

	Moves   map[group.Partition][]Move // oldest first
	Members []Membership               // oldest first
}

// Move is a commit that does not repeat the one before it. A deletion has the offset -1.
type Move struct {
	At     time.Time
	Offset int64
}

// Recent reads the log's last 15 minutes, and further back until it has found the last moves of the lagging partitions.
// It returns what it has after 64 MB or 5 seconds.
func (l *Log) Recent(ctx context.Context, lagging []group.Partition, names TopicNames) (*Timeline, error) {
	ctx, cancel := context.WithTimeout(ctx, maxRecentTime)
	defer cancel()

	timeline := &Timeline{Moves: map[group.Partition][]Move{}}
	lacksMoves := func(p group.Partition) bool { return len(timeline.Moves[p]) < enoughMoves }
	hasGap := false
	var records int64
	step := int64(minStep)

	for to := l.end; to > l.start && l.fetchedBytes < maxRecentBytes; {
		from := max(l.start, to-step)
		part, err := l.readSection(ctx, from, to, names)
		if err != nil && to == l.end {
			return nil, err
		}
		if err != nil {
			break
		}

		timeline.prepend(part)
		if !hasGap && !part.Since.IsZero() {
			timeline.Since = part.Since
		}
		hasGap = hasGap || part.hasGap
		records += part.records
		timeline.IsWhole = records == l.end
		if timeline.Until.IsZero() {
			timeline.Until = part.Until
		}

		hasSpan := hasGap || timeline.Until.Sub(timeline.Since) >= recentSpan
		if hasSpan && !slices.ContainsFunc(lagging, lacksMoves) {
			break
		}

		step = min(2*step, maxRecentStep)
		if isSparse(part.records, from, to) {
			step = from - l.start
		}
		to = from
	}
	return timeline, nil
}

// section is the timeline of a range of offsets.
type section struct {
	Timeline
	hasGap  bool
	records int64
}

func (l *Log) readSection(ctx context.Context, from, to int64, names TopicNames) (*section, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	s := &section{Timeline: Timeline{Moves: map[group.Partition][]Move{}}}
	next := from
	skipTo := func(offset int64) {
		mayBeTransaction := l.isRedpanda && offset-next <= maxHiddenOffsets
		if offset != next && !mayBeTransaction {
			s.hasGap = true
			s.Since = time.Time{}
		}
		next = offset + 1
	}

	visit := func(r *kgo.Record) {
		if r.Offset >= to {
			return
		}
		// The pass over the compacted part of a log can be of any size.
		if l.fetchedBytes >= maxRecentBytes && to-from > maxRecentStep {
			cancel()
		}

		skipTo(r.Offset)
		if s.Since.IsZero() {
			s.Since = r.Timestamp
		}
		s.Until = r.Timestamp
		if change, err := readMembership(l.group, r, names); err != nil {
			s.LacksMembers = true
		} else if change != nil {
			s.Members = append(s.Members, *change)
		}
	}
	records, err := l.scan(ctx, from, to, visit, func(c group.Commit) {
		p := c.TopicPartition()
		s.Moves[p] = append(s.Moves[p], Move{At: c.At, Offset: c.Offset})
	})
	skipTo(to)
	s.records = records
	return s, err
}

// prepend adds an earlier section, and drops the commits that repeat an offset.
func (t *Timeline) prepend(earlier *section) {
	isRepeat := func(a, b Move) bool { return a.Offset == b.Offset }
	t.Members = append(earlier.Members, t.Members...)
	t.LacksMembers = t.LacksMembers || earlier.LacksMembers
	for p, moves := range earlier.Moves {
		t.Moves[p] = slices.CompactFunc(append(moves, t.Moves[p]...), isRepeat)
	}
}

// Shift adds d to all times.
func (t *Timeline) Shift(d time.Duration) {
	t.Since = t.Since.Add(d)
	t.Until = t.Until.Add(d)
	for _, moves := range t.Moves {
		for i := range moves {
			moves[i].At = moves[i].At.Add(d)
		}
	}
	for i := range t.Members {
		t.Members[i].At = t.Members[i].At.Add(d)
	}
}

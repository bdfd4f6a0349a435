package offsetslog

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// AsOf reads backward in steps that double between these numbers of offsets.
	minStep, maxStep = 10_000, 640_000

	// A range with fewer than one record in so many offsets has been compacted, and so has all before it.
	sparseRatio = 10

	// The limits of the result of Between.
	maxCommits       = 100_000
	maxMetadataBytes = 16 << 20
)

// AsOf returns the group's offsets at a time, in the selected partitions. current are those that have an offset now. It
// reads from that time to the end, which reveals the deleted ones, and then backward until none is missing. It calls
// visit with each commit that it reads.
func (l *Log) AsOf(
	ctx context.Context, then time.Time, current []group.Partition, selected func(group.Partition) bool,
	visit func(group.Commit),
) (*timeline.Snapshot, error) {
	s := &timeline.Snapshot{
		Missing: map[group.Partition]time.Time{}, Deleted: map[string]bool{},
		Compacted: l.start > 0, IsRedpanda: l.isRedpanda,
	}
	for _, p := range current {
		if selected(p) {
			s.Missing[p] = time.Time{}
		}
	}
	from, err := l.listOffset(ctx, max(0, then.UnixMilli()))
	if err != nil {
		return nil, err
	}
	for to, step := l.end, int64(minStep); ; to = from {
		from = max(l.start, min(from, to)-step)
		found := map[group.Partition]group.Commit{}
		present, err := l.scan(ctx, from, to, nil, func(c group.Commit) {
			visit(c)
			switch p := c.TopicPartition(); {
			case !selected(p):
			case !c.At.After(then):
				found[p] = c
			case c.Offset < 0:
				s.Deleted[c.Topic] = true
				s.LastDeletion = c.At
				if _, listed := s.Missing[p]; !listed {
					s.Missing[p] = time.Time{}
				}
			case s.Missing[p].IsZero():
				s.Missing[p] = c.At
			}
		})
		maps.Copy(found, s.Commits) // those are later in the log
		s.Commits = found
		s.Compacted = s.Compacted || present < to-from
		for p := range found {
			delete(s.Missing, p)
		}

		// A group that had been deleted by then has no missing partitions, but the search must reach its deletion.
		isComplete := len(s.Missing) == 0 && len(s.Commits) > 0
		if err != nil || isComplete || from == l.start {
			return s, err
		}

		step = min(2*step, maxStep)
		if isSparse(present, from, to) {
			step = from - l.start
		}
	}
}

// isSparse reports whether a range has so few records that the rest of the log is best read in one pass. Compaction
// keeps the offsets, so there may be billions before it, and each fetch among them returns the same few records.
func isSparse(records, from, to int64) bool { return records < (to-from)/sparseRatio }

// Period is a group's commits and deletions between two times.
type Period struct {
	Commits []group.Commit // newest first
	Omitted int            // the number of older ones that do not fit
	// Earlier has each partition's last commit before those, if it was found.
	Earlier map[group.Partition]group.Commit

	lacksStart bool // earlier records may show what the first commits have changed
}

// Between returns a period in the selected partitions. A zero until means the end of the log.
func (l *Log) Between(ctx context.Context, since, until time.Time, selected func(group.Partition) bool) (*Period, error) {
	first, err := l.listOffset(ctx, max(0, since.UnixMilli()))
	if err != nil {
		return nil, err
	}

	// The records before that time have the open transactions, the offsets and the members with which it starts.
	from := max(l.start, first-minStep)
	period, err := l.readPeriod(ctx, from, since, until, selected)
	if err != nil || !period.lacksStart || from == l.start {
		return period, err
	}
	l.done = 0
	return l.readPeriod(ctx, max(l.start, first-maxStep), since, until, selected)
}

func (l *Log) readPeriod(
	ctx context.Context, from int64, since, until time.Time, selected func(group.Partition) bool,
) (*Period, error) {
	p := &Period{Commits: []group.Commit{}, Earlier: map[group.Partition]group.Commit{}}
	jumps := group.NewJumps(l.group)
	metadataBytes := 0
	visit := func(r *kgo.Record) { jumps.AddRecord(r.Offset, group.Record{Key: r.Key, Value: r.Value}) }
	_, err := l.scan(ctx, from, l.end, visit, func(c group.Commit) {
		if !selected(c.TopicPartition()) {
			return
		}
		jumps.AddCommit(&c)
		if !until.IsZero() && c.At.After(until) {
			return
		}
		if c.At.Before(since) {
			p.Earlier[c.TopicPartition()] = c
			return
		}

		p.Commits = append(p.Commits, c)
		metadataBytes += len(c.Metadata)
		for len(p.Commits) > maxCommits || metadataBytes > maxMetadataBytes {
			oldest := p.Commits[0]
			p.Commits = p.Commits[1:]
			p.Earlier[oldest.TopicPartition()] = oldest
			p.Omitted++
			metadataBytes -= len(oldest.Metadata)
		}
	})

	jumps.Mark(p.Commits)
	slices.Reverse(p.Commits)
	p.lacksStart = jumps.LacksStart || slices.ContainsFunc(p.Commits, func(c group.Commit) bool {
		_, found := p.Earlier[c.TopicPartition()]
		return !found
	})
	return p, err
}

// scan yields the group's commits at the offsets from to to-1, as they take effect. It reads further while one of them
// is in an open transaction. It returns the number of records that are left in that range. Unless visit is nil,
// it is called with the records of all groups.
func (l *Log) scan(
	ctx context.Context, from, to int64, visit func(*kgo.Record), yield func(group.Commit),
) (present int64, err error) {
	replay := replay{yield: yield, open: map[int64][]entry{}, newest: map[group.Partition]int64{}}
	for from < to || (len(replay.open) > 0 && from < l.end) {
		records, next, err := l.fetch(ctx, from)
		if err != nil {
			return 0, err
		}
		for _, r := range records {
			if r.Offset < to {
				present++
			}
			if visit != nil {
				visit(r)
			}
			if r.Attrs.IsControl() {
				replay.endTransaction(r)
			} else if r.Offset < to {
				replay.add(l.group, r)
			}
		}
		l.done += max(0, min(next, to)-from)
		if from = next; l.Progress != nil {
			l.Progress(int(l.done), int(l.end-l.start))
		}
	}
	return present, nil
}

// replay turns records into commits, as a coordinator does when it loads the partition.
type replay struct {
	yield  func(group.Commit)
	open   map[int64][]entry         // by producer id
	newest map[group.Partition]int64 // the position of the last commit while a transaction was open
}

// entry is a commit and its position in the log.
type entry struct {
	group.Commit
	position int64
}

func (p *replay) add(id string, r *kgo.Record) {
	c, ok := group.ReadCommit(id, group.Record{Key: r.Key, Value: r.Value})
	switch isPause := c.Topic == group.OffsetsTopic && c.Offset < 0; {
	case !ok || isPause:
	case r.Attrs.IsTransactional():
		p.open[r.ProducerID] = append(p.open[r.ProducerID], entry{c, r.Offset})
	case len(p.open) == 0: // it cannot overtake a transaction
		c.At = r.Timestamp
		p.yield(c)
	default:
		p.apply(entry{c, r.Offset}, r.Timestamp)
	}
}

func (p *replay) endTransaction(marker *kgo.Record) {
	var key kmsg.ControlRecordKey
	if key.ReadFrom(marker.Key) == nil && key.Type == kmsg.ControlRecordKeyTypeCommit {
		for _, e := range p.open[marker.ProducerID] {
			p.apply(e, marker.Timestamp)
		}
	}
	delete(p.open, marker.ProducerID)
}

// apply yields a commit, unless a later record has replaced it before its transaction ended.
func (p *replay) apply(e entry, at time.Time) {
	if key := e.TopicPartition(); e.position >= p.newest[key] {
		p.newest[key], e.At = e.position, at
		p.yield(e.Commit)
	}
}

package timeline

import (
	"bytes"
	"errors"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// The reasons why a partition has no range.
var (
	ErrRecreated = errors.New("the topic has been recreated or truncated since")
	ErrUncovered = errors.New("no history covers the whole window")
)

// Range is the offsets that a window stands for in one partition, and what limits their accuracy.
type Range struct {
	Span

	// Deleted has offsets that belong to the range, but that Kafka has deleted.
	Deleted Span
	// MayBeCut is set if Kafka may have deleted some, and it is unknown which.
	MayBeCut bool
	// Uncommitted has the offsets after the range that were written by the window's end. A running consumer may have
	// processed them, and have yet to commit them.
	Uncommitted Span

	// LackedOffset is set if the range starts with the oldest record, because the group had no offset.
	LackedOffset bool
	// StartsEarly is set if the first record's timestamp is ahead of those that follow it.
	StartsEarly bool
	// EndsLate is set if the range has the five minutes after the window too, because they are too many records to search.
	EndsLate bool
	// SearchErr is why the window's end was not found, so that the end of the log stands in for it.
	SearchErr error
}

// Written returns the range of the records with a timestamp in a window.
func Written(log *Log, w Window) Range {
	r := log.search(w, w.To.Add(maxLateness))
	r.MayBeCut = log.Start > 0 && log.firstNear == log.Start

	// A page that cannot be read shows nothing, and the range is still complete.
	if !r.IsEmpty() {
		page, _ := log.Read(Query{Offset: r.Start, Count: pageRecords})
		r.StartsEarly = page.countUntil(w.From.Add(-maxLateness)) > len(page.Records)/2
	}
	return r
}

// Processed returns the range that the group may have processed in the window. It starts at the group's lowest offset
// then. It has all that was written by the window's end, up to the group's furthest commit: a consumer that works in
// parallel commits only up to its oldest unfinished record, so no earlier commit shows how far it had come.
//
// laterEnd is an end that the log has had after the window. Records beyond it are newer, whatever their timestamps.
func (c *Consumption) Processed(log *Log, laterEnd int64) (Range, error) {
	seen := c.of(log.Partition)
	isRecreated := seen.topicID != nil && log.TopicID != nil && !bytes.Equal(seen.topicID, log.TopicID)
	if isRecreated || seen.highest > log.End {
		return Range{}, ErrRecreated
	}

	// If the log has nothing from before the window, its start is as good as a commit.
	hasOlderRecords := log.firstInside > log.Start
	isUncovered := c.gaps[log.Partition] || c.start.Offsets[log.Partition].Reason == Compacted
	if isUncovered && hasOlderRecords {
		return Range{}, ErrUncovered
	}

	r := c.writtenByEnd(log)
	r.Stop = min(r.Stop, laterEnd)
	switch {
	case isUncovered:
		r.Start = log.Start
		r.MayBeCut = log.Start > 0
		return r, nil
	case seen.furthest == none:
		// A consumer that had read older records would have committed by now.
		r.Start = log.firstInside
	case seen.lackedOffset:
		r.Start = log.Start
		r.MayBeCut = log.Start > 0
		r.LackedOffset = hasOlderRecords
	default:
		r.Start = seen.lowest
	}

	if rest := (Span{max(r.Start, seen.furthest), r.Stop}); log.hasRecordsIn(rest) {
		r.Uncommitted = rest
	}
	r.Stop = min(r.Stop, seen.furthest)
	r.Deleted = Span{r.Start, min(r.Stop, log.Start)}
	r.Start = max(r.Start, log.Start)
	return r, nil
}

// writtenByEnd returns a range that stops after the records that existed at the window's end.
func (c *Consumption) writtenByEnd(log *Log) Range {
	end := c.window.To.Add(lag.ClockSkew)
	r := log.search(Window{To: end}, end)

	// If the group had committed records that seem to be written later, the producer's clock is ahead.
	if seen := c.of(log.Partition); r.Stop < seen.highest {
		r.Stop = log.End
		if seen.next > seen.highest {
			r.Stop = min(seen.next, log.End)
		}
	}
	return r
}

// hasRecordsIn reports whether a span may have had more than transaction markers and aborted records.
func (l *Log) hasRecordsIn(s Span) bool {
	if s.IsEmpty() {
		return false
	}
	page, err := l.Read(Query{Offset: s.Start, Count: 1, SkipAborted: true})
	return err != nil || s.Start < l.Start || (len(page.Records) > 0 && page.Records[0].Offset < s.Stop)
}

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

// Processed returns the range that the group has processed in the window. It starts at the group's lowest offset then.
// It stops at the first commit afterward that is above all offsets of the window, but includes no records that were
// written after the window.
func (c *Consumption) Processed(log *Log, hasMembers bool) (r Range, err error) {
	seen := c.of(log.Partition)
	isRecreated := seen.topicID != nil && log.TopicID != nil && !bytes.Equal(seen.topicID, log.TopicID)
	if isRecreated || seen.highest > log.End {
		return r, ErrRecreated
	}

	// If the log has nothing from before the window, its start is as good as a commit.
	hasOlderRecords := log.FirstInside > log.Start
	isUncovered := c.gaps[log.Partition] || c.start.Offsets[log.Partition].Reason == Compacted
	switch {
	case isUncovered && hasOlderRecords:
		return r, ErrUncovered
	case isUncovered:
		r.Start = log.Start
		r.StartsEarly = log.isAmongOlder(r.Start, c.window.From)
		r.Stop, r.SearchErr = c.readableUntil(log, log.End)
		return r, nil
	case seen.furthest == none:
		// A consumer that had read older records would have committed by now.
		r.Start = log.FirstInside
		r.StartsEarly = log.isAmongOlder(r.Start, c.window.From)
	case seen.lackedOffset:
		r.Start = log.Start
		r.LackedOffset = hasOlderRecords
	default:
		r.Start = seen.lowest
	}

	c.findStop(&r, log, hasMembers)
	r.Deleted = Span{r.Start, min(r.Stop, log.Start)}
	r.Start = max(r.Start, log.Start)
	r.Uncommitted = c.writtenFrom(log, max(r.Start, r.Stop))
	return r, nil
}

// findStop sets the stop of a range that has its start.
func (c *Consumption) findStop(r *Range, log *Log, hasMembers bool) {
	seen := c.of(log.Partition)
	if seen.next > seen.highest {
		r.Stop, r.SearchErr = c.readableUntil(log, min(seen.next, log.End))
		return
	}

	r.Stop, r.SearchErr = c.readableUntil(log, log.End)
	if r.Stop <= max(seen.furthest, r.Start, log.Start) {
		return
	}
	r.AwaitsCommit = true
	r.LacksLaterCommit = hasMembers

	// Whatever a stopped consumer has not committed, its successor reads again.
	if !hasMembers {
		r.Stop = seen.furthest
	}
}

// readableUntil lowers limit to the end of the records that existed at the window's end, if their timestamps show it.
func (c *Consumption) readableUntil(log *Log, limit int64) (int64, error) {
	// A group that is behind processes records from before the window too.
	existing, err := log.search(Window{To: c.window.To.Add(lag.ClockSkew)}, limit)
	if err != nil && limit == log.End {
		return limit, err
	}

	// If the group had committed records that seem to be written later, the producer's clock is ahead.
	if err != nil || existing.Stop < c.of(log.Partition).highest {
		return limit, nil
	}
	return existing.Stop, nil
}

// writtenFrom returns the offsets from start on that had been written by the window's end.
func (c *Consumption) writtenFrom(log *Log, start int64) Span {
	// After an error, the part that was found is still a lower bound.
	written, _ := log.search(c.window, log.End)
	if written.Stop <= start {
		return Span{}
	}

	page, err := log.Read(Query{Offset: start, Count: 1, SkipAborted: true})
	hasOnlyMarkers := err == nil && (len(page.Records) == 0 || page.Records[0].Offset >= written.Stop)
	if hasOnlyMarkers {
		return Span{}
	}
	return Span{start, written.Stop}
}

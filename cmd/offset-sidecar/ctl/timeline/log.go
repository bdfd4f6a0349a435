package timeline

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Timestamps come from the producers, and need not ascend. So the brokers' lookups by time only say where to start
// reading. A search continues until a whole page is later than the window.
const (
	pageRecords = 1000
	maxPages    = 100
)

var errSearchTooLong = fmt.Errorf("the timestamps are out of order in more than %s",
	phrase.Quantity(maxPages*pageRecords, "record"))

// Window is the period of a range. It includes both ends.
type Window struct{ From, To time.Time }

func (w Window) includes(t time.Time) bool { return !t.Before(w.From) && !t.After(w.To) }

// Span is the offsets from Start up to, but not including, Stop.
type Span struct{ Start, Stop int64 }

// IsEmpty reports whether the span has no offsets.
func (s Span) IsEmpty() bool { return s.Start >= s.Stop }

func (s *Span) extendTo(offset int64) {
	if s.IsEmpty() {
		s.Start = offset
	}
	s.Stop = offset + 1
}

// Log is a partition's log, and a window's place in it.
type Log struct {
	group.Partition
	// TopicID is nil if the broker has none.
	TopicID    []byte
	Start, End int64
	// FirstInside is the first offset with a timestamp from the window's start on, and FirstAfter the first with one
	// after its end. Without such a record, they are the end of the log.
	FirstInside, FirstAfter int64

	// Read returns the first records from an offset on. With an error, it returns those that it has read.
	Read func(Query) (Page, error)
}

// Query selects the records of a Page.
type Query struct {
	Offset      int64
	Count       int
	SkipAborted bool
}

// Page is some consecutive records, without transaction markers, and the offset at which to continue.
type Page struct {
	Records []Record
	Next    int64
}

// Record is a record's place in its log, and its timestamp.
type Record struct {
	Offset int64
	Time   time.Time
}

// Range is the offsets that a window stands for in one partition, and what limits their accuracy.
type Range struct {
	Span

	// Deleted has offsets that belong to the range, but that Kafka has deleted.
	Deleted Span
	// MayBeCut is set if Kafka may have deleted some, and it is unknown which.
	MayBeCut bool
	// Uncommitted has the offsets after the range that were written by the window's end.
	Uncommitted Span
	// AwaitsCommit is set if the group's next commit could change the range.
	AwaitsCommit bool

	// LackedOffset is set if the range starts with the oldest record, because the group had no offset.
	LackedOffset bool
	// StartsEarly is set if the first record's timestamp is ahead of those that follow it.
	StartsEarly bool
	// LacksLaterCommit is set if the range has all that was written, because no commit shows how far the group had read.
	LacksLaterCommit bool
	// SearchErr is why the window's end was not found, so that the range extends to the end of the log.
	SearchErr error
}

// Written returns the range of the records with a timestamp in a window.
func Written(log *Log, w Window) Range {
	r := Range{MayBeCut: log.Start > 0 && log.FirstInside == log.Start}
	r.Span, r.SearchErr = log.search(w, log.End)
	if r.SearchErr != nil {
		r.Stop = log.End
	}
	r.StartsEarly = !r.IsEmpty() && log.isAmongOlder(r.Start, w.From)
	return r
}

// isAmongOlder reports whether most records from an offset on are older than t.
func (l *Log) isAmongOlder(offset int64, t time.Time) bool {
	// A page that cannot be read shows nothing, and the range is still complete.
	page, _ := l.Read(Query{Offset: offset, Count: pageRecords})
	return mostlyBefore(page.Records, t)
}

// search returns the offsets from the first record with a timestamp in w to the last, up to limit. w must not end
// before the log's window. With an error, the result is how far the search has come.
func (l *Log) search(w Window, limit int64) (Span, error) {
	found := Span{Start: l.FirstInside, Stop: min(l.FirstAfter, limit)}
	next := l.FirstAfter
	var isMostlyLater bool
	for range maxPages {
		if next >= limit {
			return found, nil
		}
		count := int(min(pageRecords, limit-next))
		page, err := l.Read(Query{Offset: next, Count: count})

		for _, r := range page.Records {
			if r.Offset < limit && w.includes(r.Time) {
				found.extendTo(r.Offset)
			}
		}

		isNotLater := func(r Record) bool { return !r.Time.After(w.To) }
		if err != nil || !slices.ContainsFunc(page.Records, isNotLater) {
			return found, err
		}
		isMostlyLater = found.Stop <= next && !mostlyBefore(page.Records, w.From)
		next = page.Next
	}

	// The last page is past the window. A few old records in it, such as retried ones, do not make the result incomplete.
	if isMostlyLater {
		return found, nil
	}

	// Nothing before this offset belongs to the window.
	if found.IsEmpty() {
		found = Span{Start: next, Stop: next}
	}
	return found, errSearchTooLong
}

func mostlyBefore(records []Record, t time.Time) bool {
	older := 0
	for _, r := range records {
		if r.Time.Before(t) {
			older++
		}
	}
	return older > len(records)/2
}

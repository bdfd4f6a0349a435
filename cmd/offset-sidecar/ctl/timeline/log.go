package timeline

import (
	"fmt"
	"iter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Timestamps come from the producers, and need not ascend. So the brokers' lookups by time only say where to start
// reading.
const (
	// maxLateness is how long after its timestamp a record may be written.
	maxLateness = 5 * time.Minute

	pageRecords = 1000
	maxPages    = 100
	// A search ends at a page in which at most one record in strayRatio is older than the rest, as retried ones are.
	strayRatio = 20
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
	// These are the first offsets with a timestamp from maxLateness before the window on, from its start on, after its
	// end, and maxLateness after that. See [Log.Lookups].
	firstNear, firstInside, firstAfter, firstWellAfter int64

	// Read returns the first records from an offset on. With an error, it returns those that it has read.
	Read func(Query) (Page, error)
}

// Lookups yields the times whose first offset the caller must look up, each with the place to store it. If no record is
// that new, the offset is the end of the log.
func (l *Log) Lookups(w Window) iter.Seq2[time.Time, *int64] {
	after := w.To.Add(time.Millisecond)
	return func(yield func(time.Time, *int64) bool) {
		_ = yield(w.From.Add(-maxLateness), &l.firstNear) && yield(w.From, &l.firstInside) &&
			yield(after, &l.firstAfter) && yield(after.Add(maxLateness), &l.firstWellAfter)
	}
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

// search returns the offsets from the first record with a timestamp in w to the last. It reads on until the timestamps
// are past until. w must not end before the log's window.
func (l *Log) search(w Window, until time.Time) (r Range) {
	r.Span = Span{Start: l.firstInside, Stop: min(l.firstAfter, l.End)}
	next := l.firstAfter
	for pages := 0; next < l.End; pages++ {
		if pages == maxPages {
			return l.giveUp(r, next)
		}

		page, err := l.Read(Query{Offset: next, Count: int(min(pageRecords, l.End-next))})
		for _, record := range page.Records {
			if record.Offset < l.End && w.includes(record.Time) {
				r.extendTo(record.Offset)
			}
		}
		if err != nil {
			return Range{Span: Span{r.Start, l.End}, SearchErr: err}
		}
		if page.countUntil(until) <= len(page.Records)/strayRatio {
			break
		}
		next = page.Next
	}
	return r
}

// giveUp widens a range by all that a search has yet to read, from the offset next on.
func (l *Log) giveUp(r Range, next int64) Range {
	if r.IsEmpty() {
		r.Start = next
	}

	// In a busy partition, the broker's lookup says where late records end. One timestamp from the future spoils it.
	if next < l.firstWellAfter {
		return Range{Span: Span{r.Start, min(l.firstWellAfter, l.End)}, EndsLate: true}
	}
	return Range{Span: Span{r.Start, l.End}, SearchErr: errSearchTooLong}
}

// countUntil returns how many records have a timestamp up to t.
func (p *Page) countUntil(t time.Time) (n int) {
	for _, r := range p.Records {
		if !r.Time.After(t) {
			n++
		}
	}
	return n
}

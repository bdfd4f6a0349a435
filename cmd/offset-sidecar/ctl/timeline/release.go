package timeline

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// ReleaseRange is the records that a release may have processed in one partition.
type ReleaseRange struct {
	// Spans are in the log. They are not empty, but may overlap.
	Spans []Span
	// Deleted is from the first to the last of its committed offsets that Kafka has deleted.
	Deleted Span
	// Unknown is what Spans leave out at the start of the log, because nothing shows where the release began.
	Unknown Span
}

// OfRelease returns the range for a release's work. The log's window is the time in which the release had members.
//
// What it has committed counts in full. Where it may have worked without a commit, only the records count that existed
// while it ran, give or take maxLateness.
func OfRelease(log *Log, work *group.Work) (r ReleaseRange, err error) {
	isRecreated := work.TopicID != nil && log.TopicID != nil && !bytes.Equal(work.TopicID, log.TopicID)
	isTruncated := len(work.Committed) > 0 && work.Committed[0][0] > log.End
	if isRecreated || isTruncated {
		return r, ErrRecreated
	}

	add := func(start, stop int64) {
		if s := (Span{max(start, log.Start), min(stop, log.End)}); !s.IsEmpty() {
			r.Spans = append(r.Spans, s)
		}
	}
	for _, offsets := range work.Committed {
		add(offsets[0], offsets[1])
		if offsets[0] < log.Start {
			r.Deleted = Span{work.Committed[0][0], min(offsets[1], log.Start)}
		}
	}
	if work.FromStartOfLog {
		r.Unknown = Span{log.Start, work.Committed[0][0]}
	}

	// Without an offset, it has read nothing before its beginning.
	var lowest int64
	if work.Beginning != nil {
		lowest = *work.Beginning
	}
	for _, offsets := range work.Skipped {
		start, stop := max(offsets[0], lowest), min(offsets[1], log.firstWellAfter)

		// An operator's first offset counts as a skip from 0.
		hasUnknownBeginning := work.NeverCommitted && work.Beginning == nil
		if hasUnknownBeginning && start == 0 {
			start = min(stop, log.firstNear)
			r.Unknown = Span{log.Start, max(r.Unknown.Stop, start)}
		}
		add(start, stop)
	}
	if work.NeverCommitted {
		// Its successor reads the older records again, unless it starts at the end of the log, as the release then did.
		add(max(log.firstNear, lowest), log.firstWellAfter)
	}

	slices.SortFunc(r.Spans, func(a, b Span) int { return cmp.Compare(a.Start, b.Start) })
	return r, nil
}

package lag

import (
	"slices"
	"time"
)

// maxEndSamples is the length at which an endHistory is thinned out.
const maxEndSamples = 32

// endSample is a log's end offset at one point in time.
type endSample struct {
	at  int64 // Unix milliseconds
	end int64
}

// endHistory is a partition's end offset over time, used to estimate when a record was written. When it is full, every
// other sample is dropped, so older samples are further apart.
type endHistory []endSample

// add appends a sample. It ignores one that is not newer than the last.
func (h *endHistory) add(at time.Time, end int64) {
	m := endSample{at.UnixMilli(), end}
	n := len(*h)
	switch {
	case n > 0 && m.at <= (*h)[n-1].at:
		return
	case n > 0 && end < (*h)[n-1].end: // the topic was recreated or its log truncated
		*h = append((*h)[:0], m)
		return
	case n > 1 && end == (*h)[n-1].end && end == (*h)[n-2].end: // nothing was written, so move the last sample
		(*h)[n-1] = m
		return
	case n == maxEndSamples:
		kept := 0
		*h = slices.DeleteFunc(*h, func(endSample) bool { kept++; return kept%2 == 0 && kept < maxEndSamples })
	}
	*h = append(*h, m)
}

// isIdle reports whether nothing was written between the last two samples.
func (h endHistory) isIdle() bool {
	n := len(h)
	return n > 1 && h[n-1].end == h[n-2].end
}

// trimBefore drops the samples that only cover offsets before start.
func (h *endHistory) trimBefore(start int64) {
	drop := 0
	for drop+1 < len(*h) && (*h)[drop+1].end <= start {
		drop++
	}
	*h = slices.Delete(*h, 0, drop)
}

// age estimates the age of the record at offset, or returns 0 if it has not been written yet. For a record older than
// the first sample, the result is a lower bound.
func (h endHistory) age(offset int64, now time.Time) time.Duration {
	after, _ := slices.BinarySearchFunc(h, offset, func(m endSample, offset int64) int {
		if m.end <= offset {
			return -1
		}
		return 1
	})
	if after == len(h) {
		return 0
	}
	at := h[after].at
	if after > 0 {
		from, to := h[after-1], h[after]
		at = from.at + int64(float64(to.at-from.at)*float64(offset-from.end)/float64(to.end-from.end))
	}
	return max(0, now.Sub(time.UnixMilli(at)))
}

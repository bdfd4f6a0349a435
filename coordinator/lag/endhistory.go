package lag

import (
	"math"
	"slices"
	"sort"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
)

// maxEndSamples is the length at which an endHistory is thinned out.
const maxEndSamples = 32

// endSample is a log's end offset at one point in time.
type endSample struct {
	at  int64 // Unix milliseconds
	end int64
}

// endHistory is a partition's end offset over time, used to estimate when a record was written. When it is full, each
// new sample replaces the least useful one, so those that remain are recent or mark a change in traffic.
type endHistory []endSample

// add appends a sample. It ignores one that is not newer than the last.
func (h *endHistory) add(at time.Time, end int64) {
	m := endSample{at.UnixMilli(), end}
	n := len(*h)
	switch {
	case n > 0 && m.at <= (*h)[n-1].at:
		return
	case n > 0 && end < (*h)[n-1].end:
		// The topic was recreated, or its log truncated.
		*h = append((*h)[:0], m)
		return
	case n > 1 && end == (*h)[n-1].end && end == (*h)[n-2].end:
		// Nothing was written, so the last sample moves.
		(*h)[n-1] = m
		return
	case n == maxEndSamples:
		i := h.leastUseful(m.at)
		*h = slices.Delete(*h, i, i+1)
	}
	*h = append(*h, m)
}

// leastUseful returns the index of the sample that its neighbors predict best, relative to its age at now. It is never
// the first or the last.
func (h endHistory) leastUseful(now int64) int {
	index, least := 1, math.Inf(1)
	for i := 1; i < len(h)-1; i++ {
		if h[i-1].end == h[i+1].end {
			return i
		}
		miss := math.Abs(float64(interpolate(h[i-1], h[i+1], h[i].end)-h[i].at)) / float64(now-h[i].at)
		if miss < least {
			index = i
			least = miss
		}
	}
	return index
}

// interpolate estimates when the log ended at offset, from two samples with different ends.
func interpolate(from, to endSample, offset int64) int64 {
	return from.at + int64(float64(to.at-from.at)*float64(offset-from.end)/float64(to.end-from.end))
}

// IsIdle reports whether nothing was written between the last two samples.
func (h endHistory) IsIdle() bool {
	n := len(h)
	return n > 1 && h[n-1].end == h[n-2].end
}

// EndAt returns an upper bound for the end offset at a time.
func (h endHistory) EndAt(at diagnosis.Time) int64 {
	end := int64(math.MaxInt64)
	for i := len(h) - 1; i >= 0 && h[i].at > int64(at); i-- {
		end = h[i].end
	}
	return end
}

// trimBefore drops the samples that only cover offsets before start.
func (h *endHistory) trimBefore(start int64) {
	drop := 0
	for drop+1 < len(*h) && (*h)[drop+1].end <= start {
		drop++
	}
	*h = slices.Delete(*h, 0, drop)
}

// Age estimates the age of the record at offset, or returns 0 if it has not been written yet. For a record older than
// the first sample, the result is a lower bound.
func (h endHistory) Age(offset int64, now diagnosis.Time) time.Duration {
	after := sort.Search(len(h), func(i int) bool { return h[i].end > offset })
	if after == len(h) {
		return 0
	}
	at := h[after].at
	if after > 0 {
		at = interpolate(h[after-1], h[after], offset)
	}
	return max(0, now.Sub(diagnosis.Time(at)))
}

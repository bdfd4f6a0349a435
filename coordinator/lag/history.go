package lag

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
)

// Limits on a lag history. The upstream does an index search per partition and sample, so more partitions mean fewer
// samples.
const (
	maxSamples           = 240
	maxHistoryPartitions = 1000   // partitions shown
	maxHistoryLookups    = 12_000 // partitions times samples
	maxConcurrentLookups = 8      // concurrent upstream requests
	fullHistoryWindow    = 10 * time.Minute
	minCommitGaps        = 3 // gaps needed to estimate the spacing of the retained commits
	minSamples           = 4 // in the requested range, however coarse the spacing
)

// thinningIntervals are the intervals at which replicate/store retains a busy group's commits: the first of each
// interval.
var thinningIntervals = []time.Duration{time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 4 * time.Hour,
	12 * time.Hour, 24 * time.Hour}

// History is a group's offsets and lag over time.
type History struct {
	Group      string             `json:"group"`
	Now        time.Time          `json:"now"`
	Oldest     time.Time          `json:"oldest,omitzero"` // the group's oldest known commit
	Moments    []time.Time        `json:"moments"`         // sample times, newest last
	Lag        []*int64           `json:"lag"`             // total per sample; null if unknown
	Partitions []PartitionHistory `json:"partitions"`
	More       int                `json:"more"`              // number of partitions omitted
	Trouble    string             `json:"trouble,omitempty"` // the first error from the upstream
	// Undo is the command that rewinds the group, as the parts before and after the timestamp.
	Undo []string `json:"undo,omitempty"`
	// Releases are those that had members in the range, the one that joined last first.
	Releases []Release `json:"releases,omitempty"`

	mu sync.Mutex // guards Trouble during FindLag
}

// PartitionHistory is one partition's offsets and lag over time.
type PartitionHistory struct {
	Topic     string   `json:"topic"`
	Partition int32    `json:"partition"`
	Offsets   []*int64 `json:"offsets"` // committed offset per sample; null if unknown
	Lag       []*int64 `json:"lag"`     // measured at the last commit, if there was one since the previous sample

	lookupTimes           []time.Time // per sample, the time at which to look up the log end; zero for none
	emptyFrom, emptyUntil int64       // there is nothing to read between these offsets
}

// Sample samples the group's offsets every step, or less often where fewer commits were retained. current holds the
// group's current offsets, if known. Call FindLag on the result to add the lag.
func (h *CommitHistory) Sample(since, until time.Time, step time.Duration, current []group.OffsetDescription) *History {
	if until.After(h.Now) {
		until = h.Now
	}

	byPartition := map[TopicPartition][]group.Commit{}
	for _, c := range slices.Backward(h.Commits) {
		at := TopicPartition{c.Topic, c.Partition}
		byPartition[at] = append(byPartition[at], c)
	}

	sampled := &History{Group: h.Group, Now: h.Now, Moments: []time.Time{}, Partitions: []PartitionHistory{},
		More: max(0, len(byPartition)-maxHistoryPartitions), Releases: WithoutWork(ReleasesBetween(h.Releases, since, until))}
	if n := len(h.Commits); n > 0 {
		sampled.Oldest = h.Commits[n-1].At
	}

	step = max(step, until.Sub(since)/maxSamples, time.Second)
	lookups := int(until.Sub(since)/step) * min(len(byPartition), maxHistoryPartitions)
	if lookups > maxHistoryLookups {
		step *= time.Duration((lookups + maxHistoryLookups - 1) / maxHistoryLookups)
	}
	coarseStep := max(step, commitSpacing(byPartition, since, until, h.Now))
	sampled.Moments = sampleTimes(since, until, step, coarseStep, h.Now)

	currentByPartition := map[TopicPartition]*group.OffsetDescription{}
	for i := range current {
		currentByPartition[TopicPartition{current[i].Topic, current[i].Partition}] = &current[i]
	}
	for at, commits := range byPartition {
		one := samplePartition(at, commits, sampled.Moments, since)
		if now := currentByPartition[at]; now != nil && now.Offset >= 0 {
			one.emptyFrom = now.Offset
			one.emptyUntil = now.NothingUntil
			if now.Start != nil {
				one.emptyUntil = max(one.emptyUntil, *now.Start)
			}
		}
		sampled.Partitions = append(sampled.Partitions, one)
	}

	slices.SortFunc(sampled.Partitions, func(a, b PartitionHistory) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	sampled.Partitions = sampled.Partitions[:len(sampled.Partitions)-sampled.More]
	return sampled
}

// sampleTimes returns the multiples of fine in the range, followed by until. Where commits have been thinned out, it
// returns only multiples of coarse.
func sampleTimes(since, until time.Time, fine, coarse time.Duration, now time.Time) []time.Time {
	times := []time.Time{}
	coarse = (coarse + fine - 1) / fine * fine
	for at := since.Truncate(fine).Add(fine); at.Before(until); at = at.Add(fine) {
		if now.Sub(at) < fullHistoryWindow || at.Truncate(coarse).Equal(at) {
			times = append(times, at)
		}
	}
	if until.After(since) {
		times = append(times, until)
	}
	return times
}

// commitSpacing estimates the interval to which a busy group's commits have been thinned out.
func commitSpacing(byPartition map[TopicPartition][]group.Commit, since, until, now time.Time) time.Duration {
	var gaps []time.Duration
	for _, commits := range byPartition {
		for i := 1; i < len(commits); i++ {
			from, to := commits[i-1].At, commits[i].At
			isInRange := !from.Before(since) && !to.After(until)
			mayBeThinned := now.Sub(to) > fullHistoryWindow
			if isInRange && mayBeThinned {
				gaps = append(gaps, to.Sub(from))
			}
		}
	}
	if len(gaps) < minCommitGaps {
		return 0
	}

	slices.Sort(gaps)
	median := gaps[len(gaps)/2]
	for _, span := range thinningIntervals {
		if median <= span+span/4 && span <= until.Sub(since)/minSamples {
			return span
		}
	}

	// Commits this rare were all retained.
	return 0
}

// samplePartition samples one partition's commits, which must be sorted oldest first.
func samplePartition(at TopicPartition, commits []group.Commit, times []time.Time, since time.Time) PartitionHistory {
	n := len(times)
	p := PartitionHistory{Topic: at.Topic, Partition: at.Partition, Offsets: make([]*int64, n), Lag: make([]*int64, n),
		lookupTimes: make([]time.Time, n)}

	next := 0
	for i, sampleTime := range times {
		for next < len(commits) && !commits[next].At.After(sampleTime) {
			next++
		}
		if next == 0 || commits[next-1].Offset < 0 || commits[next-1].FromEvent || commits[next-1].StartOfLog {
			continue
		}

		last := &commits[next-1]
		before := since
		if i > 0 {
			before = times[i-1]
		}
		p.Offsets[i] = &last.Offset
		p.lookupTimes[i] = sampleTime

		// While the group is consuming, records written after its commit do not count.
		if last.At.After(before) {
			p.lookupTimes[i] = last.At
		}
	}
	return p
}

// FindLag fills in the lag. The log end at a given time is the offset of the first later record. The lag stays unknown
// where the records were deleted or the upstream did not respond.
func (h *History) FindLag(ctx context.Context, upstream api.Requester) {
	starts, _ := h.listOffsets(ctx, upstream, func(*PartitionHistory) int64 { return listoffsets.Earliest })
	ends, err := h.listOffsets(ctx, upstream, func(*PartitionHistory) int64 { return listoffsets.Latest })
	h.setError(err)

	if len(ends) > 0 {
		var all panics.WaitGroup
		running := make(chan struct{}, maxConcurrentLookups)
		for i := range h.Moments {
			running <- struct{}{}
			all.Go(func() {
				defer func() { <-running }()
				h.findLagAt(ctx, upstream, i, starts, ends)
			})
		}
		all.Wait()
	}

	h.Lag = make([]*int64, len(h.Moments))
	for i := range h.Lag {
		for j := range h.Partitions {
			if lag := h.Partitions[j].Lag[i]; lag != nil {
				if h.Lag[i] == nil {
					h.Lag[i] = new(int64)
				}
				*h.Lag[i] += *lag
			}
		}
	}
}

func (h *History) findLagAt(ctx context.Context, upstream api.Requester, i int, starts, ends map[TopicPartition]int64) {
	found, err := h.listOffsets(ctx, upstream, func(p *PartitionHistory) int64 {
		if p.lookupTimes[i].IsZero() {
			// The result is ignored.
			return listoffsets.Latest
		}
		return p.lookupTimes[i].UnixMilli()
	})
	h.setError(err)

	for j := range h.Partitions {
		p := &h.Partitions[j]
		at := TopicPartition{p.Topic, p.Partition}
		end, known := found[at]
		if !known || p.Offsets[i] == nil {
			continue
		}

		if end < 0 {
			// No record has been written since.
			end = ends[at]
		}
		if start, known := starts[at]; known && *p.Offsets[i] < start && end <= start {
			// The records were deleted, so their number is unknown.
			continue
		}

		first := int64(0)
		if *p.Offsets[i] == p.emptyFrom {
			first = p.emptyUntil
		}
		p.Lag[i] = new(Unread(*p.Offsets[i], first, end))
	}
}

// setError records err if it is the first.
func (h *History) setError(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil && h.Trouble == "" {
		h.Trouble = err.Error()
	}
}

// listOffsets returns, for each partition, the offset at the ListOffsets timestamp that when returns for it.
func (h *History) listOffsets(ctx context.Context, upstream api.Requester,
	when func(*PartitionHistory) int64) (map[TopicPartition]int64, error) {
	timestamps := map[TopicPartition]int64{}
	for i := range h.Partitions {
		p := &h.Partitions[i]
		timestamps[TopicPartition{p.Topic, p.Partition}] = when(p)
	}
	return ListOffsets(ctx, upstream, timestamps, ReadUncommitted)
}

package observe

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kadm"
)

// The searches go back in growing steps, about 25 for six hours. Older records may be in tiered storage.
const (
	searchGrowth  = 1.4
	maxSearchAge  = 6 * time.Hour
	maxSearchTime = 3 * time.Second
)

// pastEnds is a log's end offset at some times, oldest first.
type pastEnds []remote.Record

// findPastEnds looks up where a group's logs have ended: back to a time, and further to the oldest unread record. skew
// is how far the records' timestamps are ahead. It returns nil if the recent past of a lagging partition is unknown.
func findPastEnds(
	ctx context.Context, cluster source, r *report.Report, topics kadm.TopicDetails, since time.Time, skew time.Duration,
) map[group.Partition]pastEnds {
	ctx, cancel := context.WithTimeout(ctx, maxSearchTime)
	defer cancel()

	all := map[group.Partition]pastEnds{}
	for _, o := range r.Offsets {
		if o.End != nil {
			all[partitionOf(&o)] = pastEnds{{Offset: *o.End, At: r.Now}}
		}
	}
	hasOlderUnread := func(o group.OffsetDescription) bool {
		return o.Lag != nil && all[partitionOf(&o)][0].Offset > max(o.Offset, *o.Start)
	}

	for age := scanInterval; age < maxSearchAge && ctx.Err() == nil; age = time.Duration(searchGrowth * float64(age)) {
		then := r.Now.Add(-age)
		for p, first := range cluster.FirstRecords(ctx, topics, then.Add(skew)) {
			// Every search finds a record from the future, whatever was written after it.
			isFuture := first.Offset >= 0 && time.Until(first.At)-skew > clockTolerance
			if ends, isUsed := all[p]; isUsed && !isFuture {
				first.At = first.At.Add(-skew)
				all[p] = ends.extend(then, first)
			}
		}
		if then.Before(since) && !slices.ContainsFunc(r.Offsets, hasOlderUnread) {
			break
		}
	}

	needed := min(r.Now.Sub(since), DefaultLimit)
	for _, p := range laggingPartitions(r) {
		if r.Now.Sub(all[p][0].At) < needed {
			return nil
		}
	}
	return all
}

// extend adds an earlier time, given the first record since. The log did not grow until that record was written.
func (e pastEnds) extend(then time.Time, first remote.Record) pastEnds {
	oldest := e[0]
	if first.Offset < 0 || first.Offset >= oldest.Offset {
		return slices.Insert(e, 0, remote.Record{Offset: oldest.Offset, At: then})
	}
	if first.At.After(then) && first.At.Before(oldest.At) {
		e = slices.Insert(e, 0, first)
	}
	return slices.Insert(e, 0, remote.Record{Offset: first.Offset, At: then})
}

// at estimates the end offset at a time. It returns 0 for a time before the first, when no lag is known.
func (e pastEnds) at(then time.Time) int64 {
	next := slices.IndexFunc(e, func(r remote.Record) bool { return r.At.After(then) })
	switch next {
	case -1:
		return e[len(e)-1].Offset
	case 0:
		return 0
	}

	from, to := e[next-1], e[next]
	share := float64(then.Sub(from.At)) / float64(to.At.Sub(from.At))
	return from.Offset + int64(math.Ceil(share*float64(to.Offset-from.Offset)))
}

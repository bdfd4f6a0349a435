package lag

import (
	"hash/maphash"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Limits on the recent activity of a group. It takes under 1 KiB, and is kept for at most MaxReportedGroups groups.
const (
	trendPoints = 20
	trendStep   = 30 * time.Second
	rateScans   = 6  // intervals between scans over which rates are averaged
	maxLosses   = 30 // times at which a member was lost

	minCrashLoopLosses = 2
	// maxRestartDelay is how long a crash loop lasts after its last crash. Kubernetes backs off for up to 5 minutes.
	maxRestartDelay = 6 * time.Minute
)

var partitionSeed = maphash.MakeSeed()

// activity is what the poller remembers of a group's recent scans. The elements of trend and losses are published, so
// they are never modified.
type activity struct {
	scannedAt time.Time
	trend     []int64
	losses    []int64
	totals    []totals       // of consecutive scans that can be compared, oldest first
	rates     *tracing.Rates // nil if unknown
	movedAt   time.Time      // when the offsets last advanced without members
}

// totals sums a group's committed offsets, and the end offsets of its partitions, in one scan.
type totals struct {
	position
	partitions uint64 // hash of the partitions whose offsets are summed; 0 if there are none
	logs       uint64 // the same for the end offsets
	soughtAt   int64  // when a live seek last made progress
	commitGap  int64  // the longest of the partitions in which records wait
	hasMembers bool
}

// recordActivity adds this scan to a group's activity and returns the result, or nil if there is nothing to report.
func (r *scan) recordActivity(o *group.Overview, g *tracing.Group) *activity {
	lag, known := int64(0), false
	for i := range g.Topics {
		lag, known = lag+g.Topics[i].Lag, known || g.Topics[i].LagKnown
	}
	a := r.activity[o.ID]
	if !known || a == nil && len(r.activity) >= MaxReportedGroups {
		return nil
	}
	if a == nil {
		a = &activity{totals: make([]totals, 0, rateScans+1)}
		r.activity[o.ID] = a
	}
	a.addLag(lag, r.now)
	a.addTotals(r.totalsOf(o), r.now)
	a.scannedAt = r.now
	return a
}

// summarize returns the activity of a group that has been judged.
func (r *scan) summarize(a *activity, o *group.Overview, g *tracing.Group) *tracing.GroupActivity {
	if r.lostOwner(o.ID) {
		a.losses = appendBounded(a.losses, r.now.UnixMilli(), maxLosses)
	}
	out := &tracing.GroupActivity{LagTrend: a.trend, Rates: a.rates, Losses: a.losses}
	lostRecently := len(a.losses) > 0 && r.now.Sub(time.UnixMilli(a.losses[len(a.losses)-1])) < maxRestartDelay
	out.Blocked = findBlocked(r.progress[o.ID], lostRecently)
	for i := range g.Topics {
		stored := r.stored[g.Topics[i].Name]
		out.Uncommitted.Partitions += stored.Partitions
		out.Uncommitted.Records += stored.Records
	}
	for i := range r.observations {
		if s := &r.observations[i]; s.offset >= 0 {
			out.Uncommitted.Add(-1, Unread(-1, s.log.start, s.log.end))
		}
	}
	out.Backlog = slices.ContainsFunc(r.progress[o.ID], func(c partitionProgress) bool {
		return c.cause == Queued || c.advancedAt > 0 && c.hasBacklog(r.timing) && c.status != tracing.StatusPaused
	})
	if out.Backlog && g.Status == tracing.StatusMoving && a.rates != nil && a.rates.Consumed > a.rates.Produced {
		left := a.trend[len(a.trend)-1] + out.Uncommitted.Records
		out.CatchUpSeconds = math.Ceil(float64(left) / (a.rates.Consumed - a.rates.Produced))
	}
	return out
}

// pruneActivity forgets the groups that this scan has not recorded.
func (r *scan) pruneActivity() {
	maps.DeleteFunc(r.activity, func(_ string, a *activity) bool { return !a.scannedAt.Equal(r.now) })
}

// appendBounded returns a new slice with the last values of all, followed by value.
func appendBounded(all []int64, value int64, limit int) []int64 {
	return slices.Concat(all[max(0, len(all)+1-limit):], []int64{value})
}

// addLag keeps the last lag of each trendStep.
func (a *activity) addLag(lag int64, now time.Time) {
	if now.Truncate(trendStep).Equal(a.scannedAt.Truncate(trendStep)) {
		a.trend = a.trend[:len(a.trend)-1]
	}
	a.trend = appendBounded(a.trend, lag, trendPoints)
}

// totalsOf sums the partitions whose end offset is current. It omits a committed offset that is about to jump,
// because it is before the start of the log.
func (r *scan) totalsOf(o *group.Overview) totals {
	sum := totals{position: position{at: r.now.UnixMilli()}, hasMembers: len(o.Members) > 0}
	for i := range o.Seeks {
		sum.soughtAt = max(sum.soughtAt, o.Seeks[i].Since)
	}
	staleBefore := r.now.Add(-pollTimeout).UnixMilli()
	for i := range r.observed {
		c, log := &r.observed[i], r.observations[i].log
		if log.endAt < staleBefore || c.offset < max(0, log.start) && !c.assigned {
			continue
		}
		hash := maphash.Comparable(partitionSeed, TopicPartition{c.topic, c.partition})
		if sum.end, sum.logs = sum.end+log.end, sum.logs+hash; c.offset >= max(0, log.start) {
			sum.offset, sum.partitions = sum.offset+c.offset, sum.partitions+hash
		}
		if c.waitingSince > 0 && c.withheldAt < sum.at {
			sum.commitGap = max(sum.commitGap, c.commitGap)
		}
	}
	return sum
}

// addTotals appends next and updates the rates. It starts from scratch if consuming and producing do not explain the
// change.
func (a *activity) addTotals(next totals, now time.Time) {
	keep := min(len(a.totals), rateScans)
	if keep > 0 {
		last := a.totals[len(a.totals)-1]
		wentBack := next.offset < last.offset || next.end < last.end
		switch {
		case wentBack || next.logs != last.logs || next.soughtAt > last.soughtAt:
			keep = 0
		case next.partitions != last.partitions: // a first commit, from an unknown position
			a.totals = append(a.totals[:0], next)
			return
		case next.offset == last.offset && next.hasMembers == last.hasMembers && next.at-last.at < 2*next.commitGap:
			return // rates are measured from commit to commit
		}
		// Without members, a single advance is a reset. Consumers with manual assignment advance repeatedly.
		if !last.hasMembers && next.offset > last.offset {
			if next.hasMembers || now.Sub(a.movedAt) > maxCommitGap {
				keep = 0
			}
			a.movedAt = now
		}
	}
	if next.hasMembers {
		a.movedAt = time.Time{}
	}
	a.totals = append(slices.Delete(a.totals, 0, len(a.totals)-keep), next)
	a.rates = ratesBetween(a.totals[0], next)
}

// ratesBetween returns the average rates, or nil if they are unknown.
func ratesBetween(first, last totals) *tracing.Rates {
	seconds := float64(last.at-first.at) / 1000
	if last.partitions == 0 || seconds < 1 {
		return nil
	}
	perSecond := func(n int64) float64 { return math.Round(float64(n)/seconds*100) / 100 }
	return &tracing.Rates{Consumed: perSecond(last.offset - first.offset), Produced: perSecond(last.end - first.end)}
}

// lostOwner reports whether a member has been replaced since the last scan without advancing its offset.
func (r *scan) lostOwner(id string) bool {
	return slices.ContainsFunc(r.progress[id], func(c partitionProgress) bool {
		if c.lostOwners == 0 {
			return false
		}
		before := findProgress(r.Poller.progress[id], c.topic, c.partition)
		saturated := c.lostOwners == math.MaxUint8
		return before != nil && (c.lostOwners > before.lostOwners || saturated && c.owner != before.owner)
	})
}

// findBlocked summarizes the partitions in a crash loop, or else those that are stalled or soon will be. It returns nil
// for none.
func findBlocked(all []partitionProgress, lostRecently bool) *tracing.Blocked {
	isCrashing := func(c partitionProgress) bool { return lostRecently && c.lostOwners >= minCrashLoopLosses }
	crashLoop := slices.ContainsFunc(all, isCrashing)
	var b *tracing.Blocked
	for _, c := range all {
		if stalled := !crashLoop && (c.cause == Overdue || c.status == tracing.StatusStalled); !stalled && !isCrashing(c) {
			continue
		}
		if b == nil {
			b = &tracing.Blocked{Topic: c.topic, Partition: c.partition, CrashLoop: crashLoop}
		}
		b.Partitions++
	}
	return b
}

package lag

import (
	"cmp"
	"hash/maphash"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// Limits on the recent activity of a group. It takes under 1 KiB, and is kept for at most MaxReportedGroups groups.
const (
	trendPoints = 20
	trendStep   = 30 * time.Second
	rateScans   = 6  // intervals between scans over which rates are averaged
	maxLosses   = 30 // times at which a member was lost
)

var partitionSeed = maphash.MakeSeed()

// activity is what the scanner remembers of a group's recent scans. The elements of trend and losses are published, so
// they are never modified.
type activity struct {
	scannedAt time.Time
	trend     []int64
	losses    []int64
	totals    []totals      // of consecutive scans that can be compared, oldest first
	rates     *health.Rates // nil if unknown
	movedAt   time.Time     // when the offsets last advanced without members
}

// totals sums a group's committed offsets, and the end offsets of its partitions, in one scan.
type totals struct {
	diagnosis.Point
	partitions uint64        // hash of the partitions whose offsets are summed; 0 if there are none
	logs       uint64        // the same for the end offsets
	soughtAt   int64         // when a live seek last made progress
	usualWait  time.Duration // the longest of the partitions in which records wait
	hasMembers bool
}

// recordActivity adds this scan to a group's activity and returns the result, or nil if there is nothing to report.
func (e *evaluator) recordActivity(metrics *health.Group) *activity {
	lag, isKnown := metrics.Lag()
	if !isKnown {
		return nil
	}

	a := e.activity[e.group.ID]
	if a == nil {
		if len(e.activity) >= MaxReportedGroups {
			return nil
		}
		a = &activity{totals: make([]totals, 0, rateScans+1)}
		e.activity[e.group.ID] = a
	}

	a.addLag(lag, e.now)
	a.addTotals(e.totals(), e.now)
	if e.hasLostOwner {
		a.losses = appendBounded(a.losses, e.now.UnixMilli(), maxLosses)
	}
	a.scannedAt = e.now
	return a
}

// pace returns whether the group keeps up. a may be nil.
func (a *activity) pace() diagnosis.Direction {
	if a == nil || a.rates == nil {
		return diagnosis.Unmeasured
	}
	return diagnosis.PaceOf(a.rates.Consumed, a.rates.Produced)
}

// summarize returns the activity of a group that has been judged.
func (e *evaluator) summarize(a *activity, metrics *health.Group, tracked []partitionProgress) *health.Activity {
	summary := &health.Activity{
		LagTrend:    a.trend,
		Rates:       a.rates,
		Losses:      a.losses,
		Blocked:     findBlocked(tracked, e.timing.Now),
		Paused:      countPaused(tracked),
		Uncommitted: e.countUncommitted(metrics),
		Backlog:     hasBacklog(tracked),
	}

	isGaining := a.rates != nil && a.rates.Consumed > a.rates.Produced
	if summary.Backlog && metrics.Progress == health.StatusMoving && isGaining {
		left := a.trend[len(a.trend)-1] + summary.Uncommitted.Records
		summary.CatchUpSeconds = math.Ceil(float64(left) / (a.rates.Consumed - a.rates.Produced))
	}
	return summary
}

// countUncommitted counts the partitions without an offset. They may be many, so it subtracts those that have one.
func (e *evaluator) countUncommitted(metrics *health.Group) (count health.Uncommitted) {
	for i := range metrics.Topics {
		stored := e.stored[metrics.Topics[i].Name]
		count.Partitions += stored.Partitions
		count.Records += stored.Records
	}

	for i := range e.samples {
		if seen := &e.samples[i].seen; seen.Offset >= 0 {
			count.Add(-1, Unread(-1, seen.Start, seen.End))
		}
	}
	return count
}

func countPaused(partitions []partitionProgress) (count int) {
	for i := range partitions {
		if partitions[i].verdict.Rule == diagnosis.Paused {
			count++
		}
	}
	return count
}

// hasBacklog reports whether a consumer is working through old records.
func hasBacklog(partitions []partitionProgress) bool {
	for i := range partitions {
		p := &partitions[i]
		isInBacklog := p.Owner.AdvancedAt > 0 && p.Records.AreBacklog && p.verdict.Rule != diagnosis.Paused
		if isInBacklog || p.verdict.Rule == diagnosis.Queued {
			return true
		}
	}
	return false
}

// pruneActivity forgets the groups that this scan has not recorded.
func (s *scan) pruneActivity() {
	maps.DeleteFunc(s.activity, func(_ string, a *activity) bool { return !a.scannedAt.Equal(s.now) })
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

// totals sums the partitions whose end offset is current. It omits a committed offset that is about to jump, because it
// is before the start of the log.
func (e *evaluator) totals() totals {
	sum := totals{hasMembers: len(e.group.Members) > 0}
	sum.At = e.timing.Now
	for i := range e.group.Seeks {
		sum.soughtAt = max(sum.soughtAt, e.group.Seeks[i].Since)
	}

	staleBefore := e.now.Add(-pollTimeout).UnixMilli()
	for i := range e.partitions {
		p, log := &e.partitions[i], e.samples[i].log
		isInLog := p.Position.Offset >= max(0, log.start)
		isConsumed := isInLog || p.Owner.IsPresent()
		if log.endAt < staleBefore || !isConsumed {
			continue
		}

		hash := maphash.Comparable(partitionSeed, p.name())
		sum.End += log.end
		sum.logs += hash
		if isInLog {
			sum.Offset += p.Position.Offset
			sum.partitions += hash
		}
		if p.Records.WaitingSince > 0 && p.Position.WithheldAt < sum.At {
			sum.usualWait = max(sum.usualWait, p.Position.UsualWait)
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
		wentBack := next.Offset < last.Offset || next.End < last.End
		isUnchanged := next.Offset == last.Offset && next.hasMembers == last.hasMembers
		switch {
		case wentBack, next.logs != last.logs, next.soughtAt > last.soughtAt:
			keep = 0
		case next.partitions != last.partitions:
			// A first commit comes from an unknown position, so the previous rates stay.
			a.totals = append(a.totals[:0], next)
			return
		case isUnchanged && next.At.Sub(last.At) < 2*next.usualWait:
			// Rates are measured from commit to commit.
			return
		}

		// Without members, a single advance is a reset. Consumers with manual assignment advance repeatedly.
		if !last.hasMembers && next.Offset > last.Offset {
			if next.hasMembers || now.Sub(a.movedAt) > diagnosis.MaxUsualWait {
				keep = 0
			}
			a.movedAt = now
		}
	}

	if next.hasMembers {
		a.movedAt = time.Time{}
	}
	a.totals = slices.Delete(a.totals, 0, len(a.totals)-keep)
	a.totals = append(a.totals, next)
	a.rates = ratesBetween(a.totals[0], next)
}

// ratesBetween returns the average rates, or nil if they are unknown.
func ratesBetween(first, last totals) *health.Rates {
	seconds := float64(last.At-first.At) / 1000
	if last.partitions == 0 || seconds < 1 {
		return nil
	}
	perSecond := func(n int64) float64 { return math.Round(float64(n)/seconds*100) / 100 }
	return &health.Rates{Consumed: perSecond(last.Offset - first.Offset), Produced: perSecond(last.End - first.End)}
}

// findBlocked summarizes the partitions in a crash loop, or else those that are stalled or soon will be. It returns nil
// for none.
func findBlocked(partitions []partitionProgress, now diagnosis.Time) *health.Blocked {
	var crashing, stalled *health.Blocked
	for i := range partitions {
		p := &partitions[i]
		if p.hasOffset() && p.Trouble.CrashedRecently(now) {
			crashing = addBlocked(crashing, p)
			crashing.CrashLoop = true
		} else if p.verdict.IsOverdue() || p.verdict.Status == health.StatusStalled {
			stalled = addBlocked(stalled, p)
		}
	}
	return cmp.Or(crashing, stalled)
}

// addBlocked counts a partition in a summary, which it creates if that is nil.
func addBlocked(blocked *health.Blocked, p *partitionProgress) *health.Blocked {
	if blocked == nil {
		blocked = &health.Blocked{Topic: p.topic, Partition: p.partition}
	}
	blocked.Partitions++
	return blocked
}

package observe

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// Compaction, or the limit on reading, can leave a history that shows neither how often a group commits nor when it
// has stopped.

// maxPlausibleWait is how long a record may wait for a consumer whose habits are unknown. It is the default of
// max.poll.interval.ms.
const maxPlausibleWait = 5 * time.Minute

// isLongEnough reports whether a replay of a timeline, which may be nil, can reach every status.
func isLongEnough(timeline *offsetslog.Timeline) bool {
	return timeline != nil && (timeline.IsWhole || time.Since(timeline.Since) >= DefaultLimit)
}

// isCutShort reports whether a usual wait for a commit may be longer than a timeline.
func isCutShort(timeline *offsetslog.Timeline) bool {
	return !timeline.IsWhole && time.Since(timeline.Since) < diagnosis.MaxUsualWait
}

// thresholdsFor returns the thresholds for a replay that starts at first. They allow for the waits that it cannot see.
func thresholdsFor(
	timeline *offsetslog.Timeline, r *report.Report, first time.Time, ends map[group.Partition]pastEnds,
) diagnosis.Thresholds {
	if timeline == nil {
		return watchThresholds()
	}
	thresholds := diagnosis.Defaults
	if !isCutShort(timeline) {
		return thresholds
	}

	lagging := laggingPartitions(r)
	showsNoWait := func(p group.Partition) bool { return len(timeline.Moves[p]) < 2 }
	if !isLongEnough(timeline) || slices.ContainsFunc(lagging, showsNoWait) {
		thresholds = watchThresholds()
	}
	for _, p := range lagging {
		moves := timeline.Moves[p]
		if n := len(moves); n >= 2 && moves[n-2].At.Before(first) {
			thresholds.Patience = max(thresholds.Patience, 2*ends[p].waitBetween(moves[n-2], moves[n-1]))
		}
	}
	return thresholds
}

// waitBetween estimates for how much of the time between two moves a record was waiting.
func (e pastEnds) waitBetween(earlier, later offsetslog.Move) (wait time.Duration) {
	limit := min(later.At.Sub(earlier.At), diagnosis.MaxUsualWait)
	for wait < limit && e.at(later.At.Add(-wait)) > earlier.Offset {
		wait += time.Second
	}
	return wait
}

// isInDoubt reports whether a short history leaves it open if a partition has stopped, or only waits for a rare commit.
func (e *explanation) isInDoubt() bool {
	if e.past == nil || !isCutShort(e.past.timeline) {
		return false
	}

	undated := e.past.undatedOffsets(e.latest())
	return slices.ContainsFunc(e.latest().Offsets, func(o group.OffsetDescription) bool {
		switch health.StatusOf(o.Status) {
		case health.StatusUnknown:
			return o.Lag != nil && *o.Lag > 0
		case health.StatusStalled:
			return undated[partitionOf(&o)] && o.Behind != nil && *o.Behind < maxPlausibleWait.Seconds()
		}
		return false
	})
}

// undatedOffsets returns the partitions that may have reached their offsets in r earlier than the timeline shows.
// Automatic commits repeat an offset, and compaction keeps only the last of them.
func (p *past) undatedOffsets(r *report.Report) map[group.Partition]bool {
	if p.timeline.IsWhole {
		return nil
	}

	undated := map[group.Partition]bool{}
	for _, o := range r.Offsets {
		moves := p.timeline.Moves[partitionOf(&o)]
		if len(moves) == 0 {
			continue
		}
		last := moves[len(moves)-1]
		mayBeRepeat := len(moves) == 1 || !last.At.After(p.timeline.Since)
		undated[partitionOf(&o)] = mayBeRepeat && last.Offset == o.Offset
	}
	return undated
}

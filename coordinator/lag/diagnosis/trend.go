package diagnosis

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/health"
)

const (
	// maxTrendSpan is the time after which a group that has not lost ground is keeping up.
	maxTrendSpan = time.Hour

	// minPace is the share of arrivals that a group must consume. A smaller shortfall may be the timing of its commits.
	minPace = 0.95
)

// Direction is whether a backlog grows.
type Direction uint8

// The values of Direction.
const (
	Unmeasured Direction = iota
	KeepingUp
	FallingBehind
)

func (d Direction) status() health.Status {
	return [...]health.Status{
		Unmeasured: health.StatusUnknown, KeepingUp: health.StatusMoving, FallingBehind: health.StatusBehind,
	}[d]
}

// PaceOf returns the direction of a group, given the rates at which records are consumed and produced.
func PaceOf(consumed, produced float64) Direction {
	if consumed < minPace*produced {
		return FallingBehind
	}
	return KeepingUp
}

// Trend is the direction of one partition, and the point from which the next one is measured.
type Trend struct {
	Baseline  Point
	Direction Direction
}

// Point is a committed offset and a log's end offset at one time.
type Point struct {
	At          Time
	Offset, End int64
}

func (t *Trend) restart(seen *Observation, direction Direction) {
	*t = Trend{Baseline: seen.point(), Direction: direction}
}

// rememberTrend updates the trend after the offset has moved. hasReachedBaseline means that the group has read all that
// the log had at the baseline.
func (f *Facts) rememberTrend(seen *Observation, hasReachedBaseline bool) {
	trend, scan := &f.Trend, seen.Scan
	hasEvidence := hasReachedBaseline || trend.Direction != Unmeasured
	if hasEvidence && !f.Records.AreBacklog {
		trend.restart(seen, KeepingUp)
		return
	}

	span := scan.Now.Sub(trend.Baseline.At)
	if span < MinPatience {
		return
	}

	// The lag varies by what is written between two commits and between two scans.
	written := seen.End - trend.Baseline.End
	growth := written - (seen.Offset - trend.Baseline.Offset)
	jitter := f.Position.UsualWait + max(scan.Interval, scan.Window/10)
	tolerance := written * jitter.Milliseconds() / span.Milliseconds()

	switch {
	case growth > tolerance:
		trend.restart(seen, FallingBehind)
	case growth < -tolerance, span >= maxTrendSpan:
		trend.restart(seen, KeepingUp)
	case trend.Direction == Unmeasured && span >= scan.Window:
		// The baseline stays, so that a slow loss still adds up.
		trend.Direction = KeepingUp
	}
}

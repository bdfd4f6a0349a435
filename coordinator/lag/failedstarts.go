package lag

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// MinFailedStarts is how many members a group must lose before its first commit to be in a crash loop.
const MinFailedStarts = 3

// FailedStarts returns the most owners that any partition without an offset has recently lost.
func (s *Snapshot) FailedStarts(id string, now time.Time) (most int) {
	partitions := s.progress[id]
	for i := range partitions {
		most = max(most, partitions[i].failedStarts(diagnosis.TimeOf(now)))
	}
	return most
}

func (p *partitionProgress) failedStarts(now diagnosis.Time) int {
	if p.hasOffset() || !p.Trouble.CrashedRecently(now) {
		return 0
	}
	return int(p.Trouble.OwnersLost)
}

// summarizeFailedStarts returns the activity of a group without offsets, which is nil unless it is in a crash loop.
func summarizeFailedStarts(partitions []partitionProgress, now diagnosis.Time) *health.Activity {
	var crashing *health.Blocked
	for i := range partitions {
		if p := &partitions[i]; p.failedStarts(now) >= MinFailedStarts {
			crashing = addBlocked(crashing, p)
			crashing.CrashLoop = true
		}
	}
	if crashing == nil {
		return nil
	}
	return &health.Activity{LagTrend: []int64{}, Blocked: crashing}
}

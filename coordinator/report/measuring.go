package report

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// Statuses are not replicated. After a failover, a group that keeps up regains its status within two scans, but one
// with a backlog may take minutes.

// MeasuringNote explains why groups with a backlog have no status.
const MeasuringNote = "Statuses are being measured again, because a sidecar has just become active."

// maxMeasuringTime is how long an activation explains a missing status.
const maxMeasuringTime = 3 * time.Minute

// isUnjudgedBacklog reports whether a group or partition is far behind, but has no status.
func isUnjudgedBacklog(status string, secondsBehind *float64) bool {
	return status == "" && secondsBehind != nil && *secondsBehind >= lag.MinStallWindow.Seconds()
}

// isMeasuredAgain reports whether such a backlog is older than a recent activation.
func isMeasuredAgain(status string, secondsBehind *float64, activeFor time.Duration) bool {
	isRecent := activeFor < maxMeasuringTime
	return isRecent && isUnjudgedBacklog(status, secondsBehind) && *secondsBehind > activeFor.Seconds()
}

// measuringSummary returns MeasuringNote if it applies to the group, or "".
func (r *Report) measuringSummary() string {
	for i := range r.Offsets {
		if r.Progress == "" && isMeasuredAgain(r.Offsets[i].Status, r.Offsets[i].Behind, r.Now.Sub(r.ActiveSince)) {
			return MeasuringNote
		}
	}
	return ""
}

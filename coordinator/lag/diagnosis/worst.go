package diagnosis

import "github.com/offset-sidecar/offset-sidecar/health"

// Worst combines the statuses of a group's partitions. The zero value has none.
type Worst struct {
	status      health.Status
	isUndecided bool
}

// Add adds a partition. isLagging means that it has lag, or that the group has no offsets at all.
func (w *Worst) Add(status health.Status, isLagging bool) {
	w.status = max(w.status, status)
	if isLagging && status == health.StatusUnknown {
		w.isUndecided = true
	}
}

// Status returns the worst status. A group is not idle or moving while a lagging partition has no status.
func (w *Worst) Status() health.Status {
	if w.isUndecided && w.status <= health.StatusMoving {
		return health.StatusUnknown
	}
	return w.status
}

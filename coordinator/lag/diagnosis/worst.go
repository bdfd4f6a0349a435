package diagnosis

// Worst combines the statuses of a group's partitions. The zero value has none.
type Worst struct {
	status      Status
	isUndecided bool
}

// Add adds a partition. isLagging means that it has lag, or that the group has no offsets at all.
func (w *Worst) Add(status Status, isLagging bool) {
	w.status = max(w.status, status)
	if isLagging && status == StatusUnknown {
		w.isUndecided = true
	}
}

// Status returns the worst status. A group is not idle or moving while a lagging partition has no status.
func (w *Worst) Status() Status {
	if w.isUndecided && w.status <= StatusMoving {
		return StatusUnknown
	}
	return w.status
}

package worker

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/quiet"
)

// searchTimeout is how long the processes of an application that has joined are looked for. kafka-go has no connection
// during a rebalance.
const searchTimeout = 10 * time.Second

var (
	unseenChild = part.Failuref(part.Unwatchable, "the consumer is not among the command's own processes, as with "+
		"'docker run' or 'sudo', so the worker cannot see whether it still works on records that it has committed. "+
		"Run 'backfill' on Linux, in the application's container and as its user, or %s", part.TrustAdvice)
	unseenPod = part.Failuref(part.Unwatchable, "the worker cannot see the application's processes, and so whether it "+
		"still works on records that it has committed. Generate the Job again, and keep its shareProcessNamespace, or %s",
		part.TrustAdvice)
)

// watcher is the state of the search for the application's processes, and then of their samples.
type watcher struct {
	searchedFrom time.Time // zero until the application has joined
	hasFound     bool
	sampler      quiet.Sampler
}

// processes returns those of the application. A child's orphans count, because the worker inherits them.
func (a *attempt) processes() []quiet.Process {
	switch {
	case a.SeesExit:
		return quiet.Self.Descendants()
	case a.watchesPod:
		return quiet.Self.Neighbors()
	}
	return nil
}

// watchCopy shows the rules what the application does, once it has joined.
func (a *attempt) watchCopy(hasJoined bool) {
	w := &a.watcher
	now := time.Now()
	if !a.options.WatchesCopy() || !w.sampler.IsDue(now) {
		return
	}
	if !w.hasFound && !(hasJoined && a.findCopy(now)) {
		return
	}

	if sample := w.sampler.Sample(now, a.processes()); sample != nil {
		a.filter.With(func(m *part.Machine) { m.Sampled(now, sample) })
	}
}

// findCopy reports whether the application's processes can be seen, and fails the part if they never will be. In a pod,
// they may be another user's, whose connections are hidden.
func (a *attempt) findCopy(now time.Time) bool {
	w := &a.watcher
	if w.searchedFrom.IsZero() {
		w.searchedFrom = now
	}
	processes := a.processes()
	hasConsumer := !a.SeesExit || quiet.Self.IsConnectedTo(processes)
	w.hasFound = hasConsumer && quiet.ShowsWakeups(processes)

	switch {
	case w.hasFound:
		a.filter.With((*part.Machine).SawProcesses)
	case now.Sub(w.searchedFrom) < searchTimeout:
	case a.SeesExit:
		a.filter.Fail(unseenChild)
	default:
		a.filter.Fail(unseenPod)
	}
	return w.hasFound
}

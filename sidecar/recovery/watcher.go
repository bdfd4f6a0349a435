package recovery

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

const (
	firstPoll    = 100 * time.Millisecond
	pollInterval = time.Second

	warnAfter    = lossTimeout + 2*leaseGrace // longer than the wait of an ordinary recovery
	warnInterval = 30 * time.Second
)

// Environment is a sidecar, its peers and Kafka. Its methods give up after a few seconds.
type Environment interface {
	State() State
	// InSync reports whether the replica has every commit, and whether the active sidecar has responded.
	InSync() (inSync, known bool)
	// WatchSuspensions returns a function that reports whether the process has been suspended since its last call. It
	// works until the context is done.
	WatchSuspensions(context.Context) (wasSuspended func() bool)
	Survey(context.Context) replicate.Survey
	// JoinLeadsTo reports whether --join has the address of a running member of another cluster.
	JoinLeadsTo(ctx context.Context, cluster string) bool
	// Offsets returns Private if it cannot find out. The denials are those that Kafka has confirmed.
	Offsets(context.Context) (Offsets, ownership.Denials)
	Lease(context.Context) Lease
	// TryLease takes a free lease, and gives it up again.
	TryLease(context.Context, Lease) error
	// Elect runs the election for an action. It returns when this sidecar stood, or the zero time if it has lost.
	Elect(context.Context, Action, Lease) (time.Time, error)
	// Search looks for more peers.
	Search(context.Context, Lease)
}

// Order is a Plan that is due.
type Order struct {
	Plan
	Deadline  time.Time // after which another sidecar may be elected; zero for Rejoin
	RenewedAt time.Time // the lost cluster renewed its lease no earlier than this; zero if that was not seen

	Denied ownership.Denials // seen since the cluster was lost
}

// Watcher applies the rules to one sidecar.
type Watcher struct {
	Config Config
	Logger *slog.Logger

	reason    atomic.Pointer[string]
	checkedAt atomic.Pointer[time.Time] // the start of the last round that has asked Kafka, and found no reason to act
	met       []string                  // every cluster that State.Met has listed
}

// Reason returns what the sidecar is waiting for, or "". It is safe for concurrent use.
func (w *Watcher) Reason() string {
	if reason := w.reason.Load(); reason != nil {
		return *reason
	}
	return ""
}

// MayBeSuperseded reports whether the sidecar has yet to find out if the others have recovered the cluster without it,
// during an outage that lasted until the given time. It needs Config.Recover, and is safe for concurrent use.
func (w *Watcher) MayBeSuperseded(lastOutage time.Time) bool {
	if lastOutage.IsZero() {
		return false
	}
	checkedAt := w.checkedAt.Load()
	return checkedAt == nil || checkedAt.Before(lastOutage)
}

// Next blocks until the sidecar must act. It returns false if ctx is done first.
func (w *Watcher) Next(ctx context.Context, env Environment) (Order, bool) {
	defer w.reason.Store(nil)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	watch := watch{
		Watcher:  w,
		env:      env,
		timeline: newTimeline(),
		offsets:  offsetChecks{denied: ownership.Denials{}},
	}
	if w.Config.Recover {
		watch.sync = syncTracker{logger: w.Logger, wasSuspended: env.WatchSuspensions(ctx)}
	}

	timer := time.NewTimer(firstPoll)
	for {
		select {
		case <-timer.C:
			timer.Reset(pollInterval)
		case <-ctx.Done():
			return Order{}, false
		}

		order := watch.round(ctx)
		if order.Action != Wait {
			return order, ctx.Err() == nil
		}
		w.reason.Store(&order.Reason)
		watch.warn(order.Reason)
	}
}

// watch is the state of one call to Next.
type watch struct {
	*Watcher
	env Environment

	timeline  timeline
	sync      syncTracker // without Config.Recover it is not updated, and never in sync
	offsets   offsetChecks
	candidacy candidacy
	warnedAt  time.Time
}

// round observes and decides once. While all is well, it does not involve Kafka.
func (w *watch) round(ctx context.Context) Order {
	state := w.refreshState()
	mayHaveToRejoin := w.Config.Recover && (state.Contested || w.MayBeSuperseded(state.OutageEndedAt))
	if state.Active && !mayHaveToRejoin {
		w.record(observation{at: time.Now(), active: true})
		return Order{Plan: carryOn}
	}

	began := time.Now()
	view := w.observe(ctx, state)
	plan := w.makePlan(ctx, view)
	switch plan.Action {
	case Wait:
		w.checkedAt.Store(&began)
		w.env.Search(ctx, view.Lease)
		return Order{Plan: plan}
	case Rejoin:
		return Order{Plan: plan}
	default:
		return w.elect(ctx, plan, view.Lease)
	}
}

// observe asks the peers and Kafka, and records the result. The View still lacks JoinLeads and Offsets.
func (w *watch) observe(ctx context.Context, before State) View {
	view := View{Config: w.Config}

	// A recovery needs the survey only once the lease is free. Without recovery, the survey explains the wait.
	needsSurvey := w.timeline.last.leaseIsFree() || !w.Config.Recover
	if !before.Active && needsSurvey {
		view.Survey = w.env.Survey(ctx)
	}

	// The survey can be slow, so the lease and the state are read after it.
	view.Lease = w.env.Lease(ctx)
	view.State = w.refreshState()
	w.record(observation{at: time.Now(), active: view.Active, lease: &view.Lease})

	view.History = History{
		Absence:   w.timeline.absence,
		Confirmed: w.timeline.confirmed,
		Free:      w.timeline.free,
		SawHolder: w.timeline.sawHolder,
		InSync:    w.sync.inSync,
	}
	return view
}

// makePlan calls Decide, and adds the slow parts of the View only where they can change the result.
func (w *watch) makePlan(ctx context.Context, view View) Plan {
	// Nothing else matters to a superseded cluster, and until it stops, two clusters may be serving.
	if view.Recover && view.Lease.supersedes(view.Cluster) {
		return Decide(view)
	}

	named := view.Lease.named()
	namesOtherCluster := view.Cluster != "" && named != "" && named != view.Cluster
	if namesOtherCluster {
		view.JoinLeads = w.env.JoinLeadsTo(ctx, named)
	}

	// Offsets can only be a reason to wait, and finding them reads the whole replica. So that is done last.
	plan := Decide(view)
	if plan.Action != Wait {
		view.Offsets = w.checkOffsets(ctx)
		return Decide(view)
	}

	// The denials are collected throughout the wait, because the check before the election may fail.
	if onlyWaitsForPeers(view) && !w.offsets.isRecent() {
		w.checkOffsets(ctx)
	}
	return plan
}

// onlyWaitsForPeers reports whether a waiting sidecar would act if its settings gave lost peers no time to return.
func onlyWaitsForPeers(v View) bool {
	v.Wait = 0
	v.PrivateModes = false
	return Decide(v).Action != Wait
}

// watchLeaseDuring keeps reading the lease while work runs, so that slow work leaves the replica in sync.
func (w *watch) watchLeaseDuring(ctx context.Context, work func()) {
	// This only saves requests: a replica that is not in sync has nothing to lose from a gap between two reads.
	if !w.sync.inSync {
		work()
		return
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	for {
		select {
		case <-done:
			return
		case <-time.After(pollInterval):
			lease := w.env.Lease(ctx)
			state := w.refreshState()
			w.record(observation{at: time.Now(), active: state.Active, lease: &lease})
		}
	}
}

// refreshState returns the sidecar's State. A recovery needs every cluster that it has ever met, so those are kept
// here: gossip forgets them, and so does a sidecar whose data directory is quarantined.
func (w *watch) refreshState() State {
	state := w.env.State()
	// Without recovery, a sidecar that was never a member must count as new again once gossip has forgotten the
	// cluster. Otherwise it could never bootstrap; see State.isNew.
	if !w.Config.Recover {
		return state
	}

	for _, id := range state.Met {
		if !slices.Contains(w.met, id) {
			w.met = append(w.met, id)
		}
	}
	state.Met = w.met
	return state
}

// record passes an observation to everything that depends on time.
func (w *watch) record(seen observation) {
	w.timeline.record(seen)
	if w.Config.Recover {
		w.sync.record(w.env, seen, w.timeline.absence.Leaderless)
	}
	if seen.active || seen.leaseIsHeld() {
		w.offsets.forgetDenials()
	}
}

// warn logs the reason for an unusually long wait, at intervals.
func (w *watch) warn(reason string) {
	waited := w.timeline.absence.Leaderless
	if reason == "" || waited < warnAfter {
		return
	}
	if time.Since(w.warnedAt) < warnInterval {
		return
	}

	w.warnedAt = time.Now()
	w.Logger.Warn("no active sidecar, still waiting", "why", reason, "for", waited.Round(time.Second))
}

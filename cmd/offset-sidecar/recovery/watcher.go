package recovery

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

const (
	firstPoll    = 100 * time.Millisecond
	pollInterval = time.Second
	// maxRound is the most that one round adds to a wait, so that a suspension counts for little.
	maxRound = 2500 * time.Millisecond

	syncInterval   = 5 * time.Second  // between confirmations that the replica is in sync
	repeatInterval = 30 * time.Second // between warnings, and between attempts at a first election
	tenure         = 10 * time.Second // for the winner of an election to take the lease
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

	reason atomic.Pointer[string]
	met    []string // gossip forgets, and so does a directory that is set aside
}

// Reason returns what the sidecar is waiting for, or "". It is safe for concurrent use.
func (w *Watcher) Reason() string {
	if reason := w.reason.Load(); reason != nil {
		return *reason
	}
	return ""
}

// Next blocks until the sidecar must act. It returns false if ctx is done first.
func (w *Watcher) Next(ctx context.Context, env Environment) (Order, bool) {
	defer w.reason.Store(nil)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	watch := watch{Watcher: w, env: env, at: time.Now(), denied: ownership.Denials{}}
	if w.Config.Recover {
		watch.wasSuspended = env.WatchSuspensions(ctx)
	}
	for timer := time.NewTimer(firstPoll); ; {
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
	History
	env          Environment
	wasSuspended func() bool // nil without Config.Recover

	at        time.Time // of the last round
	wasFree   bool      // the last round found the lease free
	renewedAt time.Time
	denied    ownership.Denials

	resumedAt  time.Time     // when it last noticed a suspension
	informedAt time.Time     // when it last heard the active sidecar or read the lease
	session    time.Duration // of the last holder of the lease that it has seen

	leaseGranted bool  // TryLease has succeeded, and need not delay the next election
	leaseErr     error // of the last attempt

	syncedAt, warnedAt, offsetsAt, privateAt, lostElectionAt time.Time
}

// round observes and decides once. While all is well, it does not involve Kafka.
func (w *watch) round(ctx context.Context) Order {
	v := View{Config: w.Config, State: w.state()}
	if v.Active && !(v.Recover && v.Contested) {
		w.record(true, nil)
		return Order{}
	}
	if !v.Active && (w.wasFree || !v.Recover) {
		v.Survey = w.env.Survey(ctx)
	}
	v.Lease = w.env.Lease(ctx) // after the survey, which can be slow
	v.State = w.state()
	w.record(v.Active, &v.Lease)
	v.History = w.History
	if v.Recover && v.Lease.supersedes(v.Cluster) { // nothing else matters, and two clusters may be serving
		return Order{Plan: Decide(v)}
	}
	if named := v.Lease.named(); v.Cluster != "" && named != "" && named != v.Cluster {
		v.JoinLeads = w.env.JoinLeadsTo(ctx, named)
	}
	plan := Decide(v)
	if plan.Action != Wait { // only now, because it reads the whole replica
		v.Offsets = w.offsets(ctx)
		plan = Decide(v)
	} else if onlyWaitsForPeers(v) && time.Since(w.offsetsAt) >= lossTimeout {
		// The denials are collected throughout the wait, because the check before the election may fail.
		w.offsets(ctx)
	}
	switch plan.Action {
	case Wait:
		w.env.Search(ctx, v.Lease)
		return Order{Plan: plan}
	case Rejoin:
		return Order{Plan: plan}
	}
	return w.elect(ctx, plan, v.Lease)
}

// onlyWaitsForPeers reports whether a waiting sidecar would act if its settings gave lost peers no time to return.
func onlyWaitsForPeers(v View) bool {
	v.Wait = 0
	v.PrivateModes = false
	return Decide(v).Action != Wait
}

// offsets is Environment.Offsets. It remembers Private for a while, because that wait can be long.
func (w *watch) offsets(ctx context.Context) Offsets {
	if time.Since(w.privateAt) < lossTimeout {
		return Private
	}

	var found Offsets
	var denied ownership.Denials
	w.watchLeaseDuring(ctx, func() { found, denied = w.env.Offsets(ctx) })

	// Earlier denials still count, so that neither a failed check nor a grant during the wait rewinds their groups.
	for id, topics := range denied {
		all := slices.Concat(w.denied[id], topics)
		slices.Sort(all)
		w.denied[id] = slices.Compact(all)
	}

	w.offsetsAt = time.Now()
	if found == Private {
		w.privateAt = time.Now()
	}
	return found
}

// watchLeaseDuring keeps reading the lease while work runs, so that slow work leaves the replica in sync.
func (w *watch) watchLeaseDuring(ctx context.Context, work func()) {
	if !w.InSync {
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
			w.record(w.state().Active, &lease)
		}
	}
}

func (w *watch) state() State {
	s := w.env.State()
	if w.Config.Recover {
		for _, id := range s.Met {
			if !slices.Contains(w.met, id) {
				w.met = append(w.met, id)
			}
		}
		s.Met = w.met
	}
	return s
}

// record adds a round to the History. lease is nil if it was not read.
func (w *watch) record(active bool, lease *Lease) {
	elapsed := min(time.Since(w.at), maxRound)
	w.at = time.Now()
	wasRead := lease != nil && lease.Err == nil

	w.expireSync()
	if active || wasRead {
		w.informedAt = w.at
	}

	w.Absence.add(elapsed)
	if wasRead {
		w.Confirmed.add(elapsed)
	}
	if active {
		w.Absence, w.Confirmed = Absence{}, Absence{}
		clear(w.denied)
		w.checkSync()
	}

	isFree := wasRead && !lease.isHeld()
	if isFree && w.wasFree {
		w.Free += elapsed
	} else {
		w.Free = 0
	}
	w.wasFree = isFree

	if wasRead && lease.isHeld() {
		w.recordHolder(lease.Session)
	}
}

// recordHolder is the part of record for a held lease.
func (w *watch) recordHolder(session time.Duration) {
	w.SawHolder = true
	w.Lost, w.Confirmed.Lost = 0, 0
	w.session = session
	w.renewedAt = w.at.Add(-session)
	clear(w.denied)

	// A holder that outlasts its session is alive, and commits.
	if w.Leaderless >= session+syncInterval {
		w.endSync("an unreachable sidecar holds the lease")
	}
}

// expireSync ends InSync once another sidecar could have become active, committed and died without being noticed.
func (w *watch) expireSync() {
	if !w.Config.Recover {
		return
	}

	if w.wasSuspended() {
		w.endSync("the process was suspended or got no CPU time")
		w.resumedAt = time.Now()
	}
	if timeSince(w.informedAt) >= max(w.session, mirror.MinLeaseSession) {
		w.endSync("it could reach neither the active sidecar nor the lease")
	}
}

// endSync ends InSync, and logs why.
func (w *watch) endSync(why string) {
	if w.InSync {
		w.Logger.Info("this replica no longer counts as in sync, until an active sidecar confirms it", "why", why)
	}
	w.InSync = false
}

// checkSync updates InSync. Without a response the last one stands, because the active sidecar may just have died.
func (w *watch) checkSync() {
	if !w.Config.Recover || w.InSync && time.Since(w.syncedAt) < syncInterval {
		return
	}
	// A leader that has just resumed may not know yet that it was replaced, and would vouch for itself.
	if time.Since(w.resumedAt) < pollInterval {
		return
	}
	if inSync, known := w.env.InSync(); known {
		w.InSync, w.syncedAt = inSync, time.Now()
	}
}

// elect returns an Order to carry out the plan if this sidecar wins the election, and otherwise to wait.
func (w *watch) elect(ctx context.Context, plan Plan, lease Lease) Order {
	lost := Order{Plan: Plan{Reason: plan.Reason}}
	if plan.Action == BootstrapFirst && time.Since(w.lostElectionAt) < repeatInterval {
		return lost
	}

	var stoodAt time.Time
	var err error
	w.watchLeaseDuring(ctx, func() { stoodAt, err = w.env.Elect(ctx, plan.Action, lease) })

	// A plan that relies on being in sync is void if that has ended since it was made.
	w.expireSync()
	if plan.Action == RecoverReplica && !plan.MayLag && !w.InSync {
		return Order{Plan: wait(confirming)}
	}

	// If Kafka rejects the lease altogether, it is free while a sidecar is active. There is then no marker either.
	if !stoodAt.IsZero() && plan.Action.recovers() && lease.Marker == "" && !w.leaseGranted {
		w.leaseErr = w.env.TryLease(ctx, lease)
		w.leaseGranted = w.leaseErr == nil
	}
	switch deadline := stoodAt.Add(tenure * 2 / 3); {
	case err != nil:
		return Order{Plan: wait("the election in the upstream cluster has not chosen a sidecar yet: %v", err)}
	case w.leaseErr != nil && lease.Marker == "":
		return Order{Plan: wait("the upstream cluster grants no lease, so it cannot show an active sidecar: %v", w.leaseErr)}
	case stoodAt.IsZero():
		w.lostElectionAt = time.Now()
	case time.Now().Before(deadline) && !w.env.State().Active:
		return Order{Plan: plan, Deadline: deadline, RenewedAt: w.renewedAt, Denied: w.denied}
	}
	return lost
}

// warn logs a wait that is longer than that of an ordinary recovery.
func (w *watch) warn(reason string) {
	if reason == "" || time.Since(w.warnedAt) < repeatInterval {
		return
	}
	if w.Leaderless >= lossTimeout+2*leaseGrace {
		w.warnedAt = time.Now()
		w.Logger.Warn("no active sidecar, still waiting", "why", reason, "for", w.Leaderless.Round(time.Second))
	}
}

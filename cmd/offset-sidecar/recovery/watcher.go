package recovery

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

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
	Survey(context.Context) replicate.Survey
	// JoinLeadsTo reports whether --join has the address of a running member of another cluster.
	JoinLeadsTo(ctx context.Context, cluster string) bool
	// Offsets returns Private if it cannot find out.
	Offsets(context.Context) Offsets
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
	watch := watch{Watcher: w, env: env, at: time.Now()}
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
	env Environment

	at        time.Time // of the last round
	wasActive bool      // the last State had an active sidecar
	wasFree   bool      // the last round found the lease free
	renewedAt time.Time

	leaseGranted bool  // TryLease has succeeded, and need not delay the next election
	leaseErr     error // of the last attempt

	syncedAt, warnedAt, privateAt, lostElectionAt time.Time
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

// offsets is Environment.Offsets. It remembers Private for a while, because that wait can be long.
func (w *watch) offsets(ctx context.Context) Offsets {
	if time.Since(w.privateAt) < lossTimeout {
		return Private
	}
	found := w.env.Offsets(ctx)
	if found == Private {
		w.privateAt = time.Now()
	}
	return found
}

func (w *watch) state() State {
	s := w.env.State()
	if w.wasActive && time.Since(w.at) > maxRound { // the others may have committed during a suspension
		w.InSync = false
	}
	w.wasActive = s.Active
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
	if active {
		w.Leaderless, w.Lost = 0, 0
		w.checkSync()
	} else {
		w.Leaderless, w.Lost = w.Leaderless+elapsed, w.Lost+elapsed
	}
	free := lease != nil && lease.Err == nil && !lease.isHeld()
	if w.Free += elapsed; !free || !w.wasFree {
		w.Free = 0
	}
	if w.wasFree = free; lease != nil && lease.isHeld() {
		w.SawHolder, w.Lost, w.renewedAt = true, 0, w.at.Add(-lease.Session)
		w.InSync = w.InSync && w.Leaderless < lease.Session+syncInterval // otherwise the holder is alive, and commits
	}
}

// checkSync updates InSync. Without a response the last one stands, because the active sidecar may just have died.
func (w *watch) checkSync() {
	if !w.Config.Recover || w.InSync && time.Since(w.syncedAt) < syncInterval {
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
	stoodAt, err := w.env.Elect(ctx, plan.Action, lease)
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
		return Order{Plan: plan, Deadline: deadline, RenewedAt: w.renewedAt}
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

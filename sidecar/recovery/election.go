package recovery

import (
	"context"
	"time"
)

const (
	// tenure is the time for the winner of an election to take the lease. No other sidecar can win meanwhile.
	tenure = 10 * time.Second
	// orderLifetime is the part of the tenure in which the winner may create its cluster. The rest is for the lease.
	orderLifetime = tenure * 2 / 3

	firstElectionRetry = 30 * time.Second // between attempts at BootstrapFirst
)

// candidacy is what a sidecar remembers from one election to the next.
type candidacy struct {
	lostAt time.Time // when it last lost

	leaseGranted bool  // TryLease has succeeded, and need not delay the next election
	leaseErr     error // of the last call to TryLease
}

// tryLease finds out whether Kafka grants the lease at all, unless it has done so before.
func (c *candidacy) tryLease(ctx context.Context, env Environment, lease Lease) {
	if c.leaseGranted {
		return
	}
	c.leaseErr = env.TryLease(ctx, lease)
	c.leaseGranted = c.leaseErr == nil
}

// elect returns an Order to carry out the plan if this sidecar wins the election, and otherwise to wait.
func (w *watch) elect(ctx context.Context, plan Plan, lease Lease) Order {
	keepWaiting := Order{Plan: Plan{Action: Wait, Reason: plan.Reason}}

	// BootstrapFirst never replaces a winner, so another attempt would most likely lose too.
	if plan.Action == BootstrapFirst && time.Since(w.candidacy.lostAt) < firstElectionRetry {
		return keepWaiting
	}

	var stoodAt time.Time
	var err error
	w.watchLeaseDuring(ctx, func() { stoodAt, err = w.env.Elect(ctx, plan.Action, lease) })
	won := !stoodAt.IsZero()

	// A plan that relies on being in sync is void if that has ended since it was made. The sync is tracked only
	// with --auto-recover.
	if w.Config.Recover {
		w.sync.endIfUncertain()
	}
	if plan.reliesOnSync() && !w.sync.inSync {
		return Order{Plan: wait(confirming)}
	}

	// If Kafka rejects the lease altogether, it is free while a sidecar is active. There is then no marker either.
	if won && plan.Action.recovers() && !lease.hasMarker() {
		w.candidacy.tryLease(ctx, w.env, lease)
	}

	switch {
	case err != nil:
		return Order{Plan: wait("the election in the upstream cluster has not chosen a sidecar yet: %v", err)}
	case w.candidacy.leaseErr != nil && !lease.hasMarker():
		return Order{Plan: wait("the upstream cluster grants no lease, so it cannot show an active sidecar: %v",
			w.candidacy.leaseErr)}
	case !won:
		w.candidacy.lostAt = time.Now()
		return keepWaiting
	}

	// Acting too late, or after an active sidecar has turned up, could create a second cluster.
	deadline := stoodAt.Add(orderLifetime)
	if !time.Now().Before(deadline) || w.env.State().Active {
		return keepWaiting
	}
	return Order{Plan: plan, Deadline: deadline, RenewedAt: w.timeline.renewedAt, Denied: w.offsets.denied}
}

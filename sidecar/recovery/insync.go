package recovery

import (
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
)

// syncInterval is the time between confirmations that the replica is in sync.
const syncInterval = 5 * time.Second

// syncTracker knows whether the replica has every commit, so that it may recover without waiting for lost peers.
//
// Only an active sidecar can confirm that. It then remains true while this sidecar would notice another active one.
// Trusting it any longer would discard what that one has committed.
type syncTracker struct {
	logger       *slog.Logger
	wasSuspended func() bool // see Environment.WatchSuspensions

	inSync      bool
	confirmedAt time.Time // when the active sidecar last said whether it is

	resumedAt  time.Time     // when it last noticed a suspension
	informedAt time.Time     // when it last heard the active sidecar or read the lease
	session    time.Duration // of the last holder of the lease that it has seen
}

// record applies an observation. leaderless is the time since this sidecar saw an active one.
func (s *syncTracker) record(env Environment, seen observation, leaderless time.Duration) {
	// This comes first, or the observation would hide the gap before it.
	s.endIfUncertain()
	if seen.active || seen.leaseIsKnown() {
		s.informedAt = seen.at
	}

	if seen.active {
		s.confirm(env)
	}
	if seen.leaseIsHeld() {
		s.session = seen.lease.Session

		// A holder that outlasts its session is alive, and commits.
		if leaderless >= s.session+syncInterval {
			s.end("an unreachable sidecar holds the lease")
		}
	}
}

// confirm asks the active sidecar whether the replica is in sync, if that is due.
func (s *syncTracker) confirm(env Environment) {
	if s.inSync && time.Since(s.confirmedAt) < syncInterval {
		return
	}

	// A leader that has just resumed may not know yet that it was replaced, and would vouch for itself.
	if time.Since(s.resumedAt) < pollInterval {
		return
	}

	// Without a response the last one stands, because the active sidecar may just have died.
	inSync, known := env.InSync()
	if !known {
		return
	}
	s.inSync = inSync
	s.confirmedAt = time.Now()
}

// endIfUncertain ends the sync once another sidecar could have become active, committed and died without being noticed.
func (s *syncTracker) endIfUncertain() {
	if s.wasSuspended() {
		s.end("the process was suspended or got no CPU time")
		s.resumedAt = time.Now()
	}

	// A lease outlives its holder by a session, so any shorter gap between two reads would have shown it.
	if timeSince(s.informedAt) >= max(s.session, mirror.MinLeaseSession) {
		s.end("it could reach neither the active sidecar nor the lease")
	}
}

// end makes the replica count as lagging, and logs why.
func (s *syncTracker) end(why string) {
	if s.inSync {
		s.logger.Info("this replica no longer counts as in sync, until an active sidecar confirms it", "why", why)
	}
	s.inSync = false
}

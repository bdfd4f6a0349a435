package mirror

import (
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

const (
	releaseTimeout = 5 * time.Second // for the final release, unless Config.Until allows more
	releaseStall   = 3 * time.Second // without progress, after which the upstream or the log is unresponsive
)

// joinGrace is how long a stopping sidecar waits for a JoinGroup in flight. Otherwise the request could arrive after
// the group was found empty, and leave a placeholder behind until its session expires.
const joinGrace = 250 * time.Millisecond

// finalRelease follows the release of all groups by the last sidecar of a cluster.
type finalRelease struct {
	lease     *lease
	startedAt time.Time
	deadline  time.Time // Config.Until

	ordered    bool // the Machine has been told to release its groups
	remaining  ownership.ReleaseProgress
	progressAt time.Time // when the number of remaining groups last changed
}

// poll orders the release as soon as the lease allows writes, and reads its progress. It reports false if the term is
// over.
func (r *finalRelease) poll() (active bool) {
	groupsBefore := r.remaining.Groups
	active = r.lease.loop.Call(r.lease.term, func(now time.Time, machine *ownership.Machine) {
		if !r.ordered && r.lease.is(current) {
			r.ordered = true
			machine.ReleaseAll(now)
		}
		r.remaining = machine.Releasing()
	})

	if active && r.remaining.Groups != groupsBefore {
		r.progressAt = time.Now()
	}
	return active
}

// isUnreachable reports whether the requests for which the release waits have failed to get a response. Until it is
// ordered, that includes those of the lease.
func (r *finalRelease) isUnreachable() bool {
	waitsForLease := !r.ordered && r.lease.health.unreachable.Load()
	return waitsForLease || r.remaining.Unreachable
}

// isStalled reports whether the release has stopped making progress.
func (r *finalRelease) isStalled(now time.Time) bool {
	return r.isUnreachable() || now.Sub(r.progressAt) >= releaseStall
}

// isSlow reports whether the release has used up the time that it gets whatever the deadline.
func (r *finalRelease) isSlow(now time.Time) bool { return now.Sub(r.startedAt) >= releaseTimeout }

func (r *finalRelease) isOverdue(now time.Time) bool { return r.isSlow(now) && !now.Before(r.deadline) }

// isUpstreamSilent reports whether an attempt to give up the lease would probably only time out. Groups that have
// failed to reach their own coordinators are no sign of that, but requests that hang are.
func (r *finalRelease) isUpstreamSilent(now time.Time) bool {
	requestsHang := r.isStalled(now) && !r.remaining.Unreachable
	return requestsHang || r.lease.health.unreachable.Load()
}

// releaseAll releases all groups, and reports whether the lease should be given up too. It continues until Config.Until
// while it makes progress, or while offsets are unwritten: those are lost if the disk goes with the sidecar.
func (m *Mirror) releaseAll(l *lease) (giveUpLease bool) {
	start := time.Now()
	release := finalRelease{lease: l, startedAt: start, progressAt: start, deadline: m.Config.Until()}

	m.cancelJoinsSoon()
	l.stopping.Store(true)
	m.signalWork()

	warned := false
	for {
		active := release.poll()
		if !active || l.is(superseded) {
			// The groups are no longer this sidecar's to release.
			return false
		}

		now := time.Now()
		unwritten := release.remaining.Unwritten
		switch {
		case release.remaining.Groups == 0:
			return true

		case unwritten == 0:
			// Only placeholders are left, and they expire by themselves.
			if release.isStalled(now) || release.isOverdue(now) {
				return !release.isUpstreamSilent(now)
			}

		case release.isUnreachable() || release.isSlow(now):
			hasTimeToRetry := release.deadline.Sub(now) > ownership.UrgentRetry
			if !hasTimeToRetry {
				m.logger.Warn("could not mirror the final offsets", "groups", unwritten,
					"hint", "keep the data directory: it has the only copy of these offsets")
				return false
			}
			if !warned {
				warned = true
				m.logger.Warn("waiting to mirror the final offsets", "groups", unwritten, "until", release.deadline,
					"hint", "this is the last sidecar; send a second signal to exit immediately")
			}
		}
		time.Sleep(progressInterval)
	}
}

// cancelJoinsSoon keeps the joins in flight from holding up a stop for Kafka's initial rebalance delay.
func (m *Mirror) cancelJoinsSoon() {
	// The placeholder of a cancelled join could be taken for the rival's, and would then be left behind.
	if m.findings.load().hasRival {
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for action, cancel := range m.actions {
		if action.Kind == ownership.Join {
			time.AfterFunc(joinGrace, cancel)
		}
	}
}

// confirmRelease waits up to releaseStall for the records that release the groups to be replicated. It returns an error
// if that fails, or if releaseAll gave up. The next start treats a group without such a record as after a crash.
func (m *Mirror) confirmRelease(l *lease) error {
	var remaining ownership.ReleaseProgress
	m.loop.Call(l.term, func(_ time.Time, machine *ownership.Machine) { remaining = machine.Releasing() })

	// The goroutine ends when the event loop stops, at the latest.
	replicated := make(chan error, 1)
	go func() { replicated <- m.loop.Barrier(l.term) }()

	var err error
	select {
	case err = <-replicated:
	case <-time.After(releaseStall):
		err = fmt.Errorf("the release was not replicated within %v", releaseStall)
	}

	switch {
	case l.is(superseded):
		// The groups are no longer this cluster's to release.
		return nil
	case err != nil:
		return err
	case remaining.Groups > 0:
		return fmt.Errorf("could not release %d of the groups", remaining.Groups)
	}
	return nil
}

package mirror

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
)

const (
	peerCheckInterval = 5 * time.Second // between checks whether another sidecar is active
	peerSettledAfter  = time.Second     // a sidecar that has been active for so long has replicated its first entries

	maxReleaseRetries = 2 // of the final release, after elections
)

// MayHaveLapsed reports whether no sidecar was active for so long that the claims may have expired.
func (m *Mirror) MayHaveLapsed(now time.Time) bool {
	return now.Sub(time.UnixMilli(m.guardedAt.Load())) > ownership.ClaimSession-2*peerCheckInterval
}

// SetGuardedAt records that at this time a sidecar kept the claims, and had replicated any lapse before it.
func (m *Mirror) SetGuardedAt(at time.Time) { m.guardedAt.Store(at.UnixMilli()) }

// outcome is how an activation has ended.
type outcome struct {
	term       uint64
	releaseErr error // set if the sidecar was stopping, and may have failed to release some groups
}

// Run keeps the lease whenever the coordinator is active, until ctx is done. If it is still active then, no sidecar
// succeeds it, so Run writes the last offsets and releases all groups. If an election interrupts that, Run waits for
// the outcome, and resumes if this sidecar has won.
func (m *Mirror) Run(ctx context.Context) {
	var last outcome
	for ctx.Err() == nil {
		term, changed := m.loop.Activation()
		if term == 0 {
			m.watchPeers(ctx, changed)
			continue
		}
		err := m.runActivation(ctx, term, changed)
		last = outcome{term: term, releaseErr: err}
	}

	if err := m.releaseAfterElections(ctx, last); err != nil {
		m.logger.Warn("some groups may not have been released", "err", err, "hint",
			"reset or delete groups through a running sidecar; the next start may undo changes made directly in Kafka")
	}
}

// watchPeers keeps track of when another sidecar last kept the claims, so that a failover to this one does not count as
// a lapse. It returns when ctx is done or changed is closed.
func (m *Mirror) watchPeers(ctx context.Context, changed <-chan struct{}) {
	peerWasActive := false
	for ctx.Err() == nil {
		// A peer counts only at the second check in a row. By then it has replicated any lapse before its activation.
		peerIsActive := m.Config.PeerIsActive()
		wait := peerSettledAfter
		if peerIsActive && peerWasActive {
			m.SetGuardedAt(time.Now())
			m.served.Store(true)
			wait = peerCheckInterval
		}

		// Round selects the wall clock, which also advances while the machine sleeps.
		checkedAt := time.Now().Round(0)
		select {
		case <-ctx.Done():
			return
		case <-changed:
			return
		case <-time.After(wait):
		}

		// After a suspension, what this sidecar knows of its peers is out of date.
		wasSuspended := time.Since(checkedAt) >= 2*peerCheckInterval
		peerWasActive = peerIsActive && !wasSuspended
	}
}

// releaseAfterElections releases the groups in any term that a stopping sidecar wins after its last activation. It
// returns the error of the last release, unless a peer has been active since and is responsible for the groups.
func (m *Mirror) releaseAfterElections(ctx context.Context, last outcome) error {
	for retries := 0; ; retries++ {
		var latestTerm uint64
		if m.Config.WaitForElection != nil {
			latestTerm = m.Config.WaitForElection()
		}

		term, changed := m.loop.Activation()
		wonNewTerm := term != 0 && term != last.term
		if wonNewTerm && retries < maxReleaseRetries {
			err := m.runActivation(ctx, term, changed)
			last = outcome{term: term, releaseErr: err}
			continue
		}

		latestOwnTerm := max(last.term, term)
		if latestTerm > latestOwnTerm {
			return nil
		}
		return last.releaseErr
	}
}

// runActivation keeps the lease until the term has ended. If ctx is done first, it releases all groups, and returns an
// error if that may have failed.
func (m *Mirror) runActivation(ctx context.Context, term uint64, ended <-chan struct{}) (releaseErr error) {
	defer panics.Recover(m.loop.Abort)

	m.findings.recordActivation()
	l := newLease(m, term)

	// The lease outlasts ctx, because it is still needed while the groups are released.
	leaseCtx, stopLease := context.WithCancel(context.WithoutCancel(ctx))
	defer stopLease()
	var running panics.WaitGroup
	running.Go(func() {
		defer panics.Recover(m.loop.Abort)
		l.run(leaseCtx)
	})

	select {
	case <-ended:
	case <-ctx.Done():
	}

	var confirming panics.WaitGroup
	giveUpLease := false
	switch {
	case ctx.Err() == nil:
		// Only the term has ended. The next active sidecar takes the claims and the lease over.
	case m.AwaitsLease():
		// A cluster that has never served has no groups to release.
		giveUpLease = true
	default:
		giveUpLease = m.releaseAll(l)

		// This runs while the lease is given up, so that their timeouts overlap.
		confirming.Go(func() { releaseErr = m.confirmRelease(l) })
	}

	stopLease()
	running.Wait()
	m.conflict.Store(nil)
	m.contested.Store(false)
	if giveUpLease {
		l.giveUp()
	}

	confirming.Wait()
	return releaseErr
}

package mirror

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const (
	peerCheckInterval = 5 * time.Second // between checks whether another sidecar is active
	peerSettledAfter  = time.Second     // a sidecar that has been active for so long has replicated its first entries

	progressInterval = 10 * time.Millisecond // between checks on a flush or the final release
	releaseTimeout   = 5 * time.Second       // for the final release, unless Config.Until allows more
	releaseStall     = 3 * time.Second       // without progress, after which the upstream or the log is unresponsive

	maxReleaseRetries = 2 // of the final release, after elections
)

// Loop is the coordinator's event loop. Its methods block, so only other goroutines may call them.
type Loop interface {
	// Activation returns the term in which the coordinator is active, or 0, and a channel that is closed when that
	// changes.
	Activation() (term uint64, changed <-chan struct{})
	// Call runs f on the event loop and carries out the Machine's output. It reports false if the term is over.
	Call(term uint64, f func(now time.Time, m *ownership.Machine)) bool
	// Serve opens an activation that has waited for the lease to requests. See [Mirror.AwaitsLease].
	Serve(term uint64)
	// Barrier waits until all earlier records are replicated and a read barrier has passed.
	Barrier(term uint64) error
	// Abort restarts the coordinator after another goroutine has panicked.
	Abort(cause error)
	// Topics returns the cache of upstream topics, and Refresh updates some of them.
	Topics() group.Topics
	Refresh(ctx context.Context, names []string, ids [][16]byte) error
}

// Config configures a Mirror and the ownership.Machine that it works for.
type Config struct {
	Modes        ownership.Modes
	Every        time.Duration // between writes of a group's offsets
	Promptly     bool          // write sooner than that, as far as the load allows
	Transactions bool          // allow transactional commits in every mode
	// These are those of [ownership.Config].
	RequireImport, RejectDirect bool
	MaxClaims, MaxBacklog       int
	IdleAfter                   time.Duration

	// Cluster is the name of the sidecar cluster.
	Cluster string
	// Self is this sidecar.
	Self Identity
	// Scope, if set, returns the scope on which the cluster's sidecars agree. See [Identity.Scope].
	Scope func() string
	// ClusterID distinguishes this cluster from others of that name.
	ClusterID func() string
	// KafkaID returns the upstream cluster id, or "" while it is unknown.
	KafkaID func() string
	// Peers is true if there are other sidecars, or may be.
	Peers bool
	// PeerIsActive reports whether another sidecar of this cluster is active.
	PeerIsActive func() bool
	// IsNew, if set, reports whether this sidecar has created its cluster, which must then get the lease first.
	IsNew func() bool
	// Recovery is that of [ownership.Config].
	Recovery func() ownership.Recovery
	// Superseded is called, perhaps more than once, when another cluster has superseded this one.
	Superseded func()
	// Until returns the time by which the last sidecar must have released its groups when it stops.
	Until func() time.Time
	// WaitForElection, if set, is called during a stop. If an election has interrupted the release of the groups, it blocks
	// until this sidecar is active again, the winner no longer needs it for its quorum, or time runs out. It returns the
	// latest term in which any sidecar has been active.
	WaitForElection func() (latestTerm uint64)
}

// Mirror carries out the actions of an ownership.Machine.
type Mirror struct {
	Config     Config
	loop       Loop
	upstream   api.Requester
	logger     *slog.Logger
	metrics    *tracing.Metrics
	localTopic bool // the sidecars serve __consumer_offsets themselves

	guardedAt atomic.Int64                 // Unix milliseconds when a sidecar was last known to keep the claims
	hasWork   chan struct{}                // signals that the Machine is tracking groups
	conflict  atomic.Pointer[NameConflict] // set while another cluster of this name keeps the lease
	contested atomic.Bool                  // see Contested
	served    atomic.Bool                  // the wait of a new cluster is over

	largeReads chan struct{} // one token for each large readPending in flight

	findings sharedFindings

	mu      sync.Mutex
	status  ownership.Status
	actions map[*ownership.Action]context.CancelFunc // in flight
}

// New returns a Mirror. localTopic is [group.Config.LocalOffsetsTopic].
func New(config Config, localTopic bool, loop Loop, upstream api.Requester, logger *slog.Logger,
	metrics *tracing.Metrics) *Mirror {
	return &Mirror{
		Config: config, loop: loop, upstream: upstream, logger: logger, metrics: metrics, localTopic: localTopic,
		hasWork: make(chan struct{}, 1), actions: map[*ownership.Action]context.CancelFunc{},
		largeReads: make(chan struct{}, maxLargeReads),
	}
}

// MayHaveLapsed reports whether no sidecar was active for so long that the claims may have expired.
func (m *Mirror) MayHaveLapsed(now time.Time) bool {
	return now.Sub(time.UnixMilli(m.guardedAt.Load())) > ownership.ClaimSession-2*peerCheckInterval
}

// SetGuardedAt records that at this time a sidecar kept the claims, and had replicated any lapse before it.
func (m *Mirror) SetGuardedAt(at time.Time) { m.guardedAt.Store(at.UnixMilli()) }

// Start carries out an action in the background, and reports its result to the Machine of the given term.
func (m *Mirror) Start(ctx context.Context, term uint64, a *ownership.Action) {
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	m.mu.Lock()
	m.actions[a] = cancel
	m.mu.Unlock()
	go func() {
		defer panics.Recover(m.loop.Abort)
		defer cancel()
		r := &ownership.Result{}
		if a.Kind.Mutates() {
			r.Err = m.loop.Barrier(term)
		}
		if r.Err == nil {
			r.Err = m.execute(ctx, a, r)
		}
		if r.Err != nil && ctx.Err() == context.Canceled {
			r.Err = context.Canceled
		}
		m.mu.Lock()
		delete(m.actions, a)
		m.mu.Unlock()
		m.loop.Call(term, func(now time.Time, machine *ownership.Machine) { machine.Finish(now, a, r) })
	}()
}

// Run keeps the lease whenever the coordinator is active, until ctx is done. If it is still active then, no sidecar
// succeeds it, so Run writes the last offsets and releases all groups. If an election interrupts that, Run waits for
// the outcome, and resumes if this sidecar has won.
func (m *Mirror) Run(ctx context.Context) {
	var ownTerm uint64 // of this sidecar's latest activation
	var releaseErr error
	for peerWasActive := false; ctx.Err() == nil; {
		term, changed := m.loop.Activation()
		if term != 0 {
			ownTerm, releaseErr = term, m.runActivation(ctx, term, changed)
			peerWasActive = false
			continue
		}
		peerIsActive, wait := m.Config.PeerIsActive(), peerSettledAfter
		if peerIsActive && peerWasActive {
			m.SetGuardedAt(time.Now())
			m.served.Store(true)
			wait = peerCheckInterval
		}
		peerWasActive = peerIsActive
		checkedAt := time.Now().Round(0)
		select {
		case <-ctx.Done():
		case <-changed:
			peerWasActive = false
		case <-time.After(wait):
			// After a pause, what this sidecar knows of its peers is out of date.
			peerWasActive = peerWasActive && time.Since(checkedAt) < 2*peerCheckInterval
		}
	}
	// Release the groups in any term that runActivation has not handled yet.
	var latestTerm uint64
	for retries := 0; ; retries++ {
		if m.Config.WaitForElection != nil {
			latestTerm = m.Config.WaitForElection()
		}
		term, changed := m.loop.Activation()
		if term == 0 || term == ownTerm || retries == maxReleaseRetries {
			ownTerm = max(ownTerm, term) // an unhandled term is not a peer's
			break
		}
		ownTerm, releaseErr = term, m.runActivation(ctx, term, changed)
	}
	if peerTookOver := latestTerm > ownTerm; releaseErr != nil && !peerTookOver {
		m.logger.Warn("some groups may not have been released", "err", releaseErr,
			"hint", "reset or delete groups through a running sidecar; the next start may undo changes made directly in Kafka")
	}
}

// runActivation keeps the lease until the term has ended. If ctx is done first, it releases all groups, and returns an
// error if that may have failed.
func (m *Mirror) runActivation(ctx context.Context, term uint64, ended <-chan struct{}) (releaseErr error) {
	defer panics.Recover(m.loop.Abort)
	m.findings.recordActivation()
	l := newLease(m, term)
	leaseCtx, stopLease := context.WithCancel(context.WithoutCancel(ctx))
	defer stopLease()
	var running, confirming panics.WaitGroup
	running.Go(func() {
		defer panics.Recover(m.loop.Abort)
		l.run(leaseCtx)
	})
	resignLease := false
	select {
	case <-ended:
	case <-ctx.Done():
	}
	if ctx.Err() != nil && m.AwaitsLease() { // it has no groups to release
		resignLease = true
	} else if ctx.Err() != nil {
		resignLease = m.releaseAll(l)
		confirming.Go(func() { releaseErr = m.confirmRelease(l) }) // concurrently with l.giveUp, so the timeouts overlap
	}
	stopLease()
	running.Wait()
	m.conflict.Store(nil)
	m.contested.Store(false)
	if resignLease {
		l.giveUp()
	}
	confirming.Wait()
	return releaseErr
}

// confirmRelease waits up to releaseStall for the records that release the groups to be replicated. It returns an error
// if that fails, or if releaseAll gave up: the next start treats a group without such a record as it would after a crash.
func (m *Mirror) confirmRelease(l *lease) error {
	var p ownership.ReleaseProgress
	m.loop.Call(l.term, func(_ time.Time, machine *ownership.Machine) { p = machine.Releasing() })
	replicated := make(chan error, 1)
	go func() { replicated <- m.loop.Barrier(l.term) }() // it returns when the event loop stops, at the latest
	var err error
	select {
	case err = <-replicated:
	case <-time.After(releaseStall):
		err = fmt.Errorf("the release was not replicated within %v", releaseStall)
	}
	if l.is(superseded) {
		return nil // the groups are no longer this cluster's to release
	}
	if err == nil && p.Groups > 0 {
		err = fmt.Errorf("could not release %d of the groups", p.Groups)
	}
	return err
}

// joinGrace is how long a stopping sidecar waits for a JoinGroup in flight. Otherwise the request could arrive after
// the group was found empty, and leave a placeholder behind until its session expires.
const joinGrace = 250 * time.Millisecond

// releaseAll releases all groups, and reports whether the lease should be given up too. It continues until Config.Until
// while it makes progress, or while offsets are unwritten: those are lost if the disk goes with the sidecar.
func (m *Mirror) releaseAll(l *lease) bool {
	start, until := time.Now(), m.Config.Until()
	m.mu.Lock()
	for a, cancel := range m.actions {
		// Do not wait for Kafka's initial rebalance delay, unless the placeholder could then be taken for a rival's.
		if a.Kind == ownership.Join && !m.findings.load().hasRival {
			time.AfterFunc(joinGrace, cancel)
		}
	}
	m.mu.Unlock()
	l.stopping.Store(true)
	m.signalWork()
	var p ownership.ReleaseProgress
	progressAt, started, warned := start, false, false
	for ; ; time.Sleep(progressInterval) {
		before := p
		active := m.loop.Call(l.term, func(now time.Time, machine *ownership.Machine) {
			if !started && l.is(current) {
				started = true
				machine.ReleaseAll(now)
			}
			p = machine.Releasing()
		})
		if !active || l.is(superseded) {
			return false // the groups are no longer this sidecar's to release
		}
		now := time.Now()
		if p.Groups != before.Groups {
			progressAt = now
		}
		unreachable := p.Unreachable || !started && l.health.unreachable.Load()
		stalled := unreachable || now.Sub(progressAt) >= releaseStall && p.Unwritten == 0
		overdue := now.Sub(start) >= releaseTimeout && (p.Unwritten > 0 || !now.Before(until))
		switch {
		case p.Groups == 0:
			return true
		case !stalled && !overdue: // keep waiting
		case p.Unwritten == 0: // their placeholders expire
			return !l.health.unreachable.Load() && (p.Unreachable || !stalled) // not if the upstream cluster is silent
		case until.Sub(now) <= ownership.UrgentRetry:
			m.logger.Warn("could not mirror the final offsets", "groups", p.Unwritten,
				"hint", "keep the data directory: it has the only copy of these offsets")
			return false
		case !warned:
			warned = true
			m.logger.Warn("waiting to mirror the final offsets", "groups", p.Unwritten,
				"until", until, "hint", "this is the last sidecar; send a second signal to exit immediately")
		}
	}
}

// Flush writes all changes at once. It returns after the attempt, or after ownership.FlushTimeout.
func (m *Mirror) Flush(ctx context.Context) {
	term, _ := m.loop.Activation()
	ctx, cancel := context.WithTimeout(ctx, ownership.FlushTimeout)
	defer cancel()
	flushed := false
	active := m.loop.Call(term, func(now time.Time, machine *ownership.Machine) {
		machine.Flush(now)
		flushed = machine.Flushed()
	})
	for active && !flushed && sleep(ctx, progressInterval) {
		active = m.loop.Call(term, func(_ time.Time, machine *ownership.Machine) { flushed = machine.Flushed() })
	}
}

func (m *Mirror) signalWork() {
	select {
	case m.hasWork <- struct{}{}:
	default:
	}
}

// sleep waits for d, and reports false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

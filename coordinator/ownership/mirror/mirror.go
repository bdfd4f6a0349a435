package mirror

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// progressInterval is the time between checks on a flush, the final release or the lease's findings.
const progressInterval = 10 * time.Millisecond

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
	Modes    ownership.Modes
	Every    time.Duration // between writes of a group's offsets
	Promptly bool          // write sooner than that, as far as the load allows
	// These are those of [ownership.Config].
	RequireImport, RejectDirect, EmbeddedBroker bool
	MaxClaims, MaxBacklog                       int
	IdleAfter                                   time.Duration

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
	// ExtraWait is that of [ownership.Config].
	ExtraWait func() time.Duration
	// RefreshUrgently, if set, replaces [Loop.Refresh] in an urgent action.
	RefreshUrgently func(ctx context.Context, names []string, ids [][16]byte) error
	// CreateTopic, if set, creates the sidecars' own topic.
	CreateTopic func(ctx context.Context, topic string) error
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
	// WaitForElection, if set, is called during a stop. If an election has interrupted the release of the groups, it
	// blocks until this sidecar is active again, the winner no longer needs it for its quorum, or time runs out. It
	// returns the latest term in which any sidecar has been active.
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

	largeReads chan struct{} // one token for each large fetchStable in flight

	findings sharedFindings

	mu      sync.Mutex
	status  ownership.Status
	actions map[*ownership.Action]context.CancelFunc // in flight
}

// New returns a Mirror. localTopic is [group.Config.LocalOffsetsTopic].
func New(config Config, localTopic bool, loop Loop, upstream api.Requester, logger *slog.Logger,
	metrics *tracing.Metrics) *Mirror {
	return &Mirror{
		Config:     config,
		loop:       loop,
		upstream:   upstream,
		logger:     logger,
		metrics:    metrics,
		localTopic: localTopic,
		hasWork:    make(chan struct{}, 1),
		actions:    map[*ownership.Action]context.CancelFunc{},
		largeReads: make(chan struct{}, maxLargeReads),
	}
}

// Start carries out an action in the background, and reports its result to the Machine of the given term.
func (m *Mirror) Start(ctx context.Context, term uint64, a *ownership.Action) {
	if a.Urgent {
		ctx = api.WithUrgency(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	m.mu.Lock()
	m.actions[a] = cancel
	m.mu.Unlock()

	go func() {
		defer panics.Recover(m.loop.Abort)
		defer cancel()

		result := &ownership.Result{}
		if a.Kind.Mutates() {
			// Only the active sidecar may write upstream, and its successor must find the write on record.
			result.Err = m.loop.Barrier(term)
		}
		if result.Err == nil {
			result.Err = m.execute(ctx, a, result)
		}

		// Whatever error a cancellation has caused, it is no failure of the upstream cluster.
		if result.Err != nil && ctx.Err() == context.Canceled {
			result.Err = context.Canceled
		}

		m.mu.Lock()
		delete(m.actions, a)
		m.mu.Unlock()
		m.loop.Call(term, func(now time.Time, machine *ownership.Machine) { machine.Finish(now, a, result) })
	}()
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
	for active && !flushed && sleep.For(ctx, progressInterval) {
		active = m.loop.Call(term, func(_ time.Time, machine *ownership.Machine) { flushed = machine.Flushed() })
	}
}

// signalWork wakes a lease that waits until it is needed.
func (m *Mirror) signalWork() {
	select {
	case m.hasWork <- struct{}{}:
	default:
	}
}

package mirror

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits and times of the mirror.
const (
	mirrorSettles  = 1024 // groups settled at a time: some of the upstream's coordinators may not answer
	settlesAtOnce  = 128  // of those that may still be answered soon: each takes some 20 KB
	answersSoon    = time.Second
	mirrorJoins    = 128            // also groups whose claim is being made: Kafka lets a first member wait for 3 s, with a connection of its own
	mirrorMoves    = 1024           // also groups moving to another home, which wait for their members
	maxChanged     = 1 << 16        // changed offsets remembered between two checks; beyond that, only their groups
	maxPending     = 1 << 17        // the same until they are written; a group with more is compared as a whole
	maxSettled     = 1 << 16        // offsets in the hands of workers, of all groups together: each takes some hundred bytes
	comparesAfter  = time.Second    // after an activation began: clients come first
	refreshEvery   = 24 * time.Hour // all offsets are written anew, so that they do not expire there
	retryFirst     = time.Second    // after a failure; doubles
	retrySlowest   = time.Minute
	looksForOthers = 5 * time.Second // between two checks whether another sidecar is active
	doubtsWithin   = time.Second     // a sidecar that has been active for so long has replicated its first entries
	flushTimeout   = time.Second     // for the last offsets when leadership is handed over
	unasked        = time.Hour       // until trouble with a group is forgotten
	unbarred       = 5 * time.Minute // the same for a refusal because the group is of another kind: that ends a consumer
)

// Upstream is the upstream cluster, with its own group coordinator (upstream.Client).
type Upstream interface {
	// Request sends a request to the right broker and gives the response, including its Kafka errors. It gives an error
	// if there was no response, or no coordinator.
	Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error)
}

// Config of a Mirror.
type Config struct {
	Modes Modes
	Every time.Duration // how often a group's changed offsets are written to the upstream
	// Transactions lets groups that commit in transactions live at the upstream, whatever their mode.
	Transactions bool
	// OwnTopic is [group.Config.LocalOffsetsTopic].
	OwnTopic bool
	// Cluster is the name of these sidecars, by which they recognise their own traces at the upstream.
	Cluster string
	// ClusterID distinguishes this cluster from an earlier one of that name; "" while it is not known.
	ClusterID func() string
	// KafkaID is the upstream's cluster id; "" while it is not known. Another Kafka has offsets of its own.
	KafkaID func() string
	// Led says whether another sidecar is active.
	Led func() bool
	// Superseded is called, perhaps more than once, when another cluster has replaced this one.
	Superseded func()
	Peers      bool // there are other sidecars, or may be
	// Until gives the time until which the last sidecar may wait at its end for a silent upstream; the zero time: not at all.
	Until func() time.Time
}

// Mirror connects this coordinator with the upstream's own: it reads a group's offsets there before the group's first use
// here, and writes back what the group commits here. So lag tools keep working, and no position is lost with the last
// sidecar. It works while the coordinator is active. Only a group's first request waits for it.
//
// One goroutine, [Mirror.Run], keeps a job for each group and lets a few workers settle those that are due.
type Mirror struct {
	Config   Config
	loop     Loop
	upstream Upstream
	logger   *slog.Logger
	metrics  *tracing.Metrics
	flushes  chan chan struct{}
	begun    chan struct{} // a group was taken over: claim it before others join it there
	none     bool          // see None
	passes   bool          // some groups begin at the upstream
	led      atomic.Int64  // when a sidecar was last known to be active, with the doubt replicated that it had (group.State.Doubt), Unix ms

	delayed atomic.Int64 // when a commit last had to wait for the log, Unix ms

	takeovers takeovers // the loop alone uses them

	mu        sync.Mutex
	changed   map[string][]byte   // by record key: the newest values of offsets, since they were last taken
	crowded   map[string]struct{} // groups with further changed offsets
	gathered  map[string]struct{} // groups whose members have changed
	imported  map[string]bool     // groups taken over since the last take; true: the upstream's offsets may differ
	reads     map[string]*reading
	denied    map[string]denial      // groups that are served without their offsets there
	insisting map[string]*insistence // groups for which the upstream has recently answered with errors
	occupied  map[string]occupation  // groups not served here, as others use them there
	waits     map[string]*wait       // what moving groups wait for
	untaken   map[string]untaken     // why groups could not be handed over
	troubles  map[string]string      // why the offsets of groups do not reach the upstream
	held      int                    // groups in which the placeholder is, without the sidecars' own
	lag       time.Duration          // how long the oldest unwritten change has waited
	// unprotected are the groups with members that are not held there, by name.
	unprotected []Unprotected
}

// New makes a Mirror for a coordinator's loop, before that runs.
func New(loop Loop, config Config, upstream Upstream, logger *slog.Logger, metrics *tracing.Metrics) *Mirror {
	return &Mirror{
		Config: config, loop: loop, upstream: upstream, logger: logger, metrics: metrics, flushes: make(chan chan struct{}), begun: make(chan struct{}, 1),
		passes: config.Modes.passes(), takeovers: newTakeovers(),
		changed: map[string][]byte{}, reads: map[string]*reading{}, denied: map[string]denial{}, occupied: map[string]occupation{},
		insisting: map[string]*insistence{}, waits: map[string]*wait{}, untaken: map[string]untaken{}, troubles: map[string]string{},
	}
}

// None is the Mirror where no offsets are shared with the upstream. It does not run and keeps nothing.
func None() *Mirror {
	m := New(nil, Config{}, nil, nil, nil)
	m.none = true
	return m
}

// Replicated takes in the records of an activation that are replicated.
func (m *Mirror) Replicated(records []replicate.Record) {
	if m.none {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range records {
		switch id, of := group.Concerns(group.Record(r)); of {
		case group.Deletion:
			m.recall(string(id), true)
		case group.Membership:
			add(&m.gathered, string(id))
			m.hurry()
		case group.Departure:
			m.hurry()
		case group.Offset:
			if _, again := m.changed[string(r.Key)]; !again && len(m.changed) >= maxChanged {
				add(&m.crowded, string(id))
				continue
			}
			m.changed[string(r.Key)] = r.Value
		}
	}
}

func add(to *map[string]struct{}, id string) {
	if *to == nil {
		*to = map[string]struct{}{}
	}
	(*to)[id] = struct{}{}
}

// Guarded notes that a sidecar was active at that moment, and kept others out of the groups.
func (m *Mirror) Guarded(at time.Time) { m.led.Store(at.UnixMilli()) }

// Ended drops the unwritten changes of an ended activation: the next one compares. That one also finds out anew which groups
// it cannot use, perhaps at another sidecar. Until now this one was active, and guarded says that it kept others out of the groups.
func (m *Mirror) Ended(guarded bool) {
	if guarded {
		m.Guarded(time.Now())
	}
	m.takeovers.drop()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changed = map[string][]byte{}
	m.crowded, m.gathered, m.imported, m.unprotected = nil, nil, nil, nil
	clear(m.denied)
	clear(m.occupied)
	clear(m.insisting)
	clear(m.untaken)
	m.metrics.Set(tracing.GroupsUnprotected, 0)
	m.count()
}

// Run works until ctx is done. If this coordinator is still active then, no sidecar continues after it: Run writes the
// last offsets and gives the groups back.
func (m *Mirror) Run(ctx context.Context) {
	for led := false; ; {
		term, changed := m.loop.Activation()
		if term != 0 {
			led = false
			newDispatcher(&activation{Mirror: m, term: term, over: changed, began: time.Now()}).run(ctx)
		}
		before, next := led, looksForOthers
		if led = m.Config.Led(); led && before {
			m.Guarded(time.Now())
		} else if led {
			next = doubtsWithin
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			led = false
		case <-time.After(next):
		}
	}
}

// Flush writes all changes at once. It returns after the attempt, which takes a second at most.
func (m *Mirror) Flush(ctx context.Context) {
	term, changed := m.loop.Activation()
	if term == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	done := make(chan struct{})
	select {
	case m.flushes <- done:
	case <-changed:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-changed:
	case <-ctx.Done():
	}
}

// hurry lets the mirror handle new changes at once.
func (m *Mirror) hurry() {
	select {
	case m.begun <- struct{}{}:
	default:
	}
}

func (m *Mirror) isActive() bool {
	term, _ := m.loop.Activation()
	return term != 0
}

// look runs a function that only reads on the coordinator's loop, and says whether it did.
func (m *Mirror) look(f func(*group.State)) bool { return m.loop.Look(f) }

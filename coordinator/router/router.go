package router

import (
	"context"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Loop is the coordinator's loop. Only its own goroutine calls it, except for Change, LeadsUntil and Refused.
type Loop interface {
	// State is for reading; Record changes it.
	State() *group.State
	// Record lets the state yield records that no request waits for. It says whether the activation goes on.
	Record(now time.Time, f func() group.Effects) bool
	// Change runs f on the event loop and waits until its records are replicated. Only other goroutines may call it.
	Change(term uint64, f func(now time.Time, s *group.State) group.Effects) error
	// DiskIsFull says that nothing may be recorded now.
	DiskIsFull(now time.Time) bool
	// Term is the activation's; 0: it has ended.
	Term() uint64
	// LeadsUntil makes certain that this sidecar is active in term, and says until when no other can be.
	LeadsUntil(ctx context.Context, term uint64) (time.Time, error)

	// Step executes a request here at once.
	Step(r *queue.Request)
	// Confirm answers a request, once it is certain that this sidecar was allowed to.
	Confirm(now time.Time, r *queue.Request, reply group.Reply)
	// Fail answers a whole request with an error.
	Fail(r *queue.Request, code int16)
	// TurnAway is Fail for an error that stays until somebody acts.
	TurnAway(r *queue.Request, code int16, reason group.RejectReason, why, wayOut string)
	// Refused notes a refused client, for the log and reports.
	Refused(group.Rejection)
}

// Upstream is the upstream cluster, with its own group coordinator (upstream.Client).
type Upstream interface {
	mirror.Upstream
	// Relay lets a group's coordinator answer a client's own request, however long that takes. A request that is not sent by then
	// gives os.ErrDeadlineExceeded; with the zero time there is no limit.
	Relay(ctx context.Context, clientID, group string, req kmsg.Request, by time.Time) (kmsg.Response, error)
	// Forget says that the group's coordinator has changed since the last answer.
	Forget(group string)
}

// Config of a Router.
type Config struct {
	Loop     Loop
	Sessions *queue.Sessions
	Mirror   *mirror.Mirror
	Upstream Upstream // nil: no group is at home there
	Topics   group.Topics
	// CommitTimeout limits the time for which a request waits.
	CommitTimeout time.Duration
	Logger        *slog.Logger
	Metrics       *tracing.Metrics
}

// Router serves the requests that involve the upstream's coordinator.
type Router struct {
	loop     Loop
	sessions *queue.Sessions
	mirror   *mirror.Mirror
	upstream Upstream
	topics   group.Topics
	timeout  time.Duration
	logger   *slog.Logger
	metrics  *tracing.Metrics
	queued   *queue.Queue // sessions that wait for their turn to take over a group

	activation
}

// activation is the part of a Router that ends with an activation.
type activation struct {
	importing int                           // groups that are being taken over
	relayed   int                           // requests that the upstream has yet to answer
	draining  map[string]drainingMember     // by member id
	members   map[memberKey]*consumerMember // heartbeats.go
	commits   map[int64][]*queue.Request    // unanswered ones in transactions, by producer; the oldest first
	aborted   map[int64]bool                // producers that were told to abort, as their group moves

	leaves, inheritedLeaves pendingLeaves // sent by this activation, and by earlier ones
}

// New makes a Router, before its loop runs.
func New(c Config) *Router {
	return &Router{
		loop: c.Loop, sessions: c.Sessions, mirror: c.Mirror, upstream: c.Upstream, topics: c.Topics, timeout: c.CommitTimeout,
		logger: c.Logger, metrics: c.Metrics, queued: c.Sessions.NewQueue(c.CommitTimeout, upstreamIsSlow),
	}
}

// Began says whether others could use the groups at the upstream before this activation.
func (rt *Router) Began(now time.Time) (doubtful bool) {
	rt.inheritLeaves()
	return rt.mirror.Began(now)
}

// Replicated passes an activation's records on to the mirror.
func (rt *Router) Replicated(records []replicate.Record) { rt.mirror.Replicated(records) }

// CommitsWait slows the mirror down: the log needs the processor.
func (rt *Router) CommitsWait(now time.Time) { rt.mirror.CommitsWait(now) }

// Ended drops an activation's state. Guarded says that it kept others out of the groups.
func (rt *Router) Ended(guarded bool) {
	rt.activation = activation{}
	rt.mirror.Ended(guarded)
}

// Diverts serves a request that is not simply executed here, because of its row or its group's home, and says whether it did.
func (rt *Router) Diverts(r *queue.Request) bool {
	switch served := api.TraitsOf(r.Body).Strategy; {
	case served == api.Config:
		rt.serveConfigs(r)
	case rt.upstream == nil || r.Internal:
		return false
	case served == api.Transaction:
		rt.commitInTransaction(r)
	case served == api.AsShare:
		rt.serveThere(r, group.IsShare)
	case served == api.AsStreams:
		rt.serveThere(r, group.IsStreams)
	case served == api.Relay:
		rt.relayEach(r)
	default:
		return rt.passThrough(r)
	}
	return true
}

// Withhold is called as a request is executed here. Its answer will lack offsets that are pending in a transaction at the upstream.
func (rt *Router) Withhold(r *queue.Request) {
	if !r.Internal {
		r.Done = rt.mirror.Withhold(r.Body, r.Done)
	}
}

func (rt *Router) state() *group.State { return rt.loop.State() }

// homeOf says where a group is coordinated.
func (rt *Router) homeOf(id string) group.Home { return rt.mirror.Home(rt.state(), id) }

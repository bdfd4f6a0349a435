package router

import (
	"context"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Loop is the coordinator's event loop. Other goroutines may call only Change, Wake, Abort, SendDeadline and Refused.
type Loop interface {
	// State and Machine are for reading. Edit and Update change them.
	State() *group.State
	Machine() *ownership.Machine
	// Edit changes the State.
	Edit(now time.Time, f func(group.Editor))
	// Update calls f and carries out the Machine's output. It reports whether the activation continues.
	Update(f func(now time.Time, m *ownership.Machine)) bool
	// Route is like Update for a call to the Machine's Route.
	Route(r *ownership.Request) ownership.Decision
	// Change is Edit for other goroutines. It waits until the records are replicated.
	Change(term uint64, f func(group.Editor)) error
	// Wake is queue.Sessions.Wake for other goroutines.
	Wake(group string)
	// Abort restarts the coordinator after another goroutine has panicked.
	Abort(cause error)
	// DiskIsFull reports whether nothing may be recorded now.
	DiskIsFull(now time.Time) bool
	// Term returns the term of the activation, or 0 if it has ended.
	Term() uint64
	// SendDeadline confirms that this sidecar is active in term, and returns how long a request may rely on that: until
	// the others could have noticed a pause of this process. It is not a lease. A leadership transfer activates a
	// successor sooner, and then ends the term and its requests. SendDeadline then returns queue.ErrInactive.
	SendDeadline(ctx context.Context, term uint64) (time.Time, error)

	// Step executes a request locally.
	Step(r *queue.Request)
	// Confirm responds to a request once all earlier records are replicated, and the reply's read barrier has passed.
	// With reply.AcksEarlier, it also waits until every in-sync replica has stored them.
	Confirm(now time.Time, r *queue.Request, reply group.Reply)
	// Fail responds to a whole request with an error.
	Fail(r *queue.Request, code int16)
	// Refused records a rejected request for the log and reports.
	Refused(group.Rejection)
	// Diagnose takes a snapshot of a group. The result finds the members that count as stalled for a command, and may
	// run outside the event loop.
	Diagnose(id string, cmd *group.Command) (findStalled func() []string)
}

// Config configures a Router.
type Config struct {
	Loop      Loop
	Sessions  *queue.Sessions
	Ownership ownership.Config
	Mirror    *mirror.Mirror
	Upstream  api.Upstream // if nil, all groups are local
	Logger    *slog.Logger
	Metrics   *tracing.Metrics
	Tracer    *tracing.Tracer
	// AllowsLimits and AddPods are those of coordinator.Config.
	AllowsLimits func() bool
	AddPods      func(*group.Description)
}

// Router serves the requests that involve the upstream coordinator.
type Router struct {
	loop         Loop
	sessions     *queue.Sessions
	config       ownership.Config
	mirror       *mirror.Mirror
	upstream     api.Upstream
	logger       *slog.Logger
	metrics      *tracing.Metrics
	tracer       *tracing.Tracer
	allowsLimits func() bool
	addPods      func(*group.Description)
	routing      ownership.Request // reused, so that routing a request does not allocate

	activation
}

// activation is the part of a Router that ends with an activation.
type activation struct {
	relaysInFlight int
	commits        map[int64][]*queue.Request // transactional commits without a response, by producer, oldest first
	leaves         pendingLeaves

	// Members are added to these maps only with putBounded.
	evicting    map[memberKey]evictingMember  // classic members that were told to rejoin
	consumers   map[memberKey]*consumerMember // KIP-848 members that are relayed or being evicted
	generations map[memberKey]int32           // of relayed classic members
	hosts       map[memberKey]string          // of relayed members

	describeTimedOutAt time.Time // when a description last got no response in time
}

// New returns a Router.
func New(c Config) *Router {
	return &Router{
		loop:         c.Loop,
		sessions:     c.Sessions,
		config:       c.Ownership,
		mirror:       c.Mirror,
		upstream:     c.Upstream,
		logger:       c.Logger,
		metrics:      c.Metrics,
		tracer:       c.Tracer,
		allowsLimits: c.AllowsLimits,
		addPods:      c.AddPods,
	}
}

// Activate starts an activation.
func (rt *Router) Activate() { rt.inheritLeaves() }

// Deactivate drops the state of an activation.
func (rt *Router) Deactivate() { rt.activation = activation{} }

// Arrived must be called once for every request, before Sessions.Submit.
func (rt *Router) Arrived(r *queue.Request) {
	switch req := r.Body.(type) {
	case *kmsg.TxnOffsetCommitRequest:
		rt.orderCommit(r, req)
	case *kmsg.OffsetFetchRequest:
		rt.makeDenialRetriable(r)
	}
}

// Route reports whether the coordinator should execute a request now. If not, the Router has responded to it, or the
// request is waiting.
func (rt *Router) Route(r *queue.Request) (serve bool) {
	traits := api.TraitsOf(r.Body)
	switch {
	case r.Response != nil:
		rt.respondIfMirrored(r)
		return false
	case traits.Strategy == api.Config:
		rt.serveConfigs(r)
		return false
	case rt.upstream == nil:
		return true
	case rt.describeReleased(r):
		return false
	}
	return rt.routeByOwner(r)
}

// routeByOwner is Route for a request that the owner of its groups serves.
func (rt *Router) routeByOwner(r *queue.Request) (serve bool) {
	id, single := api.SingleGroup(r.Body)
	if !single {
		return rt.routeEach(r, api.GroupsOf(r.Body))
	}

	// A request must not overtake its producer's earlier commit, or our LeaveGroup for its member.
	if api.TraitsOf(r.Body).Strategy == api.Transaction && !rt.isProducersOldest(r) {
		rt.wait(r, id)
		return false
	}
	if rt.isLeaving(r.Body, id) {
		rt.waitForLeave(r, id)
		return false
	}

	decision := rt.loop.Route(rt.requestFor(r, id))
	return rt.carryOut(r, id, decision)
}

// requestFor returns r as the Machine sees it. The result is valid until the next call.
func (rt *Router) requestFor(r *queue.Request, id string) *ownership.Request {
	rt.routing = ownership.Request{
		Group: id, Body: r.Body, ClientID: r.Client.ID, Session: r.Client.Session, Wait: &r.Wait,
	}
	return &rt.routing
}

// routeEach is Route for a request that names no group, or several.
func (rt *Router) routeEach(r *queue.Request, ids []string) (serve bool) {
	// The local coordinator cannot execute such a request, and without a group it has no upstream coordinator either.
	if len(ids) == 0 && api.TraitsOf(r.Body).UpstreamOnly() {
		r.Done(r.Body.ResponseKind(), nil)
		return false
	}

	var local, others []string
	active := rt.updateFor(r, func(now time.Time, m *ownership.Machine) {
		local, others = api.Partition(ids, func(id *string) bool { return m.IsLocal(now, *id, r.Body) })
	})
	if !active {
		return false
	}
	if len(others) == 0 {
		rt.delayUntilMirrored(r, local...)
		return true
	}
	rt.split(r, local, others)
	return false
}

// carryOut acts on a decision, and reports whether the coordinator should execute the request.
func (rt *Router) carryOut(r *queue.Request, id string, d ownership.Decision) (serve bool) {
	switch d.Verdict {
	case ownership.Serve:
		rt.refuseDeniedTopics(r)
		rt.delayUntilMirrored(r, id)
		return rt.undoEviction(r, id)
	case ownership.Relay:
		rt.relayForOwner(r, id)
	case ownership.RelayOnce:
		rt.relayAs(r, id, relaying{verdict: d.Verdict})
	case ownership.TryUpstream:
		return rt.describeUnimported(r, id)
	case ownership.RelayOffsets:
		rt.relayOffsets(r, id, d.Claim)
	case ownership.Evict:
		rt.evict(r, id)
	case ownership.Wait:
		rt.sessions.Park(r, id, d.Until)
	case ownership.Reject:
		rt.reject(r, d)
	}
	return false
}

// wait parks a request until its group is woken, or rejects it if it has waited too long.
func (rt *Router) wait(r *queue.Request, id string) {
	rt.carryOut(r, id, rt.loop.Machine().WaitForMigration(time.Now(), rt.requestFor(r, id)))
}

// reject responds with an error. One that depends on the group's members waits for a read barrier.
func (rt *Router) reject(r *queue.Request, d ownership.Decision) {
	if d.Reason != "" {
		rt.recordRejection(r.Body, &r.Client, d)
	}
	if !d.NotMember {
		rt.loop.Fail(r, d.Code)
		return
	}

	// The sender may be a member after all, if another sidecar has become active.
	response := api.ErrorResponse(r.Body, d.Code)
	if rejection, rejected := group.RejectionOf(r.Body, &r.Client, response); rejected {
		rt.loop.Refused(rejection)
	}
	rt.respond(r, response)
}

// respond responds to a request once all earlier records are replicated, and a read barrier has passed.
func (rt *Router) respond(r *queue.Request, response kmsg.Response) {
	rt.loop.Confirm(time.Now(), r, group.Reply{Response: response, ReadBarrier: true})
}

// updateFor is Loop.Update on behalf of a request. If the activation ends, it fails the request and reports false.
func (rt *Router) updateFor(r *queue.Request, f func(now time.Time, m *ownership.Machine)) (active bool) {
	active = rt.loop.Update(f)
	if !active {
		r.Done(nil, queue.ErrInactive)
	}
	return active
}

func (rt *Router) state() *group.State { return rt.loop.State() }

func (rt *Router) phaseOf(id string) ownership.Phase { return rt.loop.Machine().Owner(id).Phase }

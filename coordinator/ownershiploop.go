package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/router"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The event loop drives the ownership.Machine as it drives group.State. The router asks it about each request, and the
// mirror carries out its actions.

// RelayTo allows groups to be owned by the upstream cluster, without sharing offsets. It must be called before Run.
func (c *Coordinator) RelayTo(u api.Upstream) {
	none := func() string { return "" }
	NewMirror(c, mirror.Config{ClusterID: none, KafkaID: none}, u)
}

// NewMirror connects c to the upstream coordinator. It must be called before Run.
func NewMirror(c *Coordinator, config mirror.Config, upstream api.Upstream) *mirror.Mirror {
	localTopic := c.config.Group.LocalOffsetsTopic
	if upstream != nil {
		upstream = hostCorrector{upstream, c}
	}
	c.upstream = upstream
	c.mirror = mirror.New(config, localTopic, mirrorLoop{c}, upstream, c.logger, c.metrics)
	c.ownershipConfig = ownership.Config{
		Modes:                 config.Modes,
		EmbeddedBroker:        config.EmbeddedBroker,
		RequireImport:         config.RequireImport,
		RejectDirect:          config.RejectDirect,
		MirrorEvery:           config.Every,
		MirrorPromptly:        config.Promptly,
		RequestTimeout:        c.config.CommitTimeout,
		ExtraWait:             config.ExtraWait,
		InitialRebalanceDelay: c.config.Group.InitialRebalanceDelay,
		ReservedGroup:         c.mirror.OwnGroup(),
		LocalOffsetsTopic:     localTopic,
		MaxClaims:             config.MaxClaims,
		MaxBacklog:            config.MaxBacklog,
		IdleAfter:             config.IdleAfter,
		Topics:                c.topics,
		Recovery:              config.Recovery,
		UpstreamID:            config.KafkaID,
		DiskFull:              func() bool { return c.diskIsFull(time.Now()) },
		LogBusy:               func() bool { return len(c.activation.inflight) > 0 },
		StalledMembers:        c.stalledMembers,
	}
	c.router = router.New(router.Config{
		Loop:         routerLoop{c},
		Sessions:     c.sessions,
		Ownership:    c.ownershipConfig,
		Mirror:       c.mirror,
		Upstream:     upstream,
		Logger:       c.logger,
		Metrics:      c.metrics,
		Tracer:       c.config.Tracer,
		AllowsLimits: c.config.AllowsLimits,
		AddPods:      c.config.AddPods,
	})
	c.resetState()
	return c.mirror
}

// stalledMembers returns the ids of a group's members that had stopped at the last lag scan.
func (c *Coordinator) stalledMembers(id string) (members []string) {
	for _, stuck := range c.lagResults.Latest().Stuck(id, time.Now()) {
		if !stuck.StoppedAt.IsZero() {
			members = append(members, stuck.Owner)
		}
	}
	return members
}

// hostCorrector is an Upstream whose descriptions of groups show relayed members with their own hosts.
type hostCorrector struct {
	api.Upstream
	c *Coordinator
}

func (u hostCorrector) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	response, err := u.Upstream.Request(ctx, req)
	if err != nil || !u.c.Status().Active { // an inactive loop knows no hosts, and may be busy loading its state
		return response, err
	}
	if hosts := router.HostsIn(response); len(hosts) > 0 {
		u.c.onLoop(func() { u.c.router.CorrectHosts(hosts) })
	}
	return response, nil
}

// AllowsTransactions reports whether a client may commit a group's offsets in transactions. It is safe for concurrent
// use.
func (c *Coordinator) AllowsTransactions(id string, by group.Client) bool {
	return c.router.AllowsTransactions(id, by)
}

// TransactionDenied records that the upstream cluster has rejected a client's AddOffsetsToTxn. It is safe for
// concurrent use.
func (c *Coordinator) TransactionDenied(id string, by group.Client, transactionalID string, code int16) {
	c.router.TransactionDenied(id, by, transactionalID, code)
}

// WriteDeadline confirms that this sidecar has not been replaced, as it may be during a pause, and returns until when
// it may change offsets upstream. It is safe for concurrent use.
func (c *Coordinator) WriteDeadline(ctx context.Context) (time.Time, error) {
	status := c.activationStatus.get()
	if !status.Active {
		return time.Time{}, ErrInactive
	}
	return routerLoop{c}.SendDeadline(ctx, status.Term)
}

// updateOwnership calls f and carries out the Machine's output. It reports false if there is no activation.
func (c *Coordinator) updateOwnership(f func(now time.Time, m *ownership.Machine)) bool {
	if c.activation == nil {
		return false
	}
	now := time.Now()
	f(now, c.ownership)
	c.applyOwnershipOutput(now)
	return true
}

func (c *Coordinator) applyOwnershipOutput(now time.Time) {
	out := c.ownership.TakeOutput()
	c.queueEffects(now, 0, out.Effects)
	if len(out.Replies) > 0 {
		c.startBarrier(now)
	}
	for _, l := range out.Logs {
		c.logger.Log(context.Background(), l.Level, l.Message, l.Fields...)
	}
	for _, id := range out.Wake {
		c.sessions.Wake(id)
	}
	for _, a := range out.Actions {
		c.mirror.Start(c.sessions.Context(), c.activation.term, a)
	}
	c.mirror.Publish(c.ownership.Status())
}

// groupOwner returns the owner of a group, or the phase of its migration.
func (c *Coordinator) groupOwner(id string) ownership.Phase { return c.ownership.Owner(id).Phase }

// mirrorLoop adapts the Coordinator to the interface that package mirror needs.
type mirrorLoop struct{ c *Coordinator }

func (l mirrorLoop) Activation() (term uint64, changed <-chan struct{}) {
	status := l.c.activationStatus.get()
	if !status.Active {
		return 0, status.Changed
	}
	return status.Term, status.Changed
}

func (l mirrorLoop) Serve(term uint64) {
	l.Call(term, func(now time.Time, _ *ownership.Machine) {
		l.c.state.Rearm(now) // no member could be heard until now
		l.c.serve()
	})
}

func (l mirrorLoop) Call(term uint64, f func(now time.Time, m *ownership.Machine)) (ok bool) {
	l.c.onLoop(func() { ok = routerLoop(l).Term() == term && l.c.updateOwnership(f) })
	return ok
}

func (l mirrorLoop) Abort(cause error) { l.c.abort(cause) }

func (l mirrorLoop) Barrier(term uint64) error { return l.c.changeState(term, nil) }

func (l mirrorLoop) Topics() group.Topics { return l.c.topics }

func (l mirrorLoop) Refresh(ctx context.Context, names []string, ids [][16]byte) error {
	return refreshTopics(ctx, l.c.topics, names, ids)
}

// routerLoop adapts the Coordinator to the interface that package router needs.
type routerLoop struct{ c *Coordinator }

func (l routerLoop) State() *group.State           { return l.c.state }
func (l routerLoop) Machine() *ownership.Machine   { return l.c.ownership }
func (l routerLoop) DiskIsFull(now time.Time) bool { return l.c.diskIsFull(now) }
func (l routerLoop) Step(r *Request)               { l.c.step(r, l.c.upstreamUnreachable()) }
func (l routerLoop) Fail(r *Request, code int16)   { l.c.fail(r, code) }
func (l routerLoop) Refused(r group.Rejection)     { l.c.recordRejection(r) }

func (l routerLoop) Edit(now time.Time, f func(group.Editor)) {
	l.c.applyEffects(now, 0, l.c.state.Edit(now, f))
}

func (l routerLoop) Update(f func(now time.Time, m *ownership.Machine)) bool {
	return l.c.updateOwnership(f)
}

// Route is on the path of every request, so it skips the work of an Update if there is no output.
func (l routerLoop) Route(r *ownership.Request) ownership.Decision {
	c := l.c
	now := time.Now()
	d := c.ownership.Route(now, r)
	if c.ownership.HasOutput() || d.Verdict != ownership.Serve {
		c.applyOwnershipOutput(now)
	}
	return d
}

func (l routerLoop) Confirm(now time.Time, r *Request, reply group.Reply) {
	l.c.confirmAndReply(now, r, reply)
}

func (l routerLoop) Change(term uint64, f func(group.Editor)) error {
	return l.c.changeState(term, func(now time.Time, s *group.State) group.Effects { return s.Edit(now, f) })
}

func (l routerLoop) Abort(cause error) { l.c.abort(cause) }

func (l routerLoop) Wake(id string) { l.c.post(func() { l.c.sessions.Wake(id) }) }

func (l routerLoop) Term() uint64 {
	if l.c.activation == nil {
		return 0
	}
	return l.c.activation.term
}

func (l routerLoop) SendDeadline(ctx context.Context, term uint64) (time.Time, error) {
	for {
		began := time.Now()
		done := make(chan error, 1)
		l.c.leadership.ReadBarrier(term, func(err error) { done <- err })
		select {
		case err := <-done:
			// After a pause, a successful barrier may be too old, and is repeated.
			if sendBy := began.Add(l.c.config.ElectionTimeout); err == nil && time.Now().Before(sendBy) {
				return sendBy, nil
			}
			if err == nil && l.c.config.ElectionTimeout == 0 {
				return time.Time{}, nil
			}
			if errors.Is(err, replicate.ErrNotLeader) {
				return time.Time{}, ErrInactive
			}
		case <-ctx.Done():
		}
		select {
		case <-time.After(barrierRetryDelay):
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
}

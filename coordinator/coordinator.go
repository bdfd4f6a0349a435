package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/line"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits of the loop.
const (
	inputQueue  = 1024                   // requests submitted and not yet taken; more make Submit wait
	drainInputs = 1024                   // requests taken in one go before the next entry is offered
	beatEvery   = time.Second            // an active loop wakes at least this often, to notice a pause
	pauseGap    = 2 * time.Second        // a beat this late means a paused process, not failed members
	blindTime   = 5 * time.Second        // how long topics are accepted unchecked after the upstream could not be asked
	renewWithin = 250 * time.Millisecond // for the upstream to report a topic's changes; after that the known state will do

	fullEvery = 5 * time.Millisecond // between two checks whether the disk is full
	fullFor   = time.Second          // a full disk counts as full for this long: it may hover at the limit

	fenceRetry = 50 * time.Millisecond // between failed read fences of one term

	resignFirst, resignSlowest = 50 * time.Millisecond, 2 * time.Second // between activations that end by themselves
	resignReset                = 10 * time.Second                       // an activation that lasted this long was sound
)

// Log is the part of the replicated log that the coordinator uses (replicate.Node).
type Log interface {
	Events() <-chan replicate.Event
	Entries() chan<- replicate.Entry
	Latest(yield func(replicate.Record) error) error
	Read(partition int32, offset int64, yield func(replicate.Placed) bool) error
}

// Leadership controls the term in which a coordinator is active (replicate.Node).
type Leadership interface {
	// Fence calls done once, perhaps at once. Nil means that this replica certainly led in term after Fence was called:
	// everything read before then was the newest state. replicate.ErrNotLeader means that the term is over; after any
	// other error the caller may try again.
	Fence(term uint64, done func(error))
	// Resign ends the leadership of this term, if it is not over yet.
	Resign(term uint64)
	// Full says that the disk has no room for an entry; one that is offered may fail.
	Full() bool
}

// Config of a Coordinator.
type Config struct {
	Group  group.Config
	Tracer *tracing.Tracer // nil: nothing is traced
	// CommitTimeout limits the time for which a reply waits for its records to be replicated
	// (offsets.commit.timeout.ms). After it the client gets COORDINATOR_NOT_AVAILABLE, and the outcome is unknown.
	CommitTimeout time.Duration
	// ElectionTimeout is raft's: a read fence serves heartbeats for this long after it began. 0: each needs a new one.
	ElectionTimeout time.Duration
	// Memory is the process's limit in bytes; 0: none. See backlog.go for the effects beyond its shares.
	Memory int64
	// Catalog has the topics for groups of the consumer protocol; nil: they get no partitions.
	Catalog group.Catalog
	// Starts give positions to groups without an offset (start.go).
	Starts []StartRule
}

// Coordinator is this sidecar's group coordinator. It answers while it is active.
type Coordinator struct {
	config  Config
	log     Log
	leader  Leadership
	topics  Topics
	logger  *slog.Logger
	metrics *tracing.Metrics
	router  upstreamSide
	there   standings
	producers

	upstream Upstream // nil: no group is at home there
	refusals refusals // of clients

	inputs    chan *Request
	fenceDone chan fenced
	tasks     chan func()
	stopped   chan struct{} // closed when Run has returned
	status    atomic.Pointer[publishedStatus]
	courses   atomic.Pointer[courses] // the groups' progress at the last look; nil: there was none
	missing   atomic.Pointer[missing] // the topics that the upstream did not have at the last look; nil: there was none

	// The rest belongs to the loop.
	state         *group.State
	activation    *activation // nil while inactive
	lastCall      uint64
	calls         map[uint64]*Request
	lines         *line.Lines
	postponed     *line.Queue                // sessions that wait for the log, in order
	catching      bool                       // postponed ones are being executed
	warnings      tracing.Warnings           // about requests that are refused
	rebalances    rebalances                 // the last ones
	latest        []group.Rebalance          // the last ones of all groups, the newest last
	joining       map[string][]*tracing.Span // by group: traced requests of its members in the current rebalance
	blindUntil    time.Time                  // the upstream could not be asked a moment ago
	slowUntil     time.Time                  // it was slow to report changes of known topics
	slowLogsUntil time.Time                  // the same for topics without ids, in an OffsetFetch
	verifier      verifier
	beat          time.Time // when the loop must next be awake; set while active
	full          bool      // the disk is full: nothing that may write is executed
	fullAsked     time.Time // when the disk was asked last
	foundFull     time.Time // when it was last found full
	failure       error     // the state can neither be trusted nor rebuilt: the loop ends

	resign      uint64    // a term to resign from
	resignAt    time.Time // and when
	resignDelay time.Duration

	timer *time.Timer
	wake  time.Time // what timer is set to; zero when it has fired
}

type publishedStatus struct {
	Status
	changed chan struct{}
}

type fenced struct {
	term uint64
	err  error
}

// New makes a Coordinator that is inactive until Run learns from the log that it leads.
func New(config Config, log interface {
	Log
	Leadership
}, topics Topics, logger *slog.Logger, metrics *tracing.Metrics) *Coordinator {
	c := &Coordinator{
		config: config, log: log, leader: log, topics: topics, logger: logger, metrics: metrics,
		warnings:   tracing.Warnings{Logger: logger},
		inputs:     make(chan *Request, inputQueue),
		fenceDone:  make(chan fenced, 1),
		tasks:      make(chan func()),
		stopped:    make(chan struct{}),
		calls:      map[uint64]*Request{},
		rebalances: rebalances{},
	}
	c.lines = line.New(c.start)
	c.postponed = c.lines.NewQueue(config.CommitTimeout, logIsSlow)
	c.RelayTo(nil)
	c.state = c.newState()
	c.status.Store(&publishedStatus{changed: make(chan struct{})})
	return c
}

// Submit hands a request to the coordinator and waits while its queue is full. The requests of one session must be
// submitted in their order. Done is called in any case.
func (c *Coordinator) Submit(r *Request) {
	if fetch, ok := r.Body.(*kmsg.OffsetFetchRequest); ok && len(c.config.Starts) > 0 && !r.Own {
		c.startByRule(r, fetch)
	}
	select {
	case c.inputs <- r:
	case <-c.stopped:
		r.Done(nil, ErrInactive)
		return
	}
	select {
	case <-c.stopped: // perhaps after the loop's last look
		c.refuseInputs()
	default:
	}
}

// Closed says that the client of a session has gone, which was a member's: a new one may take its place.
func (c *Coordinator) Closed(session group.Session) {
	c.start(func() {
		if c.activation != nil {
			c.state.Closed(session)
		}
	})
}

// refuseInputs gives back the requests that the loop will no longer take.
func (c *Coordinator) refuseInputs() {
	for {
		select {
		case r := <-c.inputs:
			r.Done(nil, ErrInactive)
		default:
			return
		}
	}
}

// Status says whether this coordinator is active.
func (c *Coordinator) Status() Status {
	p := c.status.Load()
	return Status{Active: p.Active, Term: p.Term, Changed: p.changed}
}

func (c *Coordinator) publish(active bool, term uint64) {
	old := c.status.Swap(&publishedStatus{Status: Status{Active: active, Term: term}, changed: make(chan struct{})})
	close(old.changed)
	if !active {
		c.metrics.Set(tracing.Active, 0)
		return
	}
	c.metrics.Set(tracing.Active, 1)
	c.metrics.Set(tracing.Term, int64(term))
	c.metrics.Add(tracing.Activations, 1)
}

// Run is the loop. It returns when ctx is done, or with an error when the log has ended or its state cannot be read.
func (c *Coordinator) Run(ctx context.Context) error {
	c.timer = time.NewTimer(time.Hour)
	c.timer.Stop()
	defer c.stop()
	events := c.log.Events()
	for {
		entries, next := c.nextEntry()
		c.setTimer()
		select {
		case <-ctx.Done():
			return nil
		case event, open := <-events:
			if !open {
				return errors.New("the replicated log has ended")
			}
			if err := c.handleEvent(event); err != nil {
				return err
			}
			c.metrics.Set(tracing.StoreKeys, int64(c.state.Keys()))
		case entries <- next:
			c.activation.taken(time.Now())
		case r := <-c.inputs:
			c.takeInputs(r)
		case task := <-c.tasks:
			task()
		case f := <-c.fenceDone:
			c.handleFenced(f)
		case <-c.timer.C:
			c.handleTimer()
		}
		if c.failure != nil {
			return c.failure
		}
	}
}

// stop gives back unanswered requests when the loop ends.
func (c *Coordinator) stop() {
	c.timer.Stop()
	c.deactivate("the sidecar stops")
	close(c.stopped)
	c.refuseInputs()
}

// takeInputs handles r and all other waiting requests, so that one entry carries them all.
func (c *Coordinator) takeInputs(r *Request) {
	for range drainInputs {
		c.handleRequest(r)
		select {
		case r = <-c.inputs:
		default:
			return
		}
	}
	c.handleRequest(r)
}

func (c *Coordinator) handleRequest(r *Request) {
	if c.activation == nil || r.Term != c.activation.term {
		r.Done(nil, ErrInactive)
		return
	}
	if !c.lines.Join(r) && c.admit(r, nil, false) {
		c.step(r, c.blind())
	}
}

// step executes a request in the current activation.
func (c *Coordinator) step(r *Request, acceptUnknownTopics bool) {
	if isOffsetFetch(r) { // it must not miss a commit whose stamp is about to be corrected
		c.applySnapshots(time.Now(), nil)
	}
	if c.activation == nil {
		r.Done(nil, ErrInactive)
		return
	}
	now := time.Now()
	c.lastCall++
	call := c.lastCall
	c.router.Withhold(r)
	in := group.Input{
		Call: call, Request: r.Body, Client: r.Client, Topics: c.topics, AcceptUnknownTopics: acceptUnknownTopics, Room: r.Room,
	}
	c.calls[call] = r
	if joins, _ := api.Joins(r.Body); joins {
		in.NewID = uuid.NewString()
	}
	err := c.guard(func() {
		if c.diskIsFull(now) && c.state.MayWrite(&in) {
			c.refuse(call)
			return
		}
		c.metrics.Add(tracing.Steps, 1)
		if r.Span.Traced() {
			c.traceStep(r, now)
		}
		effects := c.state.Step(now, in)
		c.perform(now, call, effects)
		c.verifyCommits(now)
		if len(effects.Records) > 0 && r.Span.Traced() {
			c.traceRecords(r.Span)
		}
	})
	if err == nil {
		return
	}
	// A request that breaks the core is not given back: sent again, it would break the next activation as well.
	delete(c.calls, call)
	c.breakDown(err)
	c.fail(r, kerr.UnknownServerError.Code)
}

// diskIsFull says whether there is no room for the records of a Step. An entry that cannot be stored ends the term and delays
// readers. So while the disk is full, nothing is executed that might lead to one, and time stands still for the members.
func (c *Coordinator) diskIsFull(now time.Time) bool {
	if now.Sub(c.fullAsked) < fullEvery {
		return c.full
	}
	c.fullAsked = now
	switch full := c.leader.Full(); {
	case full:
		if !c.full {
			c.logger.Error("there is no room on disk: changes of groups and offsets are refused until there is")
		}
		c.full, c.foundFull = true, now
	case c.full && now.Sub(c.foundFull) >= fullFor:
		c.full = false
		c.logger.Info("there is room on disk again")
		c.state.Rearm(now)
	}
	return c.full
}

// perform queues the records of a Step for the log, and its replies behind them. Call is the request's, 0 for a Tick.
func (c *Coordinator) perform(now time.Time, call uint64, effects group.Effects) {
	a := c.activation
	a.add(call, effects)
	for _, r := range effects.Rebalances {
		c.rebalanced(r)
	}
	for _, r := range effects.Refusals {
		if asked := c.calls[call]; call == 0 || asked != nil && !asked.Own { // 0: a timer has found it
			c.refused(r)
		}
	}
	for _, reply := range effects.Replies {
		c.hold(now, reply, len(effects.Records) > 0 || reply.Again)
	}
	if effects.Replies != nil {
		c.startFence(now)
	}
}

// hold keeps a reply until everything that it asserts is replicated, and everything that it acknowledges is also
// stored by every in-sync replica; and, if it needs one, until a fence is complete.
func (c *Coordinator) hold(now time.Time, reply group.Reply, acknowledges bool) {
	a := c.activation
	h := &held{reply: reply, copies: acknowledges}
	if n := len(a.flight); n > 0 {
		last := a.flight[n-1]
		last.replies = append(last.replies, h)
		h.conditions++
	} else if n := len(a.storing); n > 0 && acknowledges {
		last := a.storing[n-1]
		last.replies = append(last.replies, h)
		h.conditions++
	}
	if reply.Fence && !(reply.Recent && now.Sub(a.fenced) < c.config.ElectionTimeout) {
		a.fenceNext = append(a.fenceNext, h)
		h.conditions++
	}
	if h.conditions == 0 {
		c.answer(h)
		return
	}
	h.deadline = now.Add(c.config.CommitTimeout)
	a.held = append(a.held, h)
}

// met notes that one condition of a held reply is fulfilled.
func (c *Coordinator) met(h *held) {
	if h.conditions--; h.conditions == 0 {
		c.answer(h)
	}
}

func (c *Coordinator) answer(h *held) {
	h.answered = true
	r, live := c.calls[h.reply.Call]
	if !live {
		return
	}
	delete(c.calls, h.reply.Call)
	if r.Span.Traced() {
		traceWait(r)
	}
	c.count(h.reply.Response)
	r.Done(h.reply.Response, nil)
	c.metrics.Set(tracing.ParkedReplies, int64(len(c.calls)))
}

// setTimer sets the timer to the earliest of: a deadline of the state or of a held reply, the next beat, a term to resign from.
func (c *Coordinator) setTimer() {
	wake := c.resignAt
	earliest := func(t time.Time) {
		if !t.IsZero() && (wake.IsZero() || t.Before(wake)) {
			wake = t
		}
	}
	if c.activation != nil {
		if !c.full && !c.isBehind() {
			earliest(c.state.Deadline())
		}
		earliest(c.lines.Deadline())
		earliest(c.activation.deadline())
		earliest(c.beat)
		earliest(c.activation.fenceAt)
		if a := c.activation; a.crowd > 0 && a.offered == 0 && len(a.flight) > 0 {
			earliest(a.lingerUntil)
		}
	}
	if wake.IsZero() || !c.wake.IsZero() && !wake.Before(c.wake) {
		return // a timer that fires early does no harm, and need not be reset at each request
	}
	c.wake = wake
	c.timer.Reset(time.Until(wake))
}

// handleTimer runs what is due. Inputs come before timers: a member whose heartbeat waits in the queue has not
// failed, this loop was late.
func (c *Coordinator) handleTimer() {
	c.wake = time.Time{}
	select {
	case r := <-c.inputs:
		c.takeInputs(r)
	default:
	}
	now := time.Now()
	c.resignIfDue(now)
	if c.activation == nil {
		return
	}
	late := now.Sub(c.beat)
	if late >= 0 {
		c.beat = now.Add(beatEvery)
	}
	if late > pauseGap {
		c.logger.Warn("the process was paused; every session gets its full time again", "for", late+beatEvery)
		c.state.Rearm(now)
	}
	c.expireHeld(now)
	c.lines.Expire(now, c.refuseOverdue)
	if c.activation == nil { // a continued request has broken it
		return
	}
	c.startFence(now)                      // again, if the last one has failed
	if c.diskIsFull(now) || c.isBehind() { // time stands still for members whose requests wait
		return
	}
	deadline := c.state.Deadline()
	if deadline.IsZero() || deadline.After(now) {
		return
	}
	c.record(now, func() group.Effects { return c.state.Tick(now) })
}

// expireHeld answers replies that have waited for the commit time-out. Their records may still be replicated later: as
// in Kafka, the client does not know the outcome.
func (c *Coordinator) expireHeld(now time.Time) {
	for _, h := range c.activation.expired(now) {
		c.metrics.Add(tracing.CommitTimeouts, 1)
		c.refuse(h.reply.Call)
	}
}

// refuse answers a request, if that has not been done, with an error that its client retries.
func (c *Coordinator) refuse(call uint64) {
	if r, live := c.calls[call]; live {
		delete(c.calls, call)
		c.fail(r, api.TimeoutCode(r.Body))
	}
}

// fail answers a whole request with an error.
func (c *Coordinator) fail(r *Request, code int16) {
	c.metrics.Error(code)
	r.Done(api.ErrorResponse(r.Body, code), nil)
}

// guard turns a panic of the core into an error: a broken invariant makes the coordinator inactive, loudly, and leaves
// the data traffic alone.
func (c *Coordinator) guard(f func()) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("broken invariant: %v\n%s", p, debug.Stack())
		}
	}()
	f()
	return nil
}

// breakDown ends the activation after a broken invariant and builds the state anew from the log.
func (c *Coordinator) breakDown(cause error) {
	c.logger.Error("the coordinator gives up its term", "err", cause)
	if a := c.activation; a != nil {
		a.flight = nil // the state is too broken to be undone
		c.endActivation("a broken invariant")
	}
	c.failure = c.rebuild()
}

func (c *Coordinator) newState() *group.State {
	s := group.NewState(c.config.Group)
	s.Mirror(func(id string) bool { return c.there.Mode(id) >= mirror.MirrorOffsets })
	if c.config.Catalog != nil {
		s.Consult(c.config.Catalog)
	}
	if snapshots, ok := c.topics.(group.Snapshots); ok {
		s.UseSnapshots(snapshots)
	}
	return s
}

// rebuild loads the newest record of each key. Some may be records that the log has yet to deliver; they come again
// in their order, so the state ends up the same.
func (c *Coordinator) rebuild() error {
	c.state = c.newState() // drop the old one first: there may not be memory for both
	err := c.log.Latest(func(r replicate.Record) error {
		c.state.Apply(group.Record(r))
		return nil
	})
	if err != nil {
		return fmt.Errorf("reading the compacted log: %w", err)
	}
	return nil
}

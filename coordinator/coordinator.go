package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/router"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits and intervals of the event loop.
const (
	inputQueueSize      = 1024                   // submitted requests; Submit blocks when the queue is full
	maxInputBatch       = 1024                   // requests handled before the next entry is offered
	watchdogInterval    = time.Second            // an active loop wakes at least this often, to detect suspensions
	suspensionThreshold = 2 * time.Second        // waking this late means that the process was suspended
	lookupBackoff       = 5 * time.Second        // how long topics are accepted unchecked after a failed lookup
	refreshTimeout      = 250 * time.Millisecond // wait for fresh topic metadata before using the cached copy

	diskCheckInterval = 5 * time.Millisecond // minimum time between checks for a full disk
	diskFullHoldTime  = time.Second          // a full disk stays marked full this long, to avoid flapping

	barrierRetryDelay = 50 * time.Millisecond // before retrying a failed read barrier

	minResignDelay, maxResignDelay = 50 * time.Millisecond, 2 * time.Second // backoff when activations keep failing

	resignResetAfter = 10 * time.Second // an activation this long resets the backoff
)

// Log is the part of the replicated log that the coordinator uses (replicate.Node).
type Log interface {
	Events() <-chan replicate.Event
	Entries() chan<- replicate.Entry
	Latest(yield func(replicate.Record) error) error
	Read(partition int32, offset int64, yield func(replicate.StoredRecord) bool) error
}

// Leadership controls the term in which a coordinator is active (replicate.Node).
type Leadership interface {
	// ReadBarrier starts a read barrier and calls done once, possibly before returning. A nil error means that this
	// replica was still the leader in term after the call, so everything read before the call was current.
	// replicate.ErrNotLeader means that the term is over. Any other error can be retried.
	ReadBarrier(term uint64, done func(error))
	// Resign ends the leadership of term, unless that term is already over.
	Resign(term uint64)
	// Full reports whether the disk is too full to append an entry safely.
	Full() bool
	// CheckDir returns an error if that is because the data directory is gone.
	CheckDir() error
}

// Config configures a Coordinator.
type Config struct {
	Group  group.Config
	Tracer *tracing.Tracer // nil disables tracing
	// CommitTimeout is how long a reply waits for its records to be replicated (offsets.commit.timeout.ms). After that
	// the client gets COORDINATOR_NOT_AVAILABLE and the outcome is unknown.
	CommitTimeout time.Duration
	// ElectionTimeout is at most raft's. A read barrier covers heartbeats for this long after it started. If
	// it is 0, every heartbeat needs a new barrier.
	ElectionTimeout time.Duration
	// AllowsLimits reports whether every sidecar enforces rate limits. It may be nil.
	AllowsLimits func() bool
	// AddPods names the members' pods in the response to a seek or pause, outside the event loop. It may be nil.
	AddPods func(*group.Description)
	// PodOf returns the pod of a peer, or "". It must not block, and may be nil.
	PodOf func(node string) string
	// Memory is the process's memory limit in bytes, or 0 for none. backlog.go describes how it is divided.
	Memory int64
	// Starts sets the initial position of groups that have no committed offset (see startrules.go).
	Starts []StartRule
}

// Coordinator is this sidecar's group coordinator. It serves requests only while it is active.
type Coordinator struct {
	config     Config
	log        Log
	leadership Leadership
	topics     Topics
	logger     *slog.Logger
	metrics    *tracing.Metrics
	router     *router.Router
	mirror     *mirror.Mirror

	ownershipConfig ownership.Config

	upstream   api.Upstream          // nil if no group can be owned by the upstream cluster
	refusals   report.RefusalHistory // recently rejected clients
	lagResults lag.Results           // published by the lag poller
	groupAdded chan struct{}         // closed to wake that poller; belongs to the event loop

	brokerLimits map[string]int32 // nil until the brokers have responded; belongs to the event loop

	unanswered       unansweredRequests
	inputs           chan *Request
	barrierDone      chan barrierResult
	tasks            chan func()
	stopped          chan struct{}   // closed when Run has returned
	status           publishedStatus // whether it serves requests
	activationStatus publishedStatus // whether there is an activation, which may be waiting for the lease
	silence          atomic.Pointer[SilenceReport]
	watcher          atomic.Pointer[Watcher]

	// The remaining fields belong to the event loop.
	state                *group.State
	ownership            *ownership.Machine
	activation           *activation // nil while inactive
	lastCall             uint64
	calls                map[uint64]*Request
	sessions             *queue.Sessions
	postponed            *queue.Queue               // sessions waiting for the backlog to shrink
	runningPostponed     bool                       // runPostponed is on the stack
	warnings             tracing.Warnings           // rate-limits warnings about rejected requests
	rebalances           report.RebalanceHistory    // recent rebalances
	joinSpans            map[string][]*tracing.Span // spans of the requests in each group's current rebalance
	unreachableUntil     time.Time                  // set when a topic lookup fails
	refreshSlowUntil     time.Time                  // set when a refresh of known topics is slow
	noIDRefreshSlowUntil time.Time                  // likewise, for an OffsetFetch of topics without IDs
	verifier             verifier
	watches              publishedWatches
	watchdogAt           time.Time // when the loop must next wake; set while active
	diskFull             bool      // while set, no request that may write is executed
	diskCheckedAt        time.Time // when the disk was last checked
	diskFullAt           time.Time // when it was last found full
	discarded            bool      // the state was dropped after a panic, and ignores the log until it is rebuilt

	resignTerm  uint64    // term to resign from, or 0
	resignAt    time.Time // when to do so
	resignDelay time.Duration

	timer  *time.Timer
	wakeAt time.Time // when timer fires; zero once it has
}

type barrierResult struct {
	term uint64
	err  error
}

// New returns a Coordinator. It stays inactive until Run learns from the log that this sidecar is the leader.
func New(config Config, log interface {
	Log
	Leadership
}, topics Topics, logger *slog.Logger, metrics *tracing.Metrics) *Coordinator {
	c := &Coordinator{
		config: config, log: log, leadership: log, topics: topics, logger: logger, metrics: metrics,
		warnings:    tracing.Warnings{Logger: logger},
		unanswered:  unansweredRequests{done: map[*Request]func(kmsg.Response, error){}},
		inputs:      make(chan *Request, inputQueueSize),
		barrierDone: make(chan barrierResult, 1),
		tasks:       make(chan func()),
		stopped:     make(chan struct{}),
		calls:       map[uint64]*Request{},
	}
	c.sessions = queue.New(c.post, c.dispatch)
	c.postponed = c.sessions.NewQueue(config.CommitTimeout, slowLogWarning)
	c.RelayTo(nil)
	c.status.set(false, 0)
	c.activationStatus.set(false, 0)
	return c
}

// Submit queues a request, blocking while the input queue is full. A session's requests must be submitted in order.
// r.Done is always called.
func (c *Coordinator) Submit(r *Request) {
	c.unanswered.add(r)
	if fetch, ok := r.Body.(*kmsg.OffsetFetchRequest); ok && len(c.config.Starts) > 0 {
		c.applyStartRules(r, fetch)
	}
	select {
	case c.inputs <- r:
	case <-c.stopped:
		r.Done(nil, ErrInactive)
		return
	}
	select {
	case <-c.stopped: // the loop may have emptied the queue before r was added
		c.requeueInputs()
	default:
	}
}

// Closed notifies the coordinator that a member's connection has closed, so a new client may take that member's place.
func (c *Coordinator) Closed(session group.Session) {
	c.post(func() {
		if c.activation != nil {
			c.state.SessionClosed(session)
		}
	})
}

// requeueInputs fails all queued requests with ErrInactive after the loop has stopped.
func (c *Coordinator) requeueInputs() {
	for {
		select {
		case r := <-c.inputs:
			r.Done(nil, ErrInactive)
		default:
			return
		}
	}
}

// Status returns whether this coordinator is active, and in which term.
func (c *Coordinator) Status() Status { return c.status.get() }

func (c *Coordinator) publishStatus(active bool, term uint64) {
	c.status.set(active, term)
	if !active {
		c.metrics.Set(tracing.Active, 0)
		return
	}
	c.metrics.Set(tracing.Active, 1)
	c.metrics.Set(tracing.Term, int64(term))
	c.metrics.Add(tracing.Activations, 1)
}

// Run runs the event loop. It returns nil when ctx is done, or an error if the log closes or cannot be read.
func (c *Coordinator) Run(ctx context.Context) (err error) {
	c.timer = time.NewTimer(time.Hour)
	c.timer.Stop()
	defer c.stop()
	for {
		cause := panics.Catch(func() { err = c.loop(ctx) })
		if cause == nil {
			return err
		}
		c.restart(cause)
	}
}

func (c *Coordinator) loop(ctx context.Context) error {
	events := c.log.Events()
	for {
		entries, next := c.nextEntry()
		c.setTimer()
		c.wakeLagPoller()
		select {
		case <-ctx.Done():
			return nil
		case event, open := <-events:
			if !open {
				return errors.New("the replicated log was closed")
			}
			if err := c.handleEvent(event); err != nil {
				return err
			}
			c.metrics.Set(tracing.StoreKeys, int64(c.state.Size().Keys))
		case entries <- next:
			c.activation.markTaken(time.Now())
		case r := <-c.inputs:
			c.takeInputs(r)
		case task := <-c.tasks:
			task()
		case result := <-c.barrierDone:
			c.handleBarrierResult(result)
		case <-c.timer.C:
			c.handleTimer()
		}
	}
}

// stop requeues all unanswered requests when the loop exits.
func (c *Coordinator) stop() {
	c.timer.Stop()
	if cause := panics.Catch(func() { c.deactivate("the sidecar is stopping") }); cause != nil {
		c.restart(cause)
	}
	c.resetState() // after a recovery, there may not be memory for both this one and the next
	close(c.stopped)
	c.requeueInputs()
}

// takeInputs handles r and the requests queued after it, so that their records share one entry.
func (c *Coordinator) takeInputs(r *Request) {
	for range maxInputBatch {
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
	c.sessions.OnBehalfOf(r, c.router.Arrived)
	c.sessions.Submit(r)
}

// step executes a request in the current activation.
func (c *Coordinator) step(r *Request, acceptUnknownTopics bool) {
	if isOffsetFetch(r) { // it must see commits whose topic stamp is about to be corrected
		c.applySnapshots(time.Now(), nil)
	}
	if c.activation == nil {
		r.Done(nil, ErrInactive)
		return
	}
	now := time.Now()
	c.lastCall++
	call := c.lastCall
	c.router.WithholdUnknown(now, r)
	in := group.Input{
		Call:                call,
		Request:             r.Body,
		Client:              r.Client,
		Topics:              c.topics,
		AcceptUnknownTopics: acceptUnknownTopics,
		ResponseBudget:      r.ResponseBudget,
	}
	c.calls[call] = r
	if joins, _ := api.Joins(r.Body); joins {
		id, _ := api.SingleGroup(r.Body)
		in.NewID = uuid.NewV4().String()
		in.JustAdopted = c.ownership.WasJustAdopted(now, id)
		in.Waited = r.Waited(now)
	}
	if c.diskIsFull(now) && c.state.MayWrite(&in) {
		c.failRetriable(call)
		return
	}
	c.metrics.Add(tracing.GroupRequests, 1)
	if r.Span.Traced() {
		c.traceStep(r, now)
	}
	effects := c.state.Step(now, in)
	c.applyEffects(now, call, effects)
	c.verifyCommits(now)
	if len(effects.Records) > 0 && r.Span.Traced() {
		c.traceRecords(r.Span)
	}
}

// diskIsFull reports whether the disk has no space for more records. A failed append ends the term and delays readers,
// so while the disk is full nothing that may write is executed and members' timers are frozen.
func (c *Coordinator) diskIsFull(now time.Time) bool {
	if now.Sub(c.diskCheckedAt) < diskCheckInterval {
		return c.diskFull
	}
	c.diskCheckedAt = now
	switch full := c.leadership.Full(); {
	case full:
		if !c.diskFull {
			c.logDiskFull()
		}
		c.diskFull = true
		c.diskFullAt = now
	case c.diskFull && now.Sub(c.diskFullAt) >= diskFullHoldTime:
		c.diskFull = false
		c.logger.Info("disk has free space again; accepting commits and group changes")
		c.state.Rearm(now)
	}
	return c.diskFull
}

func (c *Coordinator) logDiskFull() {
	if err := c.leadership.CheckDir(); err != nil {
		c.logMissingDir(err)
		return
	}
	c.logger.Error("disk is full; rejecting commits and group changes", "hint", "free up space on the volume of --data-dir")
}

func (c *Coordinator) logMissingDir(err error) {
	c.logger.Error("data directory is gone; rejecting commits and group changes", "err", err,
		"hint", "restart the sidecar, which then starts with an empty --data-dir")
}

// applyEffects queues the effects of a Step and starts a read barrier if its replies need one. call is 0 for a Tick.
func (c *Coordinator) applyEffects(now time.Time, call uint64, effects group.Effects) {
	c.ownership.Observe(now, effects.Records)
	c.queueEffects(now, call, effects)
	if effects.Replies != nil {
		c.startBarrier(now)
	}
}

// queueEffects queues records for the log and parks replies.
func (c *Coordinator) queueEffects(now time.Time, call uint64, effects group.Effects) {
	c.publishWatches()

	a := c.activation
	a.add(call, effects)
	for _, r := range effects.Rebalances {
		c.recordRebalance(r)
	}
	for _, r := range effects.Replacements {
		c.recordReplacement(now, r)
	}
	for _, r := range effects.Rejections {
		if call == 0 || c.calls[call] != nil { // call is 0 if a timer caused it
			c.recordRejection(r)
		}
	}
	for _, reply := range effects.Replies {
		c.park(now, &parkedReply{reply: reply, needsReplicas: len(effects.Records) > 0 || reply.AcksEarlier})
	}
}

// park holds a reply back until the state it reports is replicated, the records it acknowledges are stored by every
// in-sync replica, and a read barrier has completed if it needs one.
func (c *Coordinator) park(now time.Time, parked *parkedReply) {
	a := c.activation
	reply := &parked.reply
	if n := len(a.inflight); n > 0 {
		last := a.inflight[n-1]
		last.replies = append(last.replies, parked)
		parked.unmetConditions++
	} else if n := len(a.awaitingStore); n > 0 && parked.needsReplicas {
		last := a.awaitingStore[n-1]
		last.replies = append(last.replies, parked)
		parked.unmetConditions++
	}
	if reply.ReadBarrier && !(reply.Recent && now.Sub(a.confirmedAt) < c.config.ElectionTimeout) {
		a.nextBarrierWaiters = append(a.nextBarrierWaiters, parked)
		parked.unmetConditions++
	}
	if parked.unmetConditions == 0 {
		c.respond(parked)
		return
	}
	parked.deadline = now.Add(c.config.CommitTimeout)
	a.parked = append(a.parked, parked)
}

// conditionMet records that one of a parked reply's conditions holds, and sends the reply after the last.
func (c *Coordinator) conditionMet(parked *parkedReply) {
	parked.unmetConditions--
	if parked.unmetConditions == 0 {
		c.respond(parked)
	}
}

func (c *Coordinator) respond(parked *parkedReply) {
	parked.answered = true
	parked.notify(nil)
	r, live := c.calls[parked.reply.Call]
	if !live {
		return
	}
	delete(c.calls, parked.reply.Call)
	if r.Span.Traced() {
		traceWait(r)
	}
	c.countResponse(parked.reply.Response)
	r.Done(parked.reply.Response, nil)
	c.metrics.Set(tracing.ParkedResponses, int64(len(c.calls)))
}

// setTimer arms the timer for the earliest pending deadline.
func (c *Coordinator) setTimer() {
	wake := c.resignAt
	earliest := func(t time.Time) {
		if !t.IsZero() && (wake.IsZero() || t.Before(wake)) {
			wake = t
		}
	}
	if c.activation != nil {
		if !c.diskFull && !c.backlogFull() && c.Status().Active {
			earliest(c.state.Deadline())
		}
		earliest(c.sessions.Deadline())
		earliest(c.ownership.Deadline())
		earliest(c.activation.deadline())
		earliest(c.watchdogAt)
		earliest(c.activation.barrierRetryAt)
		if a := c.activation; a.lingerTarget > 0 && a.takenCount == 0 && len(a.inflight) > 0 {
			earliest(a.lingerUntil)
		}
	}
	if wake.IsZero() {
		return
	}

	// Firing early is harmless, and avoids a reset on every request.
	firesInTime := !c.wakeAt.IsZero() && !wake.Before(c.wakeAt)
	if firesInTime {
		return
	}
	c.wakeAt = wake
	c.timer.Reset(time.Until(wake))
}

// handleTimer runs whatever is due. It handles queued requests first, so that a member does not expire while its
// heartbeat is waiting in the queue.
func (c *Coordinator) handleTimer() {
	c.wakeAt = time.Time{}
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
	late := now.Sub(c.watchdogAt)
	if late >= 0 {
		c.watchdogAt = now.Add(watchdogInterval)
	}
	if late > suspensionThreshold {
		c.logger.Warn("process was suspended; restarting all session timeouts", "for", late+watchdogInterval)
		c.state.Rearm(now)
		c.activation.suspendedAt = now.Add(-late)
		c.activation.resumedAt = now
	}
	c.expireParked(now)
	if at := c.ownership.Deadline(); !at.IsZero() && !at.After(now) {
		c.updateOwnership(func(now time.Time, m *ownership.Machine) { m.Tick(now) })
	}
	c.sessions.Expire(now, c.rejectOverdue)
	if c.activation == nil { // a resumed request ended the activation
		return
	}
	c.startBarrier(now)                                             // retry if the last one failed
	if c.diskIsFull(now) || c.backlogFull() || !c.Status().Active { // do not expire members whose requests are held up
		return
	}
	c.startPausedPartitions(now)
	deadline := c.state.Deadline()
	if deadline.IsZero() || deadline.After(now) {
		return
	}
	c.applyEffects(now, 0, c.state.Tick(now))
}

// expireParked fails the replies that have waited for the commit timeout. Their records may still be replicated later;
// as in Kafka, the client does not know the outcome.
func (c *Coordinator) expireParked(now time.Time) {
	for _, parked := range c.activation.popExpired(now) {
		c.metrics.Add(tracing.CommitTimeouts, 1)
		parked.notify(errNotReplicated)
		c.failRetriable(parked.reply.Call)
	}
}

// failRetriable fails a request with a retriable error, unless it has already been answered.
func (c *Coordinator) failRetriable(call uint64) {
	if r, live := c.calls[call]; live {
		delete(c.calls, call)
		c.fail(r, api.TimeoutCode(r.Body))
	}
}

// fail responds to r with an error code for the whole request.
func (c *Coordinator) fail(r *Request, code int16) {
	c.metrics.Error(code)
	r.Done(api.ErrorResponse(r.Body, code), nil)
}

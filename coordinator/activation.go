package coordinator

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
)

// maxEntryRequests limits how many Steps add records to one entry. replicate.EntryBytes also applies.
const maxEntryRequests = 1024

// Clients whose commits an entry has just acknowledged tend to send the next one either immediately or much later.
// Without a short wait for them, the clients split into two alternating batches with an entry each, and an entry costs
// as much as ten commits. So once lingerMinRequests requests are involved, the next entry stays open until that many
// have arrived, for at most twice the previous entry's replication time and at most maxLinger. Smaller batches gain
// nothing. A shorter wait ends before 64 clients on two cores have all returned, and costs a fifth of the commit rate.
const (
	lingerMinRequests = 8
	maxLinger         = 4 * time.Millisecond
)

// staleUnknown is the staleSequence of an activation that has not yet checked whether the claims have lapsed.
const staleUnknown = math.MaxUint64

// activation is the state of one raft term in which this sidecar's coordinator serves requests.
type activation struct {
	term        uint64
	startedAt   time.Time
	suspendedAt time.Time // when the last suspension of the process began
	resumedAt   time.Time // when it ended
	sequence    uint64    // sequence number of the newest entry in flight
	// inflight holds the unreplicated entries in order. The appender has taken the first takenCount of them; the last
	// one may still grow.
	inflight   []*entry
	takenCount int
	bytes      int // size of their records, including recordOverhead
	// The next entry stays open until it has lingerTarget requests or until lingerUntil. A target of 0 disables the
	// wait.
	lingerTarget int
	lingerUntil  time.Time
	// awaitingStore holds, in order, the replicated entries that an in-sync replica has yet to store, with the replies
	// that wait for that. These entries can no longer be undone.
	awaitingStore []*entry
	storedIndex   uint64 // raft index up to which every in-sync replica has stored this term's entries
	staleSequence uint64 // the entry that marks the groups as stale, until it is replicated; otherwise 0

	barrierWaiters     []*parkedReply // replies waiting for the current read barrier
	nextBarrierWaiters []*parkedReply // replies waiting for the next one
	barrierPending     bool           // a read barrier is in progress
	// When the last barrier started, when the last successful one started, and when to retry a failed one.
	barrierStart, confirmedAt, barrierRetryAt time.Time

	pausedStarts pausedStarts

	parked []*parkedReply // all parked replies, by deadline; answered ones are dropped on reaching the front
}

// entry is a replicate.Entry that is being filled or is in flight, with its undo records and the replies waiting for
// it.
type entry struct {
	sequence     uint64
	index        uint64 // raft index, set once replicated
	records      []replicate.Record
	previous     []group.Record
	calls        []uint64 // the requests that produced the records
	replies      []*parkedReply
	bytes        int
	requests     int
	takenAt      time.Time       // when the appender took it
	appliedAt    time.Time       // when it began to wait for the in-sync replicas
	requestSpans []*tracing.Span // spans of those requests
	span         *tracing.Span   // the entry's own span, a child of requestSpans[0]
}

// parkedReply is a reply that is sent once all of its conditions (replication, a read barrier) are met.
type parkedReply struct {
	reply           group.Reply
	deadline        time.Time
	unmetConditions int
	needsReplicas   bool // every in-sync replica must first store the records it acknowledges
	answered        bool
	// callback is set if changeState waits rather than a request. reply.Call is then 0, which matches no request.
	callback func(error)
}

// notify passes the outcome to the callback, if there is one. Only the first call has an effect.
func (p *parkedReply) notify(err error) {
	if callback := p.callback; callback != nil {
		p.callback = nil
		callback(err)
	}
}

// add appends the records of a Step (or of a Tick, if call is 0) to the open entry, starting new entries as needed. If
// the records span several entries, the replies wait for the last one.
func (a *activation) add(call uint64, effects group.Effects) {
	for i, r := range effects.Records {
		size := len(r.Key) + len(r.Value)
		e := a.openEntry()
		if e == nil || e.requests >= maxEntryRequests || e.bytes+size > replicate.EntryBytes ||
			len(e.records) >= replicate.MaxRecords {
			a.sequence++
			e = &entry{sequence: a.sequence}
			a.inflight = append(a.inflight, e)
		}
		if n := len(e.calls); n == 0 || e.calls[n-1] != call {
			e.calls = append(e.calls, call)
		}
		if i == len(effects.Records)-1 {
			e.requests++
		}
		e.bytes += size
		a.bytes += size + recordOverhead
		e.records = append(e.records, replicate.Record(r))
		e.previous = append(e.previous, effects.Previous[i])
	}
}

// openEntry returns the entry that can still take records, or nil.
func (a *activation) openEntry() *entry {
	if len(a.inflight) == a.takenCount {
		return nil
	}
	return a.inflight[len(a.inflight)-1]
}

// deadline returns the earliest deadline of any parked reply, or the zero time.
func (a *activation) deadline() time.Time {
	for len(a.parked) > 0 && a.parked[0].answered {
		a.parked[0] = nil
		a.parked = a.parked[1:]
	}
	if len(a.parked) == 0 {
		return time.Time{}
	}
	return a.parked[0].deadline
}

// popExpired removes and returns the parked replies whose deadline has passed.
func (a *activation) popExpired(now time.Time) []*parkedReply {
	var due []*parkedReply
	for d := a.deadline(); !d.IsZero() && !d.After(now); d = a.deadline() {
		due = append(due, a.parked[0])
		a.parked[0].answered = true
	}
	return due
}

// nextEntry returns the entry to offer to the appender and the channel to send it on, which is nil if there is nothing
// to offer. While one entry is in flight, the next keeps growing until it is full, because each entry costs an fsync.
// With 64 clients this measured a third more commits per second and a sixth less CPU per commit.
func (c *Coordinator) nextEntry() (chan<- replicate.Entry, replicate.Entry) {
	a := c.activation
	if a == nil || a.takenCount == len(a.inflight) {
		return nil, replicate.Entry{}
	}

	// An entry is full once another has been opened behind it.
	mayGrow := a.takenCount == len(a.inflight)-1
	if mayGrow && a.takenCount > 0 {
		return nil, replicate.Entry{}
	}
	if a.lingering(time.Now()) {
		return nil, replicate.Entry{}
	}

	e := a.inflight[a.takenCount]
	e.startSpan()
	return c.log.Entries(), replicate.Entry{Term: a.term, Sequence: e.sequence, Records: e.records, Span: e.span}
}

// markTaken records that the appender has taken the offered entry.
func (a *activation) markTaken(now time.Time) {
	a.inflight[a.takenCount].takenAt = now
	a.takenCount++
	a.lingerTarget = 0
}

// startLinger keeps the next entry open for the clients that the newly replicated entry e has acknowledged.
func (a *activation) startLinger(e *entry, now time.Time) {
	waiting := 0
	if next := a.openEntry(); next != nil {
		waiting = next.requests
	}

	a.lingerTarget = e.requests + waiting
	if a.lingerTarget < lingerMinRequests {
		a.lingerTarget = 0
	}
	a.lingerUntil = now.Add(min(2*now.Sub(e.takenAt), maxLinger))
}

// lingering reports whether the only entry, not yet taken, is still being kept open. Once false, it stays false.
func (a *activation) lingering(now time.Time) bool {
	if len(a.inflight) > 1 || a.inflight[0].requests >= a.lingerTarget || !now.Before(a.lingerUntil) {
		a.lingerTarget = 0
	}
	return a.lingerTarget > 0
}

func (c *Coordinator) handleEvent(event replicate.Event) error {
	switch event.Kind {
	case replicate.Reset:
		c.deactivate("the log was restored from a snapshot")
		return c.rebuild()
	case replicate.Applied:
		c.handleApplied(event)
		c.runPostponed()
	case replicate.Stored:
		if a := c.activation; a != nil && a.term == event.Term {
			c.handleStored(event.Index, event.Awaited)
		}
	case replicate.Ignored:
		if a := c.activation; a != nil && a.term == event.Term {
			c.endActivation("the log rejected one of this coordinator's entries")
		}
	case replicate.Failed:
		if a := c.activation; a != nil && a.term == event.Term {
			// ErrNotLeader is normal during a leadership transfer.
			if !errors.Is(event.Err, replicate.ErrNotLeader) {
				c.logger.Warn("cannot append to the replicated log",
					"term", event.Term, "sequence", event.Sequence, "err", event.Err)
			}
			if errors.Is(event.Err, replicate.ErrEntryTooLarge) {
				c.rejectEntry(event.Sequence)
			}
			c.endActivation("an append to the log failed")
		}
	case replicate.Active:
		return c.activate(event.Term)
	case replicate.Inactive:
		if a := c.activation; a != nil && a.term == event.Term {
			c.deactivate("leadership ended")
		}
	}
	return nil
}

// rejectEntry fails the requests of an entry that can never be appended. If they were requeued, they would end every
// later activation too. Package group stays within the log's limits, so this is a last resort.
func (c *Coordinator) rejectEntry(sequence uint64) {
	for _, e := range c.activation.inflight {
		if e.sequence != sequence {
			continue
		}
		for _, call := range e.calls {
			if r, live := c.calls[call]; live {
				delete(c.calls, call)
				c.fail(r, kerr.UnknownServerError.Code)
			}
		}
	}
}

// handleApplied processes an entry that raft has committed. If it is our oldest entry in flight, it can no longer be
// undone, and its replies are sent or left waiting for the in-sync replicas. Any other entry is applied to the
// state. Receiving such an entry while active means that the state has diverged from the log, so the activation ends.
func (c *Coordinator) handleApplied(event replicate.Event) {
	if a := c.activation; a != nil {
		if a.takenCount > 0 && event.Term == a.term && event.Sequence == a.inflight[0].sequence &&
			len(event.Records) == len(a.inflight[0].records) {
			e := a.inflight[0]
			a.inflight[0] = nil
			a.inflight = a.inflight[1:]
			a.takenCount--
			a.bytes -= e.bytes + len(e.records)*recordOverhead
			c.metrics.Add(tracing.RaftAppends, 1)
			c.metrics.Add(tracing.RaftAppendRecords, int64(len(e.records)))
			if e.sequence == a.staleSequence {
				a.staleSequence = 0
			}
			e.endSpan(event)
			c.sendReplies(e, event)
			now := time.Now()
			c.metrics.Observe(tracing.ReplicateTime, now.Sub(e.takenAt))
			a.startLinger(e, now)
			return
		}
		c.logger.Error("unexpected log entry applied while active", "term", event.Term, "sequence", event.Sequence)
		c.endActivation("the coordinator's state diverged from the log")
	}
	if c.discarded {
		return
	}
	for _, r := range event.Records {
		c.state.Apply(group.Record(r))
	}
}

// sendReplies sends the replies of a replicated entry, except those that must wait for the in-sync replicas.
func (c *Coordinator) sendReplies(e *entry, event replicate.Event) {
	a := c.activation
	if event.Stored {
		c.handleStored(event.Index, event.Awaited)
	}
	stored := event.Stored || event.Index <= a.storedIndex
	waiting := e.replies[:0]
	for _, parked := range e.replies {
		if parked.needsReplicas && !stored {
			waiting = append(waiting, parked)
		} else {
			c.conditionMet(parked)
		}
	}
	if !stored { // even if no reply waits yet; see group.Reply.AcksEarlier
		a.awaitingStore = append(a.awaitingStore, &entry{index: event.Index, replies: waiting, appliedAt: time.Now()})
	}
}

// handleStored sends the replies of all entries up to the raft index that every in-sync replica has now stored.
func (c *Coordinator) handleStored(index uint64, awaited replicate.Awaited) {
	a := c.activation
	a.storedIndex = max(a.storedIndex, index)
	for len(a.awaitingStore) > 0 && a.awaitingStore[0].index <= a.storedIndex {
		e := a.awaitingStore[0]
		a.awaitingStore[0] = nil
		a.awaitingStore = a.awaitingStore[1:]
		c.traceInSyncWait(e, awaited)
		for _, parked := range e.replies {
			c.conditionMet(parked)
		}
	}
}

func (c *Coordinator) activate(term uint64) error {
	c.deactivate("a newer term started")
	a := &activation{term: term, startedAt: time.Now(), staleSequence: staleUnknown}
	c.activation = a // first, so that a panic below resigns from the term
	if c.discarded {
		if err := c.rebuild(); err != nil {
			return err
		}
	}
	now := time.Now()
	c.watchdogAt = now.Add(watchdogInterval)

	// The previous activation's check of the disk is out of date.
	c.diskFull = false
	c.diskCheckedAt = time.Time{}

	c.applyEffects(now, 0, c.state.Activate(now, term))
	c.router.Activate()
	if len(c.config.Group.FromBrokers) > 0 {
		go c.followBrokerLimits(c.sessions.Context())
	}
	lapsed := c.mirror.MayHaveLapsed(now)
	c.updateOwnership(func(now time.Time, m *ownership.Machine) { m.Activate(now, lapsed) })
	a.staleSequence = 0
	if lapsed {
		a.staleSequence = a.sequence
	}

	c.activationStatus.set(true, term)
	if !c.mirror.AwaitsLease() {
		c.serve()
	}
	return nil
}

// serve opens the activation to requests.
func (c *Coordinator) serve() {
	if r := c.Silence(); r != nil {
		c.state.InheritSessions(time.Now(), r.Members, r.At, r.At.Add(SilenceInterval))
	}
	c.logger.Info("coordinator is active", "term", c.activation.term)
	c.publishStatus(true, c.activation.term)
}

// endActivation ends the activation while this sidecar may still be the raft leader, and resigns so that the term is
// never resumed. If activations keep ending quickly (a full disk, a bug), resigning is delayed with exponential
// backoff.
func (c *Coordinator) endActivation(why string) {
	a := c.activation
	now := time.Now()
	if now.Sub(a.startedAt) > resignResetAfter {
		c.resignDelay = 0
	}
	c.resignTerm, c.resignAt = a.term, now.Add(c.resignDelay) // first, in case deactivate panics
	c.resignDelay = min(max(2*c.resignDelay, minResignDelay), maxResignDelay)
	c.deactivate(why)
	c.resignIfDue(now)
}

func (c *Coordinator) resignIfDue(now time.Time) {
	if c.resignTerm == 0 || now.Before(c.resignAt) {
		return
	}
	term := c.resignTerm
	c.resignTerm = 0
	c.resignAt = time.Time{}
	c.leadership.Resign(term)
}

// deactivate undoes unreplicated records, drops soft state and requeues every unanswered request.
func (c *Coordinator) deactivate(why string) {
	a := c.activation
	if a == nil {
		return
	}
	c.activation = nil
	c.activationStatus.set(false, a.term)
	c.publishStatus(false, a.term)
	if a.staleSequence == 0 { // otherwise the next activation must mark the groups as stale
		c.mirror.SetGuardedAt(c.guardedAt(a))
	}
	c.router.Deactivate()
	c.withdrawWatches()
	c.ownership.Deactivate()
	c.mirror.Publish(ownership.Status{})
	c.logger.Info("coordinator is inactive", "term", a.term, "why", why, "unanswered", len(c.calls))
	if err := c.leadership.CheckDir(); err != nil {
		// A failed append can deactivate the coordinator before the disk check notices the missing directory.
		c.logMissingDir(err)
	}
	c.requeueAll(a) // before undo, which is slow with many groups: another sidecar may already be active
	c.undo(a)
}

// guardedAt returns until when an activation has kept its claims. Just after a suspension, that is when it began.
func (c *Coordinator) guardedAt(a *activation) time.Time {
	switch now := time.Now(); {
	case now.Round(0).Sub(c.watchdogAt) > suspensionThreshold:
		return c.watchdogAt
	case now.Sub(a.resumedAt) < ownership.ClaimSession:
		return a.suspendedAt
	default:
		return now
	}
}

func (c *Coordinator) undo(a *activation) {
	for _, e := range slices.Backward(a.inflight) {
		e.span.Fail("not_replicated")
		e.span.End()
		for _, r := range slices.Backward(e.previous) {
			c.state.Apply(r)
		}
	}
	c.state.Deactivate()
}

func (c *Coordinator) requeueAll(a *activation) {
	defer c.sessions.RequeueAll() // also after a panic: it stops the activation's goroutines
	for _, parked := range a.parked {
		parked.notify(ErrInactive)
	}
	calls := c.calls
	c.calls = map[uint64]*Request{}
	for _, r := range calls {
		r.Done(nil, ErrInactive)
	}
}

// startBarrier starts one read barrier for all waiting replies. If one is already in progress they wait for the next,
// because it started before some of their requests arrived.
func (c *Coordinator) startBarrier(now time.Time) {
	a := c.activation
	if a == nil || a.barrierPending || len(a.nextBarrierWaiters) == 0 || now.Before(a.barrierRetryAt) {
		return
	}

	a.barrierPending = true
	a.barrierStart = now
	a.barrierRetryAt = time.Time{}
	a.barrierWaiters = a.nextBarrierWaiters
	a.nextBarrierWaiters = nil
	c.metrics.Add(tracing.ReadBarriers, 1)

	term := a.term
	c.leadership.ReadBarrier(term, func(err error) {
		select {
		// An activation runs one barrier at a time, so a buffer of one is enough.
		case c.barrierDone <- barrierResult{term, err}:
		default:
			go c.sendBarrierResult(barrierResult{term, err})
		}
	})
}

// sendBarrierResult delivers a result to the loop when the buffer still holds one from an earlier activation.
func (c *Coordinator) sendBarrierResult(result barrierResult) {
	select {
	case c.barrierDone <- result:
	case <-c.stopped:
	}
}

func (c *Coordinator) handleBarrierResult(result barrierResult) {
	a := c.activation
	if a == nil || a.term != result.term {
		return
	}
	if errors.Is(result.err, replicate.ErrNotLeader) {
		c.endActivation("read barrier failed: " + result.err.Error())
		return
	}
	a.barrierPending = false
	now := time.Now()
	if result.err != nil {
		// Some voters are unreachable. If the term is over the log will report it, and replies that wait too long
		// expire at their deadline.
		c.logger.Debug("read barrier failed", "term", result.term, "err", result.err)
		waiting := slices.DeleteFunc(a.barrierWaiters, func(parked *parkedReply) bool { return parked.answered })
		a.barrierWaiters = nil
		a.nextBarrierWaiters = append(waiting, a.nextBarrierWaiters...)
		if len(a.nextBarrierWaiters) > 0 {
			a.barrierRetryAt = now.Add(barrierRetryDelay)
		}
		return
	}
	c.metrics.Observe(tracing.ReadBarrierTime, now.Sub(a.barrierStart))
	a.confirmedAt = a.barrierStart
	waiters := a.barrierWaiters
	a.barrierWaiters = nil
	if c.config.Tracer != nil {
		c.traceBarrier(waiters, a.barrierStart)
	}
	for _, parked := range waiters {
		c.conditionMet(parked)
	}
	c.startBarrier(now)
}

package replicate

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// Limits of the raft log. A snapshot, which flushes the store's tail, is taken after snapshotEntries or maxLogBytes.
// trailingEntries or trailingBytes of the log are kept for followers that fall behind.
const (
	snapshotEntries = 8192
	trailingEntries = 10240
	maxLogBytes     = 16 << 20
	trailingBytes   = 4 << 20
	trimInterval    = 2 * time.Second
)

// diskTransferInterval is how often a leader with a full disk asks the other voters whether they have space.
const diskTransferInterval = 2 * time.Second

// replica is one raft instance on top of the store. It runs from when the node joins the configuration, or is about to,
// until the node is removed or closed. A node has at most one replica at a time, and a forwarder has none.
type replica struct {
	log             *slog.Logger
	store           *store.Store
	raft            *raft.Raft
	transport       *transport
	elector         *elector
	fsm             *fsm
	id              raft.ServerID
	electionTimeout time.Duration
	sendEvent       func(Event) bool // emits an event; returns false if the node is closing
	entries         <-chan Entry
	onLeadership    func(r *replica, term uint64) // called with the term on activation, 0 on deactivation; may be nil
	membership      *membership                   // nil on a standalone node

	inFlight      chan pendingEntry
	inFlightSlots chan struct{} // semaphore: one slot per entry in flight
	proposeLock   chan struct{} // held while proposing an entry or transferring leadership
	// pendingCount is the number of entries in flight.
	pendingCount atomic.Int32

	failedTerm          atomic.Uint64 // latest term in which an entry failed
	resignTerm          atomic.Uint64 // latest term passed to resign
	resignSignal        chan struct{} // signaled when resignTerm changes
	fitnessCheckRunning atomic.Bool   // set while the goroutine of transferIfUnfit runs
	transferring        atomic.Bool   // set during transferLeadership

	transferWait time.Duration // set by tests to override the transferWait constant

	stop    chan struct{}
	workers sync.WaitGroup
}

// startReplica starts raft on the store, using the transport inner. m, which may be nil, is notified of configuration
// and leadership changes.
func (n *Node) startReplica(inner raft.Transport, m *membership) (*replica, error) {
	r := &replica{
		log:             n.log,
		store:           n.store,
		id:              n.id,
		electionTimeout: n.config.RaftTimeout,
		sendEvent:       n.send,
		entries:         n.entries,
		inFlight:        make(chan pendingEntry, EntriesInFlight),
		inFlightSlots:   make(chan struct{}, EntriesInFlight),
		proposeLock:     make(chan struct{}, 1),
		resignSignal:    make(chan struct{}, 1),
		stop:            make(chan struct{}),
	}
	r.fsm = &fsm{store: n.store, sendEvent: n.send, fatal: func(err error) { go n.fatal(err) }}
	if m != nil {
		r.fsm.onConfiguration = m.onConfiguration
		r.onLeadership = m.onLeadership
		r.membership = m
	}
	r.fsm.loadPosition()
	r.fsm.notifyConfiguration()
	if !n.send(Event{Kind: Reset}) {
		return nil, errClosing
	}

	if m != nil && m.config.hooks.wrapTransport != nil {
		inner = m.config.hooks.wrapTransport(inner)
	}
	r.transport = newTransport(inner)
	r.transport.loading = n.loading
	r.transport.tracer = n.config.Tracer
	r.transport.insync.logger = n.log
	r.transport.insync.leaderTimeout = raftConfig(n.config, n.id).LeaderLeaseTimeout
	if n.config.Acks == AcksAll {
		r.fsm.isStored = r.transport.insync.allStored
	}

	var logStore raft.LogStore = n.store.RaftLog()
	if m != nil {
		r.transport.leaving = m.isLeaving
		r.transferWait = m.config.hooks.transferWait
		if m.config.hooks.wrapLogStore != nil {
			logStore = m.config.hooks.wrapLogStore(logStore)
		}
	}
	log := r.transport.watchLog(logStore)
	r.transport.log.metrics = n.config.Metrics
	var err error
	r.raft, err = raft.NewRaft(raftConfig(n.config, n.id), r.fsm, log, n.store.Stable(), n.store.Snapshots(), r.transport)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), r.transport.Close())
	}
	r.transport.attach(r.raft)
	if m != nil {
		r.elector = r.transport.newElector(m.alive, m.leaderGone, n.log)
	} else {
		r.elector = r.transport.newElector(nil, nil, n.log)
	}
	go r.elector.campaignIfSoleVoter() // blocks until raft has received the request
	r.workers.Go(r.leadershipLoop)
	r.workers.Go(r.reportStored)
	r.workers.Go(r.appendLoop)
	r.workers.Go(r.awaitResults)
	r.workers.Go(r.trimLoop)
	return r, nil
}

// shutdown stops the replica, calling setStep before each step. Raft keeps running until the workers have their
// results, because entries on their way to the fsm never get one after raft shuts down. Entries that followers have no
// space for get none either while we lead, so after a short wait we give up leadership.
func (r *replica) shutdown(setStep func(step string)) error {
	setStep("pending raft log writes")
	close(r.stop)
	resign := time.AfterFunc(r.electionTimeout, func() { r.transport.stopping.Store(true) })
	r.workers.Wait()
	resign.Stop()
	setStep("raft to finish its disk I/O and stop")
	err := r.raft.Shutdown().Error()
	setStep("pending raft RPCs")
	return errors.Join(err, r.transport.Close())
}

func raftConfig(c Config, id raft.ServerID) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = id
	rc.HeartbeatTimeout = c.RaftTimeout
	rc.ElectionTimeout = c.RaftTimeout
	// A leader resigns if it has not heard from a majority for the election timeout. A shorter time would depose one
	// with slow responses: a CPU quota of 0.1 cores delays each process on the path by 90 ms.
	//
	// Reads must use a read barrier and never rely on this timeout. Voters ignore it when a candidate was told to
	// campaign, and raft measures it from when a response arrives, not from when the request was sent.
	rc.LeaderLeaseTimeout = c.RaftTimeout
	rc.CommitTimeout = min(c.RaftTimeout, time.Second) / 4 // an idle leader sends an empty request after each
	rc.MaxAppendEntries = 64
	// A lagging replica has three requests in flight, with up to 128 KiB per entry.
	if c.Memory > 0 && c.Memory < store.LowMemoryLimit {
		rc.MaxAppendEntries = 16
	}
	rc.SnapshotThreshold = snapshotEntries
	rc.TrailingLogs = trailingEntries
	rc.NoLegacyTelemetry = true
	rc.ShutdownOnRemove = false        // the node controls the shutdown order
	rc.NoSnapshotRestoreOnStart = true // the store already contains the snapshot
	// With BatchApplyCh, buffered entries never get a result after shutdown. It would not improve batching either:
	// appendLoop is the only proposer, has at most EntriesInFlight in flight, and blocks in Apply while raft writes.
	rc.BatchApplyCh = false
	rc.Logger = newRaftLogger(c.Logger)
	return rc
}

// leadership returns the current term and whether this node is its leader.
func (r *replica) leadership() (term uint64, leading bool) { return r.transport.leadership() }

// resign implements Node.Resign.
func (r *replica) resign(term uint64) {
	for old := r.resignTerm.Load(); old < term && !r.resignTerm.CompareAndSwap(old, term); old = r.resignTerm.Load() {
	}
	select {
	case r.resignSignal <- struct{}{}:
	default:
	}
}

// reportStored emits a Stored event whenever the in-sync replicas advance.
func (r *replica) reportStored() {
	for {
		select {
		case <-r.transport.insync.advanced:
			awaited := r.transport.insync.takeAwaited()
			term, index := r.transport.insync.storedIndex()
			if !r.sendEvent(Event{Kind: Stored, Term: term, Index: index, Awaited: awaited}) {
				return
			}
		case <-r.stop:
			return
		}
	}
}

// leadershipLoop emits Active and Inactive events. It treats LeaderCh only as a hint, because raft drops unread values.
func (r *replica) leadershipLoop() {
	retry := time.NewTicker(r.electionTimeout)
	defer retry.Stop()
	var active, resigned uint64
	for {
		select {
		case <-r.raft.LeaderCh():
		case <-r.resignSignal:
			if term, leading := r.leadership(); leading && term == r.resignTerm.Load() && term != resigned {
				resigned = term
				go r.forceNewTerm(term) // a transfer can be slow, and blocks forever if a disk hangs
			}
		case <-retry.C: // retry, in case a barrier failed while we were still leader
			if active != 0 && r.membership != nil {
				r.transferIfUnfit(active)
			}
		case <-r.stop:
			if active != 0 {
				r.endTerm(active)
				r.sendEvent(Event{Kind: Inactive, Term: active})
			}
			return
		}
		if active = r.syncLeadership(active); active == maxTerm {
			return
		}
	}
}

func (r *replica) isLeaderIn(term uint64) bool {
	current, leading := r.leadership()
	return leading && current == term
}

// sleep waits for d. It returns false if the replica shuts down first.
func (r *replica) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-r.stop:
		return false
	}
}

// maxTerm is greater than any real term. syncLeadership returns it when the replica is stopping.
const maxTerm = ^uint64(0)

// syncLeadership emits events for any leadership changes since the term active. It returns the term that is active now,
// 0 if there is none, or maxTerm if the replica is stopping.
func (r *replica) syncLeadership(active uint64) uint64 {
	for {
		term, leading := r.leadership()
		if active != 0 && (!leading || term != active) {
			r.endTerm(active)
			if !r.sendEvent(Event{Kind: Inactive, Term: active}) {
				return maxTerm
			}
			active = 0
		}
		if !leading || term == active {
			return active
		}
		r.transport.insync.beginTerm(term)
		// The barrier passes through the fsm, so all earlier entries have been emitted when it returns.
		if err := r.raft.Barrier(0).Error(); err != nil {
			r.log.Debug("barrier failed", "term", term, "err", err)
			if current, stillLeading := r.leadership(); !stillLeading || current == term {
				return active
			}
			continue
		}
		if r.fsm.stopped.Load() {
			return maxTerm // the fsm has stopped applying, so the barrier proves nothing
		}
		if current, stillLeading := r.leadership(); !stillLeading || current != term {
			continue
		}
		if !r.sendEvent(Event{Kind: Active, Term: term}) {
			return maxTerm
		}
		active = term
		if r.onLeadership != nil {
			r.onLeadership(r, term)
		}
	}
}

// endTerm stops everything that depends on being the leader of term.
func (r *replica) endTerm(term uint64) {
	r.transport.barriers.endTerm(term)
	r.transport.insync.endTerm(term)
	if r.onLeadership != nil {
		r.onLeadership(r, 0)
	}
}

// trimLoop keeps the raft log under maxLogBytes. Raft's own threshold counts only entries.
func (r *replica) trimLoop() {
	tick := time.NewTicker(trimInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-r.stop:
			return
		}
		entries, bytes := r.store.RaftLog().Size()
		trailing := uint64(trailingEntries)
		if bytes > maxLogBytes {
			trailing = max(64, entries*trailingBytes/uint64(bytes))
		}
		rc := r.raft.ReloadableConfig()
		if rc.TrailingLogs != trailing {
			rc.TrailingLogs = trailing
			if err := r.raft.ReloadConfig(rc); err != nil {
				r.log.Warn("failed to set raft log retention", "err", err)
			}
		}
		if bytes <= maxLogBytes {
			continue
		}
		if err := r.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			r.log.Debug("failed to take a snapshot", "err", err)
		}
	}
}

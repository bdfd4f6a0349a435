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

// Limits of raft's log: a snapshot, which flushes the tail, is taken after so many entries or bytes; as much of the log is
// kept for followers that were away.
const (
	snapshotEntries = 8192
	trailingEntries = 10240
	maxLogBytes     = 16 << 20
	trailingBytes   = 4 << 20
	trimInterval    = 2 * time.Second
)

// diskTransferInterval is how often a leader whose disk is full asks the other voters whether theirs has room.
const diskTransferInterval = 2 * time.Second

// replica is one run of raft over the store: from the time this node is a member of the cluster's configuration, or about to
// become one, until it is removed or the node ends. A node has at most one at a time; a forwarder has none.
type replica struct {
	log             *slog.Logger
	store           *store.Store
	raft            *raft.Raft
	transport       *transport
	elections       *elector
	fsm             *fsm
	id              raft.ServerID
	electionTimeout time.Duration
	send            func(Event) bool // to the node's events; false: the node is ending
	entries         <-chan Entry
	onLeadership    func(r *replica, term uint64) // told of a term in which we are active, and of its end, as 0; may be nil
	hasSpace        func(node string) bool        // asks a voter whether there is room on its disk

	inFlight    chan pendingEntry
	slots       chan struct{} // one for each entry in flight
	proposeLock chan struct{} // has a value while raft is given an entry, or leadership is handed over
	// pendingCount are the entries in flight.
	pendingCount atomic.Int32

	startIndex          uint64        // the newest entry at its start
	failedTerm          atomic.Uint64 // an entry of it failed
	resignTerm          atomic.Uint64 // the newest term to resign
	wake                chan struct{} // resigned has changed
	diskTransferRunning atomic.Bool   // makeWay runs

	transferWait time.Duration // set by tests; 0 means the constant of that name

	stop    chan struct{}
	workers sync.WaitGroup
}

// startReplica starts raft on the store's state, through the given transport. m, which may be nil, is told of its
// configuration and leadership.
func (n *Node) startReplica(inner raft.Transport, m *membership) (*replica, error) {
	if err := n.store.Wake(); err != nil {
		return nil, err
	}
	r := &replica{
		log: n.log, store: n.store, id: n.id, electionTimeout: n.config.RaftTimeout, send: n.send, entries: n.entries,
		inFlight:    make(chan pendingEntry, EntriesInFlight),
		slots:       make(chan struct{}, EntriesInFlight),
		proposeLock: make(chan struct{}, 1),
		wake:        make(chan struct{}, 1),
		stop:        make(chan struct{}),
	}
	r.fsm = &fsm{store: n.store, send: n.send, fatal: func(err error) { go n.fatal(err) }}
	if m != nil {
		r.fsm.onConfiguration, r.onLeadership, r.hasSpace = m.onConfiguration, m.onLeadership, m.peerHasSpace
	}
	r.fsm.resume()
	r.fsm.notifyConfiguration()
	if !n.send(Event{Kind: Reset}) {
		return nil, errClosing
	}
	r.transport = newTransport(inner)
	r.transport.loading, r.transport.tracer = n.loading, n.config.Tracer
	r.transport.insync.logger, r.transport.insync.lease = n.log, raftConfig(n.config, n.id).LeaderLeaseTimeout
	if n.config.Acks == AcksAll {
		r.fsm.isStored = r.transport.insync.allStored
	}
	var inLog raft.LogStore = n.store.RaftLog()
	if m != nil {
		r.transport.faults, r.transferWait = m.config.hooks.faults, m.config.hooks.transferWait
		if m.config.hooks.log != nil {
			inLog = m.config.hooks.log(inLog)
		}
	}
	log := r.transport.watchLog(inLog)
	r.transport.log.metrics = n.config.Metrics
	var err error
	r.raft, err = raft.NewRaft(raftConfig(n.config, n.id), r.fsm, log, n.store.Stable(), n.store.Snapshots(), r.transport)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("starting raft: %w", err), r.transport.Close())
	}
	r.startIndex = r.raft.LastIndex()
	r.transport.attach(r.raft)
	if m != nil {
		r.elections = r.transport.newElector(m.alive, m.leaderGone, n.log)
	} else {
		r.elections = r.transport.newElector(nil, nil, n.log)
	}
	go r.elections.campaignIfSoleVoter() // returns when raft has taken it
	r.workers.Go(r.leadershipLoop)
	r.workers.Go(r.reportStored)
	r.workers.Go(r.appendLoop)
	r.workers.Go(r.awaitResults)
	r.workers.Go(r.trimLoop)
	return r, nil
}

// shutdown ends the run. Raft continues until the workers have their answers: what is on its way to the fsm when raft is shut
// down is never answered. Nor, while we lead, is what the others have no room for: so we soon stop leading. waitsFor is told
// of each step.
func (r *replica) shutdown(setStep func(step string)) error {
	setStep("raft to answer for pending entries, once its log is written")
	close(r.stop)
	resign := time.AfterFunc(2*r.electionTimeout, func() { r.transport.stopping.Store(true) })
	r.workers.Wait()
	resign.Stop()
	setStep("raft to stop, once its disk reads and writes are done")
	err := r.raft.Shutdown().Error()
	setStep("raft's pending requests")
	return errors.Join(err, r.transport.Close())
}

func raftConfig(c Config, id raft.ServerID) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = id
	rc.HeartbeatTimeout = c.RaftTimeout
	rc.ElectionTimeout = c.RaftTimeout
	// As long as the others wait for it: a shorter lease deposes a leader whose answers take that long (a quota of a tenth
	// of a core delays each process on the way by 90 ms). Reads must not rely on it, only on a fence. The voters do not wait
	// for it: they vote for a node told to campaign (a transfer, an election of ours) although they know a leader. Raft
	// counts it from when answers arrive, not from its request. And it asks for what went ahead (pipeline) when its own
	// write is done: it takes that for the time of an answer that may be older by the write's time.
	rc.LeaderLeaseTimeout = c.RaftTimeout
	rc.CommitTimeout = min(rc.CommitTimeout, c.RaftTimeout/4)
	rc.MaxAppendEntries = 64
	if c.Memory > 0 && c.Memory < store.LittleMemory { // a lagging replica is sent three such requests at a time, of up to 128 KiB an entry
		rc.MaxAppendEntries = 16
	}
	rc.SnapshotThreshold = snapshotEntries
	rc.TrailingLogs = trailingEntries
	rc.NoLegacyTelemetry = true
	rc.ShutdownOnRemove = false        // the node ends raft, in its own order
	rc.NoSnapshotRestoreOnStart = true // the store holds what the snapshot does
	// BatchApplyCh gives raft a buffer whose entries are never answered after a shutdown. Our one appender has at most
	// EntriesInFlight in flight and waits in Apply while raft writes, so raft gathers as much without it.
	rc.BatchApplyCh = false
	rc.Logger = newRaftLogger(c.Logger)
	return rc
}

// leadership returns the term, and whether we led in it at one moment between its two reads.
func (r *replica) leadership() (term uint64, leading bool) { return r.transport.leadership() }

// resign is Node.Resign.
func (r *replica) resign(term uint64) {
	for old := r.resignTerm.Load(); old < term && !r.resignTerm.CompareAndSwap(old, term); old = r.resignTerm.Load() {
	}
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// reportStored reports how far the in-sync replicas are.
func (r *replica) reportStored() {
	for {
		select {
		case <-r.transport.insync.advanced:
			term, index := r.transport.insync.stored()
			if !r.send(Event{Kind: Stored, Term: term, Index: index}) {
				return
			}
		case <-r.stop:
			return
		}
	}
}

// leadershipLoop reports activations. LeaderCh is only a hint: raft drops unread values.
func (r *replica) leadershipLoop() {
	again := time.NewTicker(r.electionTimeout)
	defer again.Stop()
	var active, gaveUp uint64
	for {
		select {
		case <-r.raft.LeaderCh():
		case <-r.wake:
			if term, leading := r.leadership(); leading && term == r.resignTerm.Load() && term != gaveUp {
				gaveUp = term
				go r.stepDown(term) // a transfer may take long, and forever if a disk hangs
			}
		case <-again.C: // a barrier failed while we still led
			if active != 0 && r.hasSpace != nil && r.store.Full() && r.diskTransferRunning.CompareAndSwap(false, true) {
				go r.transferOnFullDisk(active) // as giveUp
			}
		case <-r.stop:
			if active != 0 {
				r.endTerm(active)
				r.send(Event{Kind: Inactive, Term: active})
			}
			return
		}
		if active = r.syncLeadership(active); active == maxTerm {
			return
		}
	}
}

func (r *replica) isLeaderIn(term uint64) bool {
	now, leading := r.leadership()
	return leading && now == term
}

// sleep waits; false: the run is at its end.
func (r *replica) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-r.stop:
		return false
	}
}

// maxTerm is no term.
const maxTerm = ^uint64(0)

// syncLeadership reports changes of raft's leadership since active, and returns its term, 0 for none.
func (r *replica) syncLeadership(active uint64) uint64 {
	for {
		term, leading := r.leadership()
		if active != 0 && (!leading || term != active) {
			r.endTerm(active)
			if !r.send(Event{Kind: Inactive, Term: active}) {
				return maxTerm
			}
			active = 0
		}
		if !leading || term == active {
			return active
		}
		r.transport.insync.beginTerm(term)
		// The barrier passes through the fsm: when it returns, all earlier entries were passed on.
		if err := r.raft.Barrier(0).Error(); err != nil {
			r.log.Debug("barrier failed", "term", term, "err", err)
			if now, still := r.leadership(); !still || now == term {
				return active
			}
			continue
		}
		if r.fsm.stopped.Load() {
			return maxTerm // the barrier passed through an fsm that has stopped applying
		}
		if now, still := r.leadership(); !still || now != term {
			continue
		}
		if !r.send(Event{Kind: Active, Term: term}) {
			return maxTerm
		}
		active = term
		if r.onLeadership != nil {
			r.onLeadership(r, term)
		}
	}
}

// endTerm ends what needs our leadership in a term.
func (r *replica) endTerm(term uint64) {
	r.transport.barriers.endTerm(term)
	r.transport.insync.endTerm(term)
	if r.onLeadership != nil {
		r.onLeadership(r, 0)
	}
}

// trimLoop keeps raft's log within logBytes: raft's own threshold counts only entries.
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
				r.log.Warn("setting how much of raft's log is kept", "err", err)
			}
		}
		if bytes <= maxLogBytes {
			continue
		}
		if err := r.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			r.log.Debug("taking a snapshot", "err", err)
		}
	}
}

package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// closeTimeout limits Close. Raft cannot be stopped during a write, which can block forever on a failed disk.
const closeTimeout = 15 * time.Second

// ErrCloseHangs is returned by Close when it times out, wrapped in an error that names the hung step. Whatever is
// still running stops only when the process exits, as in a crash.
var ErrCloseHangs = errors.New("timed out; all acknowledged writes are already on disk")

// Config configures a Node. Start from DefaultConfig, because zero values are not defaults.
type Config struct {
	// Dir is the data directory. If empty, everything is kept in memory.
	Dir string
	// Fsync syncs writes to disk before acknowledging them. Without it, data survives kill -9 but not a power failure.
	Fsync bool
	// RaftTimeout is raft's election timeout.
	RaftTimeout time.Duration
	// MinFree is the free disk space, in bytes, below which entries are rejected. Zero disables the check.
	MinFree int64
	// Memory is the memory limit of the process in bytes. Zero means unlimited.
	Memory int64
	// Files limits the number of files that the database keeps open. Zero means unlimited.
	Files int
	// RecordTime, if set, identifies the records whose history is kept and returns their timestamps.
	RecordTime store.RecordTimeFunc
	// Acks selects the replicas that a commit waits for.
	Acks Acks
	// Cluster configures clustering. If nil, the node is standalone and cannot be joined.
	Cluster *ClusterConfig
	Logger  *slog.Logger
	Metrics *tracing.Metrics
	Tracer  *tracing.Tracer // nil disables tracing
}

// DefaultConfig returns the default configuration for the data directory dir.
func DefaultConfig(dir string) Config {
	return Config{Dir: dir, Fsync: true, RaftTimeout: time.Second, MinFree: 64 << 20}
}

// Node is one sidecar's member of the cluster. It owns the store, the connections to peers and, while it is in the raft
// configuration, a replica.
type Node struct {
	config Config
	log    *slog.Logger
	store  *store.Store
	id     raft.ServerID

	events  chan Event
	entries chan Entry

	runningReplica atomic.Pointer[replica] // nil on a forwarder
	membership     *membership             // nil on a standalone node
	standaloneID   uuid.UUID               // cluster ID of a standalone node

	resetsSent, resetsLoaded atomic.Uint64 // Reset events sent so far, and as of the start of the last successful Latest
	latestUnfinished         atomic.Bool   // the last Latest is running, has failed or has panicked

	started   chan struct{} // closed when Open has finished
	stop      chan struct{}
	stopOnce  sync.Once
	closeStep atomic.Pointer[string] // what teardown is waiting for
	tornDown  atomic.Bool            // teardown has finished
	ended     chan struct{}
	err       error // the fatal error, if any; valid once ended is closed
}

// Open opens the store and starts the node. With no peers configured, an empty store becomes a single-node cluster. The
// first event is Reset.
func Open(c Config) (*Node, error) {
	if c.RaftTimeout < 10*time.Millisecond {
		return nil, fmt.Errorf("raft timeout %v is too short; the minimum is 10ms", c.RaftTimeout)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	n := &Node{
		config:  c,
		log:     c.Logger,
		events:  make(chan Event, 16),
		entries: make(chan Entry),
		started: make(chan struct{}),
		stop:    make(chan struct{}),
		ended:   make(chan struct{}),
	}
	opt := store.Options{
		Dir:         c.Dir,
		Fsync:       c.Fsync,
		MinFree:     c.MinFree,
		Quarantine:  c.quarantines(),
		Memory:      c.Memory,
		Files:       c.Files,
		Logger:      c.Logger,
		OnFatal:     n.fatal,
		RecordTime:  c.RecordTime,
		OnCompacted: func(took time.Duration) { c.Metrics.Observe(tracing.CompactionTime, took) },
	}
	if c.Cluster != nil {
		opt.Space = c.Cluster.hooks.diskSpace
		opt.LocalOnly = c.Cluster.RequestedRole == RoleClient
	}
	s, err := store.Open(opt)
	if err != nil {
		return nil, err
	}
	n.store, n.id = s, raft.ServerID(s.ID())
	if c.Cluster == nil {
		err = n.openStandalone()
	} else {
		err = n.openClustered(*c.Cluster)
	}
	close(n.started)
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// quarantines reports whether a damaged store is quarantined. A node with peers can start empty and catch up from them,
// whereas a node without peers would silently lose everything.
func (c *Config) quarantines() bool {
	return c.Cluster != nil && len(c.Cluster.Join) > 0
}

// openStandalone starts a single-node cluster that no other node can reach.
func (n *Node) openStandalone() error {
	if err := n.bootstrap(nil); err != nil {
		return err
	}
	savedID, err := n.store.Local().Get(clusterIDKey)
	if err != nil {
		return err
	}
	if n.standaloneID, err = uuid.Parse(cmp.Or(string(savedID), n.ID())); err != nil {
		return fmt.Errorf("parse stored cluster ID: %w", err)
	}
	_, inner := raft.NewInmemTransport(raft.ServerAddress(n.id))
	r, err := n.startReplica(inner, nil)
	if err != nil {
		return err
	}
	n.runningReplica.Store(r)
	if voters, isVoter := countVoters(r.transport.configuration(), n.id); !isVoter || voters > 1 {
		n.log.Error("cluster member was started standalone and cannot serve group requests", "voters", voters,
			"hint", "restart it with --gossip and --peer on free ports, "+
				"or see 'offset-sidecar recover' if the other members are permanently lost")
	}
	return nil
}

// bootstrap initializes an empty store as a single-voter cluster and writes the given local keys with it. The raft
// address is the node ID, and the real address is resolved on each dial.
func (n *Node) bootstrap(local map[string][]byte) error {
	fresh, err := n.store.Fresh()
	if err != nil || !fresh {
		return err
	}
	return n.store.Bootstrap(singleVoter(n.id), 1, local)
}

// singleVoter returns a raft configuration whose only server is the voter id.
func singleVoter(id raft.ServerID) raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: id, Address: raft.ServerAddress(id)}}}
}

// Events returns the channel of log events, in log order. It is closed when the node stops.
func (n *Node) Events() <-chan Event { return n.events }

// Entries returns the channel for proposing entries. Sends block while EntriesInFlight entries are in flight.
func (n *Node) Entries() chan<- Entry { return n.entries }

// Latest calls yield with the newest record of each key, excluding tombstones, in no particular order. It may include
// records whose Applied event has not been delivered yet.
func (n *Node) Latest(yield func(Record) error) error {
	resets := n.resetsSent.Load()
	n.latestUnfinished.Store(true)
	err := n.store.Latest(yield)
	if err == nil {
		n.resetsLoaded.Store(resets)
		n.latestUnfinished.Store(false)
	}
	return err
}

// loading reports whether the receiver of events has yet to finish Latest, after the last Reset or after a call that
// failed. With many records this takes seconds, during which the node could win an election but not serve requests.
func (n *Node) loading() bool {
	return n.resetsLoaded.Load() < n.resetsSent.Load() || n.latestUnfinished.Load()
}

// Read calls yield with a partition's records, starting at offset. See store.Store.Read.
func (n *Node) Read(partition int32, offset int64, yield func(StoredRecord) bool) error {
	return n.store.Read(partition, offset, yield)
}

// Ends sets ends[p] to the next offset of partition p, and reports whether this node has a replica.
func (n *Node) Ends(ends []int64) bool {
	n.store.Ends(ends)
	return n.runningReplica.Load() != nil
}

// Follow registers a function to be called for each new record that has an offset. See store.Store.Follow.
func (n *Node) Follow(follower func(StoredRecord)) { n.store.Follow(follower) }

// LogID returns the cluster ID, or zero if it is not known yet. On nodes with the same LogID, an offset always refers
// to the same record.
func (n *Node) LogID() [16]byte {
	m := n.membership
	if m == nil {
		return n.standaloneID
	}
	if id := m.identity().ClusterID; id != uuid.Nil() {
		return id
	}
	return m.status.activeCluster()
}

// Local returns the node's unreplicated key-value store.
func (n *Node) Local() *store.Local { return n.store.Local() }

// ID returns the node ID, a UUID kept in the store.
func (n *Node) ID() string { return string(n.id) }

// ReadBarrier starts a read barrier. It calls done with nil once a quorum has confirmed that this replica was leader in
// term after the call, and with an error otherwise. With a single voter, done is called synchronously.
func (n *Node) ReadBarrier(term uint64, done func(error)) {
	r := n.runningReplica.Load()
	if r == nil {
		done(ErrNotLeader)
		return
	}
	r.transport.barriers.start(term, done)
}

// Resign gives up the leadership of term and forces a new term. Call it when activation in term has failed. It does not
// block, and does nothing if the term has already ended.
func (n *Node) Resign(term uint64) {
	if r := n.runningReplica.Load(); r != nil {
		r.resign(term)
	}
}

// Full reports whether the disk is full or nearly so, in which case an entry may fail and end its term. A leader with a
// full disk transfers leadership if a majority of the voters has space.
func (n *Node) Full() bool { return n.store.Full() }

// CheckDir returns an error if the node is Full because its data directory is gone.
func (n *Node) CheckDir() error { return n.store.CheckDir() }

// send delivers an event. It returns false if the node is closing.
func (n *Node) send(e Event) bool {
	select {
	case <-n.stop:
		return false // even if the channel has capacity
	default:
	}
	if e.Kind == Reset {
		n.resetsSent.Add(1)
	}
	select {
	case n.events <- e:
		return true
	case <-n.stop:
		return false
	}
}

// fatal shuts the node down because of err.
func (n *Node) fatal(err error) {
	<-n.started
	_ = n.shutdown(err)
}

// Err returns the error that stopped the node, or nil if Close did. It is valid once the Events channel is closed.
func (n *Node) Err() error {
	select {
	case <-n.ended:
		return n.err
	default:
		return nil
	}
}

// Close flushes the store and stops the node, or times out with ErrCloseHangs. Undelivered events are dropped, and
// their entries are replayed by the next Open.
func (n *Node) Close() error {
	err := n.shutdown(nil)
	<-n.ended
	return err
}

// Abandoned reports whether Close left something running, for example because the disk is full. That is harmless if the
// process exits, but until it does, the data directory must not be reopened or moved.
func (n *Node) Abandoned() bool { return !n.tornDown.Load() || n.store.Abandoned() }

// shutdown stops the node, waiting at most closeTimeout.
func (n *Node) shutdown(cause error) (err error) {
	n.stopOnce.Do(func() {
		close(n.stop)
		deadline := time.After(closeTimeout)
		if c := n.config.Cluster; c != nil && c.hooks.closeDeadline != nil {
			deadline = c.hooks.closeDeadline
		}
		n.setCloseStep("the store")
		closed := make(chan error, 1)
		go func() {
			err := n.teardown()
			n.tornDown.Store(true)
			closed <- err
		}()
		ticker := time.NewTicker(time.Second)
		defer ticker.Stop()
		for waiting := true; waiting; {
			select {
			case err = <-closed:
				waiting = false
			case <-ticker.C:
				if waiting = !n.store.BlockedOnDisk(); !waiting {
					n.log.Warn("disk is full; store was not closed", "hint", "the next start replays its log")
				}
			case <-deadline:
				step := *n.closeStep.Load()
				n.log.Error("shutdown timed out", "waits_for", step, "after", closeTimeout)
				err, waiting = fmt.Errorf("shutdown: wait for %s: %w", step, ErrCloseHangs), false
			}
		}
		n.err = cause
		if cause != nil {
			n.log.Error("replication failed and has stopped", "err", cause)
		}
		close(n.ended)
		close(n.events) // after ended, so that Err is final; nothing sends once stop is closed
	})
	return err
}

// setCloseStep records the current step of closing, to be reported if it hangs.
func (n *Node) setCloseStep(step string) { n.closeStep.Store(&step) }

// teardown stops the replica, the membership and the store, in that order.
func (n *Node) teardown() (err error) {
	n.store.BeginClose()
	if n.membership != nil {
		n.setCloseStep("the replica to finish starting or stopping")
		n.membership.beginClose()
	}
	if r := n.runningReplica.Load(); r != nil {
		err = r.shutdown(n.setCloseStep)
	}
	if n.membership != nil {
		err = errors.Join(err, n.membership.close(n.setCloseStep))
	}
	n.setCloseStep("the store to flush and close")
	return errors.Join(err, n.store.Close())
}

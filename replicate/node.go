package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// closeTimeout bounds Close: raft cannot be stopped while it writes, and a dead disk may block it forever.
const closeTimeout = 15 * time.Second

// ErrCloseHangs is what Close gives up with; the error that wraps it names what it waited for. What still runs must end with
// the process, as after a kill.
var ErrCloseHangs = errors.New("given up; nothing acknowledged is lost: it is already on disk")

// Config of a Node. Zero is not a default: DefaultConfig is.
type Config struct {
	// Dir is the data directory; "" keeps everything in memory.
	Dir string
	// Fsync false acknowledges what the operating system has, not the disk: safe against kill -9, not a power cut.
	Fsync bool
	// RaftTimeout is raft's election time-out.
	RaftTimeout time.Duration
	// MinFree is how many bytes must stay free on the disk for entries to be accepted; 0: none.
	MinFree int64
	// Memory is what the process may take; 0: as much as it needs.
	Memory int64
	// Files is how many the database may have open; 0: as many as it needs.
	Files int
	// Quarantine: a damaged directory is moved aside, within itself, and the node starts empty. Otherwise Open fails.
	Quarantine bool
	// Dated says which records have a past worth keeping, and when they were made; nil: none has.
	Dated store.Dated
	// Acks says which copies a reply waits for.
	Acks Acks
	// Cluster is how this node finds others; nil: it is alone, and none can join it.
	Cluster *ClusterConfig
	Logger  *slog.Logger
	Metrics *tracing.Metrics
	Tracer  *tracing.Tracer // nil: nothing is traced
}

// DefaultConfig keeps its data in dir.
func DefaultConfig(dir string) Config {
	return Config{Dir: dir, Fsync: true, RaftTimeout: 500 * time.Millisecond, MinFree: 64 << 20}
}

// Node is this sidecar's part in the cluster: its store, its way to the others, and, while it is a member of raft's
// configuration, a replica.
type Node struct {
	config Config
	log    *slog.Logger
	store  *store.Store
	id     raft.ServerID

	events  chan Event
	entries chan Entry

	running      atomic.Pointer[replica] // nil on a forwarder
	membership   *membership             // nil: alone
	standaloneID uuid.UUID               // the cluster's id then

	resets, loaded atomic.Uint64 // how many Reset were sent, and how many of them before the last successful Latest began

	started   chan struct{} // Open is done
	stop      chan struct{}
	stopOnce  sync.Once
	closeStep atomic.Pointer[string] // what dismantle waits for
	tornDown  atomic.Bool            // dismantle is done
	ended     chan struct{}
	err       error // why it ended by itself; read after ended
}

// Open opens the store and starts raft. An empty store becomes a cluster of one. The first event is Reset.
func Open(c Config) (*Node, error) {
	if c.RaftTimeout < 10*time.Millisecond {
		return nil, fmt.Errorf("raft time-out of %v is too short: at least 10ms", c.RaftTimeout)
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
	opt := store.Options{Dir: c.Dir, Fsync: c.Fsync, MinFree: c.MinFree, Quarantine: c.quarantines(), Memory: c.Memory, Files: c.Files, Logger: c.Logger, OnFatal: n.fatal, Dated: c.Dated,
		OnCompacted: func(took time.Duration) { c.Metrics.Took(tracing.CompactionTime, took) }}
	if c.Cluster != nil {
		opt.Space, opt.LocalOnly, opt.Idle = c.Cluster.hooks.space, c.Cluster.Wish == WishClient, len(c.Cluster.Join) > 0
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

// quarantines says whether a damaged store is moved aside: with others the node may start anew and get the state from them;
// alone it would silently lose everything.
func (c *Config) quarantines() bool {
	return c.Quarantine || c.Cluster != nil && len(c.Cluster.Join) > 0
}

// openStandalone runs a cluster of one that no other node can reach.
func (n *Node) openStandalone() error {
	if err := n.bootstrap(nil); err != nil {
		return err
	}
	noted, err := n.store.Local().Get(clusterIDKey)
	if err != nil {
		return err
	}
	if n.standaloneID, err = uuid.Parse(cmp.Or(string(noted), n.ID())); err != nil {
		return fmt.Errorf("the cluster's id in the store: %w", err)
	}
	_, inner := raft.NewInmemTransport(raft.ServerAddress(n.id))
	r, err := n.startReplica(inner, nil)
	if err != nil {
		return err
	}
	n.running.Store(r)
	if voters, own := countVoters(r.transport.configuration(), n.id); !own || voters > 1 {
		n.log.Error("this sidecar's data belong to a cluster, but it was started alone: group requests are not answered; "+
			"start it with --gossip and --peer on free ports, or see recover if the others are lost for good", "voters", voters)
	}
	return nil
}

// bootstrap makes a store without any state a cluster of one. The address is the id: a peer's real address is looked up at
// each dial. Local keys are written with it.
func (n *Node) bootstrap(local map[string][]byte) error {
	fresh, err := n.store.Fresh()
	if err != nil || !fresh {
		return err
	}
	return n.store.Bootstrap(raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: n.id, Address: raft.ServerAddress(n.id)}}}, 1, local)
}

// Events are what happens to the log, in its order. Closed when the node has ended.
func (n *Node) Events() <-chan Event { return n.events }

// Entries takes the next entry while fewer than EntriesInFlight are in flight.
func (n *Node) Entries() chan<- Entry { return n.entries }

// Latest returns the newest record of each key, without tombstones, in no particular order. It may include records whose
// Applied event is still to come.
func (n *Node) Latest(yield func(Record) error) error {
	resets := n.resets.Load()
	err := n.store.Latest(yield)
	if err == nil {
		n.loaded.Store(resets)
	}
	return err
}

// loading says that the events' receiver has not yet read the Latest that the last Reset requires. With many records that
// takes seconds, in which this node could lead, but not be active.
func (n *Node) loading() bool { return n.loaded.Load() < n.resets.Load() }

// Read returns a partition's records from an offset on; see store.Store.Read.
func (n *Node) Read(partition int32, offset int64, yield func(Placed) bool) error {
	return n.store.Read(partition, offset, yield)
}

// Ends fills in the next offset of each partition from 0 on; false: this node has no copy of the log.
func (n *Node) Ends(ends []int64) bool {
	n.store.Ends(ends)
	return n.running.Load() != nil
}

// Follow has a function called for each new record with an offset; see store.Store.Follow.
func (n *Node) Follow(follower func(Placed)) { n.store.Follow(follower) }

// LogID is the same wherever, and for as long as, an offset means the same record: it is the cluster's id. Zero: not known yet.
func (n *Node) LogID() [16]byte {
	m := n.membership
	if m == nil {
		return n.standaloneID
	}
	if id := m.identity().clusterID; id != uuid.Nil {
		return id
	}
	return m.status.activeCluster()
}

// Local keeps this node's own small keys.
func (n *Node) Local() *store.Local { return n.store.Local() }

// ID is this node's: a UUID kept in the store.
func (n *Node) ID() string { return string(n.id) }

// Fence calls done with nil once it is certain that this replica led in term after the call, otherwise with an error. With
// one voter it does so before it returns.
func (n *Node) Fence(term uint64, done func(error)) {
	r := n.running.Load()
	if r == nil {
		done(ErrNotLeader)
		return
	}
	r.transport.barriers.start(term, done)
}

// Resign ends this replica's leadership of term and forces a new term: the activation of the old one has failed.
// It does nothing if that term is over, and does not wait.
func (n *Node) Resign(term uint64) {
	if r := n.running.Load(); r != nil {
		r.resign(term)
	}
}

// Full says that the disk has no room for entries now, or soon will not: an entry offered may fail, and its term with it. A
// leader meanwhile hands leadership over if a majority of the voters has room.
func (n *Node) Full() bool { return n.store.Full() }

// send delivers an event; false if the node is ending.
func (n *Node) send(e Event) bool {
	select {
	case <-n.stop:
		return false // even where there is room
	default:
	}
	if e.Kind == Reset {
		n.resets.Add(1)
	}
	select {
	case n.events <- e:
		return true
	case <-n.stop:
		return false
	}
}

// fatal ends the node by itself.
func (n *Node) fatal(err error) {
	<-n.started
	_ = n.shutdown(err)
}

// Err is why the node ended, once Events is closed: nil after Close.
func (n *Node) Err() error {
	select {
	case <-n.ended:
		return n.err
	default:
		return nil
	}
}

// Close flushes and stops, or gives up with ErrCloseHangs. Events not received are lost; what they reported is replayed at
// the next Open.
func (n *Node) Close() error {
	err := n.shutdown(nil)
	<-n.ended
	return err
}

// Abandoned says, after Close, that something could not be waited for, as on a full disk. That is no error for a process that
// ends; but while it lives the data directory must not be opened, nor its contents moved.
func (n *Node) Abandoned() bool { return !n.tornDown.Load() || n.store.Abandoned() }

// shutdown stops everything, or what can be stopped in time.
func (n *Node) shutdown(cause error) (err error) {
	n.stopOnce.Do(func() {
		close(n.stop)
		timeout := closeTimeout
		if c := n.config.Cluster; c != nil && c.hooks.closeTimeout > 0 {
			timeout = c.hooks.closeTimeout
		}
		n.setCloseStep("the store")
		closed := make(chan error, 1)
		go func() {
			err := n.teardown()
			n.tornDown.Store(true)
			closed <- err
		}()
		late, look := time.After(timeout), time.NewTicker(time.Second)
		defer look.Stop()
		for waiting := true; waiting; {
			select {
			case err = <-closed:
				waiting = false
			case <-look.C:
				if waiting = !n.store.Starved(); !waiting {
					n.log.Warn("the disk is full: the store is not closed; the next start replays its log")
				}
			case <-late:
				step := *n.closeStep.Load()
				n.log.Error("closing hangs and is given up", "waits_for", step, "after", timeout)
				err, waiting = fmt.Errorf("closing waits for %s: %w", step, ErrCloseHangs), false
			}
		}
		n.err = cause
		if cause != nil {
			n.log.Error("replication has ended", "err", cause)
		}
		close(n.ended)
		close(n.events) // after ended: Err is final once this closes; nothing sends after stop
	})
	return err
}

// setCloseStep notes the next step of closing: if it hangs, it hangs there.
func (n *Node) setCloseStep(step string) { n.closeStep.Store(&step) }

// teardown stops everything, top first.
func (n *Node) teardown() (err error) {
	n.store.Release()
	if n.membership != nil {
		n.setCloseStep("a replica that is being started or dismissed")
		n.membership.beginClose()
	}
	if r := n.running.Load(); r != nil {
		err = r.shutdown(n.setCloseStep)
	}
	if n.membership != nil {
		err = errors.Join(err, n.membership.close(n.setCloseStep))
	}
	n.setCloseStep("the store, which flushes")
	return errors.Join(err, n.store.Close())
}

package proxy_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// sharedLog is an in-memory replicated log with one replica per sidecar. Unlike in a real election, the test picks the
// leader.
type sharedLog struct {
	mu       sync.Mutex
	moved    sync.Cond // a queue has grown, or a replica has thawed or stopped
	term     uint64
	sequence uint64
	index    uint64
	leader   *replica
	records  []replicate.Record // all that were replicated, in order
	blocked  bool               // entries are accepted but get no result until this is cleared
	stopped  bool
}

// replica is the log as one sidecar's coordinator sees it.
type replica struct {
	*sharedLog
	events  chan replicate.Event
	entries chan replicate.Entry
	queue   []replicate.Event
	frozen  bool // like a stopped process: nothing reaches its coordinator
	deaf    bool // its coordinator is not notified of replicated entries
}

var errNotLeader = errors.New("not the leader")

func newSharedLog() *sharedLog {
	l := &sharedLog{}
	l.moved.L = &l.mu
	return l
}

func (l *sharedLog) replica() *replica {
	return &replica{
		sharedLog: l, events: make(chan replicate.Event), entries: make(chan replicate.Entry),
		queue: []replicate.Event{{Kind: replicate.Reset}},
	}
}

func (r *replica) Events() <-chan replicate.Event                             { return r.events }
func (r *replica) Entries() chan<- replicate.Entry                            { return r.entries }
func (r *replica) Latest(func(replicate.Record) error) error                  { return nil }
func (r *replica) Read(int32, int64, func(replicate.StoredRecord) bool) error { return nil }
func (r *replica) Resign(uint64)                                              {}
func (r *replica) CheckDir() error                                            { return nil }
func (r *replica) Full() bool                                                 { return false }
func (r *replica) push(e replicate.Event)                                     { r.queue = append(r.queue, e); r.moved.Broadcast() }
func (l *sharedLog) locked(f func())                                          { l.mu.Lock(); defer l.mu.Unlock(); f(); l.moved.Broadcast() }
func (r *replica) freeze(frozen bool)                                         { r.locked(func() { r.frozen = frozen }) }

func (r *replica) ReadBarrier(term uint64, done func(error)) {
	r.mu.Lock()
	ok := r.leader == r && r.term == term
	r.mu.Unlock()
	if ok {
		done(nil)
		return
	}
	done(errNotLeader)
}

// deliver passes queued events to the coordinator.
func (r *replica) deliver(ctx context.Context) {
	for {
		r.mu.Lock()
		for (len(r.queue) == 0 || r.frozen || r.deaf) && !r.stopped {
			r.moved.Wait()
		}
		if r.stopped {
			r.mu.Unlock()
			return
		}
		e := r.queue[0]
		r.queue = r.queue[1:]
		r.mu.Unlock()
		select {
		case r.events <- e:
		case <-ctx.Done():
			return
		}
	}
}

// append consumes the entries that the coordinator proposes.
func (r *replica) append(ctx context.Context, all []*sidecar) {
	for {
		var e replicate.Entry
		select {
		case e = <-r.entries:
		case <-ctx.Done():
			return
		}
		r.mu.Lock()
		for (r.frozen || r.blocked && r.leader == r && r.term == e.Term) && !r.stopped {
			r.moved.Wait()
		}
		if r.leader == r && r.term == e.Term && r.sequence+1 == e.Sequence {
			r.sequence++
			r.index++
			r.records = append(r.records, e.Records...)
			for _, s := range all {
				s.log.push(replicate.Event{
					Kind:     replicate.Applied,
					Term:     e.Term,
					Sequence: e.Sequence,
					Index:    r.index,
					Records:  e.Records,
					Stored:   true,
				})
			}
		} else {
			r.push(replicate.Event{Kind: replicate.Failed, Term: e.Term, Sequence: e.Sequence, Err: errNotLeader})
		}
		r.mu.Unlock()
	}
}

// committed returns all offsets committed for a partition of topic t by group g, in order.
func (l *sharedLog) committed(partition int32) (offsets []int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.records {
		k := r.Key
		if len(k) != 2+3+3+4 || k[1] != 1 || int32(binary.BigEndian.Uint32(k[8:])) != partition {
			continue
		}
		if r.Value == nil {
			offsets = append(offsets, -1)
		} else {
			offsets = append(offsets, int64(binary.BigEndian.Uint64(r.Value[2:])))
		}
	}
	return offsets
}

// sidecar is a proxy with a real coordinator, on a shared log.
type sidecar struct {
	*testProxy
	id    string
	coord *coordinator.Coordinator
	log   *replica
	ln    net.Listener // its peer port
	peers *fakePeers

	lastDeadline atomic.Pointer[time.Time] // of the requests submitted to coord
}

// deadlineRecorder sets its sidecar's lastDeadline.
type deadlineRecorder struct {
	*coordinator.Coordinator
	s *sidecar
}

func (d deadlineRecorder) Submit(r *coordinator.Request) {
	d.s.lastDeadline.Store(new(r.Deadline))
	d.Coordinator.Submit(r)
}

// cluster is a set of sidecars that forward to the leader.
type cluster struct {
	*sharedLog
	t   testing.TB
	all []*sidecar
}

// fakePeers implements proxy.Peers for one sidecar.
type fakePeers struct {
	cluster *cluster
	own     string

	mu      sync.Mutex
	logID   [16]byte
	term    uint64
	node    string
	changed chan struct{}
	conns   []net.Conn              // dialed so far
	gate    *gate                   // if set, gates reads on new connections
	wrap    func(net.Conn) net.Conn // if set, wraps new connections
}

func (b *fakePeers) Active() (uint64, string, <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.term, b.node, b.changed
}

func (b *fakePeers) LogID() [16]byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.logID
}

func (b *fakePeers) setLogID(id byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.logID = [16]byte{id}
}

// announce delivers a status update. The highest term wins, and within a term an active node wins over none.
func (b *fakePeers) announce(term uint64, node string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if term < b.term || term == b.term && node == "" {
		return
	}
	b.term, b.node = term, node
	close(b.changed)
	b.changed = make(chan struct{})
}

func (b *fakePeers) Dial(ctx context.Context, node string) (net.Conn, error) {
	for _, s := range b.cluster.all {
		if s.id != node {
			continue
		}
		conn, err := memnet.Net(b.cluster.t).Connect(ctx, "tcp", s.ln.Addr().String())
		if err != nil {
			return nil, err
		}
		if _, err := conn.Write([]byte(b.own)); err != nil {
			return nil, err
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		b.conns = append(b.conns, conn)
		if b.wrap != nil {
			conn = b.wrap(conn)
		}
		return conn, nil
	}
	return nil, errors.New("no such node")
}

// cut closes every connection that this sidecar has dialled.
func (b *fakePeers) cut() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, c := range b.conns {
		_ = c.Close()
	}
	b.conns = nil
}

// gate blocks reads while it is shut. Bytes that have arrived are delivered when it opens.
type gate struct {
	mu     sync.Mutex
	open   chan struct{} // nil while open
	caught int           // bytes blocked since it was shut
}

func (g *gate) untilBlocked(t testing.TB) {
	t.Helper()
	wait.For(t, "bytes wait at the gate", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.caught > 0
	})
}

func (g *gate) shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open, g.caught = make(chan struct{}), 0
}

func (g *gate) thaw() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.open)
	g.open = nil
}

func (g *gate) wait(n int) {
	g.mu.Lock()
	open := g.open
	if open != nil {
		g.caught += n
	}
	g.mu.Unlock()
	if open != nil {
		<-open
	}
}

type gated struct {
	net.Conn
	gate *gate
}

func (c gated) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.gate.wait(n)
	return n, err
}

// anyTopic is an upstream where each topic has a hundred partitions.
type anyTopic struct{}

func (anyTopic) Topic(string) ([16]byte, int32, bool)               { return [16]byte{1}, 100, true }
func (anyTopic) TopicName([16]byte) (string, bool)                  { return "", false }
func (anyTopic) Fresh(string, time.Duration) bool                   { return true }
func (anyTopic) IsHidden(string, [16]byte) bool                     { return false }
func (anyTopic) Refresh(_ []string, _ [][16]byte, done func(error)) { done(nil) }

// startCluster starts sidecars named "a", "b" and so on, without a leader.
func startCluster(t testing.TB, n int, change ...func(*proxy.Config)) *cluster {
	t.Helper()
	c := &cluster{sharedLog: newSharedLog(), t: t}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.Cleanup(func() {
		c.locked(func() { c.stopped = true })
		cancel()
		running.Wait()
	})
	for i := range n {
		s := &sidecar{id: string(rune('a' + i)), log: c.replica()}
		s.peers = &fakePeers{cluster: c, own: s.id, changed: make(chan struct{}), gate: &gate{}}
		c.all = append(c.all, s)
		ln, err := memnet.Net(t).Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s.ln = ln
		t.Cleanup(func() { _ = ln.Close() })
		conf := coordinator.Config{Group: group.DefaultConfig(), CommitTimeout: 20 * time.Second}
		conf.Group.InitialRebalanceDelay = 0
		s.coord = coordinator.New(conf, s.log, anyTopic{}, discard, nil)
		conf2 := config("127.0.0.1:1")
		conf2.Node, conf2.CommitTimeout = s.id, 20*time.Second
		for _, f := range change {
			f(&conf2)
		}
		s.testProxy = start(t, conf2, func(x *testProxy) { x.peers, x.coordinator = s.peers, deadlineRecorder{s.coord, s} })
	}
	for _, s := range c.all {
		running.Go(func() { _ = s.coord.Run(ctx) })
		running.Go(func() { s.log.deliver(ctx) })
		running.Go(func() { s.log.append(ctx, c.all) })
		go s.acceptPeers()
	}
	return c
}

func (s *sidecar) acceptPeers() {
	for {
		conn, err := s.ln.Accept()
		if err != nil {
			return
		}
		go func() {
			var from [1]byte
			if _, err := io.ReadFull(conn, from[:]); err != nil {
				return
			}
			if s.peers.gate == nil {
				s.ServePeer(conn, string(from[:]))
			} else {
				s.ServePeer(gated{conn, s.peers.gate}, string(from[:]))
			}
		}()
	}
}

// elect makes s the leader of a new term without notifying the others. A nil s means no leader.
func (c *cluster) elect(s *sidecar) (term uint64) {
	c.locked(func() {
		c.term++
		c.sequence = 0
		if old := c.leader; old != nil {
			old.push(replicate.Event{Kind: replicate.Inactive, Term: c.term - 1})
		}
		if c.leader = nil; s != nil {
			c.leader = s.log
			s.log.push(replicate.Event{Kind: replicate.Active, Term: c.term})
		}
		term = c.term
	})
	return term
}

// lead makes s the leader and notifies all sidecars.
func (c *cluster) lead(s *sidecar) {
	c.announce(c.elect(s), s)
}

func (c *cluster) announce(term uint64, s *sidecar) {
	for _, other := range c.all {
		other.peers.announce(term, s.id)
	}
}

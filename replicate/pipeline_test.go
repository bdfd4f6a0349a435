package replicate

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// pipeNet is an in-memory network for raft's NetworkTransport. Each member listens on its ID.
type pipeNet struct {
	mu      sync.Mutex
	streams map[string]*pipeStream
}

type pipeStream struct {
	net      *pipeNet
	node     string
	incoming chan net.Conn
	ended    func(from string) // may be nil

	mu     sync.Mutex
	conns  []net.Conn // both incoming and outgoing
	closed bool
	stop   chan struct{}
}

func (p *pipeNet) stream(node string) *pipeStream {
	s := &pipeStream{net: p, node: node, incoming: make(chan net.Conn), stop: make(chan struct{})}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streams[node] = s
	return s
}

func (s *pipeStream) Addr() net.Addr { return nodeAddr(s.node) }

func (s *pipeStream) Accept() (net.Conn, error) {
	select {
	case c := <-s.incoming:
		return c, nil
	case <-s.stop:
		return nil, net.ErrClosed
	}
}

// Close closes all connections, as a process exit would.
func (s *pipeStream) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.closed = true
		close(s.stop)
		for _, c := range s.conns {
			_ = c.Close()
		}
	}
	return nil
}

func (s *pipeStream) keep(c net.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.conns = append(s.conns, c)
	}
	return !s.closed
}

func (s *pipeStream) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	s.net.mu.Lock()
	to := s.net.streams[string(address)]
	s.net.mu.Unlock()
	here, there := net.Pipe()
	if to == nil || !s.keep(here) || !to.keep(there) {
		return nil, &net.OpError{Op: "dial", Net: "pipe", Err: syscall.ECONNREFUSED}
	}
	select {
	case to.incoming <- &pipeEnd{Conn: there, to: to, from: s.node}:
		return here, nil
	case <-to.stop:
		return nil, &net.OpError{Op: "dial", Net: "pipe", Err: syscall.ECONNREFUSED}
	}
}

// pipeEnd is an incoming connection that reports when the peer closes it.
type pipeEnd struct {
	net.Conn
	to   *pipeStream
	from string
}

func (e *pipeEnd) Read(b []byte) (int, error) {
	n, err := e.Conn.Read(b)
	if err != nil && e.to.ended != nil && !errors.Is(err, net.ErrClosed) {
		e.to.ended(e.from)
	}
	return n, err
}

func (s *pipeStream) refuses(node string) bool {
	c, err := s.Dial(raft.ServerAddress(node), 0)
	if err == nil {
		_ = c.Close()
	}
	return err != nil
}

// overPipes runs a test on a cluster whose connections close when a member is killed, which triggers elections.
func overPipes(t *testing.T, voters, standbys, maxInFlight int, test func(c *cluster, kill func(*raftMember))) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := &pipeNet{streams: map[string]*pipeStream{}}
		c := startCluster(t, voters, standbys, func(_ *cluster, m *raftMember) raft.Transport {
			return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
				Stream: p.stream(string(m.id)), MaxPool: 3, MaxRPCsInFlight: maxInFlight, Timeout: 2 * time.Second,
				Logger: &raftLogger{log: testLogger().With("at", m.id)},
			})
		})
		for _, m := range c.members {
			s := p.streams[string(m.id)]
			s.ended = m.t.newElector(nil, s.refuses, testLogger().With("at", m.id)).connClosed
		}
		defer func() {
			c.close()
			for _, s := range p.streams {
				_ = s.Close() // a raft transport leaves pooled connections open
			}
		}()
		test(c, func(m *raftMember) { _ = p.streams[string(m.id)].Close() })
	})
}

// reasons collects why replicas have left the in-sync set.
type reasons struct {
	slog.Handler
	mu  sync.Mutex
	all []string
}

func (r *reasons) Enabled(context.Context, slog.Level) bool { return true }
func (r *reasons) Handle(_ context.Context, rec slog.Record) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	rec.Attrs(func(a slog.Attr) bool {
		if a.Key == "reason" {
			r.all = append(r.all, a.Value.String())
		}
		return true
	})
	return nil
}

func TestKilledFollowerDoesNotDelayCommits(t *testing.T) {
	for _, inFlight := range []int{1, 2} { // without and with raft's pipeline
		overPipes(t, 3, 1, inFlight, func(c *cluster, kill func(*raftMember)) {
			leader := c.members[0]
			why := &reasons{}
			leader.t.insync.mu.Lock()
			leader.t.insync.logger = slog.New(why)
			leader.t.insync.mu.Unlock()
			wait.For(c.T, "all are in sync", func() bool {
				return leader.insync(c.members[1]) && leader.insync(c.members[2]) && leader.insync(c.members[3])
			})
			stored := func(within time.Duration) {
				c.Helper()
				start := time.Now()
				index := c.apply(leader)
				wait.For(c.T, "all that are there have it", func() bool { return leader.t.insync.allStored(index) })
				if took := time.Since(start); took > within {
					c.Errorf("an entry took %v", took)
				}
			}
			for range 30 {
				stored(2 * time.Millisecond)
			}
			kill(c.members[3])
			stored(2 * time.Millisecond)
			kill(c.members[1])
			stored(2 * time.Millisecond)
			if err := c.outcome(leader.readBarrier()); err != nil {
				c.Error(err)
			}
			why.mu.Lock()
			defer why.mu.Unlock()
			if len(why.all) != 2 || strings.Join(why.all, "") != strings.Repeat("connection closed", 2) {
				c.Errorf("left because of %q", why.all)
			}
		})
	}
}

func TestClosedLeaderConnectionsTriggerElection(t *testing.T) {
	for _, inFlight := range []int{1, 2} {
		overPipes(t, 3, 2, inFlight, func(c *cluster, kill func(*raftMember)) {
			old := c.members[0]
			for range 30 {
				c.apply(old)
			}
			start := time.Now()
			kill(old)
			leader := c.another(old)
			took := time.Since(start)
			c.apply(leader)
			if took > 3*campaignStagger {
				c.Errorf("a new leader after %v", took)
			}
			if err := c.outcome(leader.readBarrier()); err != nil {
				c.Error(err)
			}
			wait.For(c.T, "the rest is in sync", func() bool {
				n := 0
				for _, m := range c.members {
					if leader.insync(m) {
						n++
					}
				}
				return n == 3
			})
		})
	}
}

// A leader that steps down closes its own connections, which must not delay any replica's return to the in-sync set.
func TestSteppingDownImposesNoRejoinDelay(t *testing.T) {
	overPipes(t, 3, 0, 2, func(c *cluster, _ func(*raftMember)) {
		leader := c.members[0]
		for range 6 {
			wait.For(c.T, "both others are in sync", func() bool {
				n := 0
				for _, m := range c.members {
					if leader.insync(m) {
						n++
					}
				}
				return n == 2
			})
			c.apply(leader)
			start := time.Now()
			if err := leader.raft.LeadershipTransfer().Error(); err != nil {
				c.Fatal(err)
			}
			leader = c.another(leader)
			wait.For(c.T, "both others are in sync", func() bool {
				n := 0
				for _, m := range c.members {
					if leader.insync(m) {
						n++
					}
				}
				return n == 2
			})
			if took := time.Since(start); took > minRejoinDelay/2 {
				c.Errorf("it took %v", took)
			}
		}
	})
}

// The leader and followers write in parallel. The entry commits once the leader has written it too.
func TestEntriesAreSentBeforeLeaderWriteFinishes(t *testing.T) {
	bubble(t, 3, 1, func(c *cluster) {
		leader := c.members[0]
		wait.For(c.T, "all are in sync", func() bool {
			return leader.insync(c.members[1]) && leader.insync(c.members[2]) && leader.insync(c.members[3])
		})
		for range 3 {
			before := c.apply(leader)
			leader.log.shut()
			applied := leader.raft.Apply([]byte("entry"), 0)
			wait.For(c.T, "the others have it", func() bool {
				return c.members[1].log.last() > before && c.members[2].log.last() > before && c.members[3].log.last() > before
			})
			synctest.Wait()
			if leader.log.last() != before || leader.fsm.index.Load() != before ||
				leader.raft.CommitIndex() != before || leader.t.insync.allStored(before+1) {
				c.Error("the leader counts an entry that it has not written")
			}
			if last, infos := leader.t.insync.replicaInfos(); last != before || infos[0].Match != before+1 || infos[0].lag(last) != 0 {
				c.Errorf("%s is shown at %d, %d behind, and the leader is at %d", infos[0].ID, infos[0].Match, infos[0].lag(last), last)
			}
			leader.log.open()
			if err := applied.Error(); err != nil {
				c.Fatal(err)
			}
			wait.For(c.T, "all replicas are in sync", func() bool { return leader.t.insync.allStored(before + 1) })
		}
	})
}

// The leader is partitioned after sending an entry ahead but before writing it. Another replica has the entry, so no
// node without it can be elected, and it is committed by the next leader or by both.
func TestEntrySentAheadSurvivesLeaderLoss(t *testing.T) {
	bubble(t, 3, 0, func(c *cluster) {
		old, follower := c.members[0], c.members[1]
		c.net.set(c.net.cut, true, link{old.id, c.members[2].id})
		time.Sleep(lostAfter)
		before := c.apply(old)
		old.log.shut()
		applied := old.raft.Apply([]byte("ahead"), 0)
		wait.For(c.T, "one other has it", func() bool { return follower.log.last() > before })
		c.kill(old)
		leader := c.another(old)
		if leader != follower {
			c.Errorf("%s leads, and lacks what was stored elsewhere", leader.id)
		}
		index := c.apply(leader)
		old.log.open()
		c.net.partition(false, old, c.members[1:]...)
		_ = applied.Error() // committed, or leadership lost
		wait.For(c.T, "all have the same", func() bool {
			for _, m := range c.members {
				if m.fsm.index.Load() < index {
					return false
				}
			}
			return true
		})
		for _, m := range c.members {
			var entry raft.Log
			if err := m.log.GetLog(before+1, &entry); err != nil || string(entry.Data) != "ahead" {
				c.Errorf("%s has %q at %d (%v)", m.id, entry.Data, before+1, err)
			}
		}
	})
}

// countingTransport counts the entries sent through raft's pipelines.
type countingTransport struct {
	*raft.InmemTransport
	mu   sync.Mutex
	sent map[uint64]int // by entry index
}

func (n *countingTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := n.InmemTransport.AppendEntriesPipeline(id, target)
	return countingPipeline{p, n}, err
}

type countingPipeline struct {
	raft.AppendPipeline
	n *countingTransport
}

func (p countingPipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.n.mu.Lock()
	for _, e := range args.Entries {
		p.n.sent[e.Index]++
	}
	p.n.mu.Unlock()
	return p.AppendPipeline.AppendEntries(args, resp)
}

func TestEntrySentAheadIsNotResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counting := &countingTransport{sent: map[uint64]int{}} // the leader's
		c := startCluster(t, 3, 0, func(c *cluster, m *raftMember) raft.Transport {
			inner := inMemory(c, m)
			if len(c.members) > 0 {
				return inner
			}
			counting.InmemTransport = m.inner
			return counting
		})
		defer c.close()
		leader := c.members[0]
		for range 20 { // raft opens its pipelines when it has sent something
			c.apply(leader)
			time.Sleep(10 * time.Millisecond)
		}
		first := leader.log.last() + 1
		for range 50 {
			index := c.apply(leader)
			wait.For(c.T, "all replicas are in sync", func() bool { return leader.t.insync.allStored(index) })
		}
		counting.mu.Lock()
		defer counting.mu.Unlock()
		for index := first; index < first+50; index++ {
			if counting.sent[index] != 2 {
				c.Errorf("entry %d was sent %d times to two replicas", index, counting.sent[index])
			}
		}
	})
}

// narrowPipeline accepts a request only after the previous response has been consumed.
type narrowPipeline struct{ answers chan raft.AppendFuture }

func (n narrowPipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	c := &pipelineCall{args: args, resp: resp, complete: make(chan struct{})}
	resp.Success = true
	close(c.complete)
	n.answers <- c
	return c, nil
}

func (n narrowPipeline) Consumer() <-chan raft.AppendFuture { return n.answers }
func (n narrowPipeline) Close() error                       { return nil }

// Raft stops consuming responses after one that it rejects, while its sender may be blocked on a full pipeline.
func TestPipelineReadsResponsesRaftDoesNotConsume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport := newTransport(&nullTransport{})
		defer transport.Close()
		p := newPipeline(narrowPipeline{make(chan raft.AppendFuture)}, transport, "other")
		go p.responseLoop()
		defer p.Close()
		for i := range uint64(5) {
			args := &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: i, Entries: []*raft.Log{{Index: i + 1, Term: 1}}}
			if _, err := p.AppendEntries(args, new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
		}
		for i := range uint64(5) {
			if f := <-p.Consumer(); f.Request().PrevLogEntry != i || !f.Response().Success || f.Error() != nil {
				t.Fatalf("answer %d: %+v, %+v", i, f.Request(), f.Response())
			}
		}
	})
}

// manualPipeline is a pipeline whose remote end is the test.
type manualPipeline struct {
	requests chan *pipelineCall
	answers  chan raft.AppendFuture
	broken   error // returned for the next request
}

func (h *manualPipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	c := &pipelineCall{args: args, resp: resp, complete: make(chan struct{})}
	close(c.complete)
	h.requests <- c
	return c, h.broken
}

func (h *manualPipeline) Consumer() <-chan raft.AppendFuture { return h.answers }
func (h *manualPipeline) Close() error                       { return nil }

// aheadOnce returns a pipeline on which entry 1 was accepted and entry 2 was sent ahead.
func aheadOnce(t *testing.T, broken error) (p *pipeline, wire *manualPipeline) {
	t.Helper()
	transport := newTransport(&nullTransport{})
	t.Cleanup(func() { _ = transport.Close() })
	wire = &manualPipeline{requests: make(chan *pipelineCall, 2), answers: make(chan raft.AppendFuture)}
	p = newPipeline(wire, transport, "other")
	t.Cleanup(func() { _ = p.Close() })
	go p.responseLoop()
	go p.sendAheadLoop()
	p.ask(t, 1)
	wire.answer(true)
	<-p.Consumer()
	wire.broken = broken
	p.queueAhead(requestFor(2))
	synctest.Wait()
	return p, wire
}

func requestFor(index uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: index - 1, Entries: []*raft.Log{{Index: index, Term: 1}}}
}

// ask makes raft's request for one entry.
func (p *pipeline) ask(t *testing.T, index uint64) {
	t.Helper()
	if _, err := p.AppendEntries(requestFor(index), new(raft.AppendEntriesResponse)); err != nil {
		t.Fatal(err)
	}
}

func (h *manualPipeline) answer(accepted bool) {
	c := <-h.requests
	*c.resp = raft.AppendEntriesResponse{Term: 1, Success: accepted}
	h.answers <- c
}

// Raft waits for the result of entries sent ahead, so it must get one even if they were rejected or no response will
// come.
func TestRejectedEntrySentAheadFailsRaftRequest(t *testing.T) {
	for _, broken := range []error{nil, errors.New("the connection is gone")} {
		synctest.Test(t, func(t *testing.T) {
			p, wire := aheadOnce(t, broken)
			p.ask(t, 2)
			if broken == nil {
				wire.answer(false)
			}
			select {
			case f := <-p.Consumer():
				if f.Request().Entries[0].Index != 2 || f.Response().Success {
					t.Fatalf("%+v got the response %+v", f.Request(), f.Response())
				}
			case <-time.After(time.Hour):
				t.Fatal("raft got no response")
			}
		})
	}
}

// This is why reads must not rely on the leader timeout: raft treats an old response as if it had just arrived.
func TestResponseToEntrySentAheadCanBeStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, wire := aheadOnce(t, nil)
		wire.answer(true)
		time.Sleep(hungWriteTimeout) // the follower is silent while the local write continues
		asked := time.Now()
		p.ask(t, 2)
		if f := <-p.Consumer(); !f.Response().Success || !f.Start().Equal(asked) || time.Since(asked) > 0 || len(wire.requests) > 0 {
			t.Errorf("raft has waited for %v: %+v", time.Since(f.Start()), f.Response())
		}
	})
}

package replicate

import (
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// raftProtocol is the version in the headers of requests that we create ourselves.
const raftProtocol = raft.ProtocolVersionMax

// transport decorates raft's transport. It learns from the answers of other replicas what each of them has stored (insync)
// and whether they still took us for the leader (fences), which raft does not report; it sends nothing while our own log
// write hangs (watchedLog); it puts requests into our own consumer, and has no heartbeat fast path. It needs an inner
// transport whose local address is the node id.
type transport struct {
	raft.Transport
	id       raft.ServerID
	barriers *readBarriers
	insync   *insyncSet
	raft     atomic.Pointer[raft.Raft] // nil until attach
	log      *watchedLog               // nil: not watched
	tracer   *tracing.Tracer           // set before raft starts
	stopping atomic.Bool               // the replica is: we send nothing that would keep us leading
	faults   faultInjector             // nil: none; tests set it before raft starts
	// loading says that we could lead, but not be active for some time; set before raft starts. Others then go first.
	loading func() bool
	peers   sync.Map // raft.ServerID → *peerState

	pipelines sync.Map // *pipeline → nil: those that are open

	onVoteRefused atomic.Pointer[func(*raft.RequestVoteRequest)] // told of votes refused by our raft
	consumer      chan raft.RPC
	closing       sync.Once
	stop          chan struct{}

	mu      sync.Mutex
	closed  bool
	workers sync.WaitGroup // relay, and what spawn has begun
}

// faultInjector are what tests do to requests in flight. A method may sleep: that is a delay.
type faultInjector interface {
	// request says, before a request leaves, how often it is sent: 0 never, 2 twice. A request that is never sent fails
	// with errDropped.
	request(to raft.ServerID) (times int)
	// response says whether a received answer is delivered.
	response(from raft.ServerID) bool
}

// peerState is what the transport remembers of another replica.
type peerState struct {
	pinging atomic.Bool // ping's goroutine runs
	failed  atomic.Bool // the last request to it failed
}

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
)

// errHung: our own log write has been running for longer than hungAfter, or the replica is ending.
var errHung = errors.New("this sidecar's log write hangs, or it is about to stop")

// errDropped is the error of a request dropped by faults: a time-out, not a closed connection.
var errDropped error = droppedError{}

type droppedError struct{}

func (droppedError) Error() string   { return "dropped by a test" }
func (droppedError) Timeout() bool   { return true }
func (droppedError) Temporary() bool { return true }

// errLoading is why a loading node does not campaign. From a peer it is recognised by its text.
var errLoading = errors.New("this sidecar still loads its state, and leaves the lead to others")

// loadingGraceTimeouts is for how many election time-outs a loading node lets others replace a silent leader.
const loadingGraceTimeouts = 4

func newTransport(inner raft.Transport) *transport {
	t := &transport{
		loading:   func() bool { return false },
		Transport: inner,
		id:        raft.ServerID(inner.LocalAddr()),
		consumer:  make(chan raft.RPC),
		stop:      make(chan struct{}),
	}
	t.insync = newInsyncSet(t.configuration, t.leadership)
	t.barriers = &readBarriers{id: t.id, leadership: t.leadership, configuration: t.configuration, hung: t.hung, sendHeartbeats: t.ping}
	t.spawn(t.relay)
	return t
}

// spawn starts a goroutine that Close waits for.
func (t *transport) spawn(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.workers.Go(f)
	}
}

// watchLog returns the log that raft must write through: from it the transport learns when entries were appended, the
// configuration's members, and whether a write hangs. It is called before raft starts.
func (t *transport) watchLog(log raft.LogStore) raft.LogStore {
	t.log = &watchedLog{LogStore: log, insync: t.insync, beforeWrite: t.sendAhead, tracer: t.tracer, base: time.Now()}
	return t.log
}

// attach makes raft's state known, right after it has started. Until then no fence holds and no replica is in sync.
func (t *transport) attach(r *raft.Raft) { t.raft.Store(r) }

// leadership returns the term, and whether we led in it at one moment between its two reads.
func (t *transport) leadership() (term uint64, leading bool) {
	r := t.raft.Load()
	if r == nil {
		return 0, false
	}
	term = r.CurrentTerm()
	return term, r.State() == raft.Leader && r.CurrentTerm() == term
}

// configuration is raft's newest, committed or not. Raft publishes it right after it has appended it; any leader elected
// meanwhile needed votes from a majority of it or of the one before, and those two overlap.
func (t *transport) configuration() raft.Configuration {
	r := t.raft.Load()
	if r == nil {
		return raft.Configuration{}
	}
	return r.GetConfiguration().Configuration() // answered at once, from an atomic value
}

// lastIndex is the last of our log, noIndex if unknown.
func (t *transport) lastIndex() uint64 {
	if r := t.raft.Load(); r != nil {
		return r.LastIndex()
	}
	return noIndex
}

// hung says whether our own log write hangs, or we are ending: then we must stop leading.
func (t *transport) hung() bool { return t.stopping.Load() || t.log != nil && t.log.hung() }

func (t *transport) peer(id raft.ServerID) *peerState {
	if p, ok := t.peers.Load(id); ok {
		return p.(*peerState)
	}
	p, _ := t.peers.LoadOrStore(id, new(peerState))
	return p.(*peerState)
}

// sentRequest is what is noted when the sending of a request begins.
type sentRequest struct {
	args     *raft.AppendEntriesRequest
	stamp    uint64 // of the fences' clock
	previous uint64 // our last index when the replica's previous request went out, or noIndex
	at       time.Time
	call     *pipelineCall // raft's, in a pipeline; nil: raft must not see the answer
}

// beginRequest notes that the sending of a request begins.
func (t *transport) beginRequest(id raft.ServerID, args *raft.AppendEntriesRequest) sentRequest {
	s := sentRequest{args: args, stamp: t.barriers.clock.Load(), previous: noIndex}
	if !isHeartbeat(args) {
		s.previous = t.insync.sending(id, args.Term, t.lastIndex())
	}
	if t.tracer != nil {
		s.at = time.Now()
	}
	return s
}

// isHeartbeat says whether a request is empty (by the rule of raft's NetworkTransport): its answer says nothing about the log.
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return args.PrevLogEntry == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0
}

// matchIndexOf is the index up to which a replica that accepts the request has the leader's log on disk: followers answer after
// StoreLogs. 0: unknown.
func matchIndexOf(args *raft.AppendEntriesRequest) uint64 {
	if n := len(args.Entries); n > 0 {
		return args.Entries[n-1].Index
	}
	return args.PrevLogEntry
}

// handleResult takes the outcome of a request.
func (t *transport) handleResult(id raft.ServerID, s sentRequest, resp *raft.AppendEntriesResponse, err error) {
	if err != nil {
		t.handleError(id, s.args.Term, err)
		return
	}
	if t.tracer != nil && resp.Success {
		traceEntries(t.tracer, tracing.SpanReplicate, s.args.Entries, s.at, tracing.AttrPeer.String(string(id)))
	}
	t.handleResponse(id, s.args.Term, resp.Term, resp.Success, matchIndexOf(s.args), s)
}

// handleResponse takes an answer to AppendEntries or InstallSnapshot of a term.
func (t *transport) handleResponse(id raft.ServerID, term, theirs uint64, success bool, index uint64, s sentRequest) {
	if p := t.peer(id); p.failed.Load() {
		p.failed.Store(false)
	}
	if theirs > term {
		t.barriers.endTerm(term)
		return
	}
	if !success {
		return // a log that does not fit yet
	}
	t.insync.acked(id, term, index, s.previous, time.Now())
	t.barriers.acked(id, term, s.stamp)
}

// handleError takes an unanswered request. A time-out proves nothing yet; anything else is a closed connection.
func (t *transport) handleError(id raft.ServerID, term uint64, err error) {
	t.peer(id).failed.Store(true)
	if late, ok := errors.AsType[net.Error](err); !ok || !late.Timeout() {
		t.insync.connClosed(id, term, time.Now())
	}
}

// AppendEntries is raft's heartbeat, and its replication when it does not pipeline.
func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.hung() {
		t.transferOnHungWrite()
		return errHung
	}
	s := t.beginRequest(id, args)
	err := t.withFaults(id, func() error { return t.Transport.AppendEntries(id, target, args, resp) })
	t.handleResult(id, s, resp, err)
	return err
}

// withFaults makes a call subject to the faults.
func (t *transport) withFaults(id raft.ServerID, call func() error) error {
	if t.faults == nil {
		return call()
	}
	err := errDropped
	for range t.faults.request(id) {
		err = call()
	}
	if err == nil && !t.faults.response(id) {
		return errDropped
	}
	return err
}

// AppendEntriesPipeline is raft's replication to a replica that has caught up.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	if t.hung() {
		return nil, errHung
	}
	inner, err := t.Transport.AppendEntriesPipeline(id, target)
	if err != nil {
		if !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
			t.peer(id).failed.Store(true)
		}
		return nil, err
	}
	p := newPipeline(inner, t, id)
	t.pipelines.Store(p, nil)
	go p.relay()
	go p.sendAheadLoop()
	return p, nil
}

// sendAhead sends entries that our own log is about to write to all replicas that have everything before them, if we lead: so
// all disks write at the same time. Configurations are left to raft, which looks at its own copy first. It runs on raft's
// main goroutine, which alone changes our state.
func (t *transport) sendAhead(previous raft.Log, entries []*raft.Log) {
	term, leading := t.leadership()
	if !leading || previous.Index+1 != entries[0].Index {
		return
	}
	for _, e := range entries {
		if e.Type != raft.LogCommand || e.Term != term {
			return
		}
	}
	var args *raft.AppendEntriesRequest
	t.pipelines.Range(func(p, _ any) bool {
		if args == nil {
			args = &raft.AppendEntriesRequest{
				RPCHeader: t.header(), Term: term,
				PrevLogEntry: previous.Index, PrevLogTerm: previous.Term, Entries: entries, LeaderCommitIndex: t.raft.Load().CommitIndex(),
			}
		}
		p.(*pipeline).queueAhead(args)
		return true
	})
}

// InstallSnapshot sends a snapshot: a replica that accepts it has all up to its last index.
func (t *transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if t.hung() {
		return errHung
	}
	s := sentRequest{stamp: t.barriers.clock.Load(), previous: noIndex}
	if t.faults != nil && t.faults.request(id) == 0 { // its data cannot be sent twice
		return errDropped
	}
	err := t.Transport.InstallSnapshot(id, target, args, resp, data)
	if err == nil && t.faults != nil && !t.faults.response(id) {
		err = errDropped
	}
	if err != nil {
		t.handleError(id, args.Term, err)
		return err
	}
	t.handleResponse(id, args.Term, resp.Term, resp.Success, args.LastLogIndex, s)
	return nil
}

// retryOnStaleConn repeats a call while the connection that raft had kept for it turns out to be closed: the other side may have been
// killed and restarted since. Raft asks each voter once per election, so a vote would be lost, and with it a whole election
// time-out. Asking twice is harmless.
func (t *transport) retryOnStaleConn(id raft.ServerID, call func() error) (err error) {
	for range raftPoolSize + 1 {
		if err = t.withFaults(id, call); !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
			break
		}
	}
	return err
}

// RequestVote asks for a vote.
func (t *transport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.retryOnStaleConn(id, func() error { return t.Transport.RequestVote(id, target, args, resp) })
}

// RequestPreVote keeps the inner transport's pre-vote. While we load we ask for none, unless a leader has long been missing:
// so we vote for others, but do not campaign.
func (t *transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	p, ok := t.Transport.(raft.WithPreVote)
	if !ok {
		return raft.ErrUnsupportedProtocol
	}
	if r := t.raft.Load(); r != nil && t.loading() && time.Since(r.LastContact()) < loadingGraceTimeouts*r.ReloadableConfig().ElectionTimeout {
		return errLoading
	}
	return t.retryOnStaleConn(id, func() error { return p.RequestPreVote(id, target, args, resp) })
}

// TimeoutNow asks another voter to campaign.
func (t *transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.withFaults(id, func() error { return t.Transport.TimeoutNow(id, target, args, resp) })
}

// SetHeartbeatHandler does nothing: heartbeats take the normal path. Raft's fast path runs beside its main goroutine and can
// set the term back after a newer vote (raft.go, processHeartbeat).
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// ping asks the other voters at once whether we still lead in term, by heartbeats like raft's own, which come only every
// tenth of its time-out. (raft.VerifyLeader makes raft send its own at once, but through raft's main goroutine, which may be
// writing to disk.) Each voter gets one at a time; calls made meanwhile share the next.
func (t *transport) ping(term uint64) {
	for _, s := range t.configuration().Servers {
		if s.Suffrage != raft.Voter || s.ID == t.id {
			continue
		}
		// A voter that does not answer is left to raft's heartbeats, whose intervals grow.
		if p := t.peer(s.ID); !p.failed.Load() && p.pinging.CompareAndSwap(false, true) {
			t.spawn(func() { t.pingOne(p, s, term) })
		}
	}
}

// pingOne sends heartbeats of term to one voter while fences wait that began after the last was sent.
func (t *transport) pingOne(p *peerState, s raft.Server, term uint64) {
	for {
		args := &raft.AppendEntriesRequest{RPCHeader: t.header(), Term: term}
		stamp := t.barriers.clock.Load()
		err := t.AppendEntries(s.ID, s.Address, args, new(raft.AppendEntriesResponse))
		if err == nil && t.barriers.needsNewer(stamp) {
			continue
		}
		p.pinging.Store(false)
		if err != nil || !t.barriers.needsNewer(stamp) || !p.pinging.CompareAndSwap(false, true) {
			return
		}
	}
}

// header is for requests that we create ourselves.
func (t *transport) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raftProtocol, ID: []byte(t.id), Addr: t.EncodePeer(t.id, t.LocalAddr())}
}

// Consumer is where raft takes its requests from.
func (t *transport) Consumer() <-chan raft.RPC { return t.consumer }

// relay passes incoming requests on.
func (t *transport) relay() {
	for {
		select {
		case rpc := <-t.Transport.Consumer():
			switch request := rpc.Command.(type) {
			case *raft.RequestVoteRequest:
				rpc.RespChan = t.watchVoteResponse(request, rpc.RespChan)
			case *raft.TimeoutNowRequest:
				if t.loading() {
					rpc.Respond(&raft.TimeoutNowResponse{}, errLoading)
					continue
				}
			}
			select {
			case t.consumer <- rpc:
			case <-t.stop:
				return
			}
		case <-t.stop:
			return
		}
	}
}

// watchVoteResponse passes on raft's answer to a vote request, and reports a refusal.
func (t *transport) watchVoteResponse(vote *raft.RequestVoteRequest, to chan<- raft.RPCResponse) chan<- raft.RPCResponse {
	refused := t.onVoteRefused.Load()
	if refused == nil {
		return to
	}
	answer := make(chan raft.RPCResponse, 1)
	t.spawn(func() {
		select {
		case a := <-answer:
			to <- a // both transports have room for one answer
			if resp, ok := a.Response.(*raft.RequestVoteResponse); ok && a.Error == nil && !resp.Granted {
				(*refused)(vote)
			}
		case <-t.stop:
		}
	})
	return answer
}

// campaign makes us a candidate at once, without a pre-vote, as a leader's TimeoutNow would. It returns when raft has taken
// it.
func (t *transport) campaign(id raft.ServerID) {
	rpc := raft.RPC{
		Command:  &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raftProtocol, ID: []byte(id), Addr: []byte(id)}},
		RespChan: make(chan raft.RPCResponse, 1),
	}
	select {
	case t.consumer <- rpc:
	case <-t.stop:
	}
}

// Close ends the relay and the inner transport, and waits for our own pending requests. Raft's Shutdown calls it.
func (t *transport) Close() (err error) {
	t.closing.Do(func() {
		close(t.stop)
		t.mu.Lock()
		t.closed = true
		t.mu.Unlock()
		t.barriers.endTerm(maxTerm)
		t.insync.stop()
		if c, ok := t.Transport.(raft.WithClose); ok {
			err = c.Close()
		}
		if c, ok := t.Transport.(interface{ CloseStreams() }); ok {
			c.CloseStreams() // those in raft's pool: its own Close leaves them open
		}
		t.workers.Wait()
	})
	return err
}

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

// raftProtocol is the protocol version of the RPCs that this package creates itself.
const raftProtocol = raft.ProtocolVersionMax

// transport wraps a raft transport, whose local address must be the node ID. It adds what hashicorp/raft does not
// offer:
//   - It observes responses to learn each replica's match index (insyncSet) and to confirm leadership (readBarriers).
//   - It sends nothing while the local log write is hung (watchedLog).
//   - It can inject RPCs into the local raft instance (campaign).
//   - It keeps elections possible during a change of voters (voterchange.go).
//   - It disables pipelining and the heartbeat fast path.
type transport struct {
	raft.Transport
	id       raft.ServerID
	barriers *readBarriers
	insync   *insyncSet
	raft     atomic.Pointer[raft.Raft] // nil until attach
	log      *watchedLog               // nil until watchLog
	tracer   *tracing.Tracer           // set before raft starts
	stopping atomic.Bool               // the replica is shutting down; send nothing that would keep us leader
	// loading reports whether the coordinator is still loading its state, in which case other voters campaign first. It
	// is set before raft starts.
	loading func() bool
	leaving func() bool // whether this node has announced that it leaves; also set before raft starts
	peers   sync.Map    // raft.ServerID → *peerState

	demotion atomic.Pointer[demotion] // the latest configuration entry, if it demotes a voter

	onVoteRefused atomic.Pointer[func(*raft.RequestVoteRequest)] // called when the local raft refuses a vote
	consumer      chan raft.RPC
	closeOnce     sync.Once
	stop          chan struct{}

	mu      sync.Mutex
	closed  bool
	workers sync.WaitGroup // goroutines started by spawn
}

// peerState is the transport's state for one peer.
type peerState struct {
	pinging           atomic.Bool // pingOne is running
	lastRequestFailed atomic.Bool // the last request to it failed
}

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
)

// errHung is returned instead of sending when a local log write has exceeded hungWriteTimeout or the replica is
// shutting down.
var errHung = errors.New("local raft log write is hung, or the sidecar is shutting down")

// errLoading is returned by a node that declines to campaign because it is loading or leaving. Its text is a wire constant:
// raft's transport carries only the text, and older peers compare it.
var errLoading = errors.New("this sidecar still loads its state, and leaves the lead to others")

// loadingGraceTimeouts is the number of election timeouts for which a loading node lets others replace a lost leader.
// They take up to three to notice the loss.
const loadingGraceTimeouts = 4

func newTransport(inner raft.Transport) *transport {
	t := &transport{
		loading:   func() bool { return false },
		leaving:   func() bool { return false },
		Transport: inner,
		id:        raft.ServerID(inner.LocalAddr()),
		consumer:  make(chan raft.RPC),
		stop:      make(chan struct{}),
	}
	t.insync = newInsyncSet(t.configuration, t.leadership)
	t.barriers = &readBarriers{
		id:             t.id,
		leadership:     t.leadership,
		configuration:  t.configuration,
		writeHung:      t.writeHung,
		sendHeartbeats: t.pingVoters,
	}
	t.spawn(t.relayRPCs)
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

// watchLog wraps the log store so that the transport learns of appends, configuration changes and hung writes. Call it
// before starting raft, and give raft the result.
func (t *transport) watchLog(log raft.LogStore) raft.LogStore {
	t.log = &watchedLog{LogStore: log, insync: t.insync, tracer: t.tracer, clockBase: time.Now()}
	t.log.beforeWrite = t.trackDemotion
	return t.log
}

// attach connects the transport to raft right after raft has started. Until then, read barriers fail and no replica is
// in sync.
func (t *transport) attach(r *raft.Raft) { t.raft.Store(r) }

// leadership returns the current term and whether this node is its leader. It reads the term twice, so that the two
// results are consistent.
func (t *transport) leadership() (term uint64, leading bool) {
	r := t.raft.Load()
	if r == nil {
		return 0, false
	}
	term = r.CurrentTerm()
	return term, r.State() == raft.Leader && r.CurrentTerm() == term
}

// configuration returns the latest configuration, committed or not. Raft publishes it just after appending it. The gap
// is safe: a leader elected during it needs a majority of the old or the new configuration, and those overlap.
func (t *transport) configuration() raft.Configuration {
	r := t.raft.Load()
	if r == nil {
		return raft.Configuration{}
	}
	return r.GetConfiguration().Configuration() // does not block: it reads an atomic value
}

// lastIndex returns the last index of the local log, or noIndex if it is unknown.
func (t *transport) lastIndex() uint64 {
	if r := t.raft.Load(); r != nil {
		return r.LastIndex()
	}
	return noIndex
}

// writeHung reports whether this node must stop leading because its log write is hung or it is shutting down.
func (t *transport) writeHung() bool {
	if t.stopping.Load() {
		return true
	}
	return t.log != nil && t.log.hung()
}

func (t *transport) peer(id raft.ServerID) *peerState {
	if p, ok := t.peers.Load(id); ok {
		return p.(*peerState)
	}
	p, _ := t.peers.LoadOrStore(id, new(peerState))
	return p.(*peerState)
}

// sentRequest is the state captured just before a request is sent.
type sentRequest struct {
	args          *raft.AppendEntriesRequest
	barrierStamp  uint64 // value of readBarriers.lastStamp
	prevLastIndex uint64 // our last index when the previous request to this replica was sent, or noIndex
	sentAt        time.Time
}

// beginRequest records that a request is about to be sent.
func (t *transport) beginRequest(id raft.ServerID, args *raft.AppendEntriesRequest) sentRequest {
	s := sentRequest{args: args, barrierStamp: t.barriers.lastStamp.Load(), prevLastIndex: noIndex}
	if !isHeartbeat(args) {
		s.prevLastIndex = t.insync.recordSend(id, args.Term, t.lastIndex())
	}
	if t.tracer != nil {
		s.sentAt = time.Now()
	}
	return s
}

// isHeartbeat reports whether args is a heartbeat, by the same rule as raft's NetworkTransport. Its response implies
// nothing about the follower's log.
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return args.PrevLogEntry == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0
}

// matchIndexOf returns the index up to which a follower that accepts args has the leader's log on disk, or 0 if
// unknown. Followers respond only after StoreLogs.
func matchIndexOf(args *raft.AppendEntriesRequest) uint64 {
	if n := len(args.Entries); n > 0 {
		return args.Entries[n-1].Index
	}
	return args.PrevLogEntry
}

// handleResult processes the response to an AppendEntries request, or its error.
func (t *transport) handleResult(id raft.ServerID, s sentRequest, resp *raft.AppendEntriesResponse, err error) {
	if err != nil {
		t.handleError(id, s.args.Term, err)
		return
	}
	if t.tracer != nil && resp.Success {
		traceEntries(t.tracer, tracing.SpanReplicate, s.args.Entries, s.sentAt, tracing.AttrPeer.String(string(id)))
	}
	t.handleResponse(id, s.args.Term, resp.Term, resp.Success, matchIndexOf(s.args), s)
}

// handleResponse processes a response to an AppendEntries or InstallSnapshot request of term.
func (t *transport) handleResponse(id raft.ServerID, term, respTerm uint64, success bool, index uint64, s sentRequest) {
	if p := t.peer(id); p.lastRequestFailed.Load() {
		p.lastRequestFailed.Store(false)
	}
	if respTerm > term {
		t.barriers.endTerm(term)
		return
	}
	if !success {
		return // the follower's log does not match yet
	}
	t.insync.recordAck(id, term, index, s.prevLastIndex, time.Now())
	t.barriers.acked(id, term, s.barrierStamp)
}

// handleError processes a failed request. Any error other than a timeout counts as a closed connection.
func (t *transport) handleError(id raft.ServerID, term uint64, err error) {
	t.peer(id).lastRequestFailed.Store(true)
	if netErr, ok := errors.AsType[net.Error](err); !ok || !netErr.Timeout() {
		t.insync.connClosed(id, term, time.Now())
	}
}

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if t.writeHung() {
		t.transferOnHungWrite()
		return errHung
	}
	if err := t.checkDemotion(id, args); err != nil {
		return err
	}
	s := t.beginRequest(id, args)
	err := t.Transport.AppendEntries(id, target, args, resp)
	t.handleResult(id, s, resp, err)
	return err
}

// AppendEntriesPipeline declines, so that every request passes through AppendEntries. A pipeline would gain little,
// because the coordinator batches the commits that arrive while an entry is in flight.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// InstallSnapshot implements raft.Transport. A replica that accepts a snapshot has everything up to its last index.
func (t *transport) InstallSnapshot(
	id raft.ServerID,
	target raft.ServerAddress,
	args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	if t.writeHung() {
		return errHung
	}
	s := sentRequest{barrierStamp: t.barriers.lastStamp.Load(), prevLastIndex: noIndex}
	if err := t.Transport.InstallSnapshot(id, target, args, resp, data); err != nil {
		t.handleError(id, args.Term, err)
		return err
	}
	t.handleResponse(id, args.Term, resp.Term, resp.Success, args.LastLogIndex, s)
	return nil
}

// retryOnStaleConn repeats call while it fails on a closed pooled connection, as happens after the peer restarts. Raft
// asks each voter only once per election, so a lost vote could cost a whole election timeout. Vote requests are
// idempotent.
func retryOnStaleConn(call func() error) (err error) {
	for range raftPoolSize + 1 {
		err = call()
		if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
			break
		}
	}
	return err
}

// RequestVote implements raft.Transport. A node that is not a voter sends none: raft obeys a late TimeoutNow even after
// a demotion, and a leader without a vote would not manage roles.
func (t *transport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if c := t.configuration(); len(c.Servers) > 0 && roleIn(c, t.id) != RoleVoter {
		return raft.ErrNotVoter
	}
	return retryOnStaleConn(func() error { return t.Transport.RequestVote(id, target, args, resp) })
}

// RequestPreVote implements raft.WithPreVote. A loading node sends no pre-votes until the leader has been missing for
// loadingGraceTimeouts, so it votes for others but does not campaign.
func (t *transport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	p, ok := t.Transport.(raft.WithPreVote)
	if !ok {
		return raft.ErrUnsupportedProtocol
	}
	r := t.raft.Load()
	if r != nil && t.loading() &&
		time.Since(r.LastContact()) < loadingGraceTimeouts*r.ReloadableConfig().ElectionTimeout {
		return errLoading
	}
	return retryOnStaleConn(func() error { return p.RequestPreVote(id, target, args, resp) })
}

// SetHeartbeatHandler does nothing, so heartbeats take the normal path. Raft's fast path runs concurrently with its
// main goroutine and can move the term backward after a newer vote (processHeartbeat in raft.go).
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// pingVoters sends heartbeats to the other voters immediately, to confirm the leadership of term. Raft's own are sent
// only every tenth of the election timeout, and raft.VerifyLeader goes through the main goroutine, which may be writing
// to disk. Each voter has at most one ping in flight, and concurrent calls share the next one.
func (t *transport) pingVoters(term uint64) {
	for _, s := range t.configuration().Servers {
		if s.Suffrage != raft.Voter || s.ID == t.id {
			continue
		}
		// Leave unresponsive voters to raft's heartbeats, which back off.
		if p := t.peer(s.ID); !p.lastRequestFailed.Load() && p.pinging.CompareAndSwap(false, true) {
			t.spawn(func() { t.pingOne(p, s, term) })
		}
	}
}

// pingOne sends heartbeats to one voter until no pending read barrier is newer than the last heartbeat.
func (t *transport) pingOne(p *peerState, s raft.Server, term uint64) {
	for {
		args := &raft.AppendEntriesRequest{RPCHeader: t.header(), Term: term}
		stamp := t.barriers.lastStamp.Load()
		err := t.AppendEntries(s.ID, s.Address, args, new(raft.AppendEntriesResponse))
		if err == nil && t.barriers.needsRequestAfter(stamp) {
			continue
		}
		p.pinging.Store(false)
		if err != nil || !t.barriers.needsRequestAfter(stamp) || !p.pinging.CompareAndSwap(false, true) {
			return
		}
	}
}

// header returns the header for RPCs that this package creates itself.
func (t *transport) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raftProtocol, ID: []byte(t.id), Addr: t.EncodePeer(t.id, t.LocalAddr())}
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.consumer }

// relayRPCs passes incoming RPCs to raft. It declines TimeoutNow while the node is loading or leaving, which the
// leader may not have heard yet.
func (t *transport) relayRPCs() {
	for {
		select {
		case rpc := <-t.Transport.Consumer():
			switch request := rpc.Command.(type) {
			case *raft.RequestVoteRequest:
				rpc.RespChan = t.watchVoteResponse(request, rpc.RespChan)
				vote := *request
				vote.ID = t.candidateID(vote.ID, vote.LastLogTerm, vote.LastLogIndex)
				rpc.Command = &vote
			case *raft.RequestPreVoteRequest:
				t.clearCandidateLeader()
				vote := *request
				vote.ID = t.candidateID(vote.ID, vote.LastLogTerm, vote.LastLogIndex)
				rpc.Command = &vote
			case *raft.TimeoutNowRequest:
				if t.loading() || t.leaving() {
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

// clearCandidateLeader makes a candidate forget its leader. If TimeoutNow reaches raft during a pre-vote, the node
// stays a candidate when the leader's next request arrives. A candidate never times its leader out, and refuses all
// pre-votes while it has one.
func (t *transport) clearCandidateLeader() {
	if r := t.raft.Load(); r != nil && r.State() == raft.Candidate && r.Leader() != "" {
		t.campaign(t.id) // raft's TimeoutNow handler clears the leader; on a candidate, it starts no election
	}
}

// watchVoteResponse returns a channel that forwards raft's response to a vote request, and calls onVoteRefused if the
// vote was refused.
func (t *transport) watchVoteResponse(
	vote *raft.RequestVoteRequest, to chan<- raft.RPCResponse,
) chan<- raft.RPCResponse {
	refused := t.onVoteRefused.Load()
	if refused == nil {
		return to
	}
	response := make(chan raft.RPCResponse, 1)
	t.spawn(func() {
		select {
		case a := <-response:
			to <- a // both inner transports buffer one response
			if resp, ok := a.Response.(*raft.RequestVoteResponse); ok && a.Error == nil && !resp.Granted {
				(*refused)(vote)
			}
		case <-t.stop:
		}
	})
	return response
}

// campaign makes this node a candidate immediately, without a pre-vote, by injecting a TimeoutNow request. It returns
// once raft has received the request.
func (t *transport) campaign(id raft.ServerID) {
	rpc := raft.RPC{
		Command: &raft.TimeoutNowRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raftProtocol, ID: []byte(id), Addr: []byte(id)},
		},
		RespChan: make(chan raft.RPCResponse, 1),
	}
	select {
	case t.consumer <- rpc:
	case <-t.stop:
	}
}

// Close closes the inner transport and waits for our goroutines. Raft's Shutdown calls it.
func (t *transport) Close() (err error) {
	t.closeOnce.Do(func() {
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
			c.CloseStreams() // the inner Close leaves pooled connections open
		}
		t.workers.Wait()
	})
	return err
}

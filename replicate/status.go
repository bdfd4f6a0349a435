package replicate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

// Timing of status streams.
const (
	statusHeartbeatInterval = 2 * time.Second // longest gap between a voter's messages; each one wakes every sidecar
	statusTimeout           = 5 * time.Second // a stream that is silent for this long is redialed
	backoffMin              = 50 * time.Millisecond
	backoffMax              = 250 * time.Millisecond // short, because a restarted voter may soon become active
)

// nodeInfo is a sidecar's description of itself, sent in response to a query.
type nodeInfo struct {
	ClusterID uuid.UUID `json:"cluster_id"` // zero if unknown
	HasState  bool      `json:"has_state"`  // its store has raft state, or is about to
	Term      uint64    `json:"term"`       // raft term
	LastTerm  uint64    `json:"last_term"`  // term of the last raft log entry
	LastIndex uint64    `json:"last_index"`
	Role      string    `json:"role"`
	Leader    string    `json:"leader"` // node ID, if known; for a node without state, see bootstrapper.endorsement
	Expect    int       `json:"expect"` // --bootstrap-expect
	Version   string    `json:"version"`
	HasSpace  bool      `json:"room"` // it has enough disk space to lead; false from versions without this field
	// ReachesUpstream is set only in a response to the leader.
	ReachesUpstream bool `json:"reaches_upstream,omitempty"`

	Replicas []replicaStatus `json:"replicas,omitempty"` // set only by the leader; includes the leader
}

// replicaStatus is the leader's view of one replica.
type replicaStatus struct {
	Node    string `json:"node"`
	Lag     uint64 `json:"lag"` // in entries
	InSync  bool   `json:"in_sync"`
	Contact int64  `json:"contact_ms"` // time since its last response; -1 if none in the leader's term
}

// statusService tracks which sidecar is active. Every sidecar keeps a stream to each voter, on which the voter reports
// immediately when it becomes active or inactive. The highest term wins. The active sidecar is remembered when its
// stream ends, since any successor will have a higher term.
//
// Terms and indexes are comparable only within one cluster. A node that never had a replica has no cluster ID and may
// outlive its cluster, so it starts from scratch when it follows another one.
type statusService struct {
	port      *peer.Port
	self      string // our node id
	localInfo func(asker peer.Identity) nodeInfo
	departing func(node string) bool // see membership.departing; set before setVoters is called
	log       *slog.Logger
	ctx       context.Context
	cancel    context.CancelFunc
	running   sync.WaitGroup // one goroutine per voter, two per incoming stream

	mu                sync.Mutex
	closed            bool
	voters            map[string]*voterStream
	incoming          map[*statusStream]struct{}
	localState        message   // the kind and term that we report
	localStateVersion uint64    // incremented when localState changes
	clusterID         uuid.UUID // the cluster that activeTerm, activeNode and pushedConfig describe
	activeTerm        uint64    // highest term known to have had an active sidecar
	activeNode        string    // the active sidecar in activeTerm; "" if it is no longer active
	activeChanged     chan struct{}
	pushedConfig      pushedConfiguration
}

// pushedConfiguration lists the servers in the raft configuration, as pushed by the leader.
type pushedConfiguration struct {
	term, index uint64
	members     []string
	changed     chan struct{}
}

// openStatus starts serving status streams. Call setVoters to start dialing them.
func openStatus(p *peer.Port, localInfo func(asker peer.Identity) nodeInfo, logger *slog.Logger) *statusService {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	s := &statusService{
		port:              p,
		self:              p.Identity().Node,
		localInfo:         localInfo,
		departing:         func(string) bool { return false },
		log:               logger,
		voters:            map[string]*voterStream{},
		incoming:          map[*statusStream]struct{}{},
		localState:        message{kind: msgNotActive},
		localStateVersion: 1,
		activeChanged:     make(chan struct{}),
	}
	s.pushedConfig.changed = make(chan struct{})
	s.ctx, s.cancel = context.WithCancel(context.Background())
	p.Handle(peer.KindStatus, s.serve)
	return s
}

// close closes all streams and waits for their goroutines.
func (s *statusService) close() {
	s.mu.Lock()
	s.closed = true
	streams := make([]*statusStream, 0, len(s.incoming))
	for stream := range s.incoming {
		streams = append(streams, stream)
	}
	s.mu.Unlock()
	s.cancel()
	for _, stream := range streams {
		_ = stream.conn.Close()
	}
	s.running.Wait()
}

// publishActive notifies all connected sidecars whether this one is active.
func (s *statusService) publishActive(active bool, term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.localState = message{kind: msgNotActive, term: term}
	if active {
		s.localState.kind = msgActive
		s.setCluster(s.port.Identity().ClusterID)
	}
	s.localStateVersion++
	s.updateActive(s.self, s.localState)
	s.wakeWriters()
}

// active returns the last known active sidecar, which may be this one, or "" if unknown. changed is closed at the next
// change.
func (s *statusService) active() (term uint64, node string, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.activeTerm, s.activeNode, s.activeChanged
}

// activeCluster returns the ID of the cluster that this node follows. A node that never had a replica has no cluster ID
// of its own.
func (s *statusService) activeCluster() uuid.UUID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clusterID
}

// followOwnCluster discards what is known about any cluster other than this node's. Call it before starting a replica.
func (s *statusService) followOwnCluster() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setCluster(s.port.Identity().ClusterID)
}

// setCluster switches to the cluster with the given ID, and forgets the previous cluster's active sidecar and
// configuration. The caller holds mu.
func (s *statusService) setCluster(id uuid.UUID) {
	if id == s.clusterID || id == uuid.Nil() {
		return
	}

	close(s.activeChanged)
	close(s.pushedConfig.changed)

	s.clusterID = id
	s.activeTerm = 0
	s.activeNode = ""
	s.activeChanged = make(chan struct{})
	s.pushedConfig = pushedConfiguration{changed: make(chan struct{})}
}

// mayFollow reports whether a node without a cluster ID accepts m. It changes clusters only for an active sidecar, and
// never returns to a cluster that a recovery has superseded.
func (s *statusService) mayFollow(from string, m message) bool {
	if s.clusterID == uuid.Nil() || m.clusterID == s.clusterID {
		return true
	}
	if m.kind != msgActive {
		return false
	}
	current, other := s.clusterID.String(), uuid.UUID(m.clusterID).String()
	if newer := Supersedes(other, current); newer != Supersedes(current, other) {
		return newer
	}
	return from == s.activeNode || !s.activeConnected()
}

// activeConnected reports whether the active sidecar is this one or has a connected stream.
func (s *statusService) activeConnected() bool {
	if s.activeNode == s.self {
		return true
	}
	stream := s.voters[s.activeNode]
	return stream != nil && stream.connected
}

// updateActive applies a node's report about itself. Reports arrive in order, so msgNotActive from the active node
// applies regardless of its term.
func (s *statusService) updateActive(from string, m message) {
	switch {
	case m.kind == msgActive && m.term > s.activeTerm:
		s.activeTerm, s.activeNode = m.term, from
	case m.kind == msgActive && m.term == s.activeTerm && s.activeNode == "":
		s.activeNode = from
	case m.kind == msgNotActive && s.activeNode == from:
		s.activeNode = ""
	default:
		return
	}
	close(s.activeChanged)
	s.activeChanged = make(chan struct{})
}

// pushConfiguration sends the members of the raft configuration at index to all connected sidecars. Only the leader
// calls it.
func (s *statusService) pushConfiguration(term, index uint64, members []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	invalid := func(id string) bool { _, err := uuid.Parse(id); return err != nil }
	if len(members) > maxConfigMembers || slices.ContainsFunc(members, invalid) {
		s.log.Error("cannot publish an invalid raft configuration", "members", members)
		return
	}
	s.setCluster(s.port.Identity().ClusterID)
	s.updateConfiguration(term, index, members)
	s.wakeWriters()
}

// configuration returns the latest pushed configuration. index is 0 if there is none. changed is closed when a newer
// one arrives.
func (s *statusService) configuration() (term, index uint64, members []string, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pushedConfig.term, s.pushedConfig.index, s.pushedConfig.members, s.pushedConfig.changed
}

// updateConfiguration stores a configuration if it is newer. Terms are compared first, because a later term may reuse
// an index.
func (s *statusService) updateConfiguration(term, index uint64, members []string) {
	old := &s.pushedConfig
	laterInSameTerm := term == old.term && index > old.index
	if term > old.term || laterInSameTerm {
		close(old.changed)
		s.pushedConfig = pushedConfiguration{
			term: term, index: index, members: slices.Clone(members), changed: make(chan struct{}),
		}
	}
}

// wakeWriters wakes the writers of all incoming streams.
func (s *statusService) wakeWriters() {
	for stream := range s.incoming {
		stream.wakeWriter()
	}
}

// statusStream is an incoming stream. serve reads it and writeLoop writes it.
type statusStream struct {
	conn          net.Conn
	from          peer.Identity
	wake          chan struct{}
	done          chan struct{} // closed when the reader exits
	infoRequested bool          // guarded by statusService.mu
}

func (t *statusStream) wakeWriter() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// serve handles an incoming stream, on which we send the current state and then every change.
func (s *statusService) serve(conn net.Conn, from peer.Identity) {
	defer conn.Close()
	t := &statusStream{conn: conn, from: from, wake: make(chan struct{}, 1), done: make(chan struct{})}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return
	}
	s.incoming[t] = struct{}{}
	s.running.Add(2)
	s.mu.Unlock()
	defer s.running.Done()
	go s.writeLoop(t)
	for r := newMessageReader(conn); ; {
		m, err := r.next()
		if err != nil {
			break
		}
		if m.kind == msgInfoRequest {
			s.mu.Lock()
			t.infoRequested = true
			s.mu.Unlock()
			t.wakeWriter()
		}
	}
	close(t.done)
	s.mu.Lock()
	delete(s.incoming, t)
	s.mu.Unlock()
}

// writeLoop sends state changes, query responses and heartbeats on t.
func (s *statusService) writeLoop(t *statusStream) {
	defer s.running.Done()
	defer t.conn.Close()
	heartbeat := time.NewTicker(statusHeartbeatInterval)
	defer heartbeat.Stop()
	var version, term, index uint64
	for {
		own := s.port.Identity()
		var out []byte
		s.mu.Lock()
		if s.localStateVersion != version {
			version = s.localStateVersion
			out = s.localState.append(out, own)
		}
		if c := s.pushedConfig; s.clusterID == own.ClusterID && (c.term != term || c.index != index) {
			term, index = c.term, c.index
			out = message{kind: msgConfiguration, term: term, index: index, members: c.members}.append(out, own)
		}
		sendInfo, activeTerm := t.infoRequested, s.activeTerm
		t.infoRequested = false
		s.mu.Unlock()
		if sendInfo {
			info := s.localInfo(t.from)
			out = message{kind: msgInfoResponse, info: &info}.append(out, own)
		}
		if out == nil {
			select {
			case <-t.wake:
				continue
			case <-t.done:
				return
			case <-heartbeat.C:
				out = message{kind: msgHeartbeat, term: activeTerm}.append(nil, own)
			}
		}
		_ = t.conn.SetWriteDeadline(time.Now().Add(statusTimeout))
		if _, err := t.conn.Write(out); err != nil {
			return
		}
	}
}

// voterStream is an outgoing stream to a voter.
type voterStream struct {
	node      string
	cancel    context.CancelFunc
	redial    chan struct{} // cuts the backoff short
	addr      string        // last address dialed; guarded by statusService.mu
	abort     func()        // cancels the current dial or stream; guarded by statusService.mu
	connected bool          // the stream is connected; guarded by statusService.mu
}

// setVoters sets the voters to keep streams to. Call it again when addresses may have changed: a voter with a new
// address is redialed immediately.
func (s *statusService) setVoters(nodes []string) {
	addrs := map[string]string{}
	for _, node := range nodes {
		if node != s.self {
			addrs[node], _ = s.port.Resolve(node)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	for node, v := range s.voters {
		addr, wanted := addrs[node]
		if !wanted {
			v.cancel()
			delete(s.voters, node)
			continue
		}
		moved := addr != v.addr && addr != ""
		if moved {
			v.abort()
		}
		if moved || !v.connected { // it may have just restarted
			select {
			case v.redial <- struct{}{}:
			default:
			}
		}
	}
	for node := range addrs {
		if s.voters[node] == nil {
			ctx, cancel := context.WithCancel(s.ctx)
			v := &voterStream{node: node, cancel: cancel, abort: func() {}, redial: make(chan struct{}, 1)}
			s.voters[node] = v
			s.running.Go(func() { s.followVoter(ctx, v) })
		}
	}
}

// followVoter maintains the stream to one voter, reconnecting with backoff.
func (s *statusService) followVoter(ctx context.Context, v *voterStream) {
	var wait time.Duration
	var lost time.Time // when the stream was lost
	warned := false
	for {
		startTime := time.Now()
		err := s.dialAndRead(ctx, v, func() {
			if warned {
				s.log.Info("status stream to voter restored", "voter", v.node)
			}
			lost, warned = time.Time{}, false
		})
		if ctx.Err() != nil {
			return
		}
		if lost.IsZero() {
			lost = time.Now()
		}
		if !warned && time.Since(lost) > statusTimeout && !s.departing(v.node) {
			warned = true
			s.log.Warn("status stream to voter is down; retrying", "voter", v.node, "err", err,
				"hint", "until it is restored, a failover to that voter is noticed late")
		}
		if time.Since(startTime) > backoffMax {
			wait = 0
		}
		wait = min(max(2*wait, backoffMin), backoffMax)
		timer := time.NewTimer(wait/2 + rand.N(wait/2))
		select {
		case <-timer.C:
		case <-v.redial:
			timer.Stop()
			wait = 0
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}

func (s *statusService) setConnected(v *voterStream, up bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v.connected = up
}

// dialAndRead dials a voter and reads its messages until the stream ends.
func (s *statusService) dialAndRead(ctx context.Context, v *voterStream, connected func()) error {
	addr, _ := s.port.Resolve(v.node)
	attempt, cancel := context.WithCancel(ctx)
	defer cancel()
	s.mu.Lock()
	v.addr, v.abort = addr, cancel
	s.mu.Unlock()
	conn, remote, err := s.port.Dial(attempt, v.node, peer.KindStatus)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(attempt, func() { _ = conn.Close() })()
	s.setConnected(v, true)
	defer s.setConnected(v, false)
	connected()
	for r := newMessageReader(conn); ; {
		_ = conn.SetReadDeadline(time.Now().Add(statusTimeout))
		m, err := r.next()
		if err != nil {
			return err
		}
		if err := s.handleMessage(ctx, remote, m); err != nil {
			return err
		}
	}
}

var errOtherCluster = errors.New("peer belongs to a different cluster")

// handleMessage processes a message from a voter.
func (s *statusService) handleMessage(ctx context.Context, remote peer.Identity, m message) error {
	if m.kind != msgActive && m.kind != msgNotActive && m.kind != msgConfiguration {
		return nil
	}
	if m.kind == msgActive && m.node != remote.Node {
		return fmt.Errorf("node %s sent an activation message for node %s", remote.Node, m.node)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	own := uuid.UUID(s.port.Identity().ClusterID) // under mu, so that a late message cannot undo followOwnCluster
	switch {
	case ctx.Err() != nil: // no longer a voter
	case own != uuid.Nil() && m.clusterID != uuid.Nil() && m.clusterID != own:
		// Either side may have learned its cluster ID since the handshake. The next handshake will be rejected.
		return errOtherCluster
	case m.kind == msgNotActive:
		s.updateActive(remote.Node, m)
	case own == uuid.Nil() && !s.mayFollow(remote.Node, m):
		return errOtherCluster // the voter repeats its state on the next stream, when it may be accepted
	case m.kind == msgConfiguration:
		s.setCluster(m.clusterID)
		s.updateConfiguration(m.term, m.index, m.members)
	default:
		s.setCluster(m.clusterID)
		s.updateActive(remote.Node, m)
	}
	return nil
}

// query fetches the current nodeInfo of node.
func (s *statusService) query(ctx context.Context, node string) (nodeInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	conn, _, err := s.port.Dial(ctx, node, peer.KindStatus)
	if err != nil {
		return nodeInfo{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := conn.Write(message{kind: msgInfoRequest}.append(nil, peer.Identity{})); err != nil {
		return nodeInfo{}, fmt.Errorf("query node %s: %w", node, err)
	}
	for r := newMessageReader(conn); ; {
		m, err := r.next()
		if err != nil {
			return nodeInfo{}, fmt.Errorf("query node %s: %w", node, errors.Join(err, ctx.Err()))
		}
		if m.kind == msgInfoResponse {
			return *m.info, nil
		}
	}
}

package replicate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/slowlock"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// Keys in the node's local store.
const (
	removedKey       = "removed" // present if this node was removed from the raft configuration
	bootstrapNodeKey = "founder" // the node that announced a bootstrap; see bootstrapper
)

const (
	// rpcTimeout limits a raft RPC. Raft's own timeouts detect a stopped peer much sooner. This one bounds how long a
	// lost request blocks replication to that peer.
	rpcTimeout = 2 * time.Second
	// raftPoolSize is the number of idle connections that raft keeps per peer. Replication, heartbeats and read
	// barriers each use one.
	raftPoolSize = 3
	// joinGraceTimeouts is the number of election timeouts within which a new replica must learn that it is in the
	// configuration.
	joinGraceTimeouts = 2
)

// membership manages a node's place in the cluster: peer discovery, and starting and stopping the replica as the raft
// configuration changes. The loops that track the cluster are in membership_watch.go.
//
// A node without state is a forwarder until the leader opens a raft connection to it. A node removed from the
// configuration becomes a forwarder again, but keeps its data in case it is added back.
type membership struct {
	node      *Node
	config    ClusterConfig
	port      *peer.Port
	status    *statusService
	gossip    *gossip.Pool
	bootstrap *bootstrapper

	ctx    context.Context
	cancel context.CancelFunc
	// bootstrapCtx is canceled when this node starts a replica or is closed.
	bootstrapCtx  context.Context
	stopBootstrap context.CancelFunc
	workers       sync.WaitGroup
	tagsStale     chan struct{} // signaled when the tags change
	reconfigured  chan struct{} // signaled when the configuration changes
	graceExpired  chan *replica // receives a replica joinGraceTimeouts after its start
	opened        chan struct{} // closed once the fields above are set; peers may connect earlier
	created       atomic.Bool   // this node has bootstrapped its cluster since it was opened

	raftMu slowlock.Mutex // held while starting or stopping a replica
	stream *raftStream

	mu            sync.Mutex
	clusterID     uuid.UUID
	stopReconcile context.CancelFunc // cancels reconcileRoles
	reconcileDone chan struct{}      // closed when reconcileRoles has returned
	leaving       bool
	scope         string      // see scope.go
	gossipedID    string      // the cluster ID last seen in a live member's tags
	upstreamID    string      // upstream cluster ID
	lastForward   forwardConn // the most recent forwarding connection
	waitReason    string      // why this node has not joined a cluster
	configuration raft.Configuration
	configIndex   uint64 // raft index of configuration
	memberIndex   uint64 // index of this replica's latest configuration that includes us; 0 if none
}

// openClustered opens the peer port, starts gossip, and joins or bootstraps a cluster.
func (n *Node) openClustered(c ClusterConfig) error {
	m := &membership{
		node: n, config: c, tagsStale: make(chan struct{}, 1), reconfigured: make(chan struct{}, 1),
		graceExpired: make(chan *replica, 1), opened: make(chan struct{}), stopReconcile: func() {}, scope: c.Scope,
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.bootstrapCtx, m.stopBootstrap = context.WithCancel(m.ctx)
	n.membership = m
	defer close(m.opened)
	fresh, err := n.store.Fresh()
	if err != nil {
		return err
	}
	removed, err := m.loadClusterID(fresh)
	if err != nil {
		return err
	}
	if !fresh && c.Superseded != nil && c.Superseded(m.clusterID.String()) {
		return ErrSuperseded
	}
	handlers := map[peer.Kind]peer.Handler{peer.KindRaft: m.acceptRaft, peer.KindForward: m.acceptForward}
	if c.RequestedRole == RoleClient { // the leader learns from gossip not to add this node
		delete(handlers, peer.KindRaft)
	}
	m.port, err = peer.Open(peer.Config{
		Bind: c.Peer, Net: c.Net, Identity: m.identity, Resolve: m.resolve, Handlers: handlers,
		Security: c.Security.peerSecurity(), Logger: n.log, Metrics: n.config.Metrics, HasMemberAt: m.hasMemberAt,
		IsOtherNamespace: m.isOtherNamespace, OutdatedError: m.outdatedError,
	})
	if err != nil {
		return &PortError{Flag: "--peer", Addr: c.Peer, Err: err}
	}
	m.status = openStatus(m.port, m.info, n.log)
	m.status.departing = m.departing
	m.gossip, err = m.openGossip()
	if err != nil {
		return &PortError{Flag: "--gossip", Addr: c.Gossip, Err: err}
	}
	m.bootstrap = &bootstrapper{
		node: string(n.id), hasSeeds: len(c.Join) > 0, expectedNodes: c.BootstrapExpect,
		wasMember: m.clusterID != uuid.Nil() || n.store.Quarantined(), removed: removed,
		members: m.gossip.Members, joinError: m.gossip.JoinError, membersChanged: m.gossip.Changed,
		isJoinPending:  func() bool { return m.gossip.LastJoin().Outcome == JoinPending },
		otherNamespace: func() string { return m.gossip.LastJoin().OtherNamespaceError() },
		queryPeer:      m.status.query,
		createCluster:  m.createCluster, saveBootstrapNode: m.saveBootstrapNode, setWaitReason: m.setWaitReason,
		log: n.log, timing: defaultBootstrapTiming,
	}
	bootstrapNode, err := n.store.Local().Get(bootstrapNodeKey)
	if err != nil {
		return err
	}
	m.bootstrap.bootstrapNode = string(bootstrapNode)
	m.workers.Go(m.followGossip)
	m.workers.Go(m.publishTagsLoop)
	if fresh || removed {
		err = m.joinOrBootstrap()
	} else {
		err = m.ensureReplica()
	}
	m.workers.Go(m.followConfiguration) // after ensureReplica, because it may stop the replica right away
	return err
}

// joinOrBootstrap runs the bootstrapper in the background. A node with no peers configured bootstraps before
// joinOrBootstrap returns.
func (m *membership) joinOrBootstrap() error {
	c := m.config
	if c.Arbitrated {
		return nil
	}
	if alone := len(c.Join) == 0 && c.BootstrapExpect <= 1; alone && !m.bootstrap.wasMember {
		_, _, err := m.createCluster(noAgreementNeeded)
		return err
	}
	m.workers.Go(func() {
		if err := m.bootstrap.run(m.bootstrapCtx); err != nil {
			m.node.log.Error("bootstrap failed", "err", err)
		}
	})
	return nil
}

// loadClusterID reads the cluster ID from the store. removed is true if the node has raft state but is not in the
// configuration.
func (m *membership) loadClusterID(fresh bool) (removed bool, err error) {
	local := m.node.store.Local()
	id, err := local.Get(clusterIDKey)
	if err != nil {
		return false, err
	}
	if id == nil && !fresh { // it has run standalone so far; keep the same log ID
		id = []byte(m.node.id)
		if err := local.Put(clusterIDKey, id); err != nil {
			return false, err
		}
	}
	if id != nil {
		if m.clusterID, err = uuid.Parse(string(id)); err != nil {
			return false, fmt.Errorf("parse stored cluster ID: %w", err)
		}
	}
	removedFlag, err := local.Get(removedKey)
	if err != nil || removedFlag != nil || fresh {
		return removedFlag != nil, err
	}
	// The node may have been killed before it recorded its removal, or before it received the entry that adds it.
	// Either way, wait for a leader.
	newest, _, err := m.node.store.Membership()
	return roleIn(newest, m.node.id) == "", err
}

func (m *membership) identity() peer.Identity {
	m.mu.Lock()
	defer m.mu.Unlock()
	return peer.Identity{Cluster: m.config.Name, ClusterID: m.clusterID, Node: string(m.node.id)}
}

func (m *membership) resolve(node string) (string, bool) {
	return m.gossip.Resolve(node)
}

// peerAddr returns the advertised address of the peer port.
func (m *membership) peerAddr() string {
	host, port, _ := net.SplitHostPort(m.port.Addr().String())
	if m.config.Advertise != "" {
		host = m.config.Advertise
	}
	return net.JoinHostPort(host, port)
}

// adoptClusterID stores the ID of the cluster that is adding this node. The ID never changes once set. Peers of another
// cluster are rejected in the handshake, or here if the ID was set after their handshake.
func (m *membership) adoptClusterID(id uuid.UUID) error {
	m.raftMu.Lock()
	defer m.raftMu.Unlock()
	return m.adoptClusterIDLocked(id)
}

// adoptClusterIDLocked is like adoptClusterID, but the caller must hold raftMu.
func (m *membership) adoptClusterIDLocked(id uuid.UUID) error {
	if own := uuid.UUID(m.identity().ClusterID); id == own || id == uuid.Nil() {
		return nil
	} else if own != uuid.Nil() {
		return errOtherCluster
	}
	if err := m.node.store.Local().Put(clusterIDKey, []byte(id.String())); err != nil {
		return fmt.Errorf("save cluster ID: %w", err)
	}
	m.setClusterID(id)
	m.tagsChanged()
	return nil
}

// createCluster turns the empty store into a single-voter cluster with a new ID and starts the replica. It does nothing
// if another cluster has adopted this node or the peers do not agree. See bootstrapper.create.
func (m *membership) createCluster(agreed func() (why string)) (created bool, why string, err error) {
	if created, why, err = m.initStore(agreed); created {
		err = m.ensureReplica()
	}
	return created, why, err
}

func (m *membership) initStore(agreed func() (why string)) (created bool, why string, err error) {
	m.raftMu.Lock()
	defer m.raftMu.Unlock()
	if m.identity().ClusterID != [16]byte{} {
		fresh, err := m.node.store.Fresh()
		return err == nil && !fresh, "", err
	}
	if !m.node.store.HasReserve() { // do not announce a bootstrap that would fail
		return false, "", store.ErrNoSpace
	}
	id := uuid.NewV4()
	m.setClusterID(id)
	if why = agreed(); why == "" {
		err = m.node.bootstrap(map[string][]byte{clusterIDKey: []byte(id.String())})
	}
	created = why == "" && err == nil
	m.created.Store(created)
	if !created {
		m.setClusterID(uuid.Nil())
	}
	m.tagsChanged()
	return created, why, err
}

// setClusterID sets the cluster ID in memory only.
func (m *membership) setClusterID(id uuid.UUID) {
	m.mu.Lock()
	m.clusterID = id
	m.mu.Unlock()
}

// saveBootstrapNode implements bootstrapper.saveBootstrapNode.
func (m *membership) saveBootstrapNode(bootstrapNode string) error {
	local := m.node.store.Local()
	if saved, err := local.Get(bootstrapNodeKey); err != nil || string(saved) == bootstrapNode {
		return err
	}
	return local.Put(bootstrapNodeKey, []byte(bootstrapNode))
}

// ensureReplica starts the replica if it is not running.
func (m *membership) ensureReplica() error {
	_, err := m.ensureReplicaStream()
	return err
}

// ensureReplicaStream starts the replica if it is not running and returns its stream layer.
func (m *membership) ensureReplicaStream() (*raftStream, error) {
	m.raftMu.Lock()
	defer m.raftMu.Unlock()
	n := m.node
	if m.ctx.Err() != nil {
		return nil, errClosing
	}
	if n.runningReplica.Load() != nil {
		return m.stream, nil
	}
	removed, err := n.store.Local().Get(removedKey)
	if removed != nil { // Put fails on a full disk, which must not prevent a restart
		err = n.store.Local().Put(removedKey, nil)
	}
	if err != nil {
		return nil, err
	}
	m.status.followOwnCluster()
	stream := newRaftStream(m.port, string(n.id), func(from string) { m.raftConnClosed(from) })
	inner := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                  stream,
		MaxPool:                 raftPoolSize,
		Timeout:                 rpcTimeout,
		Logger:                  newRaftLogger(n.log),
		MsgpackUseNewTimeFormat: true,
	})
	r, err := n.startReplica(inner, m)
	if err != nil {
		return nil, errors.Join(err, inner.Close())
	}
	m.stream = stream
	n.runningReplica.Store(r)
	time.AfterFunc(joinGraceTimeouts*n.config.RaftTimeout, func() {
		select {
		case m.graceExpired <- r:
		default:
		}
	})
	m.stopBootstrap()
	m.setWaitReason("")
	m.tagsChanged()
	return stream, nil
}

// setWaitReason records why this node has not joined a cluster.
func (m *membership) setWaitReason(why string) {
	m.mu.Lock()
	m.waitReason = why
	m.mu.Unlock()
}

// onLeadership starts the role manager when the replica becomes active in term, and stops it when term is 0.
func (m *membership) onLeadership(r *replica, term uint64) {
	m.mu.Lock()
	m.stopReconcile()
	m.stopReconcile = func() {}
	previousDone := m.reconcileDone
	if term == 0 || m.ctx.Err() != nil {
		m.mu.Unlock()
		return
	}
	ctx, stop := context.WithCancel(m.ctx)
	done := make(chan struct{})
	m.stopReconcile, m.reconcileDone = stop, done
	m.mu.Unlock()
	m.pushConfiguration(term)
	r.workers.Go(func() { // raft must keep running until a pending change has its result
		defer close(done)
		if previousDone != nil {
			<-previousDone
		}
		newRoleManager(roleManagerConfig{
			node: string(m.node.id), maxVoters: m.config.MaxVoters, raft: rolesRaft{promotingRaft{r.raft}, r, term, m.isStaying},
			configuration: m.committedConfiguration, members: m.supportedMembers, membersChanged: m.gossip.Changed,
			progress: m.progress, verifyPeer: m.verifyPeer, log: m.node.log, timing: defaultRoleTiming,
		}).reconcileRoles(ctx)
	})
}

// raftConnClosed is called when a peer closes an incoming raft connection.
func (m *membership) raftConnClosed(from string) {
	if r := m.node.runningReplica.Load(); r != nil {
		r.elector.connClosed(from)
	}
}

// stopReplica stops r after this node was removed from the configuration. A removed voter that kept running would
// campaign forever (hashicorp/raft#524).
func (m *membership) stopReplica(r *replica) {
	m.raftMu.Lock()
	defer m.raftMu.Unlock()

	n := m.node
	if m.ctx.Err() != nil || !n.runningReplica.CompareAndSwap(r, nil) {
		return
	}

	n.log.Info("removed from the raft configuration; continuing as a forwarder")
	if err := n.store.Local().Put(removedKey, []byte{1}); err != nil {
		n.log.Warn("failed to record removal from the raft configuration", "err", err)
	}
	if err := r.shutdown(n.setCloseStep); err != nil {
		n.log.Warn("failed to stop the replica", "err", err)
	}

	m.mu.Lock()
	m.configuration = raft.Configuration{}
	m.configIndex = 0
	m.memberIndex = 0
	m.mu.Unlock()
	m.tagsChanged()
}

// acceptRaft handles a raft connection from a candidate, or from a leader whose configuration includes this node.
func (m *membership) acceptRaft(conn net.Conn, from peer.Identity) {
	<-m.opened
	err := m.adoptClusterID(from.ClusterID)
	var stream *raftStream
	if err == nil {
		stream, err = m.ensureReplicaStream()
	}
	if err != nil {
		if !errors.Is(err, errClosing) {
			m.node.log.Error("failed to join the raft cluster", "from", from.Node, "err", err)
		}
		_ = conn.Close()
		return
	}
	stream.deliver(conn, from)
}

// acceptForward handles a connection that carries requests forwarded by another sidecar.
func (m *membership) acceptForward(conn net.Conn, from peer.Identity) {
	if m.config.Forwarded == nil {
		_ = conn.Close()
		return
	}
	go m.closeIfOutdated(conn, from.Node)
	m.config.Forwarded(conn, from.Node)
}

// beginClose prevents new replicas from starting.
func (m *membership) beginClose() {
	m.cancel()
	m.raftMu.Lock() // wait for a start in progress
	defer m.raftMu.Unlock()
}

// close stops everything except the replica, which must already be stopped. It calls setStep before each step.
func (m *membership) close(setStep func(step string)) error {
	var err error
	if m.gossip != nil {
		setStep("gossip")
		m.mu.Lock()
		leaving := m.leaving
		m.mu.Unlock()
		if leaving {
			err = m.gossip.Leave()
		}
		err = errors.Join(err, m.gossip.Close())
	}
	if m.status != nil {
		setStep("status streams")
		m.status.close()
	}
	if m.port != nil {
		setStep("peer connections")
		err = errors.Join(err, m.port.Close())
	}
	setStep("gossip and raft configuration watchers")
	m.workers.Wait()
	return err
}

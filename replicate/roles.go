package replicate

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// peerProgress is the leader's view of another server's replication progress.
type peerProgress struct {
	match       uint64        // match index
	lastContact time.Time     // time of its last response; zero if none in this term
	steadyFor   time.Duration // how long it has kept responding within the leader timeout
}

// roleManagerConfig holds the dependencies of a roleManager.
type roleManagerConfig struct {
	node      string
	maxVoters int
	raft      autopilot.Raft // implemented by *raft.Raft
	// configuration returns the latest committed configuration and its index. Changes are conditional on that index,
	// unless it is 0 (unknown).
	configuration  func() (index uint64, c raft.Configuration)
	members        func() []gossip.Member
	membersChanged func() <-chan struct{} // closed when members changes; call it before members
	progress       func() map[string]peerProgress
	// verifyPeer checks, over the authenticated peer port, that node belongs to this cluster.
	verifyPeer func(ctx context.Context, node string) error
	log        *slog.Logger
	timing     roleTiming
}

// Intervals and timeouts of the role manager.
const (
	healthInterval  = 250 * time.Millisecond
	promoteInterval = 200 * time.Millisecond
	rolesTick       = time.Second
	enqueueTimeout  = 2 * time.Second // for a change queued behind another
	verifyTimeout   = 2 * time.Second // for a node to respond before it is given a role
)

// roleManager maintains the voters and standbys while this node is the leader.
//
// raft-autopilot tracks server health and performs promotions, demotions and leadership transfers, as directed by
// promoter. It leaves adding and removing servers to the application, so reconcileRoles does that. Both go through
// apply, which permits only the change that plan returns, one at a time.
type roleManager struct {
	roleManagerConfig
	health atomic.Pointer[autopilot.State]
	wake   chan struct{}

	mu              sync.Mutex // held from planning a change until raft has committed it
	contacts        map[string]contactState
	exclusions      map[string]exclusion
	started         time.Time
	failedTransfers int       // number of failed leadership transfers
	nextTransfer    time.Time // earliest time for the next transfer
}

// contactState tracks the reachability of a server in the configuration.
type contactState struct {
	inContact   bool
	since       time.Time // when inContact last changed
	absentSince time.Time // when it disappeared from gossip; zero if it is present
}

// exclusion temporarily keeps a node from becoming a standby.
type exclusion struct {
	serfName string // serf name, so that a restart lifts the exclusion
	until    time.Time
	backoff  time.Duration // length of the exclusion after a failed verification; doubles each time
}

var errNotPlanned = errors.New("role change is no longer planned")

func newRoleManager(c roleManagerConfig) *roleManager {
	if c.maxVoters < 5 { // use 3 or 5: an even number tolerates no more failures
		c.maxVoters = 3
	} else {
		c.maxVoters = 5
	}
	return &roleManager{roleManagerConfig: c, wake: make(chan struct{}, 1)}
}

// reconcileRoles manages roles until ctx is done. It should run only on the leader. On any other node raft rejects its
// changes, which is harmless.
func (r *roleManager) reconcileRoles(ctx context.Context) {
	r.mu.Lock()
	r.contacts, r.exclusions = map[string]contactState{}, map[string]exclusion{}
	r.started, r.failedTransfers = time.Now(), 0
	r.mu.Unlock()
	r.health.Store(nil)
	pilot := autopilot.New(autopilotRaft{r}, autopilotDelegate{r},
		autopilot.WithPromoter(promoter{r}), autopilot.WithLogger(hclog.NewNullLogger()),
		autopilot.WithUpdateInterval(healthInterval), autopilot.WithReconcileInterval(promoteInterval))
	pilot.Start(ctx)
	defer func() { <-pilot.Stop() }()
	tick := time.NewTicker(rolesTick)
	defer tick.Stop()
	for {
		changed := r.membersChanged()
		for ctx.Err() == nil {
			c := r.nextChange()
			if c.kind != addStandby && c.kind != removeServer {
				break
			}
			if c.newcomer != nil && !r.verifyNewcomer(ctx, c.newcomer) {
				continue // plan again without it
			}
			if err := r.apply(c.kind, c.id); err != nil {
				break // retry on the next tick
			}
		}
		select {
		case <-changed:
		case <-r.wake:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// verifyNewcomer reports whether a node found through gossip responds on its peer port. Any gossip member can advertise
// any node, and an unreachable standby would take up a slot without holding a replica. Verification blocks other
// changes, so unresponsive nodes are excluded with exponential backoff.
func (r *roleManager) verifyNewcomer(ctx context.Context, n *roleNode) bool {
	verifyCtx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	err := r.verifyPeer(verifyCtx, n.id)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.exclusions, n.id)
	} else if ctx.Err() == nil {
		r.log.Debug("peer verification failed; assigning no role", "node", n.id, "err", err)
		backoff := min(max(2*n.lastExclusion, r.timing.minExclusion), r.timing.maxExclusion)
		r.exclusions[n.id] = exclusion{serfName: n.serfName, until: time.Now().Add(backoff), backoff: backoff}
	}
	return err == nil
}

// nextChange returns the change that is planned now.
func (r *roleManager) nextChange() roleChange {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, v := r.buildView(time.Now())
	return v.plan()
}

// apply makes a change and waits until it is committed. It returns errNotPlanned if the plan has changed.
func (r *roleManager) apply(kind changeKind, id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	index, v := r.buildView(now)
	c := v.plan()
	if c.kind != kind || c.id != id {
		return errNotPlanned
	}
	var future raft.Future
	server, address := raft.ServerID(id), raft.ServerAddress(id)
	switch kind {
	case addStandby:
		future = r.raft.AddNonvoter(server, address, index, enqueueTimeout)
	case promote:
		future = r.raft.AddVoter(server, address, index, enqueueTimeout)
	case demote:
		future = r.raft.DemoteVoter(server, index, enqueueTimeout)
	case removeServer:
		future = r.raft.RemoveServer(server, index, enqueueTimeout)
	case transferLeadership:
		future = r.raft.LeadershipTransferToServer(server, address)
	}
	if err := future.Error(); err != nil {
		if kind == transferLeadership {
			r.nextTransfer = time.Now().Add(r.timing.transferBackoff << min(r.failedTransfers, maxBackoffDoublings))
			// Not counted as a failure: the transferee will finish loading, and until then no node is a better leader.
			if !errors.Is(err, errLoading) {
				r.failedTransfers++
			}
		}
		r.log.Debug("role change failed", "change", kind, "node", id, "why", c.why, "err", err)
		return err
	}
	r.log.Info("roles changed", "change", kind.String(), "node", id, "why", c.why)
	switch kind {
	case addStandby:
		r.contacts[id] = contactState{since: now}
	case removeServer:
		if n, _ := v.find(id); v.unreachable(n) {
			r.exclusions[id] = exclusion{serfName: n.serfName, until: now.Add(r.timing.maxExclusion)}
		}
	}
	select {
	case r.wake <- struct{}{}:
	default:
	}
	return nil
}

// buildView builds a roleView from the raft configuration, gossip and server health. The caller must hold mu.
func (r *roleManager) buildView(now time.Time) (index uint64, v roleView) {
	index, configuration := r.configuration()
	progress, health := r.progress(), r.health.Load()
	v = roleView{
		self:            r.node,
		maxVoters:       r.maxVoters,
		now:             now,
		timing:          r.timing,
		failedTransfers: r.failedTransfers,
		nextTransfer:    r.nextTransfer,
	}
	servers := map[string]raft.ServerSuffrage{}
	for _, s := range configuration.Servers {
		servers[string(s.ID)] = s.Suffrage
	}
	for id := range r.contacts {
		if _, ok := servers[id]; !ok {
			delete(r.contacts, id)
		}
	}
	members := r.members()
	var ownTags map[string]string
	if i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == r.node }); i >= 0 {
		ownTags = members[i].Tags
	}
	for _, m := range members {
		if m.Tags[gossip.TagRequestedRole] == RoleClient {
			continue
		}
		n := &roleNode{
			id:         m.ID,
			serfName:   m.Name,
			state:      m.State,
			stateSince: m.Since,
			startedAt:  m.Started(),
			anchor:     m.Tags[gossip.TagRequestedRole] == RoleAnchor,
			spot:       m.Tags[gossip.TagSpot] != "",
			revision:   m.Tags[gossip.TagRevision],
			zone:       m.Tags[gossip.TagZone],
			machine:    m.Tags[gossip.TagMachine],
			version:    m.Tags[gossip.TagVersion],
			upstream:   upstreamOf(m.Tags, ownTags),
		}
		if b := r.exclusions[m.ID]; b.serfName == m.Name {
			n.excluded, n.lastExclusion = now.Before(b.until), b.backoff
		}
		if suffrage, ok := servers[m.ID]; ok {
			r.observeServer(n, suffrage, progress[m.ID], health, now)
			delete(servers, m.ID)
		}
		v.nodes = append(v.nodes, n)
	}
	for id, suffrage := range servers {
		n := &roleNode{id: id}
		r.observeServer(n, suffrage, progress[id], health, now)
		v.nodes = append(v.nodes, n)
	}
	v.prepare()
	return index, v
}

// observeServer fills in the fields of n that apply to servers in the configuration.
func (r *roleManager) observeServer(
	n *roleNode, suffrage raft.ServerSuffrage, p peerProgress, health *autopilot.State, now time.Time,
) {
	n.role = standby
	if suffrage == raft.Voter {
		n.role = voter
	}
	s, ok := r.contacts[n.id]
	if contact := !p.lastContact.IsZero() && now.Sub(p.lastContact) <= contactTimeout; !ok || contact != s.inContact {
		s.inContact, s.since = contact, now
	}
	if n.state != 0 {
		s.absentSince = time.Time{}
	} else if s.absentSince.IsZero() {
		s.absentSince = now
	}
	r.contacts[n.id] = s
	n.inContact, n.contactSince, n.match, n.steadyFor = s.inContact, s.since, p.match, p.steadyFor
	if n.state == 0 {
		n.stateSince = s.absentSince
	}
	if n.stateSince.Before(r.started) {
		n.stateSince = r.started // a new leader restarts all timers
	}
	if health == nil {
		return
	}
	if state := health.Servers[raft.ServerID(n.id)]; state != nil {
		n.ready, n.readySince = state.Health.Healthy && n.inContact, state.Health.StableSince
	}
}

// autopilotRaft restricts autopilot to planned changes.
type autopilotRaft struct{ manager *roleManager }

var _ autopilot.Raft = autopilotRaft{}

func (p autopilotRaft) AddVoter(id raft.ServerID, _ raft.ServerAddress, _ uint64, _ time.Duration) raft.IndexFuture {
	return doneFuture{p.manager.apply(promote, string(id))}
}

// DemoteVoter may be called twice in one round, the second time based on stale state.
func (p autopilotRaft) DemoteVoter(id raft.ServerID, _ uint64, _ time.Duration) raft.IndexFuture {
	return doneFuture{p.manager.apply(demote, string(id))}
}

func (p autopilotRaft) LeadershipTransferToServer(id raft.ServerID, _ raft.ServerAddress) raft.Future {
	return doneFuture{p.manager.apply(transferLeadership, string(id))}
}

// AddNonvoter always fails, as does RemoveServer: reconcileRoles makes those changes.
func (p autopilotRaft) AddNonvoter(raft.ServerID, raft.ServerAddress, uint64, time.Duration) raft.IndexFuture {
	return doneFuture{errNotPlanned}
}

func (p autopilotRaft) RemoveServer(raft.ServerID, uint64, time.Duration) raft.IndexFuture {
	return doneFuture{errNotPlanned}
}

func (p autopilotRaft) LastIndex() uint64          { return p.manager.raft.LastIndex() }
func (p autopilotRaft) Leader() raft.ServerAddress { return p.manager.raft.Leader() }
func (p autopilotRaft) GetConfiguration() raft.ConfigurationFuture {
	return p.manager.raft.GetConfiguration()
}
func (p autopilotRaft) Stats() map[string]string { return p.manager.raft.Stats() }
func (p autopilotRaft) State() raft.RaftState    { return p.manager.raft.State() }

// doneFuture is a raft future that has already completed.
type doneFuture struct{ err error }

func (d doneFuture) Error() error  { return d.err }
func (d doneFuture) Index() uint64 { return 0 }

// autopilotDelegate implements autopilot.ApplicationIntegration.
type autopilotDelegate struct{ manager *roleManager }

var _ autopilot.ApplicationIntegration = autopilotDelegate{}

func (h autopilotDelegate) AutopilotConfig() *autopilot.Config {
	return &autopilot.Config{
		LastContactThreshold: contactTimeout, MaxTrailingLogs: maxTrailingLogs,
		ServerStabilizationTime: h.manager.timing.minReady, MinQuorum: uint(min(3, h.manager.maxVoters)),
		CleanupDeadServers: false, // plan decides on removals
	}
}

func (h autopilotDelegate) NotifyState(s *autopilot.State) { h.manager.health.Store(s) }

// FetchServerStats derives the stats from replication progress, without contacting the servers.
func (h autopilotDelegate) FetchServerStats(
	_ context.Context, servers map[raft.ServerID]*autopilot.Server,
) map[raft.ServerID]*autopilot.ServerStats {
	last := h.manager.raft.LastIndex()
	term, _ := strconv.ParseUint(h.manager.raft.Stats()["last_log_term"], 10, 64)
	progress, now := h.manager.progress(), time.Now()
	stats := map[raft.ServerID]*autopilot.ServerStats{}
	for id := range servers {
		if string(id) == h.manager.node {
			stats[id] = &autopilot.ServerStats{LastTerm: term, LastIndex: last}
			continue
		}
		p := progress[string(id)]
		s := &autopilot.ServerStats{LastContact: now.Sub(p.lastContact), LastIndex: p.match}
		// Its log equals ours up to match. This close to the end, treat its last term as ours.
		if p.match > 0 && p.match+maxTrailingLogs >= last {
			s.LastTerm = term
		}
		stats[id] = s
	}
	return stats
}

func (h autopilotDelegate) KnownServers() map[raft.ServerID]*autopilot.Server {
	known := map[raft.ServerID]*autopilot.Server{}
	for _, m := range h.manager.members() {
		status := autopilot.NodeAlive
		switch m.State {
		case gossip.Left:
			status = autopilot.NodeLeft
		case gossip.Failed:
			status = autopilot.NodeFailed
		}
		known[raft.ServerID(m.ID)] = &autopilot.Server{
			ID:          raft.ServerID(m.ID),
			Name:        m.Name,
			Address:     raft.ServerAddress(m.ID),
			NodeStatus:  status,
			Version:     m.Tags[gossip.TagVersion],
			Meta:        m.Tags,
			RaftVersion: int(raft.ProtocolVersionMax),
			IsLeader:    m.ID == h.manager.node,
		}
	}
	return known
}

func (h autopilotDelegate) RemoveFailedServer(*autopilot.Server) {}

// promoter is an autopilot.Promoter that returns the planned change.
type promoter struct{ manager *roleManager }

var _ autopilot.Promoter = promoter{}

func (p promoter) CalculatePromotionsAndDemotions(*autopilot.Config, *autopilot.State) (changes autopilot.RaftChanges) {
	switch c := p.manager.nextChange(); c.kind {
	case promote:
		changes.Promotions = []raft.ServerID{raft.ServerID(c.id)}
	case demote:
		changes.Demotions = []raft.ServerID{raft.ServerID(c.id)}
	case transferLeadership:
		changes.Leader = raft.ServerID(c.id)
	}
	return changes
}

func (p promoter) GetServerExt(*autopilot.Config, *autopilot.ServerState) any { return nil }
func (p promoter) GetStateExt(*autopilot.Config, *autopilot.State) any        { return nil }

func (p promoter) GetNodeTypes(_ *autopilot.Config, s *autopilot.State) map[raft.ServerID]autopilot.NodeType {
	types := map[raft.ServerID]autopilot.NodeType{}
	for id, server := range s.Servers {
		types[id] = RoleStandby
		if server.HasVotingRights() {
			types[id] = autopilot.NodeVoter
		}
	}
	return types
}

func (p promoter) FilterFailedServerRemovals(
	*autopilot.Config, *autopilot.State, *autopilot.FailedServers,
) *autopilot.FailedServers {
	return &autopilot.FailedServers{}
}

func (p promoter) IsPotentialVoter(autopilot.NodeType) bool { return true }

package replicate

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// peerProgress is the leader's view of another server's replication progress.
type peerProgress struct {
	match       uint64        // match index
	lastContact time.Time     // time of its last response; zero if none in this term
	steadyFor   time.Duration // how long it has kept responding within the leader timeout
}

// roleChanger is the part of raft that changes roles.
type roleChanger interface {
	AddNonvoter(raft.ServerID, raft.ServerAddress, uint64, time.Duration) raft.IndexFuture
	AddVoter(raft.ServerID, raft.ServerAddress, uint64, time.Duration) raft.IndexFuture
	DemoteVoter(raft.ServerID, uint64, time.Duration) raft.IndexFuture
	RemoveServer(raft.ServerID, uint64, time.Duration) raft.IndexFuture
	LeadershipTransferToServer(raft.ServerID, raft.ServerAddress) raft.Future
	LastIndex() uint64
}

// roleManagerConfig holds the dependencies of a roleManager.
type roleManagerConfig struct {
	node      string
	maxVoters int
	raft      roleChanger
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
	// Some rules wait for time to pass, or for a standby to catch up. They are checked often only after a change.
	busyRolesInterval = 100 * time.Millisecond
	busyRolesFor      = 5 * time.Second
	idleRolesInterval = time.Second

	warnAfter        = 10 * time.Second      // out of contact; a new replica on a busy machine takes seconds to start
	pauseAfterChange = 10 * time.Millisecond // for the replicas outside the quorum to acknowledge it
	enqueueTimeout   = 2 * time.Second       // for a change queued behind another
	verifyTimeout    = 2 * time.Second       // for a node to respond before it is given a role
)

// roleManager maintains the voters and standbys while this node is the leader.
// It makes one change at a time.
type roleManager struct {
	roleManagerConfig

	contacts        map[string]contactState
	exclusions      map[string]exclusion
	started         time.Time
	leaving         bool      // this node; a peer that stops with it may exit without announcing that
	failedTransfers int       // number of failed leadership transfers
	nextTransfer    time.Time // earliest time for the next transfer
}

// contactState tracks the reachability of a server in the configuration.
type contactState struct {
	inContact   bool
	since       time.Time // when inContact last changed
	warned      bool      // that it is out of contact
	ready       bool
	readySince  time.Time // when ready last changed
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
	return &roleManager{roleManagerConfig: c}
}

// reconcileRoles manages roles until ctx is done. It should run only on the leader. On any other node raft rejects its
// changes, which is harmless.
func (r *roleManager) reconcileRoles(ctx context.Context) {
	r.contacts, r.exclusions = map[string]contactState{}, map[string]exclusion{}
	r.started, r.failedTransfers = time.Now(), 0
	for changedAt := r.started; ctx.Err() == nil; {
		changed := r.membersChanged()
		interval := idleRolesInterval
		if time.Since(changedAt) < busyRolesFor {
			interval = busyRolesInterval
		}
		if c := r.nextChange(); c.kind != noChange {
			changedAt = time.Now()
			if c.newcomer != nil && !r.verifyNewcomer(ctx, c.newcomer) {
				continue // plan again without it
			}
			if r.apply(c.kind, c.id) == nil {
				interval = pauseAfterChange
			}
		}
		select {
		case <-changed:
			changedAt = time.Now()
		case <-time.After(interval):
		case <-ctx.Done():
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
	_, v := r.buildView(time.Now())
	return v.plan()
}

// apply makes a change and waits until it is committed. It returns errNotPlanned if the plan has changed.
func (r *roleManager) apply(kind changeKind, id string) error {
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
	case transferLeadership: // this manager is about to be stopped
		r.nextTransfer = time.Now().Add(r.timing.transferBackoff)
	case addStandby:
		r.contacts[id] = contactState{since: now}
	case removeServer:
		if n, _ := v.find(id); v.unreachable(n) {
			r.exclusions[id] = exclusion{serfName: n.serfName, until: now.Add(r.timing.maxExclusion)}
		}
	}
	return nil
}

// buildView builds a roleView from the raft configuration, gossip and replication progress.
func (r *roleManager) buildView(now time.Time) (index uint64, v roleView) {
	index, configuration := r.configuration()
	progress := r.progress()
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
		ownTags, r.leaving = members[i].Tags, members[i].State != gossip.Alive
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
			r.observeServer(n, suffrage, progress[m.ID], now)
			delete(servers, m.ID)
		}
		v.nodes = append(v.nodes, n)
	}
	for id, suffrage := range servers {
		n := &roleNode{id: id}
		r.observeServer(n, suffrage, progress[id], now)
		v.nodes = append(v.nodes, n)
	}
	v.prepare()
	return index, v
}

// observeServer fills in the fields of n that apply to servers in the configuration.
func (r *roleManager) observeServer(n *roleNode, suffrage raft.ServerSuffrage, p peerProgress, now time.Time) {
	n.role = standby
	if suffrage == raft.Voter {
		n.role = voter
	}

	history, known := r.contacts[n.id]
	inContact := !p.lastContact.IsZero() && now.Sub(p.lastContact) <= contactTimeout
	if !known || inContact != history.inContact {
		history.inContact = inContact
		history.since = now
		history.warned = false
	}

	isSilent := !inContact && now.Sub(history.since) >= warnAfter
	silenceIsExpected := r.leaving || n.id == r.node || n.state == gossip.Leaving || n.state == gossip.Left
	if isSilent && !silenceIsExpected && !history.warned {
		history.warned = true
		r.log.Warn("replica does not respond", "node", n.id,
			"hint", "if it is running, check that its peer port is reachable")
	}

	if n.state != gossip.Unknown {
		history.absentSince = time.Time{}
	} else if history.absentSince.IsZero() {
		history.absentSince = now
	}

	running := n.state == gossip.Alive || n.state == gossip.Leaving
	caughtUp := p.match > 0 && p.match+maxTrailingLogs >= r.raft.LastIndex()
	ready := running && inContact && caughtUp
	if ready != history.ready {
		history.ready = ready
		history.readySince = now
	}
	r.contacts[n.id] = history

	n.ready = history.ready
	n.readySince = history.readySince
	n.inContact = history.inContact
	n.contactSince = history.since
	n.match = p.match
	n.steadyFor = p.steadyFor
	if n.state == gossip.Unknown {
		n.stateSince = history.absentSince
	}
	if n.stateSince.Before(r.started) {
		n.stateSince = r.started // a new leader restarts all timers
	}
}

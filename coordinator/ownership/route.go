package ownership

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Request is a client's request for one group.
type Request struct {
	Group    string
	Body     kmsg.Request
	ClientID string
	Session  group.Session // the client's connection
	Wait     *WaitState    // the same value each time that the request is routed
}

// WaitState is the Machine's note on a request that has waited.
type WaitState struct {
	Waited bool
	Since  time.Time
	Ticket uint64 // its place among commits and actions

	SilentSince time.Time // since when it has waited for a ReadPending without any response from upstream
}

// Begin starts the wait, unless it has begun.
func (w *WaitState) Begin(now time.Time) {
	if !w.Waited {
		w.Waited = true
		w.Since = now
	}
}

// precedes reports whether the request was already waiting at the given sequence number.
func (w *WaitState) precedes(sequence uint64) bool { return w.Ticket != 0 && w.Ticket < sequence }

// Verdict identifies who serves a request.
type Verdict uint8

// The verdicts.
const (
	Serve        Verdict = iota // execute it locally
	Relay                       // the upstream cluster owns the group
	RelayOnce                   // the upstream cluster serves this request, although it does not own the group
	RelayOffsets                // the group is transactional: check the member locally, and relay it without the member
	Evict                       // a migration waits for this member: make it revoke its partitions and leave
	Wait                        // route it again when its group is woken, or at Until
	Reject                      // respond with Code
	TryUpstream                 // a DescribeGroups request: relay it, but serve it if that fails
)

func (v Verdict) String() string {
	return [...]string{"serve", "relay", "relay-once", "relay-offsets", "evict", "wait", "reject", "try-upstream"}[v]
}

// Decision is the result of Route.
type Decision struct {
	Verdict Verdict
	Until   time.Time // for Wait
	Claim   Claim     // for RelayOffsets: the member to commit as

	// For Reject. Reason and Problem are set if the error lasts until an operator acts.
	Code      int16
	NotMember bool // the sender is no longer a member, which only the active sidecar can know
	Reason    group.RejectReason
	Problem   group.Problem
}

// timeout returns the decision for a request that cannot be served yet: an error that its client retries.
func timeout(req kmsg.Request) Decision { return Decision{Verdict: Reject, Code: api.WaitCode(req)} }

// IsLocal reports whether Route would serve a request's part for one group at once. It does not know the client
// id, so it may report false for a command's request that Route then serves.
func (m *Machine) IsLocal(now time.Time, id string, req kmsg.Request) bool {
	m.now = now
	owner := m.Owner(id)
	if owner.Phase != Local || api.TraitsOf(req).UpstreamOnly() {
		return false
	}
	if !m.cfg.Enabled() {
		return true
	}

	e := m.checkClaim(id)
	record := m.importOf(id)
	if m.isRefused(e, id, req) || m.describesUnimported(id, req, record) {
		return false
	}
	if m.needsImport(e, id, req, record) || m.needsComparison(e, id, req) {
		return false
	}

	if fetch, isFetch := req.(*kmsg.OffsetFetchRequest); isFetch {
		return !owner.Transactional() && !m.needsPendingCheck(e, id, fetch, record)
	}
	return true
}

// Route decides who serves a request.
func (m *Machine) Route(now time.Time, r *Request) Decision {
	m.now = now
	e := m.checkClaim(r.Group)
	m.noteLateMember(e, r.Body)
	owner := m.checkRejoin(r, m.Owner(r.Group))

	if r.ClientID == api.StoredOffsetsClientID && r.Body.Key() == int16(kmsg.OffsetFetch) {
		return routeStoredOffsets(owner)
	}
	if e.isDenied() && m.needsUpstream(e, r.Body, owner) {
		decision := m.AwaitRecheck(now, r)
		if decision.Verdict == Wait {
			return decision
		}
	}

	switch api.TraitsOf(r.Body).Strategy {
	case api.Transaction:
		return m.routeTransaction(r, owner)
	case api.AsShare:
		return m.routeUpstreamOnly(r, owner, ShareProtocol)
	case api.AsStreams:
		return m.routeUpstreamOnly(r, owner, StreamsProtocol)
	case api.Relay:
		return Decision{Verdict: RelayOnce}
	}

	// The upstream cluster may not support a KIP-848 join, so that counts only once it has succeeded.
	if intentOf(r.Body) != toJoinConsumer {
		m.noteRelayedMember(r, owner)
	}
	return m.routeByPhase(e, r, owner)
}

// routeStoredOffsets decides on a command's fetch of what the sidecars store, which never waits for the upstream
// cluster. If the offsets live upstream, it gets an error that clients do not retry.
func routeStoredOffsets(owner Owner) Decision {
	if owner.Phase.IsUpstream() || owner.Transactional() {
		return Decision{Verdict: Reject, Code: kerr.OperationNotAttempted.Code}
	}
	return Decision{Verdict: Serve}
}

// routeByPhase decides on a request that either coordinator could serve. The entry may be nil.
func (m *Machine) routeByPhase(e *entry, r *Request, owner Owner) Decision {
	phase := owner.Phase
	traits := api.TraitsOf(r.Body)
	keepsMembership := traits.Heartbeat || traits.Waits

	switch {
	case phase == Upstream:
		return m.routeRelayed(r, owner)
	case phase == Writing, phase == Vacating:
		return m.WaitForMigration(m.now, r)
	case phase.isMigrating() && keepsMembership && !m.evictsLater(e, r, phase):
		return Decision{Verdict: Evict}
	case traits.Heartbeat && e.isAskingSender(r.Body):
		return Decision{Verdict: Evict}
	case phase == Claiming && traits.WritesOffsets:
		// The placeholder would block the request, or the import would miss it.
		return m.WaitForMigration(m.now, r)
	case phase.IsUpstream():
		return Decision{Verdict: Relay}
	}
	return m.routeLocal(r, owner)
}

// startsConsuming reports whether a request is a join, or a consumer's fetch. Fetches that name no topics, as
// from lag monitors, do not count.
func (m *Machine) startsConsuming(req kmsg.Request) bool {
	wanted := intentOf(req)
	if wanted == toFetch {
		return len(group.TopicsOf(req, m.cfg.Topics)) > 0 || len(group.UnnamedTopics(req, m.cfg.Topics)) > 0
	}
	return wanted.joins()
}

// routeLocal decides on a request for a group whose members, if it has any, are in the sidecars.
func (m *Machine) routeLocal(r *Request, owner Owner) Decision {
	e := m.entries[r.Group]
	record := m.importOf(r.Group)
	fetch, isFetch := r.Body.(*kmsg.OffsetFetchRequest)

	if isFetch && owner.Transactional() {
		return m.routeUpstreamOffsets(r, record)
	}

	// The new member could not fetch its offsets.
	if e.isDenied() && m.addsTransactionalMember(r.Group, r.Body) {
		return m.awaitOrTimeout(e, r)
	}
	if m.isRefused(e, r.Group, r.Body) {
		return m.refuse(e, r.Group)
	}

	// If others have the group, its members are normally removed by now. But that takes a record, and the disk may be
	// full.
	if e != nil && e.obstacle.endsMembership(r.Body) && m.readsUpstreamTopics(r.Group) {
		return Decision{Verdict: Reject, Code: kerr.UnknownMemberID.Code, NotMember: true}
	}

	// What a group does in the mode Off must not count as progress if it is mirrored again.
	if record.state != notImported && m.modeOf(r.Group) == Off && intentOf(r.Body) > toFetch {
		m.edit(func(ed group.Editor) { m.forgetImport(ed, r.Group) })
	}

	if isFetch {
		m.restoreTicket(e, r)
	}
	if m.needsImport(e, r.Group, r.Body, record) {
		return m.routeImport(r, record)
	}
	if m.needsComparison(e, r.Group, r.Body) && !e.wasReadFor(r) {
		return m.routeImport(r, record)
	}

	if m.describesUnimported(r.Group, r.Body, record) && r.ClientID != api.CommandClientID {
		return Decision{Verdict: TryUpstream}
	}
	if m.removesUpstreamMember(r) {
		return Decision{Verdict: RelayOnce}
	}
	if isFetch && m.needsPendingCheck(e, r.Group, fetch, record) {
		return m.routePendingCheck(r, fetch, record)
	}

	// The claim starts now, because Observe does not see a join until it completes.
	if intentOf(r.Body).joins() && (e == nil || !e.claim.isHeld()) {
		m.track(r.Group)
	}

	if until := m.joinsWaitUntil(r.Body); m.now.Before(until) {
		decision := m.WaitForMigration(m.now, r)
		decision.Until = earlier(decision.Until, until)
		return decision
	}
	return Decision{Verdict: Serve}
}

// removesUpstreamMember reports whether a request is a LeaveGroup for a mirrored group that the sidecars have never
// served. An administrator sends that for a member that a relayed DescribeGroups has shown.
func (m *Machine) removesUpstreamMember(r *Request) bool {
	return r.Body.Key() == int16(kmsg.LeaveGroup) && !m.isUsed(r.Group) && m.isMirrored(r.Group) && m.mayImport(r.Group)
}

// describesUnimported reports whether req is a DescribeGroups request for a group that the sidecars have not imported.
// The upstream cluster must describe it: the sidecars may have lost their data while its consumers kept running.
func (m *Machine) describesUnimported(id string, req kmsg.Request, record importRecord) bool {
	return req.Key() == int16(kmsg.DescribeGroups) && record.state == notImported && !m.state.Info(id).Exists &&
		m.mayImport(id)
}

// isMemberHeartbeat reports whether a request is a heartbeat, other than one with which a KIP-848 member joins.
func isMemberHeartbeat(req kmsg.Request) bool {
	return api.TraitsOf(req).Heartbeat && intentOf(req) == noIntent
}

// WaitForMigration makes a request wait until its group's phase changes, or rejects it if it has waited too long.
func (m *Machine) WaitForMigration(now time.Time, r *Request) Decision {
	m.now = now
	until := m.beginWait(r)

	_, isConsumerHeartbeat := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest)
	if isConsumerHeartbeat {
		until = earlier(until, r.Wait.Since.Add(quirks.MaxHeartbeatWait))
	}

	switch {
	case now.Before(until):
		return Decision{Verdict: Wait, Until: until}
	case isConsumerHeartbeat:
		// After COORDINATOR_LOAD_IN_PROGRESS librdkafka would retry within the first attempt's timeout.
		return Decision{Verdict: Reject, Code: kerr.CoordinatorNotAvailable.Code}
	}
	return timeout(r.Body)
}

// WaitLimit returns how long a request may wait for the upstream cluster.
func (m *Machine) WaitLimit() time.Duration { return m.cfg.RequestTimeout + m.cfg.ExtraWait() }

// beginWait starts a request's wait, if it has not begun, and returns when it ends.
func (m *Machine) beginWait(r *Request) time.Time {
	r.Wait.Begin(m.now)
	limit := m.WaitLimit()
	if isMemberHeartbeat(r.Body) {
		limit = min(limit, quirks.MaxHeartbeatWait)
	}
	return r.Wait.Since.Add(limit)
}

// takeTicket assigns a request its place among commits and actions, unless it has one, and returns it.
func (m *Machine) takeTicket(r *Request) uint64 {
	if r.Wait.Ticket == 0 {
		r.Wait.Ticket = m.nextSequence()
	}
	return r.Wait.Ticket
}

// await makes a request wait for its group's next action, which becomes urgent.
func (m *Machine) await(e *entry, r *Request, until time.Time) Decision {
	m.takeTicket(r)
	e.demand.extend(until)
	m.advance(e)
	return Decision{Verdict: Wait, Until: until}
}

// hasHeardFromMember reports whether any of a group's members has renewed its session in this activation.
func (m *Machine) hasHeardFromMember(id string) bool {
	described, _ := m.state.Describe(id, m.cfg.Topics)
	return slices.ContainsFunc(described.Members, func(member group.MemberDescription) bool {
		awaitsResponse := member.LastSeen.IsZero()
		return awaitsResponse || member.LastSeen.After(m.startedAt)
	})
}

// awaitOrTimeout is like await, but rejects a request that has waited too long.
func (m *Machine) awaitOrTimeout(e *entry, r *Request) Decision {
	until := m.beginWait(r)
	if m.now.Before(until) {
		return m.await(e, r, until)
	}

	m.advanceSoon(e)
	return timeout(r.Body)
}

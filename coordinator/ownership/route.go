package ownership

import (
	"cmp"
	"log/slog"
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
	fetch, fetches := req.(*kmsg.OffsetFetchRequest)
	return !m.isRefused(e, req) && !m.needsImport(e, id, req, record) && !m.needsComparison(e, id, req) &&
		!m.describesUnimported(id, req, record) &&
		!(fetches && (owner.Transactional() || m.needsPendingCheck(e, id, fetch, record)))
}

// Route decides who serves a request.
func (m *Machine) Route(now time.Time, r *Request) Decision {
	m.now = now
	e := m.checkClaim(r.Group)
	m.noteLateMember(e, r.Body)
	owner := m.Owner(r.Group)
	if r.ClientID == api.StoredOffsetsClientID && r.Body.Key() == int16(kmsg.OffsetFetch) {
		if owner.Phase.IsUpstream() || owner.Transactional() { // its offsets are upstream; clients do not retry this code
			return Decision{Verdict: Reject, Code: kerr.OperationNotAttempted.Code}
		}
		return Decision{Verdict: Serve}
	}
	if m.isDenied(e) && m.needsUpstream(e, r.Body, owner) {
		if d := m.AwaitRecheck(now, r); d.Verdict == Wait {
			return d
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
	if intentOf(r.Body) != toJoinConsumer { // upstream may not support that, so it counts only once it has succeeded
		m.noteRelayedMember(r, owner)
	}
	traits := api.TraitsOf(r.Body)
	switch phase := owner.Phase; {
	case phase == Upstream && owner.Reason.upstreamOnly() && usesAsConsumerGroup(r.Body):
		return m.routeAfterDescribe(r)
	case owner == Owner{Upstream, DirectMembers} && intentOf(r.Body).joins():
		return m.routeRelayedJoin(r, owner)
	case phase == Upstream:
		return Decision{Verdict: Relay}
	case phase == Writing, phase == Vacating:
		return m.WaitForMigration(now, r)
	case phase != Local && (traits.Heartbeat || traits.Waits) && !m.evictsLater(r, phase):
		return Decision{Verdict: Evict}
	case traits.Heartbeat && e.isAskingSender(r.Body):
		return Decision{Verdict: Evict}
	case phase == Claiming && traits.WritesOffsets: // the placeholder would block it, or the import would miss it
		return m.WaitForMigration(now, r)
	case phase.IsUpstream():
		return Decision{Verdict: Relay}
	}
	return m.routeLocal(r, owner)
}

// startsConsuming reports whether a request is a join, or a consumer's fetch. Fetches that name no topics, as
// from lag monitors, do not count.
func (m *Machine) startsConsuming(req kmsg.Request) bool {
	wanted := intentOf(req)
	return wanted.joins() ||
		wanted == toFetch && len(group.TopicsOf(req, m.cfg.Topics))+len(group.UnnamedTopics(req, m.cfg.Topics)) > 0
}

func (m *Machine) routeLocal(r *Request, owner Owner) Decision {
	e, record := m.entries[r.Group], m.importOf(r.Group)
	fetch, fetches := r.Body.(*kmsg.OffsetFetchRequest)
	if fetches && owner.Transactional() {
		return m.routeUpstreamOffsets(r, record)
	}
	if m.isDenied(e) && m.addsTransactionalMember(r.Group, r.Body) {
		return m.awaitOrTimeout(e, r)
	}
	if m.isRefused(e, r.Body) {
		e.obstacle.noteAsked(m.now)
		return Decision{
			Verdict: Reject, Code: kerr.GroupAuthorizationFailed.Code, Reason: group.RejectOther, Problem: importRequired,
		}
	}
	if e != nil && e.obstacle.endsMembership(r.Body) && m.readsUpstreamTopics(r.Group) {
		// The members are normally removed by now, but that takes a record, and the disk may be full.
		return Decision{Verdict: Reject, Code: kerr.UnknownMemberID.Code, NotMember: true}
	}
	if fetches {
		m.restoreTicket(e, r)
	}
	if m.needsImport(e, r.Group, r.Body, record) || m.needsComparison(e, r.Group, r.Body) && !e.wasReadFor(r) {
		return m.routeImport(r, record)
	}
	if m.describesUnimported(r.Group, r.Body, record) && r.ClientID != api.CommandClientID {
		return Decision{Verdict: TryUpstream}
	}
	if r.Body.Key() == int16(kmsg.LeaveGroup) && !m.isUsed(r.Group) && m.isMirrored(r.Group) && m.mayImport(r.Group) {
		return Decision{Verdict: RelayOnce} // an administrator removes a member that DescribeGroups has shown
	}
	if fetches && m.needsPendingCheck(e, r.Group, fetch, record) {
		return m.routePendingCheck(r, fetch, record)
	}
	if intentOf(r.Body).joins() && (e == nil || !e.claim.isHeld()) {
		m.track(r.Group) // Observe does not see a join until it completes
	}
	if until := m.joinsWaitUntil(r.Body); m.now.Before(until) {
		d := m.WaitForMigration(m.now, r)
		d.Until = earlier(d.Until, until)
		return d
	}
	return Decision{Verdict: Serve}
}

// describesUnimported reports whether req is a DescribeGroups request for a group that the sidecars have not imported.
// The upstream cluster must describe it: the sidecars may have lost their data while its consumers kept running.
func (m *Machine) describesUnimported(id string, req kmsg.Request, record importRecord) bool {
	return req.Key() == int16(kmsg.DescribeGroups) && record.state == notImported && !m.state.Info(id).Exists &&
		m.mayImport(id)
}

func isMemberHeartbeat(req kmsg.Request) bool {
	return api.TraitsOf(req).Heartbeat && intentOf(req) == noIntent
}

// WaitForMigration makes a request wait until its group's phase changes, or rejects it if it has waited too long.
func (m *Machine) WaitForMigration(now time.Time, r *Request) Decision {
	m.now = now
	until := m.waitUntil(r)
	if _, is := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest); is {
		if until = earlier(until, r.Wait.Since.Add(quirks.MaxHeartbeatWait)); !now.Before(until) {
			// After COORDINATOR_LOAD_IN_PROGRESS librdkafka would retry within the first attempt's timeout.
			return Decision{Verdict: Reject, Code: kerr.CoordinatorNotAvailable.Code}
		}
	}
	if !now.Before(until) {
		return timeout(r.Body)
	}
	return Decision{Verdict: Wait, Until: until}
}

// waitUntil starts a request's wait, if it has not begun, and returns when it ends.
func (m *Machine) waitUntil(r *Request) time.Time {
	r.Wait.Begin(m.now)
	limit := m.cfg.RequestTimeout
	if isMemberHeartbeat(r.Body) {
		limit = min(limit, quirks.MaxHeartbeatWait)
	}
	return r.Wait.Since.Add(limit)
}

// ticket returns the request's place among commits and actions.
func (m *Machine) ticket(r *Request) uint64 {
	if r.Wait.Ticket == 0 {
		r.Wait.Ticket = m.nextSequence()
	}
	return r.Wait.Ticket
}

// await makes a request wait for its group's next action, which becomes urgent.
func (m *Machine) await(e *entry, r *Request, until time.Time) Decision {
	m.ticket(r)
	e.demand.until = later(e.demand.until, until)
	m.advance(e)
	return Decision{Verdict: Wait, Until: until}
}

// routeUpstreamOnly decides on a request from a member of a share or streams group. Their data cannot leave the
// brokers, so the upstream cluster owns them in every mode. As in Kafka, an id belongs to one type at a time.
func (m *Machine) routeUpstreamOnly(r *Request, owner Owner, as Reason) Decision {
	info := m.state.Info(r.Group)
	switch {
	case owner.Phase == Upstream, owner.Phase == Local && !info.Exists:
		return Decision{Verdict: RelayOnce}
	case owner.Phase != Local:
	case info.Controlled: // the upstream cluster would not keep it paused
		return timeout(r.Body)
	case as == StreamsProtocol && info.Members > 0 && !m.hasHeardFromMember(r.Group):
		d := timeout(r.Body) // on Kafka, their sessions might have expired while no sidecar was running
		d.Reason, d.Problem = group.RejectGroupType, group.Problem{
			Cause: "the group.id was in use by consumers, whose sessions have not expired yet",
			Hint:  "if they have stopped, no action is needed: it joins after their session.timeout.ms",
		}
		return d
	case as != StreamsProtocol || info.Members > 0 || m.whyOffsetsStayLocal(r.Group) != nil:
		p := m.whyIDIsTaken(r.Group, as)
		return Decision{Verdict: Reject, Code: kerr.GroupIDNotFound.Code, Reason: group.RejectGroupType, Problem: p}
	case m.isActiveTransactional(r.Group) && !m.hasCurrentCopies(m.entryOf(r.Group), m.ticket(r)):
		return m.awaitOrTimeout(m.entryOf(r.Group), r) // the handover may be cancelled
	case m.setOwner(m.entryOf(r.Group), Owner{Returning, as}): // an application continues with the new protocol
		m.entryOf(r.Group).migration.clearFailure()
		m.log(slog.LevelInfo, "migrating group to the upstream cluster", r.Group, "client", r.ClientID,
			"why", "it is becoming a streams group, which only the upstream cluster can serve")
	}
	return m.WaitForMigration(m.now, r)
}

// hasHeardFromMember reports whether any of a group's members has renewed its session in this activation.
func (m *Machine) hasHeardFromMember(id string) bool {
	described, _ := m.state.Describe(id, m.cfg.Topics)
	return slices.ContainsFunc(described.Members, func(member group.MemberDescription) bool {
		return member.LastSeen.IsZero() || member.LastSeen.After(m.startedAt) // zero: it is waiting for a response
	})
}

func (m *Machine) awaitOrTimeout(e *entry, r *Request) Decision {
	if until := m.waitUntil(r); m.now.Before(until) {
		return m.await(e, r, until)
	}
	m.advanceSoon(e)
	return timeout(r.Body)
}

// usesAsConsumerGroup reports whether a request is one that members of share and streams groups never send.
func usesAsConsumerGroup(req kmsg.Request) bool {
	commit, commits := req.(*kmsg.OffsetCommitRequest)
	return intentOf(req).joins() || commits && commit.MemberID == ""
}

// routeAfterDescribe decides on a consumer's request for a share or streams group, which may have been deleted.
func (m *Machine) routeAfterDescribe(r *Request) Decision {
	e, wanted := m.entryOf(r.Group), intentOf(r.Body)
	g := e.obstacle.group
	switch {
	case e.demand.readEnd < m.ticket(r):
		e.demand.intent = wanted
		return m.awaitOrTimeout(e, r)
	case g == nil || !g.ExcludesClassic(): // its record could not be deleted
		return timeout(r.Body)
	case wanted == toJoinClassic && g.isEmptyStreamsGroup() && m.Mode(e.id) >= MirrorOffsets:
		m.relayFromNowOn(e, DirectMembers, g)
	case wanted.joins():
		return m.rejectOtherType(e, wanted, g)
	}
	return Decision{Verdict: Relay}
}

// Relayed reports the upstream cluster's response to a request with the verdict Relay or RelayOnce. For a join that it
// has refused, g describes the group. Relayed returns Serve if the client may have the response, Wait if the request
// must be routed again, or Reject.
func (m *Machine) Relayed(now time.Time, r *Request, v Verdict, resp kmsg.Response, g *UpstreamGroup) Decision {
	m.now = now
	owner, code := m.Owner(r.Group), api.FirstError(resp)
	traits, joins := api.TraitsOf(r.Body), intentOf(r.Body).joins()
	strategy := traits.Strategy
	deletedGroup := r.Body.Key() == int16(kmsg.DeleteGroups) && (code == 0 || code == kerr.GroupIDNotFound.Code)
	switch {
	case strategy == api.Transaction && !m.relaysTransactions(r.Group, owner) && !m.entries[r.Group].isBlocked(),
		strategy != api.Transaction && v == Relay && owner.Phase == Local,
		v == Relay && owner.Phase == Claiming && traits.WritesOffsets && !deletedGroup,
		// A client must get its new member id. Kafka waits for that member, and the router can remove it from the
		// upstream group only when the client joins with the id.
		joins && code != 0 && code != kerr.MemberIDRequired.Code && owner.Phase != Upstream:
		return Decision{Verdict: Wait, Until: now} // the group was imported or adopted meanwhile, or is about to be
	case g != nil && (g.OtherClaims > 0 || g.Holder != ""):
		if g.Holder != "" {
			g.Members = append(g.Members, g.Holder)
		}
		if owner.Phase == Local && !m.mayImport(r.Group) { // no Read would ever clear the obstacle
			return rejectForOthers(otherSidecars, g, r.Body)
		}
		e := m.entryOf(r.Group)
		e.obstacle.becomeBlocked(otherSidecars, g, now)
		e.obstacle.noteAsked(now)
		m.reportOthers(e)
		m.advanceSoon(e)
		return rejectForOthers(otherSidecars, g, r.Body)
	case code == kerr.UnsupportedVersion.Code && intentOf(r.Body) == toJoinConsumer && m.Mode(r.Group) == MirrorOffsets:
		return m.rejectUntilAdopted(r.Group, owner)
	case code == kerr.UnsupportedVersion.Code && r.Body.Key() == int16(kmsg.ConsumerGroupHeartbeat) && !joins:
		return Decision{Verdict: Reject, Code: kerr.UnknownMemberID.Code} // the member has expired in the sidecars
	case joins && code == 0:
		m.noteRelayedMember(r, owner)
		m.relayedJoinSucceeded(r.Group)
	case strategy == api.Transaction && code == 0 && owner.Phase == Local && !m.isUsed(r.Group):
		m.recordUpstream(r.Group, Transactions)
	case strategy == api.AsShare && code == 0:
		m.recordUpstream(r.Group, ShareProtocol)
	case strategy == api.AsStreams && code == 0:
		m.recordUpstream(r.Group, StreamsProtocol)
		m.relayedJoinSucceeded(r.Group)
	case deletedGroup:
		if owner.Phase.IsUpstream() && (owner.Reason != Requested || m.hasLocalTopicOffset(r.Group)) {
			m.forgetGroup(r.Group)
		}
	}
	return Decision{Verdict: Serve}
}

// relayedJoinSucceeded notes that no placeholder is in the group any more.
func (m *Machine) relayedJoinSucceeded(id string) {
	if e := m.entries[id]; e != nil && e.obstacle.kind == otherSidecars {
		m.clearObstacle(e)
		m.advanceSoon(e)
	}
}

// recordUpstream records that the upstream cluster owns a group, once it has accepted a request that only it can
// serve. So a mistyped group id leaves no record.
func (m *Machine) recordUpstream(id string, reason Reason) {
	if owner := (Owner{Upstream, reason}); StoredOwner(m.state, id) != owner {
		m.setOwner(m.entryOf(id), owner)
	}
}

// PinUpstream is called before a relayed group commits in the local offsets topic. The mode Passthrough alone keeps a
// group upstream only while it has no local offsets. PinUpstream reports false if the disk is full.
func (m *Machine) PinUpstream(now time.Time, id string) bool {
	m.now = now
	owner := m.Owner(id)
	return owner.Phase != Upstream || owner == StoredOwner(m.state, id) || m.setOwner(m.entryOf(id), owner)
}

// whyIDIsTaken explains why a share or streams member cannot use the id of a local group. Only a streams member can
// keep the id and the offsets, once the group is empty.
func (m *Machine) whyIDIsTaken(id string, as Reason) group.Problem {
	if as != StreamsProtocol {
		return group.Problem{
			Cause: "the group.id belongs to a consumer group",
			Hint:  "choose another group.id, or delete the consumer group if it is no longer needed",
		}
	}
	if p := m.whyOffsetsStayLocal(id); p != nil {
		p.Cause = "the group's offsets cannot migrate to the upstream cluster: " + p.Cause
		p.Hint = cmp.Or(p.Hint, "choose another group.id")
		return *p
	}
	return group.Problem{
		Cause: "the group.id is in use by consumers, or their sessions have not expired yet",
		Hint:  "stop them and wait until the group is empty, or choose another group.id",
	}
}
